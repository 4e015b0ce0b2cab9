//! Tests of reports over a real session: acks, reconnects and restarts.

use std::assert_matches;
use std::time::Duration;

use serde_json::json;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::json::to_compact;
use twin_gateway::{Gateway, GetError, Options, Report, TwinLink};
use twin_testkit::until;

use crate::node::{Node, TwinBackend, id, within};

#[twin_sim_kernel::test]
async fn report_is_acked_and_appears_in_the_twin() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    let label = id("label-1");
    let receipt = gateway.report(&label, &json!({"price": 1.5, "unit": {"name": "kg"}})).await.unwrap();
    within("the ack", receipt.acked()).await.unwrap();
    assert_eq!(node.world.reported(&label), r#"{"price":1.5,"unit":{"name":"kg"}}"#);
    assert_matches!(gateway.link(&label), TwinLink::Attached(_));
    assert_eq!(gateway.status().backlog_messages, 0);
    let view = within("the reading", gateway.get(&label)).await.unwrap();
    assert_eq!(to_compact(&view.reported().unwrap()), r#"{"price":1.5,"unit":{"name":"kg"}}"#);
    until("a heartbeat", || node.world.heartbeat().is_some_and(|heartbeat| heartbeat.devices == 1)).await;
    assert!(within("the shutdown", gateway.shutdown()).await);
}

#[twin_sim_kernel::test]
async fn reports_made_offline_are_sent_after_connecting() {
    let world = TwinBackend::new(true);
    let stopped = {
        let node = Node::start(world.clone());
        let dir = tempfile::tempdir().unwrap();
        let options = node.options("g1", dir.path());
        let stopped = node.stop().await;
        (stopped, dir, options)
    };
    let (stopped, _dir, options) = stopped;
    let gateway = Gateway::open(options).unwrap();
    let label = id("label-1");
    for n in 1..=20 {
        gateway.report(&label, &json!({ "n": n })).await.unwrap();
    }
    assert_eq!(gateway.status().backlog_messages, 20);
    assert_eq!(gateway.get(&label).await, Err(GetError::NotConnected));
    let node = stopped.start().await;
    within("all acks", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported(&label), r#"{"n":20}"#);
    assert_eq!(node.world.reported_version(&label), 21, "each report took effect once");
}

#[twin_sim_kernel::test]
async fn disconnects_lose_and_duplicate_nothing() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    let twins: Vec<_> = (0..5).map(|n| id(&format!("d{n}"))).collect();
    for round in 1..=40 {
        let reports = twins.iter().map(|twin| {
            let patch: twin_core::value::Value = serde_json::from_value(json!({ "round": round })).unwrap();
            Report::new(twin.clone(), patch)
        });
        gateway.report_all(reports.collect()).await.unwrap();
        if round % 10 == 0 {
            node.world.cut("g1");
            until("the cut", || gateway.status().counters.sessions >= round / 10).await;
        }
    }
    within("all acks", gateway.drained()).await.unwrap();
    for twin in &twins {
        assert_eq!(node.world.reported(twin), r#"{"round":40}"#);
        assert_eq!(node.world.reported_version(twin), 41);
    }
    assert!(gateway.dead_letters().is_empty());
}

#[twin_sim_kernel::test]
async fn restarted_gateway_sends_the_previous_runs_backlog_before_new_reports() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let label = id("label-1");
    let gateway = node.gateway("g1", dir.path());
    within("the ack", gateway.report(&label, &json!({"n": 1})).await.unwrap().acked()).await.unwrap();
    // The node temporarily refuses all state messages.
    node.world.refuse(|_, command| {
        matches!(command, TwinCommand::State { .. })
            .then(|| twin_core::refusal::Refusal::Busy { what: "test".into(), retry_after_ms: 60_000 })
    });
    gateway.report(&label, &json!({"n": 2})).await.unwrap();
    gateway.report(&label, &json!({"n": 3})).await.unwrap();
    drop(gateway);
    node.world.refuse(|_, _| None);
    let gateway = reopened(node.options("g1", dir.path())).await;
    assert_eq!(gateway.status().boot.get(), 2);
    let receipt = gateway.report(&label, &json!({"n": 4})).await.unwrap();
    within("the ack", receipt.acked()).await.unwrap();
    assert_eq!(node.world.reported(&label), r#"{"n":4}"#);
    assert_eq!(node.world.reported_version(&label), 5);
    let attachments = node.world.log(|done| match &done.answer {
        Ok(CommandAnswer::Attached { attachment, .. }) => Some(attachment.get()),
        _ => None,
    });
    assert_eq!(attachments, [1, 1, 2], "the older stay is taken up again, then the new one follows");
}

#[twin_sim_kernel::test]
async fn events_need_no_attach_and_keep_their_order() {
    let node = Node::start(TwinBackend::new(true));
    node.world.put(&id("door"), "{}");
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    for n in 1..=10 {
        gateway.event(&id("door"), "opened", &json!(n)).await.unwrap();
    }
    within("all acks", gateway.drained()).await.unwrap();
    let payloads = node.world.log(|done| match (&done.command, &done.answer) {
        (TwinCommand::Event { payload, .. }, Ok(CommandAnswer::Done)) => Some(payload.to_text()),
        _ => None,
    });
    assert_eq!(payloads, ["1", "2", "3", "4", "5", "6", "7", "8", "9", "10"]);
    assert_eq!(gateway.link(&id("door")), TwinLink::NotServed);
}

#[twin_sim_kernel::test]
async fn wrong_credentials_show_in_the_status_and_reports_stay_queued() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let mut options = node.options("g1", dir.path());
    options.credentials.product_key = "other".into();
    let gateway = Gateway::open(options).unwrap();
    until("the refusal", || gateway.status().refusal.is_some_and(|(code, _)| code == "bad-credential")).await;
    assert!(!gateway.status().connected);
    assert!(
        !within("the shutdown", async {
            gateway.report(&id("d"), &json!({"a": 1})).await.unwrap();
            gateway.shutdown().await
        })
        .await
    );
}

#[twin_sim_kernel::test]
async fn gateway_sends_a_final_heartbeat_on_shutdown() {
    // The first heartbeat is sent when the session opens. The next is not due until long after this test ends.
    let node = Node::start_asking(TwinBackend::new(true), Duration::from_secs(60));
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    until("the first heartbeat", || node.world.heartbeat().is_some()).await;
    within("the ack", gateway.report(&id("label-1"), &json!({"n": 1})).await.unwrap().acked()).await.unwrap();
    let before = node.world.heartbeat().unwrap();
    assert!(within("the shutdown", gateway.shutdown()).await);
    until("the last heartbeat", || node.world.heartbeat().is_some_and(|last| last.number > before.number)).await;
    let last = node.world.heartbeat().unwrap();
    assert_eq!((last.devices, last.backlog_messages, last.backlog_bytes), (1, 0, 0));
}

#[twin_sim_kernel::test]
async fn untrusted_node_certificate_shows_in_the_status() {
    let (node, other) = (Node::start(TwinBackend::new(true)), Node::start(TwinBackend::new(true)));
    let dir = tempfile::tempdir().unwrap();
    let mut options = node.options("g1", dir.path());
    options.credentials.ca = other.credentials("g1").ca;
    let gateway = Gateway::open(options).unwrap();
    until("the reason", || {
        gateway.status().failure.is_some_and(|why| why.contains("the CA in the credentials does not match the node"))
    })
    .await;
    let status = gateway.status();
    assert_eq!((status.connected, status.refusal), (false, None), "{:?}", status.failure);
}

/// Opens a gateway as soon as the previous one has released the outbox file.
pub async fn reopened(options: Options) -> Gateway {
    let mut opened = None;
    until("the outbox is free", || {
        opened = Gateway::open(options.clone()).ok();
        opened.is_some()
    })
    .await;
    opened.unwrap()
}
