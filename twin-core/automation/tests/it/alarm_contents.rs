//! The contents of alarms, in a twin's list and in the items of sinks.

use twin_automation::limits::ALARM_DETAILS_BYTES_MAX;
use twin_automation::{Alarm, AlarmSource, ItemContent};
use twin_core::alarm::Severity;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::numbers::{Seq, WallTime};
use twin_core::provenance::Provenance;
use twin_core::value::Value;

use crate::fridge::{EPOCH_S, Fridge, sender};

fn too_large() -> Value {
    "x".repeat(ALARM_DETAILS_BYTES_MAX).as_str().into()
}

fn raise(fridge: &mut Fridge, severity: Severity, provenance: Provenance) {
    let (name, payload) = ("door".to_owned(), too_large());
    let alarm = Some(Box::new(twin_core::alarm::Alarm { name, severity, raised_at: WallTime::new(0), payload }));
    let seq = Seq::new(1);
    fridge.turn(TwinCommand::Alarm { sender: sender(), first: seq, last: seq, alarm, provenance }).unwrap();
}

fn last_sent(fridge: &Fridge) -> &Alarm {
    let ItemContent::Alarm(_, alarm) = &fridge.items.last().unwrap().content else { panic!("not an alarm") };
    alarm
}

#[test]
fn details_that_are_too_large_to_keep_are_marked_as_cut() {
    let kept = |details: Value| {
        let alarm = Alarm::new(1, AlarmSource::Rule, "warm".to_owned(), Severity::Major, WallTime::new(1));
        let alarm = alarm.with_details(details);
        (alarm.details, alarm.is_cut)
    };
    assert_eq!(kept("small".into()), ("small".into(), false));
    assert_eq!(kept(too_large()), (Value::Null, true));
}

#[test]
fn a_sink_gets_a_devices_alarm_whole_and_with_its_time_of_measurement() {
    let mut fridge = Fridge::new();
    fridge.wait(100);
    raise(&mut fridge, Severity::Major, Provenance { age_ms: 30_000, is_approximate: true, ..Provenance::default() });
    let alarm = last_sent(&fridge);
    assert_eq!((&alarm.details, alarm.is_cut), (&too_large(), false));
    assert_eq!((alarm.opened_at.get() / 1000 - EPOCH_S, alarm.is_approximate), (70, true));
}

#[test]
fn a_notice_and_a_deleted_twins_alarm_are_sent_as_cleared() {
    let mut fridge = Fridge::new();
    raise(&mut fridge, Severity::Info, Provenance::default());
    assert!(!last_sent(&fridge).is_open());

    let mut fridge = Fridge::new();
    raise(&mut fridge, Severity::Major, Provenance::default());
    assert!(last_sent(&fridge).is_open());
    fridge.turn(TwinCommand::Delete { precondition: Precondition::None }).unwrap();
    assert!(!last_sent(&fridge).is_open());
}
