//! Tests of `ChangeBoth`, which changes `desired` and `reported` atomically, and of unnumbered events.

use std::assert_matches;

use twin_core::command::{ChangeKind, CommandAnswer, SectionChange, TwinCommand};
use twin_core::event::TwinEventKind;
use twin_core::ids::SiteId;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::rows::{ChangedRows, RowKind};

use super::{Stored, json};

fn site(id: &str) -> SiteId {
    SiteId::new(id).unwrap()
}

fn change(desired: Option<&str>, reported: Option<&str>, state_version: Option<u64>) -> TwinCommand {
    let merge = |text| SectionChange { at: Path::root(), kind: ChangeKind::Merge(json(text)) };
    let (desired, reported) = (desired.map(merge), reported.map(merge));
    TwinCommand::ChangeBoth { site: site("store-1"), may_create: false, desired, reported, state_version }
}

#[test]
fn change_both_creates_a_twin_with_the_change_in_one_step() {
    let mut twin = Stored::new();
    let making = |command| match command {
        TwinCommand::ChangeBoth { desired, reported, state_version, .. } => {
            TwinCommand::ChangeBoth { site: site("store-1"), may_create: true, desired, reported, state_version }
        }
        other => other,
    };
    let given = || change(Some(r#"{"a": 1}"#), Some(r#"{"a": 0}"#), None);
    assert_matches!(twin.step(given()).answer, Err(Refusal::NotFound { .. }), "it may make none");
    for refused in [change(Some(r#"{"bad.key": 1}"#), None, None), change(Some(r#"{"a": 1}"#), None, Some(0))] {
        let step = twin.step(making(refused));
        assert!(step.answer.is_err() && !twin.twin.exists(), "{step:?}");
    }
    let step = twin.step(making(given()));
    let Ok(CommandAnswer::BothChanged { view, before: 0 }) = step.answer else { panic!("{step:?}") };
    assert_eq!((view.desired(), view.reported()), (Ok(json(r#"{"a": 1}"#)), Ok(json(r#"{"a": 0}"#))));
    assert_eq!((step.changed, &step.events[0].kind), (ChangedRows::CREATED, &TwinEventKind::Created));
    // If the twin already exists, the same command only updates it.
    assert_eq!(twin.step(making(change(Some(r#"{"b": 2}"#), None, None))).changed, RowKind::Desired.into());
}

#[test]
fn a_twin_of_another_site_is_refused_regardless_of_may_create() {
    let mut twin = Stored::registered();
    for may_create in [false, true] {
        let desired = Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(json(r#"{"a": 1}"#)) });
        let command =
            TwinCommand::ChangeBoth { site: site("store-2"), may_create, desired, reported: None, state_version: None };
        assert_eq!(twin.step(command).answer.unwrap_err(), Refusal::OtherSite { site: site("store-1") });
    }
}

#[test]
fn both_sections_change_or_neither() {
    let mut twin = Stored::registered();
    let step = twin.step(change(Some(r#"{"a": 1, "b": 2}"#), Some(r#"{"a": 0}"#), Some(0)));
    let Ok(CommandAnswer::BothChanged { view, before: 0 }) = step.answer else { panic!("{step:?}") };
    assert_eq!(
        (view.state_version(), view.desired(), view.reported()),
        (Ok(2), Ok(json(r#"{"a": 1, "b": 2}"#)), Ok(json(r#"{"a": 0}"#)))
    );
    let kinds: Vec<_> = step.events.iter().map(|event| &event.kind).collect();
    assert_matches!(kinds[..], [TwinEventKind::Desired { .. }, TwinEventKind::Reported { .. }], "{kinds:?}");
    let before = twin.twin.clone();
    // If either section's change is invalid, the other section's change is refused too. An outdated version
    // precondition also refuses both changes.
    let bad = r#"{"bad.key": 1}"#;
    for refused in [change(Some(r#"{"a": 3}"#), Some(bad), None), change(Some(bad), Some(r#"{"a": 3}"#), None)] {
        assert_matches!(twin.step(refused).answer, Err(Refusal::Rule(_)));
        assert_eq!(twin.twin, before);
    }
    let old = twin.step(change(Some(r#"{"a": 3}"#), Some(r#"{"a": 3}"#), Some(1)));
    assert!(matches!(old.answer, Err(Refusal::PreconditionFailed { .. })) && twin.twin == before);
    // A change without effect leaves the version unchanged. A change of one section raises it by one.
    let version = |twin: &mut Stored, command| match twin.step(command).answer {
        Ok(CommandAnswer::BothChanged { view, .. }) => view.state_version().unwrap(),
        other => panic!("{other:?}"),
    };
    assert_eq!(version(&mut twin, change(Some(r#"{"a": 1}"#), None, None)), 2);
    assert_eq!(version(&mut twin, change(None, Some(r#"{"a": null}"#), Some(2))), 3);
    assert_eq!(twin.document().reported_version.get(), 3);
}

#[test]
fn an_unnumbered_event_is_committed_each_time_and_only_in_the_twins_site() {
    let mut twin = Stored::registered();
    let event =
        |id: &str| TwinCommand::UnnumberedEvent { site: site(id), name: "door".to_owned(), payload: "open".into() };
    for _ in 0..2 {
        let step = twin.step(event("store-1"));
        assert!(!step.changed.is_empty() && matches!(step.events[0].kind, TwinEventKind::Event { .. }), "{step:?}");
    }
    assert_eq!(twin.step(event("store-2")).answer.unwrap_err(), Refusal::OtherSite { site: site("store-1") });
}
