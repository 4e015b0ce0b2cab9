//! Tests of desired changes and method calls.

use serde::{Deserialize, Serialize};
use serde_json::json;
use twin_core::json::to_compact;
use twin_core::path::Path;
use twin_gateway::MethodAnswer;
use twin_testkit::until;
use twin_transports::frames::device::CallOutcome;

use crate::node::{Node, TwinBackend, id, within};

#[twin_sim_kernel::test]
async fn desired_change_is_delivered_and_the_devices_response_is_recorded() {
    let node = Node::start(TwinBackend::new(false));
    let label = id("label-1");
    node.world.put(&label, r#"{"price": 2}"#);
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    gateway.attach(&label).unwrap();
    let desired = gateway.desired();
    let change = within("the snapshot", desired.recv()).await.unwrap();
    assert!(change.snapshot);
    assert_eq!(to_compact(&change.desired), r#"{"price":2}"#);
    until("delivered", || node.world.convergence(&label).contains("delivered")).await;

    node.world.patch_desired(&label, r#"{"price": 3, "led": true}"#);
    let change = within("the delta", desired.recv()).await.unwrap();
    assert!(!change.snapshot);
    assert_eq!(change.ops.len(), 2);
    assert_eq!(to_compact(&change.desired), r#"{"led":true,"price":3}"#);
    let path = Path::from_keys(["led"]);
    within("the rejection", gateway.reject_desired(&label, &path, change.version, "no led").await.unwrap().acked())
        .await
        .unwrap();
    within("the report", gateway.report(&label, &json!({"price": 3})).await.unwrap().acked()).await.unwrap();
    let convergence = node.world.convergence(&label);
    assert!(convergence.contains("no led") && convergence.contains("applied"), "{convergence}");
}

#[twin_sim_kernel::test]
async fn decoded_struct_is_applied_by_reporting_it_and_a_decode_error_is_a_valid_rejection() {
    #[derive(Debug, Deserialize, Serialize)]
    struct Label {
        price: f64,
        currency: Option<String>,
    }

    let node = Node::start(TwinBackend::new(false));
    let label = id("label-1");
    node.world.put(&label, r#"{"price": 2}"#);
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    gateway.attach(&label).unwrap();

    let change = within("the snapshot", gateway.desired().recv()).await.unwrap();
    let shown: Label = change.desired.decode().unwrap();
    within("the report", gateway.report(&label, &json!(shown)).await.unwrap().acked()).await.unwrap();
    assert!(node.world.convergence(&label).contains("applied"));

    // The decode error quotes this string, and so exceeds the maximum length of a rejection reason.
    node.world.patch_desired(&label, &json!({"price": "x".repeat(2000)}).to_string());
    let change = within("the delta", gateway.desired().recv()).await.unwrap();
    let error = change.desired.decode::<Label>().unwrap_err();
    let receipt = gateway.reject_desired(&label, &error.path, change.version, &error.message).await.unwrap();
    within("the rejection", receipt.acked()).await.unwrap();
    let convergence = node.world.convergence(&label);
    assert!(convergence.contains("rejected") && convergence.contains("invalid type: string"), "{convergence}");
}

#[twin_sim_kernel::test]
async fn changes_after_a_reconnect_arrive_as_deltas_not_a_snapshot() {
    let node = Node::start(TwinBackend::new(false));
    let label = id("label-1");
    node.world.put(&label, r#"{"price": 1, "old": true}"#);
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    gateway.attach(&label).unwrap();
    let desired = gateway.desired();
    within("the snapshot", desired.recv()).await.unwrap();
    let stopped = node.stop().await;
    until("the cut", || !gateway.status().connected).await;
    let node = stopped.start().await;
    node.world.patch_desired(&label, r#"{"price": 2}"#);
    node.world.patch_desired(&label, r#"{"price": 3, "old": null}"#);
    let mut last = within("the delta", desired.recv()).await.unwrap();
    assert!(!last.snapshot, "what is known is not sent again");
    if to_compact(&last.desired) != r#"{"price":3}"# {
        last = within("the rest", desired.recv()).await.unwrap();
    }
    assert_eq!(to_compact(&last.desired), r#"{"price":3}"#);
}

#[twin_sim_kernel::test]
async fn duplicate_method_call_is_answered_once() {
    let node = Node::start(TwinBackend::new(true));
    let label = id("label-1");
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    gateway.on_method("blink", |call| async move { MethodAnswer::new(200, call.payload) });
    gateway.attach(&label).unwrap();
    until("attached", || gateway.status().attached == 1).await;
    assert!(node.world.call("g1", 7, &label, "blink"));
    assert!(node.world.call("g1", 7, &label, "blink"));
    assert!(node.world.call("g1", 8, &label, "sing"));
    assert!(node.world.call("g1", 9, &id("stranger"), "blink"));
    assert!(node.world.call("g1", 6, &label, "blink"));
    until("four answers", || node.world.call_results().len() >= 4).await;
    let results = node.world.call_results();
    let outcome = |call| results.iter().filter(|r| r.call.get() == call).map(|r| r.outcome.clone()).collect::<Vec<_>>();
    assert_eq!(outcome(7), [CallOutcome::Answered { status: 200, payload: "please".into() }]);
    assert_eq!(outcome(6), outcome(7), "later calls have overtaken it");
    assert_eq!(outcome(8), [CallOutcome::NoSuchMethod]);
    assert_eq!(outcome(9), [CallOutcome::NotHere]);
}

#[twin_sim_kernel::test]
async fn method_handler_that_panics_after_an_await_answers_500() {
    let node = Node::start(TwinBackend::new(true));
    let label = id("label-1");
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    gateway.on_method::<_, _, MethodAnswer>("blink", |_| async {
        tokio::task::yield_now().await;
        panic!("planted in the handler");
    });
    gateway.attach(&label).unwrap();
    until("attached", || gateway.status().attached == 1).await;
    assert!(node.world.call("g1", 7, &label, "blink"));
    until("an answer", || !node.world.call_results().is_empty()).await;
    let expected = CallOutcome::Answered { status: 500, payload: "the handler for method blink panicked".into() };
    assert_eq!(node.world.call_results()[0].outcome, expected);
}

#[twin_sim_kernel::test]
async fn many_changes_are_received_and_acked_in_batches() {
    let node = Node::start(TwinBackend::new(true));
    let labels: Vec<_> = (0..600).map(|number| id(&format!("label-{number}"))).collect();
    let dir = tempfile::tempdir().unwrap();
    let gateway = node.gateway("g1", dir.path());
    for label in &labels {
        gateway.attach(label).unwrap();
    }
    let desired = gateway.desired();
    // Each attach first delivers a snapshot.
    let mut first = 0;
    while first < labels.len() {
        first += within("the snapshots", desired.recv_many(1_000)).await.len();
    }
    for label in &labels {
        node.world.patch_desired(label, r#"{"price": 3}"#);
    }
    let mut changed = std::collections::HashSet::new();
    while changed.len() < labels.len() {
        let changes = within("the changes", desired.recv_many(100)).await;
        assert!((1..=100).contains(&changes.len()));
        assert!(changes.iter().all(|change| changed.insert(change.twin.clone())));
        let applied = changes.iter().map(|change| (change.twin.clone(), change.version));
        let receipts = gateway.ack_desired_all(applied).await.unwrap();
        assert_eq!(receipts.len(), changes.len());
        within("the acks", receipts.acked()).await.unwrap();
        for change in &changes {
            assert!(node.world.convergence(&change.twin).contains("applied"));
        }
    }
    gateway.shutdown().await;
    assert!(desired.recv_many(10).await.is_empty());
}
