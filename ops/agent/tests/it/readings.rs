//! Tests late readings, expiry and polled values of a local program's devices, with a real agent and node.

use serde_json::{Value, json};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::time_text::rfc3339;
use twin_testkit::blocking::wait_for;

use crate::store::AgentSite;

/// Starts a store with a temperature series in steps of ten seconds, and a store rule for warm fridges.
fn watched_store() -> AgentSite {
    let store = AgentSite::start(&[]);
    let series = json!({"path": "properties.reported.temperature", "step": "10s", "keep": "1d"});
    assert_eq!(store.rest().put("series/temperature", series).status, 201);
    let rule = json!({"when": "properties.reported.temperature > 8", "alarm": {}, "run": "store"});
    assert_eq!(store.rest().put("rules/warm", rule).status, 201);
    store
}

fn report(store: &AgentSite, values: &Value, age_s: Option<u64>) {
    let at = age_s.map(|age_s| format!("?at={}", rfc3339(SystemClock::new().wall().minus_ms(age_s * 1000))));
    let request = format!("PATCH /v1/twins/fridge/reported{}", at.unwrap_or_default());
    assert_eq!(store.ask(&request, &values.to_string()).0, 202);
}

fn poll(store: &AgentSite) {
    store.ask("PUT /v1/twins/fridge/availability", r#"{"state": "polled", "leaseSeconds": 600}"#);
}

fn open_alarms(store: &AgentSite) -> usize {
    store.rest().get("alarms?state=open").json()["items"].as_array().unwrap().len()
}

fn points(store: &AgentSite) -> Vec<Value> {
    let from = rfc3339(SystemClock::new().wall().minus_ms(1_800_000));
    store.rest().get(&format!("twins/fridge/series/temperature?from={from}")).json()["points"]
        .as_array()
        .unwrap()
        .clone()
}

#[test]
fn an_old_reading_fills_the_series_and_ends_no_store_rule() {
    let store = watched_store();
    report(&store, &json!({"temperature": 14}), None);
    wait_for("the alarm", || open_alarms(&store), |open| *open == 1);
    report(&store, &json!({"temperature": 4}), Some(1200));
    wait_for("the old point", || points(&store), |points| points.iter().any(|point| point[1] == 4.0));
    assert_eq!(store.ask("GET /v1/twins/fridge", "").1["reported"]["temperature"], 14);
    report(&store, &json!({"marker": 1}), None);
    assert_eq!(store.until_reported("fridge", |reported| reported["marker"] == 1)["temperature"], 14);
    assert_eq!((open_alarms(&store), &store.ask("GET /v1/status", "").1["pendingEdits"]), (1, &json!(0)));
}

#[test]
fn a_programs_expect_expires_a_number_and_then_the_device() {
    let store = watched_store();
    let expect = |expect: &str| {
        store.ask("PUT /v1/twins/fridge/availability", &json!({"state": "online", "expect": expect}).to_string()).0
    };
    assert_eq!((expect("soon"), expect("2s")), (400, 204));
    report(&store, &json!({"temperature": 4}), None);
    let availability = || store.rest().get("twins/fridge").json()["availability"].take();
    let with_battery = || {
        report(&store, &json!({"battery": 90}), None);
        availability()
    };
    wait_for("the expiry", with_battery, |availability| availability["unknown"]["/temperature"].is_string());
    store.until_reported("fridge", |reported| reported["temperature"].is_null() && reported["battery"] == 90);
    let while_declared = || (expect("2s"), availability());
    wait_for("the silence", while_declared, |(_, availability)| availability["state"] == "offline");
    report(&store, &json!({"temperature": 5}), None);
    wait_for("the return", availability, |availability| availability["unknown"].is_null());
}

#[test]
fn a_number_that_the_box_has_never_seen_expires_too() {
    let store = watched_store();
    report(&store, &json!({"temperature": 4}), None);
    store.until_reported("fridge", |reported| reported["temperature"] == 4);
    assert_eq!(store.ask("DELETE /v1/twins/fridge", "").0, 204);
    assert_eq!(store.ask("PUT /v1/twins/fridge/availability", r#"{"state": "online", "expect": "2s"}"#).0, 204);
    let with_battery = || {
        report(&store, &json!({"battery": 90}), None);
        store.rest().get("twins/fridge").json()["availability"].take()
    };
    wait_for("the expiry", with_battery, |availability| availability["unknown"]["/temperature"].is_string());
    store.until_reported("fridge", |reported| reported["temperature"].is_null());
}

#[test]
fn a_box_without_its_state_does_not_serve_its_former_devices() {
    let mut store = AgentSite::start(&[]);
    poll(&store);
    let connection =
        |store: &AgentSite, id: &str| store.rest().get(&format!("twins/{id}")).json()["connectionState"].take();
    wait_for("the attach", || connection(&store, "fridge"), |state| *state == "Connected");
    store.terminate_agent();
    std::fs::remove_dir_all(store.socket().parent().unwrap()).unwrap();
    store.restart_agent();
    assert_eq!(store.ask("PUT /v1/twins/other", "").0, 204);
    wait_for("the new session", || connection(&store, "other"), |state| *state == "Connected");
    assert_eq!(connection(&store, "fridge"), "Disconnected");
}

#[test]
fn a_first_event_creates_its_twin_under_open_enrolment() {
    let store = AgentSite::start(&[]);
    assert_eq!(store.ask("POST /v1/twins/button/events/pressed", "{}").0, 202);
    wait_for("the twin", || store.rest().get("twins/button").status, |status| *status == 200);
    let status = wait_for("the event", || store.ask("GET /v1/status", "").1, |status| status["backlog"] == 0);
    assert_eq!(status["deadLetters"], 0);
}

#[test]
fn a_value_that_expires_in_an_outage_stays_unknown_after_its_device_is_released() {
    let mut store = watched_store();
    assert_eq!(store.ask("PUT /v1/twins/fridge/availability", r#"{"state": "online", "expect": "2s"}"#).0, 204);
    let let_expire = |store: &AgentSite| {
        report(store, &json!({"temperature": 4}), None);
        let battery_only = || {
            report(store, &json!({"battery": 90}), None);
            store.ask("GET /v1/twins/fridge", "").1["reported"].take()
        };
        wait_for("the expiry", battery_only, |reported| *reported == json!({"battery": 90}));
    };
    let is_unknown =
        |store: &AgentSite| store.rest().get("twins/fridge").json()["availability"].to_string().contains("temperature");
    // The first expiry confirms that the box knows that the value is monitored.
    let_expire(&store);
    store.stop_node();
    let_expire(&store);
    assert_eq!(store.ask("DELETE /v1/twins/fridge", "").1["code"], "expiry-pending");
    store.start_node();
    wait_for("the release", || store.ask("DELETE /v1/twins/fridge", "").0, |status| *status == 204);
    wait_for("the detach", || store.rest().get("twins/fridge").json(), |twin| twin["gateway"].is_null());
    assert!(is_unknown(&store));
}
