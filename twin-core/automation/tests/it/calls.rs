//! Calls and invoked methods, in the cell and on a box. Each test supplies the code's output directly.

use std::assert_matches;

use twin_automation::TwinResponse::{Completed, Done, Stale};
use twin_automation::limits::{
    INVOCATIONS_MAX, KEPT_CALLS_BYTES_MAX, MAILBOX_BYTES_MAX, MESSAGE_HOPS_MAX, STORE_KEPT_CALLS_BYTES_MAX,
};
use twin_automation::store::{EndedTurn, TurnEnd};
use twin_automation::{
    Activation, Agenda, BehaviourCause, BehaviourOutput, Call, CallerKind, DefinitionKind, Definitions, LocalTime,
    MethodReply, SiteTime, TwinRequest, TwinResponse,
};
use twin_core::behaviour_call::CallResponse::{self, Failed, Refused, Reply};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use crate::fridge::{Fridge, json, name, sender};
use crate::store_box::StoreBox;

const REFUSAL: &str = r#"{"error": {"code": "sold-out"}}"#;
const INVOKE: &str = r#"{"invoke": {"name": "defrost", "timeout": "PT10S"}}"#;

fn fridge_with(members: &str) -> Fridge {
    let mut fridge = Fridge::new();
    fridge.define(DefinitionKind::Behaviour, "f", &format!(r#"{{"script": "f.js", "sha256": "00", {members}}}"#));
    fridge
}

fn fridge() -> Fridge {
    fridge_with(r#""on": ["call", "method"]"#)
}

fn call(key: &str, is_retry: bool) -> Call {
    Call::new(name("c"), &json("1"), (CallerKind::Token, "till".to_owned()))
        .unwrap()
        .with_key(key.parse().ok(), is_retry)
}

/// Runs the calls as a behaviour runner would in one round, and returns their completions without committing them.
fn run(fridge: &Fridge, calls: &[(Call, &str)]) -> Vec<TwinRequest> {
    let definitions = Definitions::compile(&fridge.set).unwrap();
    let agenda: Agenda = rmp_serde::from_slice(&fridge.agenda).unwrap();
    let mut activation = Activation::new(&definitions, &fridge.twin, &agenda).unwrap();
    let complete = |(call, output): &(Call, &str)| {
        let outcome = BehaviourOutput::parse(output.as_bytes(), &BehaviourCause::Call(Box::new(call.clone())));
        TwinRequest::CompleteCall(Box::new(
            activation.complete_call(call, outcome.map_err(|refusal| refusal.to_string())),
        ))
    };
    calls.iter().map(complete).collect()
}

fn settle(fridge: &mut Fridge, call: Call, output: &str) -> Result<TwinResponse, Refusal> {
    let request = run(fridge, &[(call, output)]).remove(0);
    fridge.ask(request)
}

fn response(fridge: &mut Fridge, call: Call, output: &str) -> CallResponse {
    match settle(fridge, call, output) {
        Ok(Completed { response: Some(response), .. }) => response,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_an_effect_or_a_retry_writes_and_keeps_its_key() {
    let mut fridge = fridge();
    assert_eq!(response(&mut fridge, call("a", false), r#"{"state": 1, "reply": 7}"#), Reply("7".to_owned()));
    let writes = fridge.writes;
    let sold_out = Refused { code: "sold-out".to_owned(), message: "sold-out".to_owned() };
    assert_eq!(response(&mut fridge, call("b", false), REFUSAL), sold_out);
    assert_eq!(response(&mut fridge, call("c", false), r#"{"state": 1}"#), Reply("null".to_owned()));
    assert_eq!((fridge.writes, fridge.kept_calls.len(), fridge.open_alarms().len()), (writes, 1, 0));

    response(&mut fridge, call("b", true), REFUSAL);
    let (until, kept) = &fridge.kept_calls[1];
    assert_eq!(kept.replay(&call("b", false)), Ok(sold_out), "the late first attempt is refused too");
    assert!(until.since(SiteTime::START) >= 300_000);
    let stranger = Call::new(name("c"), &json("1"), (CallerKind::Gateway, "till".to_owned())).unwrap();
    assert_matches!(kept.replay(&stranger), Err(Refusal::KeyReused { .. }));
}

#[test]
fn a_read_or_refusal_that_depends_on_a_lost_effect_is_stale() {
    let mut fridge = fridge();
    fridge.define(DefinitionKind::Filter, "n", r#"{"desired": {"properties": {"n": {"minimum": 5}}}}"#);
    let outputs = [r#"{"state": 1, "desired": {"n": 1}}"#, r#"{"reply": 1}"#, REFUSAL];
    let requests = run(&fridge, &outputs.map(|output| (call("", false), output)));
    let responses: Vec<_> = requests.into_iter().map(|request| fridge.ask(request).unwrap()).collect();
    assert_matches!(
        responses[..],
        [Completed { response: Some(Failed(_)), invocation: None }, Stale, Stale],
        "{responses:?}"
    );
    assert_eq!(fridge.open_alarms(), ["behaviour-failed"]);
    response(&mut fridge, call("", false), REFUSAL);
    assert_eq!(fridge.open_alarms(), ["behaviour-failed"]);
    response(&mut fridge, call("", false), "null");
    assert!(fridge.open_alarms().is_empty());
}

#[test]
fn an_ambiguous_output_fails_and_a_full_mailbox_refuses_a_sender() {
    let mut fridge = fridge();
    for output in
        [r#"{"state": 1, "error": {"code": "x"}}"#, r#"{"error": "text"}"#, r#"{"invoke": {"name": "\u0001logs"}}"#]
    {
        assert_matches!(response(&mut fridge, call("", false), output), Failed(_), "{output}");
    }
    let event = BehaviourCause::Event { name: String::new(), payload: None };
    assert!(
        [REFUSAL, r#"{"reply": 1}"#].iter().all(|output| BehaviourOutput::parse(output.as_bytes(), &event).is_err())
    );
    let send = r#"{"send": [{"to": "a", "name": "m"}]}"#;
    response(&mut fridge, call("", false), send);
    response(&mut fridge, call("", false), send);
    assert_ne!(fridge.messages[0].id, fridge.messages[1].id);
    fridge.set_mailbox_bytes(MAILBOX_BYTES_MAX.get());
    assert_matches!(settle(&mut fridge, call("", false), send), Err(Refusal::Busy { .. }));
}

#[test]
fn a_twin_with_a_full_budget_refuses_new_keys_until_the_oldest_expire() {
    let mut fridge = fridge();
    let large = format!(r#"{{"event": {{"name": "e"}}, "reply": "{}"}}"#, "x".repeat(16_000));
    let mut kept = 0;
    let refusal = loop {
        match settle(&mut fridge, call(&format!("k{kept}"), false), &large) {
            Ok(_) => kept += 1,
            Err(refusal) => break refusal,
        }
    };
    assert!((KEPT_CALLS_BYTES_MAX / 16_200..=KEPT_CALLS_BYTES_MAX / 16_000).contains(&kept), "{kept}");
    assert_matches!(refusal, Refusal::KeysUsedUp { keys, retry_after_ms: 300_000..=360_000, .. } if keys == kept);
    assert!(
        settle(&mut fridge, call("read", false), "null").is_ok()
            && settle(&mut fridge, call("", false), &large).is_ok()
    );
    fridge.wait(299);
    assert!(settle(&mut fridge, call("new", false), &large).is_err());
    fridge.wait(61);
    assert!(settle(&mut fridge, call("new", false), &large).is_ok());
}

#[test]
fn an_invocation_has_one_outcome_which_is_unknown_if_none_arrives() {
    let mut fridge = fridge();
    let invoked: Vec<_> =
        (0..=INVOCATIONS_MAX).map(|_| settle(&mut fridge, call("", false), INVOKE).unwrap()).collect();
    assert_matches!(invoked.last(), Some(Completed { response: Some(Failed(_)), invocation: None }));
    let Completed { invocation: Some(first), .. } = &invoked[0] else { panic!("{invoked:?}") };
    let reply = MethodReply { status: 200, payload: "true".to_owned() };
    let answer = TwinRequest::Invoked { id: first.0.clone(), outcome: Box::new(first.1.outcome(Ok(reply))) };
    for _ in 0..2 {
        assert_eq!(fridge.ask(answer.clone()), Ok(Done));
    }
    fridge.wait(10);
    assert_eq!(fridge.mailbox.len(), 1);
    fridge.wait(5);
    let inputs = std::cell::RefCell::new(Vec::new());
    fridge.run(|input| {
        inputs.borrow_mut().push(json(input).as_object().unwrap()["method"].clone());
        "null".to_owned()
    });
    let mut expected = vec![
        json(r#"{"name": "defrost", "status": null, "payload": null, "error": "outcome-unknown"}"#);
        INVOCATIONS_MAX
    ];
    expected[0] = json(r#"{"name": "defrost", "status": 200, "payload": true, "error": null}"#);
    assert_eq!(inputs.into_inner(), expected);
}

#[test]
fn invoking_again_on_each_outcome_ends_like_a_loop_of_messages() {
    let mut fridge = fridge();
    settle(&mut fridge, call("", false), INVOKE).unwrap();
    for _ in 0..MESSAGE_HOPS_MAX {
        assert!(fridge.open_alarms().is_empty());
        fridge.wait(15);
        let completions = fridge.run(|_| INVOKE.to_owned());
        fridge.commit(completions);
    }
    assert_eq!(fridge.open_alarms(), ["behaviour-failed"]);
    assert_matches!(response(&mut fridge_with(r#""on": ["call"]"#), call("", false), INVOKE), Failed(_));
}

#[test]
fn the_input_has_the_sites_local_time() {
    let fridge = fridge();
    let definitions = Definitions::compile(&fridge.set).unwrap();
    let mut snapshot = Activation::new(&definitions, &fridge.twin, &Agenda::default()).unwrap().snapshot;
    let cause = BehaviourCause::Call(Box::new(call("", false)));
    assert!(snapshot.input(&cause, WallTime::new(0)).contains(r#""localTime":null"#));
    snapshot.local_time = Some(LocalTime { at: WallTime::new(0), offset_s: -12_600 });
    assert!(snapshot.input(&cause, WallTime::new(0)).contains(r#""localTime":"1969-12-31T20:30:00-03:30""#));
}

fn on_box(store: &mut StoreBox, call: Call, output: &str) -> EndedTurn {
    let ids = (store.cell.twin.id(), &sender().gateway.site);
    let turn = store.twin.begin_turn(&store.site, ids, &store.copy.0, Value::empty_object()).unwrap();
    let cause = BehaviourCause::Call(Box::new(call));
    store.twin.end_turn(&store.site, &store.copy.0, (&turn, &cause), Ok(output.into()), store.now, true)
}

#[test]
fn a_box_saves_a_calls_key_with_its_effect_for_five_minutes_after_a_restart() {
    let mut store = StoreBox::new(fridge_with(r#""run": "store", "on": ["call"]"#));
    assert_eq!(on_box(&mut store, call("read", false), r#"{"reply": 0}"#).end, TurnEnd::Unchanged);
    assert_eq!(on_box(&mut store, call("no", false), REFUSAL).end, TurnEnd::Unchanged);
    assert_eq!(on_box(&mut store, call("no", true), REFUSAL).end, TurnEnd::StateChanged);
    assert_eq!(
        on_box(&mut store, call("a", false), r#"{"state": 1, "reply": 1}"#).response,
        Some(Reply("1".to_owned()))
    );
    store.save();
    store.kill();
    let later = store.now.plus(1_000_000);
    let mut recall = |key: &str, after_ms| store.twin.recall(&call(key, false), later.plus(after_ms)).unwrap();
    assert_eq!(
        [recall("a", 0), recall("a", 299_999), recall("read", 0)],
        [Some(Reply("1".to_owned())), Some(Reply("1".to_owned())), None]
    );
    assert_eq!(recall("a", 300_000), None);

    let large = format!(r#"{{"reply": "{}"}}"#, "x".repeat(16_000));
    for key in 0..=STORE_KEPT_CALLS_BYTES_MAX / 16_000 {
        on_box(&mut store, call(&format!("k{key}"), true), &large);
    }
    assert_matches!(store.twin.recall(&call("new", false), store.now), Err(Refusal::KeysUsedUp { .. }));
    assert!(store.twin.recall(&call("k0", false), store.now).unwrap().is_some());
}
