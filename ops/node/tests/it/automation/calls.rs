//! Calls of behaviours through REST and the SDK, and the methods that behaviours invoke.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{CallError, Gateway, MethodAnswer, Options, Refusal};
use twin_node::{NodeOptions, RunnerCommand};
use twin_node_harness::shut_down;

use super::report;
use crate::cells::{add_gateway, answered, leader, put, three_with};
use crate::cells_moves::move_to;
use crate::gateway::LiveSite;
use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

const SHELF: &str = "export const add = ({ call, state }) => ({ state: state + call.payload, reply: state + call.payload });
export const take = ({ state }) => (state > 0 ? { state: state - 1 } : { error: { code: 'sold-out', message: 'none left' } });
export const who = ({ call, localTime }) => ({ reply: [call.caller, localTime?.slice(-6)] });
export function broken() {
  throw new Error('no');
}";

async fn store(runner: RunnerCommand) -> LiveSite {
    let store = LiveSite::open_in(TempNode::start_with(|options| NodeOptions { runner, ..options }).await);
    store.client.put("twins/t", json!({"site": "store"})).expect(201);
    until(|| store.gateway.session(), Option::is_some);
    store
}

fn id(twin: &str) -> TwinId {
    TwinId::new(twin).unwrap()
}

fn state(client: &Client) -> Value {
    answered(|| client.get("twins/t/behaviour"), &[200])["state"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn call_replies_is_refused_or_fails_and_takes_effect_once_per_idempotency_key() {
    let store = store(RunnerCommand::beside_test_binary()).await;
    let client = &store.client;
    let call = |name: &str, headers: &[(&str, &str)], payload: Value| {
        client.json("POST", &format!("twins/t/calls/{name}"), headers, json!({ "payload": payload }))
    };
    assert_eq!(call("add", &[], json!(1)).problem(409), "not-callable");
    client.put("behaviours/shelf", json!({"script": "shelf.js", "on": ["message"], "code": SHELF})).expect(201);
    assert_eq!(call("add", &[], json!(1)).problem(409), "not-callable");
    client.put("behaviours/shelf", json!({"on": ["call"]})).expect(200);
    assert_eq!(client.post("twins/nobody/calls/add", json!({})).problem(404), "twin-not-found");
    assert_eq!(call("typo", &[], Value::Null).expect(422).json()["rule"], "unknown-call");

    // A retry with the key `late` overtakes the original request and is refused. The original arrives below, after the
    // stock has been replenished, and must be refused too.
    let late = [("Idempotency-Key", "late"), ("Idempotency-Retry", "true")];
    let refused = call("take", &late, Value::Null).expect(422).json();
    assert_eq!([&refused["code"], &refused["rule"], &refused["detail"]], ["call-refused", "sold-out", "none left"]);
    assert_eq!(call("add", &late[1..], json!(1)).problem(400), "bad-idempotency-key");
    let key = [("Idempotency-Key", "k")];
    let attempts: Vec<_> = std::thread::scope(|scope| {
        let attempts: Vec<_> = (0..8).map(|_| scope.spawn(|| call("add", &key, json!(2)).expect(200))).collect();
        attempts.into_iter().map(|attempt| attempt.join().unwrap()).collect()
    });
    assert!(attempts.iter().all(|attempt| attempt.json() == json!({"reply": 2})));
    assert_eq!(attempts.iter().filter(|attempt| attempt.header("idempotency-replayed").is_none()).count(), 1);
    assert_eq!(call("add", &key, json!(3)).problem(422), "idempotency-key-reused");
    assert_eq!(call("take", &late[..1], Value::Null).problem(422), "call-refused");
    assert_eq!((state(client), &client.get("alarms").json()["items"]), (json!(2), &json!([])));

    assert_eq!(call("broken", &[], Value::Null).expect(422).json()["detail"], "shelf.js:5: Error: no");
    assert_eq!(client.get("alarms").json()["items"][0]["name"], "behaviour-failed");
    call("add", &[], json!("x".repeat(17_000))).expect(413);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateways_and_store_tokens_call_only_their_own_site_and_code_sees_who_calls() {
    let store = store(RunnerCommand::on_thread()).await;
    let client = &store.client;
    let gateway = &store.gateway;
    client.put("twins/foreign", json!({})).expect(201);
    client.put("behaviours/shelf", json!({"on": ["call"], "code": SHELF})).expect(201);
    assert_matches!(gateway.call(&id("t"), "add", &1).await, Err(CallError::NotCallable(_)));
    client.put("behaviours/shelf", json!({"on": ["call"], "fromGateways": true})).expect(200);
    client.put("sites/store", json!({"timeZone": "Asia/Kolkata"})).expect(200);
    assert_eq!(
        json!(gateway.call(&id("t"), "who", &()).await.unwrap()),
        json!([{"kind": "gateway", "name": "g1"}, "+05:30"])
    );
    assert_matches!(
        gateway.call(&id("t"), "take", &()).await,
        Err(CallError::Refused { code, .. }) if code == "sold-out"
    );
    assert_matches!(gateway.call(&id("foreign"), "add", &1).await, Err(CallError::Node(Refusal::NotFound { .. })));

    let call_as = |scope: &str, twin: &str| {
        let name = format!("{scope}-{twin}");
        let token = client.post("tokens", json!({"name": name, "scope": scope, "site": "store"})).expect(201).json();
        let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
        let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
        client.send_bare("POST", &format!("/api/v1/twins/{twin}/calls/who"), &headers, Some(b"{}"))
    };
    assert_eq!(call_as("steer", "t").expect(200).json()["reply"][0], json!({"kind": "token", "name": "steer-t"}));
    call_as("steer", "foreign").expect(404);
    call_as("read", "t").expect(403);

    store.world.node.shutdown().await;
    until(|| gateway.session(), Option::is_none);
    assert_eq!(gateway.call(&id("t"), "add", &1).await, Err(CallError::NotConnected));
}

#[tokio::test(flavor = "multi_thread")]
async fn call_runs_after_the_messages_that_were_accepted_before_it() {
    let store = store(RunnerCommand::beside_test_binary()).await;
    let client = &store.client;
    // The messages are slow to process, so they are still queued when the call arrives.
    let code = "export function slow({ state }) { for (const end = Date.now() + 30; Date.now() < end; ); return { state: state + 1 }; }
                export const count = ({ state }) => ({ reply: state });";
    client.put("behaviours/b", json!({"on": ["call", "message"], "code": code})).expect(201);
    for sent in [10, 20] {
        for _ in 0..10 {
            client.post("twins/t/messages/slow", json!({})).expect(202);
        }
        assert_eq!(client.post("twins/t/calls/count", json!({})).expect(200).json()["reply"], sent);
    }
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn code_invokes_its_devices_methods_in_order_and_never_those_of_a_box() {
    let store = store(RunnerCommand::on_thread()).await;
    let client = &store.client;
    let gateway = &store.gateway;
    let code = "export const invoke = ({ call }) => ({ invoke: { name: call.payload } });
                export const turn = ({ method, state }) => ({ state: [...(state ?? []), method.error ?? method.payload].sort() });";
    client.put("behaviours/b", json!({"on": ["call", "method"], "code": code})).expect(201);
    let invoked = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&invoked);
    gateway.on_other_methods(move |call| {
        seen.lock().push(call.method.clone());
        (call.method != "missing").then(|| std::future::ready(MethodAnswer::new(200, call.method.as_str())))
    });
    for twin in ["t", "g1@store"] {
        report(gateway, twin, 1.0).await;
    }
    let invoke =
        |twin: &str, method: &str| client.post(&format!("twins/{twin}/calls/invoke"), json!({ "payload": method }));
    for method in ["on", "off", "missing"] {
        invoke("t", method).expect(200);
    }
    assert!(invoke("g1@store", "logs").expect(422).text().contains("methods of a box"));
    until(|| state(client), |outcomes| *outcomes == json!(["method-not-found", "off", "on"]));
    assert_eq!(*invoked.lock(), ["on", "off", "missing"]);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn calls_take_effect_once_across_a_site_move_and_a_failover() {
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, mut clients) =
        three_with(folder.path(), |options| options.runner = RunnerCommand::on_thread()).await;
    let client = &clients[1];
    answered(|| client.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(client, "sites/store", &json!({"enrolment": "open", "place": {"cell": "first"}}));
    put(client, "twins/t", &json!({"site": "store"}));
    put(client, "behaviours/shelf", &json!({"on": ["call"], "fromGateways": true, "code": SHELF}));
    let keyed = |client: &Client| {
        let call = || client.json("POST", "twins/t/calls/add", &[("Idempotency-Key", "k")], json!({"payload": 1000}));
        answered(call, &[200])["reply"].as_u64().unwrap()
    };
    assert_eq!(keyed(client), 1000);

    let gateway = Gateway::open(Options::new(
        nodes[0].quic_addr().to_string(),
        add_gateway(client),
        folder.path().join("outbox"),
    ))
    .unwrap();
    until(|| gateway.session(), Option::is_some);
    let stop = tokio_util::sync::CancellationToken::new();
    let stopped = stop.clone();
    let till = tokio::spawn(async move {
        let mut count = 1000;
        while !stopped.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            match gateway.call(&id("t"), "add", &1).await {
                Err(CallError::NotConnected) => {}
                reply => {
                    count += 1;
                    assert_eq!(json!(reply.unwrap()), count);
                }
            }
        }
        count
    });
    let progress = |client: &Client| {
        let before = state(client);
        until(|| state(client), |now| *now != before);
    };
    progress(client);
    move_to(client, "berlin");
    progress(client);
    let lost = ["n1", "n2", "n3"].iter().position(|name| *name == leader(client, "berlin")).unwrap();
    nodes.remove(lost).shutdown().await;
    clients.remove(lost);
    let client = &clients[0];
    progress(client);
    stop.cancel();
    let count = till.await.unwrap();
    assert_eq!((keyed(client), state(client)), (1000, json!(count)));

    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn idempotency_key_of_a_call_is_kept_for_five_minutes_and_then_expires() {
    let world = TempNode::start_with(|options| NodeOptions { runner: RunnerCommand::on_thread(), ..options }).await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    client.put("behaviours/shelf", json!({"on": ["call"], "code": SHELF})).expect(201);
    for (seconds, reply) in [(0, 1), (299, 1), (100, 2)] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let response = client.json("POST", "twins/t/calls/add", &[("Idempotency-Key", "k")], json!({"payload": 1}));
        assert_eq!(response.expect(200).json()["reply"], reply);
    }
    world.node.shutdown().await;
}
