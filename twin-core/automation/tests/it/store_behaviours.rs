//! Behaviours that run on the box. Each test supplies the code's output directly.

use twin_automation::limits::{DESIRED_WRITES_MAX, MAILBOX_BYTES_MAX, PEOPLES_EDITS_MAX, QUEUED_EFFECTS_MAX};
use twin_automation::store::{StartedTurn, SubmittedEdit, TurnEnd};
use twin_automation::{BehaviourCause, CauseKind, DefinitionKind, DefinitionSet, SiteTime, TwinRequest, TwinResponse};
use twin_core::alarm::Severity;
use twin_core::value::Value;

use crate::fridge::{Fridge, json, name, sender};
use crate::store_box::StoreBox;

const REPORT: BehaviourCause =
    BehaviourCause::Change { section: CauseKind::Reported, patch: None, count: 1, age_ms: 0 };
const SEND: &str = r#"{"send": [{"to": "classifier", "name": "sample"}]}"#;

fn definition(members: &str) -> String {
    format!(r#"{{"script": "f.js", "sha256": "00", {members}}}"#)
}

pub(crate) fn store() -> StoreBox {
    let mut cell = Fridge::new();
    cell.define(DefinitionKind::Behaviour, "f", &definition(r#""run": "store""#));
    StoreBox::new(cell)
}

fn begin(store: &StoreBox) -> StartedTurn {
    let (twin, site) = (store.cell.twin.id(), sender().gateway.site);
    store.twin.begin_turn(&store.site, (twin, &site), &store.copy.0, Value::empty_object()).unwrap()
}

fn end(store: &mut StoreBox, turn: &StartedTurn, output: &str) -> TurnEnd {
    let output = Ok(output.as_bytes().to_vec());
    let end = store.twin.end_turn(&store.site, &store.copy.0, (turn, &REPORT), output, SiteTime::START, true);
    store.save();
    end.end
}

pub(crate) fn run(store: &mut StoreBox, output: &str) -> TurnEnd {
    let turn = begin(store);
    end(store, &turn, output)
}

#[test]
fn a_turn_takes_effect_once_and_never_runs_in_the_cluster() {
    let mut store = store();
    store.cell.report(9);
    assert!(store.cell.mailbox.is_empty());
    assert_eq!(begin(&store).snapshot.tags, Value::empty_object());
    let output = r#"{"state": 1, "desired": {"fan": true}, "alarm": {"name": "warm"}, "event": {"name": "e"},
        "send": [{"to": "classifier", "site": "hq", "name": "sample"}]}"#;
    assert_eq!(run(&mut store, output), TurnEnd::Queued);
    store.kill();
    assert!(store.shown().contains(r#""fan":true"#));
    assert_eq!(
        run(&mut store, r#"{"state": 1, "desired": {"fan": true}, "alarm": {"name": "warm"}}"#),
        TurnEnd::Unchanged
    );
    assert_eq!(store.reconnect(), ["accepted"]);
    assert_eq!((store.cell.open_alarms(), store.cell.messages.len()), (vec!["warm"], 1));
    assert_eq!(store.cell.sent().len(), 2, "the alarm and the event");

    // The device moves to another box, and then back to this box.
    store.twin.assign(&store.site, None);
    store.sync();
    assert_eq!(begin(&store).snapshot.state, None);
}

#[test]
fn a_failed_turn_has_no_effect_and_is_reported_once_until_a_success() {
    let mut store = store();
    assert_eq!(run(&mut store, r#"{"state": 1, "desired": {"sku": "B"}}"#), TurnEnd::Queued);
    let failed = store.twin.behaviour().unwrap();
    assert_eq!((&failed.state, failed.last_error.as_deref()), (&None, Some("f.js: /sku is not editable in this site")));
    assert_eq!(run(&mut store, r#"{"cancel": "a-reminder"}"#), TurnEnd::Unchanged);
    store.reconnect();
    assert_eq!(store.cell.open_alarms(), ["behaviour-failed"]);
    assert_eq!([run(&mut store, "null"), run(&mut store, "null")], [TurnEnd::Queued, TurnEnd::Unchanged]);
    store.reconnect();
    assert!(store.cell.open_alarms().is_empty());
}

#[test]
fn a_long_outage_bounds_messages_and_stops_no_decision() {
    let mut store = store();
    for _ in 0..=QUEUED_EFFECTS_MAX {
        run(&mut store, SEND);
    }
    for price in 1..=DESIRED_WRITES_MAX {
        assert!(!store.twin.behaviour().unwrap().is_throttled(SiteTime::START));
        assert_eq!(run(&mut store, &format!(r#"{{"desired": {{"price": {price}}}}}"#)), TurnEnd::Queued);
    }
    assert!(store.twin.behaviour().unwrap().is_throttled(SiteTime::START));
    assert_eq!(store.reconnect(), ["accepted"; PEOPLES_EDITS_MAX]);
    assert_eq!(store.prices.len(), usize::from(DESIRED_WRITES_MAX) + 1, "no earlier price returns");
    assert_eq!((store.cell.open_alarms(), store.cell.messages.len()), (vec!["behaviour-failed"], QUEUED_EFFECTS_MAX));
}

#[test]
fn an_overruled_turn_still_sends_its_messages_once_the_mailbox_has_room() {
    let mut store = store();
    let stale = begin(&store);
    run(&mut store, r#"{"desired": {"price": 1}, "send": [{"to": "classifier", "name": "sample"}]}"#);
    assert_eq!(end(&mut store, &stale, SEND), TurnEnd::Stale);
    store.cell.set_mailbox_bytes(MAILBOX_BYTES_MAX.get());
    let (edit, policy) = (store.twin.queue.next().unwrap().clone(), store.policy.clone());
    let submitted = SubmittedEdit { gateway: sender().gateway.name, edit, policy, is_token_revoked: false };
    assert_eq!(store.cell.ask(TwinRequest::Edit(Box::new(submitted))), Ok(TwinResponse::Postponed));
    store.cell.set_mailbox_bytes(0);
    store.cell.define(DefinitionKind::Behaviour, "f", &definition(r#""run": "store", "on": ["event"]"#));
    assert_eq!(store.reconnect(), ["rule-changed"]);
    assert_eq!(store.cell.messages.len(), 1);
}

#[test]
fn an_earlier_cluster_behaviour_takes_the_twin_and_runs_on_its_edits() {
    let mut store = store();
    store.cell.define(DefinitionKind::Behaviour, "a", &definition(r#""on": ["desired"]"#));
    store.sync();
    assert!(store.twin.behaviour().is_none());
    store.edit(r#"{"price": 1.49}"#);
    store.reconnect();
    let patch = Some(r#"{"price":1.49}"#.to_owned());
    let causes: Vec<_> = store.cell.mailbox.iter().map(|(_, item)| item.cause.clone()).collect();
    assert_eq!(causes, [BehaviourCause::Change { section: CauseKind::Desired, patch, count: 1, age_ms: 0 }]);
}

#[test]
fn a_store_behaviour_takes_no_messages() {
    for members in [r#""run": "store", "on": ["message"]"#, r#""run": "store", "fromSites": ["hq"]"#, r#""run": "box""#]
    {
        assert!(DefinitionSet::first().put_behaviour(&name("f"), json(&definition(members))).is_err(), "{members}");
    }
}

#[test]
fn a_turn_is_stale_once_the_state_or_the_behaviour_has_changed() {
    let mut store = store();
    let stale = begin(&store);
    assert_eq!(run(&mut store, r#"{"state": 1}"#), TurnEnd::StateChanged);
    assert_eq!(end(&mut store, &stale, SEND), TurnEnd::Stale);
    let stale = begin(&store);
    store.cell.define(DefinitionKind::Behaviour, "f", &definition(r#""run": "store", "on": ["event"]"#));
    store.sync();
    assert_eq!(end(&mut store, &stale, SEND), TurnEnd::Stale);
}

#[test]
fn a_box_keeps_the_details_of_open_alarms_only() {
    let mut store = store();
    for name in ["cleared", "open"] {
        run(&mut store, &format!(r#"{{"alarm": {{"name": "{name}", "details": "{name} details"}}}}"#));
    }
    run(&mut store, r#"{"clear": "cleared", "alarm": {"name": "latest"}}"#);
    store.reconnect();
    let disk = String::from_utf8_lossy(&store.disk);
    assert_eq!([disk.contains("cleared details"), disk.contains("open details")], [false, true]);
}

#[test]
fn an_assignment_lists_the_behaviours_alarms_and_no_others() {
    let mut store = store();
    store.cell.define(DefinitionKind::Rule, "rule", r#"{"when": "properties.reported.temperature > 8", "alarm": {}}"#);
    store.cell.report(9);
    run(&mut store, r#"{"alarm": {"name": "own", "severity": "major"}}"#);
    store.reconnect();
    assert_eq!(store.assignment().alarms, Some(vec![("own".to_owned(), Some(Severity::Major))]));
}
