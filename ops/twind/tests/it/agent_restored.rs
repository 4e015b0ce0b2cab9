//! A polled device, which reports only changes, after its twin was restored from an older backup.

use std::process::Stdio;

use serde_json::{Value, json};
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
        assert_eq!(node.request("PUT", route, Some(body)).0, 201);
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
