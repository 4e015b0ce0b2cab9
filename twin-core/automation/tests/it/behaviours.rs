//! A behaviour's mailbox items, their input and their output. Closures stand in for the code.

use std::assert_matches;

use twin_automation::TwinResponse::{Done, Postponed, Stale};
use twin_automation::limits::{
    DESIRED_WRITES_MAX, MAILBOX_BYTES_MAX, OUTPUT_BYTES_MAX, REMINDERS_MAX, STATE_BYTES_MAX, mailbox_merge_bytes,
};
use twin_automation::{
    Activation, Agenda, BehaviourCause, BehaviourOutput, BehaviourView, CauseKind, DefinitionKind, DefinitionSet,
    Definitions, Message, MessageOrigin, TwinRequest, TwinResponse,
};
use twin_core::command::TwinCommand;
use twin_core::ids::IdempotencyKey;
use twin_core::json::to_compact;
use twin_core::limits::IDEMPOTENCY_KEYS_MAX;
use twin_core::numbers::{Incarnation, WallTime};
use twin_core::once::RequestFingerprint;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use crate::fridge::{Fridge, json, name, sender};

const ALL: &str = r#"{"where": "tags.kind = 'fridge'", "on": ["reported", "desired", "event", "reminder", "message"],
    "fromSites": ["hq"], "script": "f.js", "sha256": "00"}"#;

fn fridge() -> Fridge {
    let mut fridge = Fridge::new();
    fridge.define(DefinitionKind::Behaviour, "f", ALL);
    fridge
}

fn member(input: &str, member: &str) -> String {
    to_compact(&json(input).as_object().unwrap()[member])
}

/// A behaviour that counts its turns in its state and in `desired`, and sends a message to the twin `store`.
fn count(input: &str) -> String {
    let n = member(input, "state").parse().unwrap_or(0_u32) + 1;
    format!(r#"{{"state": {n}, "desired": {{"n": {n}}}, "send": [{{"to": "store", "name": "n", "payload": {n}}}]}}"#)
}

fn settle(fridge: &mut Fridge, code: impl Fn(&str) -> String) -> Vec<TwinResponse> {
    let completions = fridge.run(code);
    fridge.commit(completions)
}

fn view(fridge: &mut Fridge) -> BehaviourView {
    let Ok(TwinResponse::Behaviour(Some(view))) = fridge.ask(TwinRequest::Behaviour) else { panic!("no behaviour") };
    *view
}

fn message(site: &str) -> Message {
    let from =
        MessageOrigin { site: site.parse().unwrap(), twin: "a".parse().unwrap(), incarnation: Incarnation::new(1) };
    let message = Message::of_back_office("1".to_owned(), "fridge-3".parse().unwrap(), name("m"), &Value::Null);
    Message { from: Some(from), ..message.unwrap() }
}

#[test]
fn each_item_has_one_effect_in_order_and_a_turn_on_an_outdated_twin_has_none() {
    let mut fridge = fridge();
    fridge.report(1);
    fridge.report(2);
    let completions = fridge.run(count);
    assert_eq!(fridge.commit(vec![completions[1].clone()]), [Stale]);
    assert_eq!(fridge.commit(completions.clone()), [Done, Done]);
    assert_eq!(fridge.commit(completions), [Stale, Stale]);
    assert!(fridge.mailbox.is_empty(), "the behaviour's own write of desired must not trigger a turn");

    fridge.report(3);
    let completions = fridge.run(count);
    fridge.patch("{}", r#"{"mode": 1}"#).unwrap();
    assert_eq!(fridge.commit(completions), [Stale]);
    assert_eq!(settle(&mut fridge, count), [Done, Done]);
    assert_eq!(fridge.desired(), r#"{"mode":1,"n":4}"#);
    assert_eq!(fridge.messages.iter().map(|message| &*message.payload).collect::<Vec<_>>(), ["1", "2", "3", "4"]);
}

#[test]
fn a_refused_output_changes_nothing_but_the_alarm_and_removal_ends_the_behaviour() {
    let mut fridge = fridge();
    fridge.define(DefinitionKind::Filter, "n", r#"{"desired": {"properties": {"n": {"minimum": 5}}}}"#);
    fridge.report(1);
    fridge.report(2);
    assert_eq!(settle(&mut fridge, count), [Done, Stale]);
    assert_eq!((fridge.open_alarms(), fridge.messages.len()), (vec!["behaviour-failed"], 0));
    assert_eq!(view(&mut fridge).state, None);
    assert!(view(&mut fridge).last_error.unwrap().1.starts_with("f.js: "));

    let output =
        r#"{"state": 1, "alarm": {"name": "warm"}, "event": {"name": "e"}, "remind": {"name": "r", "in": "PT5S"}}"#;
    assert_eq!(settle(&mut fridge, |_| output.to_owned()), [Done]);
    assert_eq!(fridge.open_alarms(), ["warm"]);
    assert!(fridge.mailbox.is_empty(), "the behaviour's own event must not trigger a turn");
    fridge.wait(6);
    assert_matches!(fridge.mailbox[0].1.cause, BehaviourCause::Reminder { .. });

    fridge.undefine(DefinitionKind::Behaviour, "f");
    assert!(fridge.open_alarms().is_empty());
    fridge.define(DefinitionKind::Behaviour, "f", ALL);
    assert_eq!(view(&mut fridge).state, None);
}

#[test]
fn a_full_mailbox_merges_reports_refuses_events_and_postpones_senders_for_a_minute() {
    let mut fridge = fridge();
    fridge.set_mailbox_bytes(mailbox_merge_bytes());
    for temperature in 0..3 {
        fridge.report(temperature);
    }
    fridge.wait(5);
    assert!(fridge.mailbox.is_empty());
    fridge.set_mailbox_bytes(0);
    fridge.wait(1);
    assert_matches!(fridge.mailbox[0].1.cause, BehaviourCause::Change { count: 3, patch: None, .. });

    fridge.set_mailbox_bytes(MAILBOX_BYTES_MAX.get());
    let event = TwinCommand::UnnumberedEvent { site: sender().gateway.site, name: "e".to_owned(), payload: "x".into() };
    assert_matches!(fridge.turn(event), Err(Refusal::Busy { .. }));
    assert_matches!(fridge.ask(TwinRequest::Message(Box::new(message("hq")))), Err(Refusal::Busy { .. }));
    assert_eq!(settle(&mut fridge, count), [Postponed]);
    fridge.wait(60);
    assert_eq!(settle(&mut fridge, count), [Done]);
    assert_eq!((fridge.open_alarms(), fridge.messages.len()), (vec!["behaviour-failed"], 0));

    fridge.set_mailbox_bytes(0);
    fridge.report(4);
    fridge.set_mailbox_bytes(MAILBOX_BYTES_MAX.get());
    assert_eq!(settle(&mut fridge, count), [Postponed], "the next turn waits its own minute");
}

#[test]
fn a_change_is_merged_only_with_changes_of_its_own_section() {
    let mut fridge = Fridge::new();
    fridge.define(DefinitionKind::Behaviour, "f", &ALL.replace("desired", "tags"));
    fridge.set_mailbox_bytes(mailbox_merge_bytes());
    fridge.report(1);
    fridge.set_mailbox_bytes(0);
    fridge.report(2);
    fridge.patch(r#"{"aisle": 4}"#, "{}").unwrap();
    fridge.wait(1);
    let change = |section, patch: Option<&str>, count| BehaviourCause::Change {
        section,
        patch: patch.map(str::to_owned),
        count,
        age_ms: 0,
    };
    let causes: Vec<_> = fridge.mailbox.iter().map(|(_, item)| item.cause.clone()).collect();
    assert_eq!(causes, [change(CauseKind::Tags, Some(r#"{"aisle":4}"#), 1), change(CauseKind::Reported, None, 2)]);
}

#[test]
fn a_twin_with_the_most_reminders_can_still_replace_one() {
    let mut fridge = fridge();
    let mut remind = |name: &str, cancel: &str| {
        fridge.report(1);
        settle(&mut fridge, |_| format!(r#"{{"remind": {{"name": "{name}", "in": "PT1H"}}, "cancel": {cancel}}}"#));
        fridge.open_alarms().is_empty()
    };
    assert!((0..REMINDERS_MAX).all(|number| remind(&format!("r{number}"), "null")));
    assert_eq!([remind("r0", "null"), remind("new", r#""r0""#), remind("more", "null")], [true, true, false]);
}

#[test]
fn reports_wait_once_they_have_changed_desired_too_often() {
    let mut fridge = fridge();
    for temperature in 0..i64::from(DESIRED_WRITES_MAX) + 2 {
        fridge.report(temperature);
    }
    settle(&mut fridge, count);
    fridge.report(0);
    fridge.wait(59);
    assert_eq!((fridge.desired(), fridge.mailbox.len()), (format!(r#"{{"n":{DESIRED_WRITES_MAX}}}"#), 0));
    fridge.wait(2);
    assert_matches!(fridge.mailbox[0].1.cause, BehaviourCause::Change { count: 3, .. });
}

#[test]
fn only_listed_sites_reach_a_behaviour() {
    let mut fridge = fridge();
    for (site, response) in [("store-17", Done), ("hq", Done), ("store-18", TwinResponse::NotFound)] {
        assert_eq!(fridge.ask(TwinRequest::Message(Box::new(message(site)))), Ok(response));
    }
    fridge.run(|input| {
        assert!(member(input, "message").starts_with(r#"{"from":"a","id":"1","name":"m","payload":null,"site":"#));
        "null".to_owned()
    });
}

#[test]
fn a_trials_message_has_the_sender_that_it_names() {
    let fridge = fridge();
    let definitions = Definitions::compile(&fridge.set).unwrap();
    let mut snapshot = Activation::new(&definitions, &fridge.twin, &Agenda::default()).unwrap().snapshot;
    let cause = snapshot.prepare_trial(&json(r#"{"message": {"name": "m", "from": "door"}}"#)).unwrap();
    assert!(member(&snapshot.input(&cause, WallTime::new(0)), "message").contains(r#""from":"door""#));
}

#[test]
fn a_message_with_a_key_is_accepted_once_and_a_refused_one_does_not_use_its_key() {
    let send = |fridge: &mut Fridge, key: usize, content: u64| {
        let key = IdempotencyKey::new(&format!("k{key}")).unwrap();
        fridge.ask(TwinRequest::KeyedMessage {
            message: Box::new(message("hq")),
            key,
            fingerprint: RequestFingerprint(content, 0),
        })
    };
    let mut fridge = fridge();
    assert_eq!(send(&mut fridge, 0, 1), Ok(Done));
    assert_matches!(send(&mut fridge, 0, 2), Err(Refusal::KeyReused { .. }));
    fridge.set_mailbox_bytes(MAILBOX_BYTES_MAX.get());
    assert_eq!(send(&mut fridge, 0, 1), Ok(TwinResponse::Replayed));
    assert_matches!(send(&mut fridge, 1, 1), Err(Refusal::Busy { .. }));
    fridge.set_mailbox_bytes(0);
    for key in 1..IDEMPOTENCY_KEYS_MAX {
        assert_eq!(send(&mut fridge, key, 1), Ok(Done));
    }
    assert_matches!(send(&mut fridge, IDEMPOTENCY_KEYS_MAX, 1), Err(Refusal::KeysUsedUp { .. }));
    assert_eq!(fridge.mailbox.len(), IDEMPOTENCY_KEYS_MAX);
}

#[test]
fn outputs_and_chains_of_messages_are_bounded() {
    let parse = |output: &str, hops, descendants| {
        let cause = BehaviourCause::Message(Box::new(Message { hops, descendants, ..message("hq") }));
        BehaviourOutput::parse(output.as_bytes(), &cause)
    };
    let two = r#"{"send": [{"to": "a", "name": "m"}, {"to": "b", "name": "m"}]}"#;
    let sent = parse(two, 7, 256).unwrap().send;
    assert_eq!((sent[1].hops, sent[1].descendants), (8, 127));
    assert!(parse(two, 8, 256).is_err() && parse(two, 1, 1).is_err());
    let returned = Message { descendants: 1, ..message("hq") }.returned().unwrap().1.cause;
    assert_matches!(returned, BehaviourCause::Undeliverable(message) if message.descendants == 0);
    assert!(Message { descendants: 0, ..message("hq") }.returned().is_none());

    let large = format!(r#"{{"state": "{}"}}"#, "x".repeat(STATE_BYTES_MAX));
    for output in
        [&*large, "3", r#"{"tags": {}}"#, r#"{"send": [{"name": "m"}]}"#, r#"{"remind": {"name": "r", "in": "PT0S"}}"#]
    {
        assert!(parse(output, 0, 256).is_err(), "{output}");
    }
    assert!(parse(r#"{"remind": {"name": "r", "in": "PT1S"}}"#, 0, 256).is_ok());
    let padded = |bytes: usize| parse(&format!("{:bytes$}", "null"), 0, 256).is_ok();
    assert_eq!([0, 1].map(|more| padded(OUTPUT_BYTES_MAX + more)), [true, false]);
}

#[test]
fn a_rollback_restores_the_previous_version_once() {
    let (mut set, f) = (DefinitionSet::first(), name("f"));
    let version = |sha256: &str| json(&format!(r#"{{"script": "f.js", "sha256": "{sha256}"}}"#));
    for sha256 in ["01", "02", "03", "03"] {
        set.put_behaviour(&f, version(sha256)).unwrap();
    }
    assert_eq!(set.roll_back_behaviour(&f), Ok(true));
    assert_eq!(set.get(DefinitionKind::Behaviour, &f).unwrap().body, version("02"));
    assert!(set.roll_back_behaviour(&f).is_err());
}
