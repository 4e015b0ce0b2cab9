//! Tests a second cell that is led by another node: a gateway can report to the cell through any node, and any node
//! serves the cell's twins.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Gateway, Options};
use twin_node::restore::recover::{RecoverOptions, recover};
use twin_node::{JoinOptions, Node, NodeOptions, PeerOptions};
use twin_node_harness::{client_of, shut_down};

use crate::http::{Client, Response};
use crate::polling::until;

const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn start(
    folder: &Path,
    name: &str,
    join: Option<JoinOptions>,
    change: impl Fn(&mut NodeOptions),
) -> Node {
    let peer = Some(PeerOptions { addr: LOCAL, advertise: None, join });
    let mut options = NodeOptions { peer, ..NodeOptions::local(folder.join(name)) };
    options.cluster.node_name = Some(name.to_owned());
    change(&mut options);
    Node::start(options).await.unwrap()
}

/// Starts three voting nodes. Returns them with their clients, which all use the first node's token.
pub(super) async fn three(folder: &Path) -> (Vec<Node>, Vec<Client>) {
    three_with(folder, |_| {}).await
}

/// Starts three nodes, each with options adjusted by `change`.
pub(super) async fn three_with(folder: &Path, change: impl Fn(&mut NodeOptions)) -> (Vec<Node>, Vec<Client>) {
    twin_testkit::acquire_cluster_slot();
    let first = start(folder, "n1", None, &change).await;
    first.ready().await;
    let client = client_of(&first);
    let (mut nodes, mut clients) = (vec![first], vec![client]);
    for name in ["n2", "n3"] {
        let client = &clients[0];
        let at = until(|| answered(|| client.get("nodes"), &[200])["nodes"][0]["peer"].clone(), Value::is_string);
        let token = answered(|| client.post("nodes:invite", json!({})), &[201])["token"].as_str().unwrap().to_owned();
        let node = start(folder, name, Some(JoinOptions { at: at.as_str().unwrap().to_owned(), token }), &change).await;
        clients.push(Client { token: clients[0].token.clone(), ..client_of(&node) });
        nodes.push(node);
    }
    let votes = || {
        let listed = answered(|| clients[0].get("nodes"), &[200]);
        listed["nodes"].as_array().unwrap().iter().filter(|node| node["voter"] == true).count()
    };
    until(votes, |votes| *votes == 3);
    (nodes, clients)
}

/// Retries until the response has one of `statuses`, and returns its body. Leadership may move at any time, and a
/// node's replica may lag.
#[track_caller]
pub(super) fn answered(ask: impl Fn() -> Response, statuses: &[u16]) -> Value {
    let answer = until(ask, |answer| statuses.contains(&answer.status));
    if answer.body.is_empty() { Value::Null } else { answer.json() }
}

/// Retries a PUT until it succeeds. Accepts 200 as well as 201, since the response to an earlier attempt may have been
/// lost.
#[track_caller]
pub(super) fn put(client: &Client, path: &str, body: &Value) -> Value {
    answered(|| client.put(path, body.clone()), &[200, 201])
}

#[track_caller]
pub(super) fn refused(ask: impl Fn() -> Response, status: u16) -> Value {
    answered(ask, &[status])["code"].clone()
}

/// Adds the gateway `g1` to the site `store`.
#[track_caller]
pub(super) fn add_gateway(client: &Client) -> Credentials {
    add_named_gateway(client, "g1")
}

/// Adds a gateway to the site `store`. If the gateway exists because an earlier attempt's response (with the
/// credentials) was lost, removes the gateway and retries.
#[track_caller]
pub(super) fn add_named_gateway(client: &Client, name: &str) -> Credentials {
    let add = || {
        let made = client.post("sites/store/gateways", json!({ "name": name }));
        if made.status == 409 {
            answered(|| client.delete(&format!("sites/store/gateways/{name}")), &[204, 404]);
        }
        made
    };
    Credentials::from_json(&answered(add, &[201]).to_string()).unwrap()
}

/// Returns the name of the node that leads a cell.
#[track_caller]
pub(super) fn leader(client: &Client, name: &str) -> String {
    let leader = || {
        let listed = answered(|| client.get("cells"), &[200]);
        let cell = listed["cells"].as_array().unwrap().iter().find(|cell| cell["name"] == name);
        cell.and_then(|cell| cell["leader"].as_str()).map(str::to_owned)
    };
    until(leader, Option::is_some).unwrap()
}

pub(super) async fn report(gateway: &Gateway, twin: &TwinId, price: u32) {
    let receipt = gateway.report(twin, &json!({ "price": price })).await.unwrap();
    tokio::time::timeout(WAIT_TIMEOUT, receipt.acked()).await.expect("the report is acked").unwrap();
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_reports_into_a_cell_led_by_another_node_and_any_node_serves_its_twins() {
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, mut clients) = three(folder.path()).await;
    let n1 = Client { addr: clients[0].addr, token: clients[0].token.clone() };
    put(&n1, "twins/ours", &json!({"desired": {"at": "first"}}));

    let berlin = json!({"name": "berlin", "near": "n2"});
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| clients[2].post("cells", berlin.clone()), &[201, 400]);
    let leads = leader(&n1, "berlin");
    let leads = ["n1", "n2", "n3"].iter().position(|name| *name == leads).unwrap();
    let other = (leads + 2) % 3;

    let made = put(&clients[other], "sites/store", &json!({"enrolment": "open", "place": {"cell": "berlin"}}));
    assert_eq!(made["place"]["cell"], "berlin");
    let place = |place: Value, status| refused(|| n1.put("sites/store", json!({ "place": place })), status);
    assert_eq!(place(json!({"cell": "rome"}), 404), "cell-not-found");
    assert_eq!(place(json!({"reason": "nearer"}), 422), "document-rule", "a reason is for a cell");
    let made = put(&clients[other], "sites/other", &json!({}));
    assert_eq!(made["place"]["cell"], "berlin", "the first cell has the registry to itself");

    // Give the gateway only the address of a node that does not lead the site's cell.
    let credentials = add_gateway(&n1);
    let state = tempfile::tempdir().unwrap();
    let node = nodes[other].quic_addr().to_string();
    let gateway = Gateway::open(Options::new(node, credentials, state.path())).unwrap();
    let label = TwinId::new("label").unwrap();
    report(&gateway, &label, 1).await;
    for client in &clients {
        let twin = answered(|| client.get("twins/label"), &[200]);
        assert_eq!((&twin["site"], &twin["properties"]["reported"]["price"]), (&json!("store"), &json!(1)), "{twin}");
        assert_eq!(answered(|| client.get("twins/ours/desired/at"), &[200]), "first");
    }
    answered(|| n1.patch("twins/label", json!({"desired": {"price": 2}})), &[200]);
    let change = tokio::time::timeout(WAIT_TIMEOUT, gateway.desired().recv()).await.unwrap().unwrap();
    assert_eq!(change.twin, label);
    assert_eq!(put(&clients[other], "twins/new", &json!({"site": "store"}))["site"], "store");
    assert_eq!(refused(|| n1.put("twins/label", json!({"site": "default"})), 409), "other-site");

    // Requests that conflict with the cluster's state or name an unknown cell are refused with specific error codes.
    for (method, path, status, code) in [
        ("DELETE", "nodes/n3", 409, "node-needed"),
        ("DELETE", "sites/store", 409, "site-not-empty"),
        ("DELETE", "cells/berlin", 409, "cell-not-empty"),
        ("DELETE", "cells/first", 409, "cell-not-empty"),
        ("DELETE", "cells/rome", 404, "cell-not-found"),
        ("GET", "events?cell=rome", 404, "cell-not-found"),
    ] {
        assert_eq!(refused(|| n1.send(method, path, &[], None), status), code, "{method} {path}");
    }
    assert_eq!(refused(|| n1.post("cells/berlin/recover", json!({})), 422), "document-rule");
    assert_eq!(refused(|| n1.post("cells/first/recover", json!({"from": "n1"})), 409), "cell-not-lost");
    assert_eq!(refused(|| n1.send_bare("GET", "twins", &[], None), 401), "unauthorized", "a stranger learns nothing");

    let of_store = answered(|| clients[other].get("twins?site=store"), &[200]);
    assert_eq!(of_store["twins"].as_array().unwrap().len(), 2, "{of_store}");
    let query = json!({"query": "SELECT cell, COUNT() AS twins FROM devices GROUP BY cell"});
    let asked = answered(|| clients[other].post("query?cell=berlin", query.clone()), &[200]);
    assert_eq!(asked["items"], json!([{"cell": "berlin", "twins": 2}]));
    let of_berlin = answered(|| clients[other].get("sites?cell=berlin"), &[200]);
    assert_eq!(of_berlin["sites"].as_array().unwrap().len(), 2, "{of_berlin}");
    let told = || answered(|| n1.get("events?cell=berlin&kind=none"), &[400])["code"].clone();
    assert_eq!(told(), "unknown-parameter", "it is asked of the cell, without what names that");

    // The cell stays available after its leader stops.
    nodes.remove(leads).shutdown().await;
    clients.remove(leads);
    report(&gateway, &label, 3).await;
    for client in &clients {
        assert_eq!(answered(|| client.get("twins/label/reported/price"), &[200]), 3);
        assert_eq!(answered(|| client.get("twins/ours/desired/at"), &[200]), "first");
    }

    let version = answered(|| clients[0].get("twins/label"), &[200])["properties"]["reported"]["$version"].as_u64();
    gateway.shutdown().await;
    let from = folder.path().join(if leads == 0 { "n2" } else { "n1" });
    shut_down(nodes).await;

    // A recovery from one node's disk merges both cells into one.
    let to = folder.path().join("recovered");
    let options = RecoverOptions { from, also: Vec::new(), to, lineage: None, key: None, encrypt_state: false };
    recover(&options, |_, _| {}).await.unwrap();
    let node = start(folder.path(), "recovered", None, |_| {}).await;
    node.ready().await;
    let client = client_of(&node);
    assert_eq!(answered(|| client.get("cells"), &[200])["cells"].as_array().unwrap().len(), 1);
    assert_eq!(answered(|| client.get("twins"), &[200])["twins"].as_array().unwrap().len(), 3);
    assert_eq!(answered(|| client.get("twins/ours/desired/at"), &[200]), "first");
    let reported = answered(|| client.get("twins/label"), &[200])["properties"]["reported"].clone();
    assert!(reported["price"] == 3 && reported["$version"].as_u64() > version, "{reported}");
    let site = answered(|| client.get("sites/store"), &[200]);
    assert_eq!((&site["enrolment"], &site["gateways"][0]["name"]), (&json!("open"), &json!("g1")), "{site}");
    answered(|| client.patch("twins/new", json!({"desired": {"price": 2}})), &[200]);
    node.shutdown().await;
}
