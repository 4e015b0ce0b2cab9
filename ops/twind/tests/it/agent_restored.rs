//! Tests an agent whose twins were restored from an older backup, or were replaced or deleted while it was offline.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::time_text::rfc3339;
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_local;

use crate::agent::{Agent, until_fridge};
use crate::process::{Twind, program};
use crate::restored::{back_up, restore};
use crate::simulator::built;

#[test]
fn a_polled_value_is_sent_again_after_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let (quic, path) = (free_local().to_string(), |name: &str| folder.path().join(name));
    let node = Twind::start_program(program(), &path("data"), &quic, &[], Stdio::null());
    for (route, body) in [
        ("sites/store", json!({"enrolment": "open"})),
        ("rules/warm", json!({"when": "properties.reported.temperature > 8", "alarm": {}})),
    ] {
        node.expect(201, "PUT", route, Some(body));
    }
    std::fs::write(path("box.json"), node.client().add_gateway("store", "box").unwrap()).unwrap();
    let agent = Agent::start(&built("twin-agent"), folder.path(), &quic);
    let is_polled_at = |temperature: u64| {
        move |twin: &Value| {
            twin["properties"]["reported"]["temperature"] == temperature && twin["availability"]["state"] == "polled"
        }
    };
    agent.report(4);
    agent.ask("PUT /v1/twins/fridge/availability", r#"{"state": "polled", "leaseSeconds": 600}"#);
    until_fridge(&node, is_polled_at(4));
    back_up(&node, &path("backup"));
    agent.report(13);
    until_fridge(&node, is_polled_at(13));
    wait_for("the ack", || agent.ask("GET /v1/status", "").json(), |status| status["backlog"] == 0);
    node.kill();

    restore(&path("backup"), &path("restored"), &[]).unwrap();
    let node = Twind::start_program(program(), &path("restored"), &quic, &[], Stdio::null());
    until_fridge(&node, is_polled_at(13));
    let alarms = node.request("GET", "alarms?twin=fridge", None).1;
    assert_eq!(alarms["items"][0]["name"], "warm", "{alarms}");
}

#[test]
fn price_held_after_a_restore_survives_writes_and_agent_restart_until_released() {
    hold_and_release(true, r#""desired":{"fan":2,"price":199}"#);
}

#[test]
fn restore_with_hold_also_holds_a_device_missing_from_the_backup() {
    hold_and_release(false, r#""desired":{"fan":2}"#);
}

fn hold_and_release(is_in_backup: bool, released: &str) {
    let folder = tempfile::tempdir().unwrap();
    let quic = free_local().to_string();
    let path = |name: &str| folder.path().join(name);
    let start = |name| Twind::start_program(program(), &path(name), &quic, &[], Stdio::null());
    let desire = |node: &Twind, desired: Value| {
        node.expect(200, "PATCH", "twins/fridge", Some(json!({ "desired": desired })));
    };
    let node = start("data");
    node.request("PUT", "sites/store", Some(json!({"enrolment": "open"})));
    if is_in_backup {
        node.request("PUT", "twins/fridge", Some(json!({"site": "store", "desired": {"price": 199}})));
    }
    std::fs::write(path("box.json"), node.client().add_gateway("store", "box").unwrap()).unwrap();
    back_up(&node, &path("backup"));
    let agent = Agent::start(&built("twin-agent"), folder.path(), &quic);
    agent.report(4);
    until_fridge(&node, |twin| twin["site"] == "store");
    desire(&node, json!({"price": 249}));
    agent.until_desired("249");
    node.kill();

    restore(&path("backup"), &path("restored"), if is_in_backup { &[] } else { &["--hold"] }).unwrap();
    let node = start("restored");
    assert_eq!(node.request("GET", "audit", None).1["entries"][0]["what"], "restore");
    until_fridge(&node, |twin| twin["site"] == "store");
    desire(&node, json!({"fan": 1}));
    agent.until_desired(r#"{"fan":1,"price":249}"#);
    drop(agent);
    let agent = Agent::start(&built("twin-agent"), folder.path(), &quic);
    desire(&node, json!({"fan": 2}));
    agent.until_desired(r#"{"fan":2,"price":249}"#);
    let summary = || node.request("GET", "sites:summary?site=store", None).1.to_string();
    wait_for("the problem", summary, |summary| summary.contains("2 devices keep desired values"));
    let held =
        || node.request("POST", "query", Some(json!({"query": "SELECT deviceId FROM devices WHERE held = true"}))).1;
    assert_eq!(
        held()["items"],
        json!([{"deviceId": "box@store"}, {"deviceId": "fridge"}]),
        "the box came after the backup"
    );
    node.expect(204, "POST", "twins/fridge/release", None);
    agent.until_desired(released);
    assert_eq!(held()["items"], json!([{"deviceId": "box@store"}]));
    let bare = node.request("POST", "query", Some(json!({"query": "SELECT deviceId FROM devices WHERE held"}))).1;
    assert_eq!(bare["items"], held()["items"]);
}

#[test]
fn queued_reading_of_replaced_device_reaches_site_report_with_its_alarm() {
    replace_during_an_outage("registered");
}

#[test]
fn queued_reading_is_not_applied_to_twin_recreated_by_open_enrolment() {
    replace_during_an_outage("open");
}

/// Starts a node with an alarm rule, a series and a twin for each of these fridges, and writes their box's credentials.
fn start_with_fridges(folder: &Path, quic: &str, enrolment: &str, ids: &[String]) -> Twind {
    let node = Twind::start_program(program(), &folder.join("data"), quic, &[], Stdio::null());
    let put = |route: &str, body| node.expect(201, "PUT", route, Some(body));
    let fridges = "tags.kind = 'fridge'";
    put("sites/store", json!({ "enrolment": enrolment }));
    put("rules/warm", json!({"where": fridges, "when": "properties.reported.temperature > 8", "alarm": {}}));
    put("series/t", json!({"where": fridges, "path": "properties.reported.temperature", "keep": "P30D"}));
    for id in ids {
        put(&format!("twins/{id}"), json!({"site": "store", "tags": {"kind": "fridge"}}));
    }
    std::fs::write(folder.join("box.json"), node.client().add_gateway("store", "box").unwrap()).unwrap();
    node
}

fn replace_during_an_outage(enrolment: &str) {
    let folder = tempfile::tempdir().unwrap();
    let quic = free_local().to_string();
    let node = start_with_fridges(folder.path(), &quic, enrolment, &["fridge".to_owned()]);
    let measured_at = rfc3339(SystemClock::new().wall().minus_ms(60_000));
    Agent::start(&built("twin-agent"), folder.path(), &free_local().to_string())
        .ask(&format!("PATCH /v1/twins/fridge/reported?at={measured_at}"), r#"{"temperature": 14}"#);
    node.expect(200, "POST", "twins/fridge/replace", Some(json!({"by": "new"})));

    let agent = Agent::start(&built("twin-agent"), folder.path(), &quic);
    let read = || node.request("GET", "sites/store/reports/t", None).1["devices"][0].take();
    let place = wait_for("the reading", read, |place| place["days"].to_string().contains("[14.0,14.0]"));
    assert_eq!([&place["deviceId"], &place["alarms"][0]["ending"]], ["new", "past"]);
    assert_eq!(node.request("GET", "twins/fridge", None).1["properties"]["reported"]["temperature"], Value::Null);
    wait_for(
        "the dead letter is removed",
        || agent.ask("GET /v1/status", "").json(),
        |status| status["deadLetters"] == 0,
    );
}

#[test]
fn site_report_never_shows_late_reading_without_its_alarm() {
    let folder = tempfile::tempdir().unwrap();
    let quic = free_local().to_string();
    let ids: Vec<_> = (0..100).map(|number| format!("fridge-{number}")).collect();
    let node = start_with_fridges(folder.path(), &quic, "registered", &ids);
    let measured_at = rfc3339(SystemClock::new().wall().minus_ms(600_000));
    let offline = Agent::start(&built("twin-agent"), folder.path(), &free_local().to_string());
    for id in &ids {
        offline.ask(&format!("PATCH /v1/twins/{id}/reported?at={measured_at}"), r#"{"temperature": 14}"#);
        node.expect(204, "DELETE", &format!("twins/{id}"), None);
    }
    drop(offline);

    let _agent = Agent::start(&built("twin-agent"), folder.path(), &quic);
    let count_warm = || {
        let report = node.request("GET", "sites/store/reports/t", None).1;
        let places = report["devices"].as_array().unwrap().iter();
        let warm = places.filter(|place| place["days"].to_string().contains("[14.0,14.0]"));
        warm.inspect(|place| assert_eq!(place["alarms"][0]["ending"], "past", "{place}")).count()
    };
    wait_for("all readings", count_warm, |count| *count == ids.len());
}
