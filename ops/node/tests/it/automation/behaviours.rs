//! Behaviours and their messages, mostly with real runner processes.

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_node::{NodeOptions, RunnerCommand};
use twin_node_harness::shut_down;

use crate::cells::{add_gateway, answered, leader, put, three_with};
use crate::cells_moves::move_to;
use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

fn behaviour(client: &Client, twin: &str) -> Value {
    answered(|| client.get(&format!("twins/{twin}/behaviour")), &[200])
}

#[tokio::test(flavor = "multi_thread")]
async fn code_is_validated_tested_run_and_rolled_back_and_failures_open_an_alarm() {
    let world =
        TempNode::start_with(|options| NodeOptions { runner: RunnerCommand::beside_test_binary(), ..options }).await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    let send = |payload: Value| client.post("twins/t/messages/m", json!({ "payload": payload }));
    let upload = |code: &str| client.put("behaviours/b", json!({"script": "b.js", "code": code}));
    assert_eq!(send(json!(1)).problem(409), "undeliverable");
    let refused = upload("function turn() {\n  return ];\n}").expect(422).json();
    assert!(refused["detail"].as_str().unwrap().contains("b.js:2"), "{refused}");

    let good = "function turn({ message }) { console.log('got', message.payload); return { desired: { n: message.payload } }; }";
    let trial = client.post("twins/t/behaviour/test", json!({"code": good, "message": {"name": "m", "payload": 7}}));
    assert_eq!(trial.expect(200).json()["output"], json!({"desired": {"n": 7}}));
    client.get("twins/t/desired/n").problem(404);
    // This code is too large for one storage row.
    upload(&format!("{good}\n//{}", "x".repeat(300_000))).expect(201);
    let keyed = |n: u8| client.json("POST", "twins/t/messages/m", &[("Idempotency-Key", "k")], json!({ "payload": n }));
    let (first, repeat) = (keyed(1).expect(202), keyed(1).expect(202));
    assert_eq!((first.header("idempotency-replayed"), repeat.header("idempotency-replayed")), (None, Some("true")));
    assert_eq!(first.json(), repeat.json());
    assert_eq!(keyed(2).problem(422), "idempotency-key-reused");
    until(|| behaviour(&client, "t"), |view| view["turns"] == 1);
    until(|| client.get("behaviours/b/logs").json(), |log| log["items"][0]["text"] == "got 1");

    upload("function turn({ message }) {\n  while (message.payload) {}\n  throw new Error('no');\n}").expect(200);
    for (payload, error) in [(true, "CPU time"), (false, "b.js:3")] {
        send(json!(payload)).expect(202);
        until(|| behaviour(&client, "t"), |view| view["lastError"].as_str().is_some_and(|text| text.contains(error)));
    }
    assert_eq!(client.get("alarms?twin=t").json()["items"][0]["name"], "behaviour-failed");

    client.send("POST", "behaviours/b/rollback", &[("Content-Length", "0")], None).expect(200);
    send(json!(2)).expect(202);
    until(|| behaviour(&client, "t"), |view| view["turns"] == 2);
    assert_eq!(client.get("twins/t/desired/n").json(), 2);
    assert_eq!(client.get("alarms?twin=t").json()["items"], json!([]));

    client.put("twins/bs-1@default", json!({})).expect(201);
    client.post("twins/bs-1@default/messages/m", json!({"payload": 3})).expect(202);
    let is_refused =
        |view: &Value| view["lastError"].as_str().is_some_and(|text| text.contains("a gateway's own configuration"));
    until(|| behaviour(&client, "bs-1@default"), is_refused);

    client.put("behaviours/b", json!({"where": "deviceId = 't'"})).expect(200);
    assert_eq!(upload(good).expect(200).json()["where"], "deviceId = 't'", "an omitted `where` stays");
    world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn site_with_expensive_turns_delays_another_site_by_only_a_few_turns() {
    let world =
        TempNode::start_with(|options| NodeOptions { runner: RunnerCommand::beside_test_binary(), ..options }).await;
    let client = world.client();
    let batch = |path: &str, label: fn(String) -> Value, fridge: Value| {
        let lines = (0..600).map(|number| label(format!("label-{number}"))).chain([fridge]);
        let body = lines.map(|line| line.to_string()).collect::<Vec<_>>().join("\n");
        client.send("POST", path, &[("Content-Type", "application/x-ndjson")], Some(body.as_bytes())).expect(200);
    };
    for site in ["busy", "quiet"] {
        client.put(&format!("sites/{site}"), json!({})).expect(201);
    }
    batch("imports", |id| json!({"id": id, "site": "busy"}), json!({"id": "fridge", "site": "quiet"}));
    for (site, code) in [("busy", "for (;;);"), ("quiet", "console.log('cooling')")] {
        let code = format!("function turn() {{ {code} }}");
        let definition = json!({"where": format!("site = '{site}'"), "on": ["desired"], "code": code});
        client.put(&format!("behaviours/{site}"), definition).expect(201);
    }
    batch(
        "twins:batchUpdate",
        |id| json!({"id": id, "desired": {"n": 1}}),
        json!({"id": "fridge", "desired": {"n": 1}}),
    );

    let log = |site: &str| client.get(&format!("behaviours/{site}/logs")).expect(200).json()["items"].take();
    let cooled_at = until(|| log("quiet"), |log| log[0]["text"] == "cooling")[0]["at"].take();
    let busy = log("busy");
    let earlier = busy.as_array().unwrap().iter().filter(|line| line["at"].as_str() < cooled_at.as_str()).count();
    // The busy site's turns that were already dispatched to runners may precede the quiet site's turn. Without fair
    // scheduling, the quiet site would wait for 100 turns, at which point the busy site's behaviour is suspended.
    let runners = std::thread::available_parallelism().unwrap().get().div_ceil(2);
    assert!(earlier < 40 + 8 * runners, "{earlier} turns came first");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn messages_from_many_twins_arrive_once_and_in_order_across_a_move_and_a_failover() {
    const FRIDGES: u64 = 100;
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, mut clients) =
        three_with(folder.path(), |options| options.runner = RunnerCommand::on_thread()).await;
    let client = &clients[1];
    answered(|| client.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(client, "sites/store", &json!({"enrolment": "open", "place": {"cell": "first"}}));
    put(client, "sites/hq", &json!({"place": {"cell": "first"}}));
    for (twin, site) in [("counter", "store"), ("open", "hq"), ("closed", "hq")] {
        put(client, &format!("twins/{twin}"), &json!({ "site": site }));
    }
    // Each fridge numbers its messages, so the counter detects lost, duplicate and reordered messages.
    let fridge = "function turn({ state }) { return { state: state + 1, send: [{ to: 'counter', name: 'n', payload: state + 1 }] }; }";
    let counter = "function turn({ message, undeliverable, state }) {
        state ??= { total: 0, wrong: 0, last: {}, returned: [] };
        if (undeliverable) {
            state.returned = [...state.returned, undeliverable.to].sort();
        } else if (message.name === 'ask') {
            return { send: [{ to: 'nobody', name: 'q' }, ...['open', 'closed'].map(to => ({ to, site: 'hq', name: 'q' }))] };
        } else {
            state.total += 1;
            if (message.payload !== (state.last[message.from] ?? 0) + 1) state.wrong += 1;
            state.last[message.from] = message.payload;
        }
        return { state };
    }";
    let hq = "function turn({ message }) { return { state: [message.site, message.from] }; }";
    put(client, "behaviours/a", &json!({"where": "deviceId = 'counter'", "on": ["message"], "code": counter}));
    put(client, "behaviours/b", &json!({"where": "deviceId = 'open'", "fromSites": ["store"], "code": hq}));
    put(client, "behaviours/c", &json!({"where": "site = 'hq'", "code": hq}));
    put(client, "behaviours/d", &json!({"on": ["reported"], "code": fridge}));

    let options = Options::new(nodes[0].quic_addr().to_string(), add_gateway(client), folder.path().join("outbox"));
    let gateway = Gateway::open(options).unwrap();
    // Each round waits for all acknowledgements, so that the gateway coalesces no reports.
    let report_all = async |round: u64| {
        let mut receipts = Vec::new();
        for fridge in 0..FRIDGES {
            let twin = TwinId::new(&format!("f{fridge}")).unwrap();
            receipts.push(gateway.report(&twin, &json!({ "round": round })).await.unwrap());
        }
        for receipt in receipts {
            receipt.acked().await.unwrap();
        }
    };
    report_all(1).await;
    move_to(client, "berlin");
    let lost = ["n1", "n2", "n3"].iter().position(|name| *name == leader(client, "berlin")).unwrap();
    report_all(2).await;
    nodes.remove(lost).shutdown().await;
    clients.remove(lost);
    report_all(3).await;

    let client = &clients[0];
    let counted = || behaviour(client, "counter");
    until(counted, |view| view["state"]["total"].as_u64() >= Some(3 * FRIDGES));
    answered(|| client.post("twins/counter/messages/ask", json!({})), &[202]);
    let has_returned = |view: &Value, twin: &str| view["state"]["returned"].as_array().unwrap().contains(&json!(twin));
    let view = until(counted, |view| has_returned(view, "nobody") && has_returned(view, "closed"));
    assert_eq!((&view["state"]["total"], &view["state"]["wrong"]), (&json!(3 * FRIDGES), &json!(0)), "{view}");
    assert_eq!(view["lastError"], Value::Null);
    until(|| behaviour(client, "open"), |view| view["state"] == json!(["store", "counter"]));
    assert_eq!(behaviour(client, "closed")["turns"], 0);
    shut_down(nodes).await;
}
