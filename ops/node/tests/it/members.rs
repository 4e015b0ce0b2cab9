//! Tests nodes that refuse to start as cluster members, or that a cluster refuses to admit.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use twin_node::{JoinOptions, Node, NodeOptions, PeerOptions, StateKey};
use twin_node_harness::{client_of, start_node};
use twin_testkit::AheadClock;

use crate::http::Client;
use crate::polling::until;

const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

fn among_others(addr: SocketAddr, join: Option<JoinOptions>) -> PeerOptions {
    PeerOptions { addr, advertise: None, join }
}

/// Starts a node that must fail to start, and returns the error message.
async fn refused(options: NodeOptions) -> String {
    match Node::start(options).await {
        Ok(_) => panic!("it starts"),
        Err(error) => error.to_string(),
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn node_does_not_start_if_its_peer_address_is_in_use() {
    let taken = UdpSocket::bind(LOCAL).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let peer = Some(among_others(taken.local_addr().unwrap(), None));
    let why = refused(NodeOptions { peer, ..NodeOptions::local(dir.path()) }).await;
    assert!(why.contains("choose another address with --peer"), "{why}");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn wildcard_listen_address_requires_an_advertised_address() {
    let (v4, v6) = (SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0), SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), 0));
    for (peer, http, quic, flag) in [
        (v4, LOCAL, LOCAL, "--advertise-peer HOST:PORT"),
        (v6, LOCAL, LOCAL, "--advertise-peer HOST:PORT"),
        (LOCAL, v4, LOCAL, "--advertise HOST"),
        (LOCAL, LOCAL, v4, "--advertise HOST"),
        (LOCAL, LOCAL, v6, "--advertise HOST"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let options =
            NodeOptions { http, quic, peer: Some(among_others(peer, None)), ..NodeOptions::local(dir.path()) };
        let why = refused(options).await;
        assert!(
            why.starts_with("other machines cannot connect to ") && why.ends_with(&format!(" with {flag}")),
            "{why}"
        );
    }
}

/// Starts a cluster's first node, and returns it with an admin client.
async fn first(options: NodeOptions) -> (Node, Client) {
    let node = start_node(NodeOptions { peer: Some(among_others(LOCAL, None)), ..options }).await;
    let client = client_of(&node);
    (node, client)
}

fn invitation(client: &Client) -> JoinOptions {
    let at = until(|| client.get("nodes").expect(200).json()["nodes"][0]["peer"].clone(), Value::is_string);
    let made = client.post("nodes:invite", json!({})).expect(201).json();
    JoinOptions { at: at.as_str().unwrap().to_owned(), token: made["token"].as_str().unwrap().to_owned() }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn the_audit_log_has_the_nodes_that_were_refused() {
    let (folder, clock) = (tempfile::tempdir().unwrap(), Arc::<AheadClock>::default());
    let local = |name: &str| NodeOptions::local(folder.path().join(name));
    let state_key = Some(StateKey::from_text(&"03".repeat(32)).unwrap());
    let (sealed, of_sealed) = first(NodeOptions { state_key, ..local("sealed") }).await;
    let (plain, of_plain) = first(NodeOptions { clock: clock.clone(), ..local("plain") }).await;
    let (to_sealed, to_plain) = (invitation(&of_sealed), invitation(&of_plain));
    let elsewhere = JoinOptions { at: to_plain.at.clone(), token: to_sealed.token.clone() };
    clock.advance_wall(Duration::from_secs(3_601));

    // A node with another cluster's join token trusts only that cluster's CA, so it disconnects before sending its
    // name.
    for (join, client, why, name, told) in [
        (to_sealed, &of_sealed, "start the node with a state key", json!("n2"), "start the node with a state key"),
        (to_plain, &of_plain, "has expired", json!("n2"), "has expired"),
        (elsewhere, &of_plain, "belongs to a different cluster", Value::Null, ""),
    ] {
        let mut options = NodeOptions { peer: Some(among_others(LOCAL, Some(join))), ..local(why) };
        options.cluster.node_name = Some("n2".to_owned());
        let said = refused(options).await;
        assert!(said.contains(why), "{said}");
        let is_it = |line: &Value| {
            let is_told = line["detail"].as_str().is_some_and(|detail| detail.contains(told));
            line["what"] == "node-refused" && line["from"] == "127.0.0.1" && line["target"] == name && is_told
        };
        let lines = || client.get("audit?kind=security").expect(200).json()["entries"].as_array().unwrap().clone();
        until(lines, |lines| lines.iter().any(is_it));
    }
    sealed.shutdown().await;
    plain.shutdown().await;
}
