//! Runs the program of a fixture's box on the box's stored directory.

use std::os::unix::net::UnixStream;
use std::sync::Arc;

use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use twin_core::clock::SystemClock;
use twin_gateway::Credentials;
use twin_gateway::limits::OUTBOX_BYTES_MAX_DEFAULT;
use twin_node::RunnerCommand;
use twin_node_harness::http::Request;
use twin_sim::replay::{Rate, Replay, ReplayOptions, Silent};
use twin_testkit::blocking::{until, wait_for};
use twin_testkit::ports::free_local;

use super::comparison::{VOLATILE_IN_AGENT, differences};
use super::fixture::{Fixture, get};
use crate::mqtt::Node;

/// Asserts that the box has kept its data, and that each of its unsent reports and edits takes effect once.
pub fn deliver(fixture: &Fixture, nodes: &[Node]) {
    let addresses: Vec<&str> = nodes.iter().map(|node| node.twind.ready["quic"].as_str().unwrap()).collect();
    let addresses = addresses.join(",");
    let await_delivery = || {
        for (path, expected) in &fixture.manifest.delivered {
            let missing = || differences(path, expected, &get(&nodes[0], path, &nodes[0].twind.token).1, &[]);
            wait_for("the backlog is delivered", missing, Vec::is_empty);
        }
    };

    if fixture.manifest.agent.is_empty() {
        replay(fixture, addresses);
    } else {
        // No node listens on this address, so the agent can respond only from its own files.
        with_agent(fixture, &free_local().to_string(), || compare_agent(fixture));
        with_agent(fixture, &addresses, await_delivery);
    }
    // The box has stopped, so a duplicate can no longer be in flight.
    await_delivery();
}

fn compare_agent(fixture: &Fixture) {
    for (path, old) in &fixture.manifest.agent {
        let stream = until("the agent listens", || UnixStream::connect(fixture.path("box/agent.sock")));
        let new = Request::http_1_0(format!("GET /v1/{path}")).send(stream).unwrap().expect(200).json();
        let lost = differences(path, old, &new, VOLATILE_IN_AGENT);
        assert!(lost.is_empty(), "{}", lost.join("\n"));
    }
}

/// Runs the agent until `meanwhile` returns.
fn with_agent(fixture: &Fixture, nodes: &str, meanwhile: impl FnOnce()) {
    let flags = vec![
        format!("--nodes={nodes}"),
        format!("--credentials={}", fixture.path("box.json").display()),
        format!("--state-dir={}", fixture.path("box").display()),
        "--content-listen=".to_owned(),
        "--lan=".to_owned(),
    ];
    let stop = CancellationToken::new();
    let stopped = stop.clone().cancelled_owned();
    let agent = std::thread::spawn(move || {
        Runtime::new().unwrap().block_on(twin_agent::run(flags, RunnerCommand::on_thread(), stopped)).unwrap();
    });

    meanwhile();
    stop.cancel();
    agent.join().unwrap();
}

/// Continues the replay of a recording whose rows are all in the outbox, or already acknowledged.
fn replay(fixture: &Fixture, cluster: String) {
    let credentials = Credentials::load(fixture.path("box.json")).unwrap();
    let options = ReplayOptions {
        cluster,
        site: credentials.site.clone(),
        credentials,
        state_dir: fixture.path("box"),
        rate: Rate::Max,
        outbox_bytes_max: OUTBOX_BYTES_MAX_DEFAULT,
        lan: None,
        decimal: None,
        use_timestamps: false,
        files: vec![fixture.path("fridge.csv")],
        clock: Arc::new(SystemClock::new()),
    };
    let replay = Replay::prepare(options).unwrap();
    let summary = Runtime::new().unwrap().block_on(replay.run(CancellationToken::new(), &Silent)).unwrap();
    assert_eq!(summary.reported_now, 0, "the reports must come from the stored outbox");
}
