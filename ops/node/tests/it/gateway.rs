//! End-to-end tests, with the gateway SDK on one side and the REST API on the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, MethodAnswer, Options};
use twin_testkit::blocking::wait_for;

use crate::http::Client;
use crate::temp_node::TempNode;

pub struct LiveSite {
    pub world: TempNode,
    pub client: Client,
    pub gateway: Gateway,
    _state: tempfile::TempDir,
}

impl LiveSite {
    pub async fn open() -> Self {
        Self::open_in(TempNode::start().await)
    }

    pub fn open_in(world: TempNode) -> Self {
        let client = world.client();
        client.put("sites/store", json!({"enrolment": "open"})).expect(201);
        let credentials = client.add_gateway("store", "g1");
        let state = tempfile::tempdir().unwrap();
        let node = world.node.quic_addr().to_string();
        let gateway = Gateway::open(Options::new(node, credentials, state.path())).unwrap();
        Self { world, client, gateway, _state: state }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_report_is_read_back_and_a_desired_price_comes_back_as_applied() {
    let store = LiveSite::open().await;
    let label = TwinId::new("label#1").unwrap();
    let mut events = store.client.observe("events?site=store&prefix=label");
    let receipt = store.gateway.report(&label, &json!({"battery": 90, "price": 1})).await.unwrap();
    receipt.acked().await.unwrap();
    let twin = store.client.get("twins/label%231").expect(200).json();
    assert_eq!(twin["properties"]["reported"]["battery"], 90);
    assert_eq!(twin["site"], "store");
    assert_eq!(twin["connectionState"], "Connected");
    assert!(twin["lastActivityTime"].is_string());
    assert_eq!(events.next().0, "created");

    // A device's report does not make a writer's `If-Match` precondition fail.
    let before = store.client.get("twins/label%231").expect(200);
    store.gateway.report(&label, &json!({"battery": 89})).await.unwrap().acked().await.unwrap();
    let after = store.client.get("twins/label%231").expect(200);
    assert_ne!(before.etag(), after.etag());
    let change = json!({"desired": {"price": 2}});
    store.client.json("PATCH", "twins/label%231", &[("If-Match", before.etag())], change).expect(200);

    let change = tokio::time::timeout(Duration::from_secs(60), store.gateway.desired().recv()).await.unwrap().unwrap();
    assert_eq!(change.twin, label);
    store.gateway.report(&label, &json!({"price": 2})).await.unwrap().acked().await.unwrap();
    let twin = store.client.wait_for("twins/label%231", |twin| twin["convergence"]["/price"]["state"] == "applied");
    assert_eq!(twin["properties"]["reported"]["price"], 2);

    let site = store.client.wait_for("sites/store", |site| site["gateways"][0]["connected"] == true);
    assert!(site["gateways"][0]["lastSeen"].is_string());
    let metrics = store.client.metrics();
    assert!(metrics.contains("\ntwinmesh_gateway_sessions 1\n"), "{metrics}");
    store.gateway.shutdown().await;
    store.client.wait_for("twins/label%231", |twin| twin["connectionState"] == "Disconnected");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_restarted_node_loads_only_the_twins_that_have_changed() {
    const LABELS: u64 = 300;
    let mut store = LiveSite::open().await;
    for number in 0..LABELS {
        store.gateway.attach(&TwinId::new(&format!("label-{number}")).unwrap()).unwrap();
    }
    let changes = store.gateway.desired();
    let next_change = async || tokio::time::timeout(Duration::from_secs(60), changes.recv()).await.unwrap().unwrap();
    for _ in 0..LABELS {
        next_change().await;
    }
    let record_deliveries = || tokio::time::sleep(10 * twin_transports::limits::DELIVERED_INTERVAL);
    record_deliveries().await;
    let quic = store.world.node.quic_addr();
    // Restart the node on another port, so that the gateway stays disconnected while one twin changes. Then restart it
    // on the old port.
    store.world = store.world.restart().await;
    store.world.client().put("twins/label-7/desired/price", json!(5)).expect(200);
    store.world = store.world.restart_with(|options| twin_node::NodeOptions { quic, ..options }).await;
    assert_eq!(next_change().await.twin.as_str(), "label-7");
    wait_for("all labels are attached", || store.gateway.status().attached, |attached| *attached == LABELS);
    record_deliveries().await;
    let client = store.world.client();
    let metrics = client.metrics();
    assert_eq!(metrics.lines().find_map(|line| line.strip_prefix("twinmesh_grain_activations_total ")), Some("1"));

    client.put("twins/label-299/desired/price", json!(6)).expect(200);
    assert_eq!(next_change().await.twin.as_str(), "label-299");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn method_call_returns_its_result_or_not_found_timed_out_or_not_connected() {
    let store = LiveSite::open().await;
    let label = TwinId::new("label").unwrap();
    store.gateway.on_method("blink", |call| async move { MethodAnswer { status: 207, payload: call.payload } });
    store.gateway.on_method("sleep", |_| std::future::pending::<MethodAnswer>());
    store.gateway.report(&label, &json!({"a": 1})).await.unwrap().acked().await.unwrap();
    let call = |name: &str, body: Value| store.client.post(&format!("twins/label/methods/{name}"), body);
    let answer = call("blink", json!({"payload": {"times": 3}})).expect(200).json();
    assert_eq!(answer, json!({"status": 207, "payload": {"times": 3}}));
    // A payload of the maximum nesting depth makes the round trip without breaking the session.
    let deep = (1..63).fold(json!([]), |inner, _| json!([inner]));
    let body = json!({"payload": deep});
    assert_eq!(call("blink", body.clone()).expect(200).json()["payload"], body["payload"]);
    assert_eq!(call("nothing", json!({})).problem(404), "method-not-found");
    assert_eq!(call("sleep", json!({"timeoutSeconds": 1})).problem(504), "method-timed-out");
    assert_eq!(call("blink", json!({"payload": "x".repeat(40_000)})).problem(413), "too-large");

    // Revoking the gateway ends its session immediately.
    store.client.delete("sites/store/gateways/g1").expect(204);
    store.client.wait_for("twins/label", |twin| twin["connectionState"] == "Disconnected");
    assert_eq!(call("blink", json!({})).problem(409), "not-connected");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn method_call_with_an_idempotency_key_runs_once_and_retries_get_its_result() {
    let store = LiveSite::open().await;
    let label = TwinId::new("label").unwrap();
    let calls = Arc::new(AtomicU64::default());
    let counted = calls.clone();
    store.gateway.on_method("count", move |_| {
        let count = counted.fetch_add(1, Ordering::SeqCst) + 1;
        // The method is slow enough that the retries arrive while the call is in flight.
        async move {
            tokio::time::sleep(Duration::from_millis(300)).await;
            MethodAnswer { status: 200, payload: count.cast_signed().into() }
        }
    });
    let large = "x".repeat(4000);
    store.gateway.on_method("large", move |_| std::future::ready(MethodAnswer::new(200, large.as_str())));
    store.gateway.on_method("sleep", |_| std::future::pending::<MethodAnswer>());
    store.gateway.report(&label, &json!({"a": 1})).await.unwrap().acked().await.unwrap();
    let call = |client: &Client, name: &str, key: &str, body: Value| {
        client.json("POST", &format!("twins/label/methods/{name}"), &[("Idempotency-Key", key)], body)
    };
    let at_once: Vec<_> = (0..5)
        .map(|_| {
            let client = store.world.client();
            std::thread::spawn(move || {
                let headers = [("Idempotency-Key", "k")];
                client.json("POST", "twins/label/methods/count", &headers, json!({"payload": 7})).expect(200)
            })
        })
        .collect();
    let answers: Vec<_> = at_once.into_iter().map(|thread| thread.join().unwrap()).collect();
    assert!(answers.iter().all(|answer| answer.json() == json!({"status": 200, "payload": 1})));
    let fresh = answers.iter().filter(|answer| answer.header("idempotency-replayed").is_none()).count();
    assert_eq!((fresh, calls.load(Ordering::SeqCst)), (1, 1));
    let client = &store.client;
    let again = call(client, "count", "k", json!({"payload": 7, "timeoutSeconds": 3})).expect(200);
    assert_eq!(again.json(), json!({"status": 200, "payload": 1}));
    assert_eq!(again.header("idempotency-outcome"), answers[0].header("idempotency-outcome"));
    assert!(again.header("idempotency-outcome").unwrap().starts_with("call="));
    assert_eq!(call(client, "count", "k", json!({"payload": 8})).problem(422), "idempotency-key-reused");
    assert_eq!(call(client, "blink", "k", json!({"payload": 7})).problem(422), "idempotency-key-reused");

    assert_eq!(call(client, "large", "l", json!({})).expect(200).json()["payload"].as_str().map(str::len), Some(4000));
    let cut = json!({"status": 200, "payload": null, "payloadCut": true});
    assert_eq!(call(client, "large", "l", json!({})).expect(200).json(), cut);
    // After a timeout it is unknown whether the device acted, so a retry does not invoke the method again.
    assert_eq!(call(client, "sleep", "s", json!({"timeoutSeconds": 1})).problem(504), "method-timed-out");
    assert_eq!(call(client, "sleep", "s", json!({"timeoutSeconds": 1})).problem(504), "outcome-unknown");
    // A call that reached no handler had no effect, so a retry runs it again.
    assert_eq!(call(client, "later", "n", json!({})).problem(404), "method-not-found");
    store.gateway.on_method("later", |_| std::future::ready(MethodAnswer::new(200, "now")));
    assert_eq!(call(client, "later", "n", json!({})).expect(200).json()["payload"], "now");

    // The result is stored in the twin, so it is replayed after a restart of the node too.
    let calls_before = calls.load(Ordering::SeqCst);
    let world = store.world.restart().await;
    let again = call(&world.client(), "count", "k", json!({"payload": 7})).expect(200);
    assert_eq!(again.json(), json!({"status": 200, "payload": 1}));
    assert_eq!(calls.load(Ordering::SeqCst), calls_before);
    store.gateway.shutdown().await;
    world.node.shutdown().await;
}

/// A retry gets the call's result, even though the first request's connection was closed.
#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn method_call_with_an_idempotency_key_survives_the_callers_disconnect() {
    let store = LiveSite::open().await;
    let label = TwinId::new("label").unwrap();
    let (asked, mut was_asked) = tokio::sync::mpsc::unbounded_channel();
    let go = Arc::new(tokio::sync::Notify::new());
    let gate = go.clone();
    store.gateway.on_method("slow", move |_| {
        asked.send(()).unwrap();
        let gate = gate.clone();
        async move {
            gate.notified().await;
            MethodAnswer::new(200, "done")
        }
    });
    store.gateway.report(&label, &json!({"a": 1})).await.unwrap().acked().await.unwrap();
    let request = store.client.request("POST", "twins/label/methods/slow").header("Idempotency-Key", "k");
    let first = request.json(&json!({})).keep_alive().write(store.client.connect()).unwrap();
    was_asked.recv().await.unwrap();
    drop(first);
    go.notify_one();
    let headers = [("Idempotency-Key", "k")];
    let again = store.client.json("POST", "twins/label/methods/slow", &headers, json!({})).expect(200);
    assert_eq!((again.json()["payload"].as_str(), was_asked.try_recv().is_err()), (Some("done"), true));
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}
