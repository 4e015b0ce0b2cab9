//! The previous release's agent with this build's node, and this build's agent with the previous release's node. Both
//! are then upgraded while the agent has a backlog.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_local;

use crate::agent::{Agent, until_fridge};
use crate::process::{Twind, program, released_programs};
use crate::simulator::built;

const BACKLOG: u64 = 20;

/// Runs a store rule with the given `twind` and `twin_agent` binaries, and then upgrades the node during an outage.
/// Meanwhile each of the `next_agents` in turn takes over from a killed agent that has a backlog.
fn work_together_and_upgrade(twind: &Path, twin_agent: &Path, next_agents: &[&Path]) {
    let folder = tempfile::tempdir().unwrap();
    let quic = free_local().to_string();
    let start_node = |twind: &Path| Twind::start_program(twind, &folder.path().join("data"), &quic, &[], Stdio::null());
    let node = start_node(twind);
    let put = |path: &str, body: Value| {
        let (status, response) = node.request("PUT", path, Some(body));
        assert!(status < 300, "{path}: {response}");
    };
    put("sites/store", json!({}));
    put("twins/fridge", json!({"site": "store", "desired": {"setpoint": 4}}));
    put("rules/warm", json!({"when": "properties.reported.temperature > 8", "alarm": {}, "run": "store"}));
    std::fs::write(folder.path().join("box.json"), node.client().add_gateway("store", "box").unwrap()).unwrap();
    let mut agent = Agent::start(twin_agent, folder.path(), &quic);
    agent.report(9);
    agent.until_desired(r#""setpoint":4"#);
    let open_alarms = |node: &Twind| node.request("GET", "alarms?twin=fridge", None).1["items"].take();
    wait_for("the store rule's alarm", || open_alarms(&node), |open| open[0]["name"] == "warm");
    agent.report(10);
    let before = until_fridge(&node, |twin| twin["properties"]["reported"]["temperature"] == 10);

    node.kill();
    let mut temperature = 10;
    for next_agent in next_agents {
        for _ in 0..BACKLOG {
            temperature += 1;
            agent.report(temperature);
        }
        drop(agent);
        agent = Agent::start(next_agent, folder.path(), &quic);
        agent.until_desired(r#""setpoint":4"#);
    }
    let node = start_node(program());
    let after = until_fridge(&node, |twin| twin["properties"]["reported"]["temperature"] == temperature);
    let version = |twin: &Value| twin["properties"]["reported"]["$version"].as_u64().unwrap();
    assert_eq!(version(&after), version(&before) + BACKLOG * next_agents.len() as u64);
    assert_eq!(open_alarms(&node)[0]["name"], "warm");
    agent.report(4);
    wait_for("the alarm clears", || open_alarms(&node), |open| *open == json!([]));
    node.kill();
}

#[test]
fn a_released_agent_works_with_this_node_and_keeps_its_twins_and_outbox_in_an_upgrade() {
    let Some(released) = released_programs() else { return };
    work_together_and_upgrade(program(), &released.join("twin-agent"), &[&built("twin-agent")]);
}

#[test]
fn a_released_agent_loses_no_report_after_a_failed_trial_of_this_agent() {
    let Some(released) = released_programs() else { return };
    let released_agent = released.join("twin-agent");
    work_together_and_upgrade(program(), &released_agent, &[&built("twin-agent"), &released_agent]);
}

#[test]
fn this_agent_works_with_a_released_node() {
    let Some(released) = released_programs() else { return };
    let agent = built("twin-agent");
    work_together_and_upgrade(&released.join("twind"), &agent, &[&agent]);
}
