//! Tests of `kill -9`, simulated by copying the outbox file of a running gateway and starting from the copy.

use std::path::Path;

use serde_json::json;
use twin_gateway::{Gateway, OUTBOX_FILE, Receipts, Report, ReportError, TwinId, Value};
use twin_testkit::until;

use crate::node::{Node, TwinBackend, id, within};

/// Reports a patch with its position in a source.
pub(crate) async fn report_at(
    gateway: &Gateway,
    twin: &TwinId,
    patch: serde_json::Value,
    source: &str,
    position: u64,
) -> Result<Receipts, ReportError> {
    let patch: Value = serde_json::from_value(patch).unwrap();
    gateway.report_all(vec![Report::new(twin.clone(), patch).at(source, position)]).await
}

/// Copies the outbox file as a crash at this moment would leave it, without a clean close.
fn crash(from: &Path) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::copy(from.join(OUTBOX_FILE), dir.path().join(OUTBOX_FILE)).unwrap();
    dir
}

#[twin_sim_kernel::test]
async fn durable_reports_survive_a_crash() {
    let world = TwinBackend::new(true);
    let node = Node::start(world);
    let dir = tempfile::tempdir().unwrap();
    let mut offline = node.options("g1", dir.path());
    offline.node = "127.0.0.1:9".into();
    let gateway = Gateway::open(offline).unwrap();
    let label = id("label-1");
    for n in 1..=50 {
        gateway.report(&label, &json!({ "n": n })).await.unwrap();
    }
    let crashed = crash(dir.path());
    let gateway = Gateway::open(node.options("g1", crashed.path())).unwrap();
    assert_eq!(gateway.status().backlog_messages, 50);
    within("all acks", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported_version(&label), 51);
}

#[twin_sim_kernel::test]
async fn reports_made_while_connected_take_effect_once_across_crashes() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let labels: Vec<_> = (0..8).map(|n| id(&format!("label-{n}"))).collect();
    let mut state_dir = dir.path().to_owned();
    let mut kept = Vec::new();
    let (rounds, reports) = (5, 60);
    for round in 0..rounds {
        // A crashed gateway sends nothing more, so do not drain on shutdown.
        let mut options = node.options("g1", &state_dir);
        options.coalesce = false;
        options.drain_timeout = std::time::Duration::ZERO;
        let gateway = Gateway::open(options).unwrap();
        until("the session", || gateway.status().connected).await;
        for n in 1..=reports {
            for label in &labels {
                gateway.report(label, &json!({ "n": round * reports + n })).await.unwrap();
            }
        }
        let crashed = crash(&state_dir);
        node.world.cut("g1");
        gateway.shutdown().await;
        state_dir = crashed.path().to_owned();
        kept.push(crashed);
    }
    let gateway = Gateway::open(node.options("g1", &state_dir)).unwrap();
    until("all acks", || {
        // Attach each device again: after a crash, the gateway takes a device over from its own previous run only once
        // it has heard from the device.
        for label in &labels {
            gateway.attach(label).unwrap();
        }
        gateway.status().backlog_messages == 0
    })
    .await;
    for label in &labels {
        assert_eq!(node.world.reported(label), format!(r#"{{"n":{}}}"#, rounds * reports));
        assert_eq!(node.world.reported_version(label), (rounds * reports + 1) as u64, "each once");
    }
    assert!(gateway.dead_letters().is_empty());
}

#[twin_sim_kernel::test]
async fn source_resumed_from_its_position_applies_each_row_once() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let label = id("sensor");
    let mut state_dir = dir.path().to_owned();
    let mut kept = Vec::new();
    let rows = 300;
    for _ in 0..6 {
        let mut options = node.options("g1", &state_dir);
        options.coalesce = false;
        options.wait_at_cap = true;
        let gateway = Gateway::open(options).unwrap();
        let from = gateway.position("sensor.csv").unwrap_or(0);
        let upto = (from + 50).min(rows);
        for row in from + 1..=upto {
            report_at(&gateway, &label, json!({ "row": row }), "sensor.csv", row).await.unwrap();
        }
        let crashed = crash(&state_dir);
        // Stop the "crashed" gateway, so that it sends nothing more.
        gateway.shutdown().await;
        node.world.cut("g1");
        state_dir = crashed.path().to_owned();
        kept.push(crashed);
    }
    let gateway = Gateway::open(node.options("g1", &state_dir)).unwrap();
    assert_eq!(gateway.position("sensor.csv"), Some(rows));
    within("all acks", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported(&label), r#"{"row":300}"#);
    assert_eq!(node.world.reported_version(&label), rows + 1, "each row once");
    assert!(gateway.dead_letters().is_empty());
}

#[twin_sim_kernel::test]
async fn repeated_source_position_is_refused_and_changes_nothing() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    report_at(&gateway, &id("d"), json!({"a": 1}), "s", 5).await.unwrap();
    let error = report_at(&gateway, &id("d"), json!({"a": 2}), "s", 5).await.unwrap_err();
    assert!(
        error.to_string().contains("position 5 of source \"s\" must be greater than the last stored position, 5"),
        "{error}"
    );
    within("all acks", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported(&id("d")), r#"{"a":1}"#);
}

#[twin_sim_kernel::test]
async fn rolled_back_outbox_gets_a_new_identity_and_sends_only_new_reports() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let label = id("label-1");
    let gateway = node.gateway("g1", dir.path());
    gateway.report(&label, &json!({"n": "old"})).await.unwrap();
    let image = crash(dir.path());
    within("all acks", gateway.drained()).await.unwrap();
    gateway.shutdown().await;
    drop(gateway);
    // Start the gateway a second time, which commits the next boot number. Then roll the disk back to the image, so
    // that the following start reuses that boot number.
    let second = crate::sessions::reopened(node.options("g1", dir.path())).await;
    within("the ack", second.report(&label, &json!({"n": "newer"})).await.unwrap().acked()).await.unwrap();
    second.shutdown().await;
    let gateway = Gateway::open(node.options("g1", image.path())).unwrap();
    let before = gateway.status().outbox;
    until("a new identity", || gateway.status().outbox != before && gateway.status().connected).await;
    assert_eq!(node.world.reported(&label), r#"{"n":"newer"}"#, "the old report did not come back");
    gateway.report(&label, &json!({"n": "newest"})).await.unwrap();
    gateway.attach(&label).unwrap();
    until("the report", || {
        gateway.attach(&label).unwrap();
        node.world.reported(&label) == r#"{"n":"newest"}"#
    })
    .await;
}
