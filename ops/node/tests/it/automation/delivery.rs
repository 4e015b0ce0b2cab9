//! Delivery to sinks on a running node: rate limits, rejected items, pauses, and deleted sites.

use std::net::TcpListener;

use serde_json::{Value, json};
use twin_automation_engine::{Automation, GatewayFinding};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_node_harness::shut_down;
use twin_storage::RowChange;
use twin_storage::families::RowType;
use twin_testkit::ports::free_local;
use twin_wires::receiver::Receiver;

use super::servers::Server;
use super::{allowing, messages, report, store_sending_to, summary, warm_rule, webhook};
use crate::cells::{add_gateway, answered, put, three_with};
use crate::gateway::LiveSite;
use crate::polling::until;
use crate::temp_node::TempNode;

async fn send_events(store: &LiveSite, names: impl IntoIterator<Item = String>) {
    report(&store.gateway, "fridge", 4.0).await;
    for name in names {
        store.gateway.event(&TwinId::new("fridge").unwrap(), &name, &json!(null)).await.unwrap();
    }
    store.gateway.drained().await.unwrap();
}

fn queue(sink: &Value) -> &Value {
    &sink["cells"]["first"]["queue"]
}

fn summaries(receiver: &Receiver, count: usize) -> Vec<String> {
    messages(receiver, count).iter().map(summary).collect()
}

/// The number of requests that nginx refuses shows only that the sink slows down. Other tests, on a simulated clock,
/// check how much of the allowed rate the sink uses.
#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limiting_nginx_gets_every_item_in_order_and_refuses_few() {
    const EVENTS: usize = 60;
    let receiver = Receiver::start().unwrap();
    let addr = free_local();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path tmp;"));
    let config = format!(
        "daemon off; master_process off; pid pid; events {{}}
        http {{
            access_log off; {}
            # The receiver reads header names in lower case.
            proxy_set_header content-length $content_length;
            limit_req_zone $server_port zone=all:1m rate=20r/s;
            server {{ listen {addr}; location / {{ limit_req zone=all; limit_req_status 429; proxy_pass http://{}; }} }}
        }}",
        temporary.join(" "),
        receiver.addr
    );
    let Some(_server) = Server::start("nginx", &["-p", ".", "-c", "config", "-e", "stderr"], &config, addr) else {
        return;
    };
    let store = store_sending_to(addr).await;
    store
        .client
        .put("sinks/ops", json!({"format": "webhook", "url": format!("http://{addr}/"), "send": ["event"]}))
        .expect(201);
    send_events(&store, (0..EVENTS).map(|number| number.to_string())).await;
    store.client.wait_for("sinks/ops", |sink| queue(sink)["items"] == 0);
    let expected: Vec<String> = (0..EVENTS).map(|number| format!("fridge event {number}")).collect();
    assert_eq!(summaries(&receiver, EVENTS), expected);
    let refused: usize = store.client.metric("twinmesh_sink_failures_total");
    assert!(refused < EVENTS, "{refused}");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn receiver_that_rejects_everything_loses_nothing_but_one_bad_item_is_dropped_with_its_reason() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    store.client.put("sinks/ops", webhook(&receiver)).expect(201);
    receiver.answer_with(400);
    send_events(&store, ["first", "second"].map(String::from)).await;
    until(|| store.client.metric::<u64>("twinmesh_sink_failures_total"), |failures| *failures >= 4);
    let sink = store.client.wait_for("sinks/ops", |sink| queue(sink)["error"].is_string());
    assert_eq!(json!([queue(&sink)["items"], queue(&sink)["drops"]]), json!([2, null]));

    receiver.reject_bodies_with("malformed");
    receiver.answer_with(200);
    store.client.wait_for("sinks/ops", |sink| queue(sink)["items"] == 0);
    assert_eq!(messages(&receiver, 2).len(), 2);
    receiver.take();
    send_events(&store, ["malformed", "third", "fourth"].map(String::from)).await;
    assert_eq!(summaries(&receiver, 3), ["fridge event third", "gap", "fridge event fourth"]);
    let sink = store.client.wait_for("sinks/ops", |sink| queue(sink)["items"] == 0 && queue(sink)["error"].is_null());
    assert_eq!(receiver.received().len(), 3, "the witness is not repeated");
    let drops = &queue(&sink)["drops"];
    let reason = drops["reason"].as_str().unwrap();
    assert!(drops["total"] == 1 && reason.starts_with("site store: ") && reason.contains("status 400"), "{drops}");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn an_unreadable_item_shows_as_the_sinks_error() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    store.client.put("sinks/ops", webhook(&receiver)).expect(201);
    receiver.answer_with(500);
    send_events(&store, ["first".to_owned()]).await;
    let cell = store.world.node.cluster().feature_context();
    let RowType { family, prefix, .. } = RowType::QUEUE_ITEM;
    let items = until(|| cell.reader().scan(family, prefix, None, 1).unwrap().rows, |rows| !rows.is_empty());
    let damage = RowChange::put(family, items[0].0.clone(), "damaged".into());
    cell.lead().unwrap().commit_rows(vec![damage]).await.unwrap();
    store
        .client
        .wait_for("sinks/ops", |sink| queue(sink)["error"].as_str().is_some_and(|error| error.contains("cannot read")));
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn testing_resuming_or_updating_a_sink_ends_its_rate_limit_pause() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    let client = &store.client;
    client.put("sinks/ops", webhook(&receiver)).expect(201);
    let failures = || client.metric::<u64>("twinmesh_sink_failures_total");
    for action in ["test", "resume", "put"] {
        let before = failures();
        // The receiver asks for a pause that outlasts the test.
        receiver.answer_with(429);
        send_events(&store, [action.to_owned()]).await;
        until(failures, |failures| *failures > before);
        receiver.answer_with(200);
        match action {
            "put" => client.put("sinks/ops", webhook(&receiver)),
            _ => client.send("POST", &format!("sinks/ops/{action}"), &[], None),
        };
        store.client.wait_for("sinks/ops", |sink| queue(sink)["items"] == 0);
    }
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn webhook_is_signed_with_old_and_new_secret_after_a_url_change() {
    let receiver = Receiver::start().unwrap();
    let dead = TcpListener::bind("127.0.0.1:0").unwrap();
    let dead_addr = dead.local_addr().unwrap();
    let world = TempNode::start_with(|options| {
        let mut options = allowing(receiver.addr, options);
        options.sink_hosts.push(dead_addr.to_string().parse().unwrap());
        options
    });
    let store = LiveSite::open_in(world.await);
    let old = json!({"format": "webhook", "url": format!("http://{dead_addr}/"), "send": ["event"]});
    store.client.put("sinks/ops", old).expect(201);
    send_events(&store, ["waiting".to_owned()]).await;
    assert!(store.client.put("sinks/ops", webhook(&receiver)).expect(200).json()["secret"].is_string());
    assert_eq!(summaries(&receiver, 1), ["fridge event waiting"]);
    assert_eq!(receiver.received()[0].header("webhook-signature").unwrap().split(' ').count(), 2);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_deleted_sites_own_alarm_is_cleared_for_a_sink_that_no_longer_selects_it() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    store.client.put("sinks/ops", webhook(&receiver)).expect(201);
    let finding = GatewayFinding::Faulty { gateways: vec!["g1".parse().unwrap()], reason: "no power".to_owned() };
    let automation = store.world.node.cluster().feature::<Automation>();
    automation.follow_findings(&"store".parse().unwrap(), &[("power", finding)]).await.unwrap();
    store.client.wait_for("sinks/ops", |sink| queue(sink)["items"] == 0);
    store.client.put("sinks/ops", json!({"format": "webhook", "where": "site = 'other'"})).expect(200);
    assert!(store.client.delete("sites/store?cascade=true").status < 300);
    assert_eq!(summaries(&receiver, 2), ["alarm power opened", "alarm power cleared"]);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn the_alarms_of_a_site_deleted_in_another_cell_are_cleared_when_the_receiver_returns() {
    let folder = tempfile::tempdir().unwrap();
    let receiver = Receiver::start().unwrap();
    let hosts = vec![receiver.addr.to_string().parse().unwrap()];
    let (nodes, clients) = three_with(folder.path(), |options| options.sink_hosts.clone_from(&hosts)).await;
    let client = &clients[0];
    put(client, "rules/warm", &warm_rule());
    put(client, "sinks/ops", &webhook(&receiver));
    answered(|| client.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(client, "sites/store", &json!({"enrolment": "open", "place": {"cell": "berlin"}}));
    let options = Options::new(nodes[0].quic_addr().to_string(), add_gateway(client), folder.path().join("outbox"));
    let gateway = Gateway::open(options).unwrap();
    report(&gateway, "fridge", 9.0).await;
    messages(&receiver, 1);

    receiver.answer_with(500);
    answered(|| client.delete("sites/store?cascade=true"), &[200, 202, 204, 404]);
    until(|| client.get("sites/store").status, |status| *status == 404);
    receiver.answer_with(200);
    answered(|| client.send("POST", "sinks/ops/resume", &[], None), &[204]);
    let told = messages(&receiver, 2);
    assert_eq!(summary(&told[1]), "fridge alarm warm cleared");
    assert_eq!(json!([told[1]["site"], told[1]["sequence"]]), json!(["store", 2]));
    shut_down(nodes).await;
}
