//! Tests of a silent node: the gateway continues on a new connection, or on the old connection if the node responds
//! there first.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::json;
use tokio::net::UdpSocket;
use twin_gateway::Gateway;
use twin_testkit::until;

use crate::node::{Node, TwinBackend, id, within};

/// Controls which UDP flows are forwarded. A flow is identified by the gateway's source address.
#[derive(Default)]
pub struct Network {
    flows: Vec<SocketAddr>,
    dead: Vec<SocketAddr>,
    pub all_dead: bool,
    /// If set, only this flow gets through.
    only: Option<SocketAddr>,
}

impl Network {
    fn lets_through(&self, flow: SocketAddr) -> bool {
        !self.all_dead && !self.dead.contains(&flow) && self.only.is_none_or(|only| only == flow)
    }
}

/// Starts a UDP proxy to the node, which forwards the flows that the returned `Network` allows.
pub async fn path_to(node: SocketAddr) -> (SocketAddr, Arc<Mutex<Network>>) {
    let front = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let (addr, network) = (front.local_addr().unwrap(), Arc::new(Mutex::new(Network::default())));
    let its_network = Arc::clone(&network);
    tokio::spawn(async move {
        let mut backs: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
        let mut packet = vec![0; 65_536];
        loop {
            let (length, flow) = front.recv_from(&mut packet).await.unwrap();
            let back = match backs.entry(flow) {
                Entry::Occupied(known) => Arc::clone(known.get()),
                Entry::Vacant(new) => {
                    let back = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
                    back.connect(node).await.unwrap();
                    its_network.lock().flows.push(flow);
                    tokio::spawn(answers(flow, Arc::clone(&back), Arc::clone(&front), Arc::clone(&its_network)));
                    Arc::clone(new.insert(back))
                }
            };
            if its_network.lock().lets_through(flow) {
                back.send(&packet[..length]).await.unwrap();
            }
        }
    });
    (addr, network)
}

async fn answers(flow: SocketAddr, back: Arc<UdpSocket>, front: Arc<UdpSocket>, network: Arc<Mutex<Network>>) {
    let mut packet = vec![0; 65_536];
    while let Ok(length) = back.recv(&mut packet).await {
        if network.lock().lets_through(flow) {
            front.send_to(&packet[..length], flow).await.unwrap();
        }
    }
}

async fn connected(node: &Node, dir: &std::path::Path) -> (Gateway, Arc<Mutex<Network>>) {
    let (addr, network) = path_to(node.addr()).await;
    let mut options = node.options("g1", dir);
    options.node = addr.to_string();
    let gateway = Gateway::open(options).unwrap();
    within("the ack", gateway.report(&id("d"), &json!({"n": 1})).await.unwrap().acked()).await.unwrap();
    (gateway, network)
}

#[twin_sim_kernel::test]
async fn dead_path_is_replaced_by_a_new_connection() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let (gateway, network) = connected(&node, dir.path()).await;
    {
        let mut network = network.lock();
        network.dead = network.flows.clone();
    }
    within("the ack", gateway.report(&id("d"), &json!({"n": 2})).await.unwrap().acked()).await.unwrap();
    assert_eq!(gateway.status().counters.sessions, 2);
    assert_eq!(node.world.reported_version(&id("d")), 3, "each report took effect once");
}

#[twin_sim_kernel::test]
async fn network_hiccup_does_not_end_the_session() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let (gateway, network) = connected(&node, dir.path()).await;
    let session = gateway.status().session;
    // The session's flow is the last one, since an earlier, slow connection attempt may have been abandoned.
    let (tried, own) = {
        let mut network = network.lock();
        network.all_dead = true;
        (network.flows.len(), network.flows.last().copied())
    };
    let receipt = gateway.report(&id("d"), &json!({"n": 2})).await.unwrap();
    // Keep dropping packets until the gateway tries a second connection, which happens long before the session would
    // time out.
    until("a second connection is tried", || network.lock().flows.len() > tried).await;
    {
        // Keep new flows blocked, so that the old connection wins the race.
        let mut network = network.lock();
        (network.all_dead, network.only) = (false, own);
    }
    within("the ack", receipt.acked()).await.unwrap();
    let status = gateway.status();
    assert_eq!((status.session, status.counters.sessions), (session, 1));
}

#[twin_sim_kernel::test]
async fn read_on_a_dead_path_is_retried_on_the_new_connection() {
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let (gateway, network) = connected(&node, dir.path()).await;
    {
        let mut network = network.lock();
        network.dead = network.flows.clone();
    }
    let view = within("the reading", gateway.get(&id("d"))).await.unwrap();
    assert_eq!(twin_core::json::to_compact(&view.reported().unwrap()), r#"{"n":1}"#);
    assert_eq!(gateway.status().counters.sessions, 2);
}
