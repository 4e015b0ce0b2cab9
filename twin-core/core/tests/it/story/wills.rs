//! Tests of wills, which belong to the latest attachment and are removed when they are published.

use twin_core::alarm::{Alarm, Severity};
use twin_core::command::{Precondition, TwinCommand};
use twin_core::event::TwinEventKind;
use twin_core::numbers::{AttachmentNo, WallTime};
use twin_core::refusal::Refusal;
use twin_core::twin::StepResult;
use twin_core::value::Value;
use twin_core::will::{StoredWillUpdate, Will, WillChange, WillMessage};

use super::{Stored, sender, set};

impl Stored {
    fn will(&mut self, change: WillChange) -> StepResult {
        self.step(TwinCommand::Will(Box::new(change)))
    }
}

#[test]
fn publishing_a_will_removes_it_and_a_newer_attachment_supersedes_it() {
    let mut twin = Stored::registered();
    let first = AttachmentNo::new(twin.attach(&sender("mqtt", 1, 1), 0).unwrap());
    let will = Will { attachment: first, silence_ms: 7, topic: "t".into(), payload: "{}".into() };
    let kept = twin.will(WillChange::Keep(will.clone()));
    assert_eq!((kept.answer.is_ok(), kept.changed.is_empty()), (true, true));
    assert_eq!(kept.will, Some(StoredWillUpdate::Is(Box::new(will.clone()))));

    let offline = || WillMessage::Report(vec![set("/online", false)]);
    let step = twin.will(WillChange::Publish(first, offline()));
    assert_eq!((step.answer.is_ok(), step.will), (true, Some(StoredWillUpdate::Gone)));
    assert_eq!(twin.document().reported.as_object().unwrap().get("online"), Some(&Value::from(false)));
    let event = WillMessage::Event { name: "gone".into(), payload: Value::Null.into() };
    let step = twin.will(WillChange::Publish(first, event.clone()));
    assert!(matches!(step.events[0].kind, TwinEventKind::Event { .. }) && step.will == Some(StoredWillUpdate::Gone));
    let alarm =
        Alarm { name: "gone".into(), severity: Severity::Major, raised_at: WallTime::new(7), payload: Value::Null };
    let step = twin.will(WillChange::Publish(first, WillMessage::Alarm(Box::new(alarm))));
    assert!(matches!(step.events[0].kind, TwinEventKind::Alarm { .. }) && step.will == Some(StoredWillUpdate::Gone));

    twin.attach(&sender("mqtt", 2, 1), first.get()).unwrap();
    for change in [WillChange::Keep(will), WillChange::Forget(first), WillChange::Publish(first, event)] {
        let step = twin.will(change);
        assert_eq!((step.answer, step.will), (Err(Refusal::Superseded), None));
    }
    assert_eq!(twin.step(TwinCommand::Delete { precondition: Precondition::None }).will, Some(StoredWillUpdate::Gone));
}
