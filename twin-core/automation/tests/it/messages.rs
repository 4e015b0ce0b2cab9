//! A template's `messages`: how messages become reports, and which messages are refused.

use std::assert_matches;

use twin_automation::limits::MAILBOX_BYTES_MAX;
use twin_automation::{DefinitionKind, DefinitionSet, Ingested, TwinRequest, TwinResponse};
use twin_core::availability::AvailabilityState;
use twin_core::command::{MessageSender, SectionChange, StateBody, TwinCommand};
use twin_core::ids::GatewayId;
use twin_core::json::JsonText;
use twin_core::merge::ops_of_patch;
use twin_core::numbers::{Boot, Seq, Stay};
use twin_core::payload::Payload;

use crate::fridge::{EPOCH_S, Fridge, json, name, sender};

pub(crate) const WARM: &str = r#"{"when": "properties.reported.temperature > 8", "alarm": {"severity": "critical"}}"#;
pub(crate) const SERIES: &str = r#"{"path": "properties.reported.temperature", "step": "PT10M"}"#;
pub(crate) const HOUR: u64 = 3600;

/// A fridge without a gateway, whose message map reads the fields `t`, `b` and `at`, and has the extra JSON `members`.
pub(crate) fn probe(members: &str) -> Fridge {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.turn(TwinCommand::Detach { sender: sender() }).unwrap();
    let map =
        format!(r#"{{"messages": {{"reported": {{"temperature": "/t", "battery": "/b"}}, "time": "/at"{members}}}}}"#);
    fridge.define(DefinitionKind::Template, "probe", &map);
    fridge
}

pub(crate) fn post(fridge: &mut Fridge, body: &str) -> Ingested {
    match fridge.ask(TwinRequest::Ingest { template: name("probe"), message: body.to_owned() }).unwrap() {
        TwinResponse::Ingested(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn post_at(fridge: &mut Fridge, temperature: i64, at_s: i64) {
    assert_eq!(post(fridge, &format!(r#"{{"t": {temperature}, "at": {}}}"#, EPOCH_S + at_s)), Ingested::Taken);
}

pub(crate) fn state(fridge: &Fridge) -> &'static str {
    fridge.twin.availability().and_then(|stored| stored.declared.state).map_or("none", AvailabilityState::name)
}

pub(crate) fn unknown(fridge: &Fridge) -> Vec<String> {
    fridge
        .twin
        .availability()
        .iter()
        .flat_map(|stored| &stored.declared.unknown)
        .map(|value| value.path.to_string())
        .collect()
}

/// Connects the device directly to a node.
pub(crate) fn connect(fridge: &mut Fridge, number: u64) -> MessageSender {
    let gateway = GatewayId { name: "mqtt".parse().unwrap(), ..sender().gateway };
    let sender = MessageSender { gateway, stay: Stay { boot: Boot::new(number), counter: 1 }, ..sender() };
    let saw = fridge.twin.document().unwrap().attachment;
    fridge.turn(TwinCommand::attach(sender.clone(), saw)).unwrap();
    sender
}

pub(crate) fn telemetry(fridge: &mut Fridge, event: &str) {
    let payload = Payload::Text(JsonText::parse(event.as_bytes(), "event").unwrap());
    fridge
        .turn(TwinCommand::UnnumberedEvent { site: sender().gateway.site, name: "telemetry".to_owned(), payload })
        .unwrap();
}

#[test]
fn a_message_is_published_and_reported_in_one_turn() {
    let mut fridge = probe(r#", "valid": {"temperature": "-40..60"}"#);
    let writes = fridge.writes;
    assert_eq!(post(&mut fridge, r#"{"t": "14.5", "b": "90"}"#), Ingested::Taken);
    assert_eq!((fridge.writes - writes, fridge.sent()), (1, vec!["0: event".to_owned(), "0: warm opened".to_owned()]));
    assert_eq!([fridge.reported("/temperature"), fridge.reported("/battery")], ["14.5", r#""90""#]);
}

#[test]
fn an_unreadable_message_is_published_and_counted_and_an_invalid_value_is_a_fault() {
    let mut fridge = probe(r#", "valid": {"temperature": "-40..60"}"#);
    assert_matches!(post(&mut fridge, r#"{"joined": true}"#), Ingested::Unreadable(why) if why.contains("/t"));
    let Ok(TwinResponse::Messages(view)) = fridge.ask(TwinRequest::Messages) else { panic!() };
    assert_eq!((view.unreadable, fridge.sent(), state(&fridge)), (1, vec!["0: event".to_owned()], "none"));
    for invalid in ["85", r#""ERR""#] {
        post(&mut fridge, &format!(r#"{{"t": {invalid}}}"#));
        assert_eq!((fridge.open_alarms(), unknown(&fridge)), (vec!["sensor-fault"], vec!["/temperature".to_owned()]));
        post(&mut fridge, r#"{"t": 4}"#);
        assert_eq!((fridge.open_alarms().len(), unknown(&fridge).len()), (0, 0));
    }
}

#[test]
fn a_twin_with_a_gateway_or_another_template_refuses_posted_messages() {
    let mut fridge = probe("");
    fridge.define(DefinitionKind::Template, "first", r#"{"messages": {"reported": {"x": "/x"}}}"#);
    assert_matches!(post(&mut fridge, r#"{"t": 4}"#), Ingested::Unknown(why) if why.contains("first"));
    fridge.undefine(DefinitionKind::Template, "first");
    connect(&mut fridge, 1);
    assert_matches!(post(&mut fridge, r#"{"t": 4}"#), Ingested::Unknown(why) if why.contains("gateway"));
    assert_eq!(fridge.reported("/temperature"), "null");
}

#[test]
fn mistakes_in_a_map_are_refused() {
    for (members, expected) in [
        (r#""reported": {}"#, "reported must"),
        (r#""reported": {"t": "t"}"#, "JSON pointer"),
        (r#""reported": {"t": "/t"}, "expect": {"temp": "1h"}"#, "`expect` names temp"),
        (r#""reported": {"t": "/t"}, "twin": "{site}-{/id}""#, "{site} is no JSON pointer"),
        (r#""reported": {"t": "/t"}, "time": "/at", "zone": "Europe/Berlin""#, "not supported"),
        (r#""preset": "lora""#, "chirpstack or things-stack"),
        (r#""topic": "a""#, "no member"),
    ] {
        let body = json(&format!(r#"{{"messages": {{{members}}}}}"#));
        let refusal = DefinitionSet::first().put(DefinitionKind::Template, name("t"), body, None).unwrap_err();
        assert!(refusal.to_string().contains(expected), "{members}: {refusal}");
    }
}

#[test]
fn a_twin_without_room_for_a_messages_members_still_takes_its_number() {
    let mut fridge = probe("");
    fridge.define(DefinitionKind::Template, "probe", r#"{"messages": {"reported": {"*": ""}}}"#);
    post(&mut fridge, r#"{"temperature": 4}"#);

    let outcomes = (0..40).map(|round| {
        let outcome =
            post(&mut fridge, &format!(r#"{{"log{round}": "{}", "temperature": {round}}}"#, "x".repeat(3000)));
        assert_eq!(fridge.reported("/temperature"), round.to_string());
        outcome
    });
    assert_matches!(outcomes.collect::<Vec<_>>().pop(), Some(Ingested::Unreadable(why)) if why.contains("no room"));
}

#[test]
fn the_offset_of_a_devices_row_is_added_to_its_messages() {
    let mut fridge = probe("");
    fridge.retag(r#"{"lastApplied": {"offset": {"temperature": 0.4}}}"#);
    post(&mut fridge, r#"{"t": 7.7, "b": 90}"#);
    assert_eq!([fridge.reported("/temperature"), fridge.reported("/battery")], ["8.1", "90"]);
    assert_eq!(fridge.open_alarms(), ["warm"]);
}

#[test]
fn the_offset_is_added_to_a_direct_report_but_not_to_a_gateways() {
    let mut fridge = probe("");
    fridge.retag(r#"{"lastApplied": {"offset": {"temperature": 0.4}}}"#);
    let sender = connect(&mut fridge, 1);
    let body = StateBody::Report(ops_of_patch(json(r#"{"temperature": 7.7, "battery": 90}"#)));
    fridge.turn(TwinCommand::State { sender: sender.clone(), first: Seq::new(1), last: Seq::new(1), body }).unwrap();
    assert_eq!([fridge.reported("/temperature"), fridge.reported("/battery")], ["8.1", "90"]);
    assert_eq!(fridge.open_alarms(), ["warm"]);

    let reported = Some(SectionChange::merge_patch(json(r#"{"temperature": 4.1}"#)));
    let site = fridge.twin.site().unwrap().clone();
    fridge
        .turn(TwinCommand::ChangeBoth { site, may_create: false, desired: None, reported, state_version: None })
        .unwrap();
    assert_eq!(fridge.reported("/temperature"), "4.5");

    let body = StateBody::Report(ops_of_patch(json(r#"{"probe": {"__t": "c", "temperature": 2.1}}"#)));
    fridge.turn(TwinCommand::State { sender, first: Seq::new(2), last: Seq::new(2), body }).unwrap();
    assert_eq!(fridge.reported("/probe/temperature"), "2.5");

    let mut fridge = Fridge::with_definitions(fridge.set.clone());
    fridge.retag(r#"{"lastApplied": {"offset": {"temperature": 0.4}}}"#);
    fridge.report(4);
    assert_eq!(fridge.reported("/temperature"), "4");
}

#[test]
fn a_key_with_two_values_ends_no_alarm_and_spares_the_other_keys() {
    let mut fridge = probe("");
    post(&mut fridge, r#"{"t": 15}"#);
    post(&mut fridge, r#"{"t": 15, "b": 80, "t": 4}"#);
    assert_eq!(
        (fridge.open_alarms(), unknown(&fridge)),
        (vec!["warm", "sensor-fault"], vec!["/temperature".to_owned()])
    );
    assert_eq!(fridge.reported("/battery"), "80");
}

#[test]
fn telemetry_has_components_and_lists_and_a_will_is_not_a_reading() {
    let mut fridge = probe(r#", "each": "/list""#);
    let series = fridge.define(DefinitionKind::Series, "temperature", SERIES);
    connect(&mut fridge, 1);
    fridge.wait(HOUR);
    let list = format!(r#"[{{"t": 6, "at": {}}}, {{"t": 5, "at": {EPOCH_S}}}, {{"t": 1}}]"#, EPOCH_S + 1800);
    telemetry(&mut fridge, &format!(r#"{{"body": {{"list": {list}}}}}"#));
    assert_eq!(fridge.series(series), [(0, 5.0, 5.0), (1800, 6.0, 6.0)], "an undated item of a list is refused");
    telemetry(&mut fridge, r#"{"body": {"t": 21}, "system": {"sub": "thermostat1"}}"#);
    telemetry(&mut fridge, r#"{"body": {"t": 0}, "properties": {"iothub-MessageType": "Will"}}"#);
    assert_eq!([fridge.reported("/thermostat1/temperature"), fridge.reported("/temperature")], ["21", "6"]);
}

#[test]
fn later_messages_of_a_list_do_not_overtake_one_that_a_full_mailbox_refused() {
    let first: fn(_, _) -> _ = |template, message| TwinRequest::Ingest { template, message };
    let next: fn(_, _) -> _ = |template, message| TwinRequest::IngestNext { template, message };
    let mut fridge = probe("");
    fridge.define(DefinitionKind::Behaviour, "f", r#"{"on": ["event"], "script": "f.js", "sha256": "00"}"#);
    let mut active = fridge.activate();
    let mut is_taken = |request: fn(_, _) -> TwinRequest, mailbox_bytes| {
        fridge.set_mailbox_bytes(mailbox_bytes);
        fridge.turn_of(&mut active, request(name("probe"), r#"{"t": 4}"#.to_owned()).command()).is_ok()
    };

    assert!(is_taken(first, 0));
    assert!(!is_taken(next, MAILBOX_BYTES_MAX.get()));
    assert!(!is_taken(next, 0));
    assert!(is_taken(first, 0), "the retry");
    assert!(is_taken(next, 0));
}

#[test]
fn each_reading_of_a_list_is_judged_by_the_values_of_the_readings_before_it() {
    let mut fridge = probe(r#", "each": "/list""#);
    fridge.wait(HOUR);
    post(&mut fridge, &format!(r#"{{"list": [{{"t": 5, "at": {EPOCH_S}}}, {{"t": null, "at": {}}}]}}"#, EPOCH_S + 60));
    assert_eq!(unknown(&fridge), ["/temperature"]);
}
