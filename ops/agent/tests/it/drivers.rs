//! Tests of the local API's routes for external drivers.

use std::io::BufRead as _;

use serde_json::{Value, json};
use twin_client::ConvergenceState;
use twin_testkit::blocking::wait_for;

use crate::store::{AgentSite, BOX};

/// Waits until the driver's event stream delivers `map`, and returns the map's revision.
fn revision_of(store: &AgentSite, name: &str, map: &Value) -> u64 {
    let lines = store.send(&format!("GET /v1/drivers/{name}/events"), "").lines();
    let mut events = lines.filter_map(|line| serde_json::from_str::<Value>(line.unwrap().strip_prefix("data: ")?).ok());
    events.find(|event| event["map"] == *map && event["site"] == "s1").unwrap()["revision"].as_u64().unwrap()
}

fn answer(store: &AgentSite, name: &str, body: &Value) -> u16 {
    store.ask(&format!("PUT /v1/drivers/{name}/status"), &body.to_string()).0
}

/// Posts a driver's poll results, and returns the reason for each twin that was refused.
fn deliver(store: &AgentSite, name: &str, polls: &Value) -> Value {
    let (status, mut body) = store.ask(&format!("POST /v1/drivers/{name}/polls"), &polls.to_string());
    assert_eq!(status, 200, "{body}");
    body["refused"].take()
}

fn polled(seconds: u64) -> Value {
    json!({"state": "polled", "leaseSeconds": seconds, "cause": "Driver a"})
}

fn availability(store: &AgentSite, id: &str) -> Value {
    store.ask(&format!("GET /v1/twins/{id}"), "").1["availability"].take()
}

#[test]
fn a_map_is_applied_only_once_its_driver_has_accepted_it() {
    let store = AgentSite::start(&[]);
    store.desire(BOX, json!({"drivers": {"a": {"x": 1, "y": 1}, "absent": {"x": 1}}}));
    let revision = revision_of(&store, "a", &json!({"x": 1, "y": 1}));
    assert_eq!(answer(&store, "a", &json!({"revision": revision + 1})), 409);
    assert_eq!(answer(&store, "a", &json!({"revision": revision, "error": "y is wrong"})), 204);
    assert_eq!(store.until_state(BOX, "/drivers/a/x", ConvergenceState::Rejected), "y is wrong");

    store.desire(BOX, json!({"drivers": {"a": {"y": 2}}}));
    let revision = revision_of(&store, "a", &json!({"x": 1, "y": 2}));
    assert_eq!(answer(&store, "a", &json!({"revision": revision})), 204);
    store.until_state(BOX, "/drivers/a/x", ConvergenceState::Applied);
    let failures = json!(["driver absent: no program has taken its map; start the driver"]);
    store.until_reported(BOX, |reported| reported["selfTest"]["boxFailures"] == failures);
    store.until_state(BOX, "/drivers/absent/x", ConvergenceState::Delivered);

    store.desire(BOX, json!({"drivers": null}));
    store.until_reported(BOX, |reported| reported["selfTest"]["ok"] == true && reported.get("drivers").is_none());
    store.desire(BOX, json!({"drivers": {"Bad": 1}}));
    assert!(store.until_state(BOX, "/drivers/Bad", ConvergenceState::Rejected).contains("a driver's name"));
}

#[test]
fn a_refused_poll_renews_no_lease_and_does_not_block_other_devices() {
    let store = AgentSite::start(&[]);
    let polls = json!([
        {"twin": "good", "reported": {"air": 4}, "unknown": {"/coil": "shorted"}, "availability": polled(3600)},
        {"twin": "bad-value", "reported": {"$n": 1}, "availability": polled(3600)},
        {"twin": "bad-lease", "availability": polled(0)},
        {"twin": "both", "availability": polled(3600), "release": true},
        {"twin": "never-served", "release": true},
        {"twin": BOX, "availability": polled(3600)},
    ]);
    let refused = deliver(&store, "a", &polls);
    assert_eq!((refused.as_object().unwrap().len(), refused.get("good")), (5, None), "{refused}");
    store.until_reported("good", |reported| reported["air"] == 4);
    assert_eq!(availability(&store, "good"), json!({"state": "polled", "unknown": {"/coil": "shorted"}}));
    assert_eq!(availability(&store, "bad-value"), Value::Null);
    assert_eq!(store.ask("POST /v1/drivers/a/polls", &json!([polls[0], polls[0]]).to_string()).0, 400);
}

#[test]
fn a_twin_has_one_driver() {
    let mut store = AgentSite::start(&["--buses", "tcp://127.0.0.1:1"]);
    let modbus = json!({
        "buses": {"bus": "tcp://127.0.0.1:1"}, "models": {"model": {"air": "input 0 i16"}},
        "units": {"unit": {"twin": "wired", "bus": "bus", "unit": 1, "model": "model"}},
    });
    store.desire(BOX, json!({"modbus": modbus, "drivers": {"a": 1}}));
    store.until_state(BOX, "/modbus", ConvergenceState::Applied);
    let poll = |twin: &str| json!([{"twin": twin, "availability": polled(3600)}]);
    assert_eq!(deliver(&store, "a", &poll("wired"))["wired"], "driver modbus already serves twin wired");
    assert_eq!(deliver(&store, "a", &poll("fridge")), json!({}));
    store.restart_agent();
    revision_of(&store, "a", &json!(1));
    assert_eq!(deliver(&store, "b", &poll("fridge"))["fridge"], "driver a already serves twin fridge");
    assert_eq!(deliver(&store, "a", &json!([{"twin": "fridge", "release": true}])), json!({}));
    assert_eq!(deliver(&store, "b", &poll("fridge")), json!({}));
}

#[test]
fn a_lease_keeps_its_cause_across_a_restart() {
    let mut store = AgentSite::start(&[]);
    assert_eq!(store.ask("PUT /v1/twins/fridge/availability", &polled(2).to_string()).0, 204);
    store.restart_agent();
    let offline = wait_for("the lease's end", || availability(&store, "fridge"), |found| found["state"] == "offline");
    assert_eq!(offline["cause"], "Driver a");
}
