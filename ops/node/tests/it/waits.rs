//! Writes with `?wait`, whose response waits until the change is delivered or applied.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_core::numbers::Version;
use twin_core::path::Path;
use twin_testkit::blocking::wait_for;

use crate::gateway::LiveSite;
use crate::http::{Client, Response};
use crate::temp_node::TempNode;

const DEADLINE: Duration = Duration::from_secs(60);

/// Sends a PATCH with `query`, such as `wait=applied`, on a separate thread.
fn patch(client: &Client, query: &str, body: Value) -> JoinHandle<Response> {
    let (client, path) = (Client { addr: client.addr, token: client.token.clone() }, format!("twins/label?{query}"));
    std::thread::spawn(move || client.patch(&path, body))
}

fn outcome(response: &Response) -> &str {
    response.header("wait-outcome").unwrap_or("none")
}

/// Receives the gateway's `desired` updates until `version` has arrived.
async fn take_up_to(store: &LiveSite, version: u64) {
    let taken = async { while store.gateway.desired().recv().await.unwrap().version < Version::new(version) {} };
    tokio::time::timeout(DEADLINE, taken).await.unwrap();
}

async fn with_label() -> (LiveSite, TwinId) {
    let store = LiveSite::open().await;
    let label = TwinId::new("label").unwrap();
    store.gateway.report(&label, &json!({"battery": 90})).await.unwrap().acked().await.unwrap();
    (store, label)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn wait_ends_on_delivery_or_when_the_device_reports_or_acknowledges() {
    let (store, label) = with_label().await;
    let delivered = patch(&store.client, "wait=delivered", json!({"desired": {"price": 1}}));
    take_up_to(&store, 2).await;
    let answer = delivered.join().unwrap().expect(200);
    assert_eq!(
        (outcome(&answer), &answer.json()["convergence"]["/price"]["state"]),
        ("delivered", &json!("delivered"))
    );

    // The write counts as applied once the device reports the value. Reports of other properties do not end the wait.
    let applied = patch(&store.client, "wait=applied", json!({"desired": {"price": 2}}));
    take_up_to(&store, 3).await;
    for battery in 80..85 {
        store.gateway.report(&label, &json!({"battery": battery})).await.unwrap().acked().await.unwrap();
    }
    assert!(!applied.is_finished());
    store.gateway.report(&label, &json!({"price": 2})).await.unwrap().acked().await.unwrap();
    let answer = applied.join().unwrap().expect(200);
    assert_eq!((outcome(&answer), &answer.json()["convergence"]["/price"]["state"]), ("applied", &json!("applied")));

    // An acknowledgement also marks the write as applied. This works even for a removal, which no report could show.
    let applied = patch(&store.client, "wait=applied", json!({"desired": {"price": null}}));
    take_up_to(&store, 4).await;
    store.gateway.ack_desired(&label, Version::new(4)).await.unwrap().acked().await.unwrap();
    assert_eq!(outcome(&applied.join().unwrap().expect(200)), "applied");

    // An empty patch is answered at once, and so is its retry.
    let headers = [("Idempotency-Key", "k")];
    let path = "twins/label?wait=applied&timeout=120";
    let first = store.client.json("PATCH", path, &headers, json!({"desired": {}})).expect(200);
    let again = store.client.json("PATCH", path, &headers, json!({"desired": {}})).expect(200);
    assert_eq!((outcome(&first), outcome(&again)), ("applied", "applied"));
    assert_eq!(again.header("idempotency-replayed"), Some("true"));
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn rejection_ends_the_wait_with_its_reason() {
    let (store, label) = with_label().await;
    let waits = patch(&store.client, "wait=applied", json!({"desired": {"price": -1}}));
    take_up_to(&store, 2).await;
    let price = Path::from_keys(["price"]);
    let receipt = store.gateway.reject_desired(&label, &price, Version::new(2), "negative").await.unwrap();
    receipt.acked().await.unwrap();
    let answer = waits.join().unwrap().expect(200);
    assert_eq!(outcome(&answer), "rejected");
    assert_eq!(answer.json()["convergence"]["/price"]["reason"], "negative");
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn wait_ends_on_timeout_overwrite_twin_deletion_or_shutdown() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/label", json!({})).expect(201);
    let begun = Instant::now();
    let late = client.patch("twins/label?wait=delivered&timeout=1", json!({"desired": {"price": 1}})).expect(202);
    assert!(begun.elapsed() >= Duration::from_secs(1));
    assert_eq!((outcome(&late), &late.json()["convergence"]["/price"]["state"]), ("pending", &json!("pending")));

    let waits = patch(&client, "wait=applied", json!({"desired": {"price": 2}}));
    until_desired(&client, 2);
    client.patch("twins/label", json!({"desired": {"price": 3}})).expect(200);
    assert_eq!(outcome(&waits.join().unwrap().expect(200)), "superseded");

    let waits = patch(&client, "wait=applied", json!({"desired": {"price": 4}}));
    until_desired(&client, 4);
    client.delete("twins/label").expect(204);
    assert_eq!(waits.join().unwrap().problem(410), "twin-deleted");

    let created = client.put("twins/other?wait=applied&timeout=1", json!({"desired": {"price": 1}})).expect(202);
    assert_eq!(outcome(&created), "pending");
    for query in ["wait=soon", "timeout=3", "wait=applied&timeout=0", "wait=applied&timeout=121"] {
        client.patch(&format!("twins/other?{query}"), json!({})).problem(400);
    }
    // A waiting request does not delay the node's shutdown.
    client.put("twins/label", json!({})).expect(201);
    let waits = patch(&client, "wait=applied&timeout=120", json!({"desired": {"price": 5}}));
    until_desired(&client, 5);
    world.node.shutdown().await;
    assert_eq!(outcome(&waits.join().unwrap().expect(202)), "pending");
}

fn until_desired(client: &Client, price: u64) {
    wait_for("the desired price", || client.get("twins/label/desired/price").json(), |desired| *desired == price);
}
