//! Tests gateways reconnecting after a failover to a CPU-starved node.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::Duration;

use twin_client::{ApiPath, Method, Request};
use twin_sim_cluster::{Plan, World, scenario, start_gateway};
use twin_sim_kernel::Link;

use super::controller::within;

const GATEWAYS: u64 = 60;

/// The sum of a metric over some nodes.
fn metric(world: &World, nodes: &[usize], name: &str) -> u64 {
    let value = |node: &usize| -> Option<u64> {
        let response = world.office.at(*node).send(&Request::new(Method::GET, ApiPath::root("metrics"))).unwrap();
        let text = String::from_utf8(response.body).unwrap();
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    };
    nodes.iter().filter_map(value).sum()
}

/// Simulates a CPU-starved node by pausing it most of the time, since computation itself takes no simulated time. Each
/// run between pauses is long enough for a Raft round: in a real node, Raft's own threads make progress under load.
fn starve(world: &World, node: usize, has_ended: &AtomicBool) {
    let process = world.node(node).process().unwrap();
    while !has_ended.load(Relaxed) {
        process.pause();
        sleep(Duration::from_millis(130));
        process.resume();
        sleep(Duration::from_millis(8));
    }
}

#[twin_sim_kernel::test]
fn a_slow_node_sheds_connections_and_each_gateway_needs_about_one_handshake() {
    scenario(Plan::default(), |world| {
        for number in 0..GATEWAYS {
            start_gateway(world, "store-1", &format!("box-{number}"), &[]);
        }
        // Gives the links the latency of a store's uplink, so that a handshake takes longer than one pause of the node.
        let machines = world.machines();
        let (nodes, boxes) = machines.split_at(3);
        for (node, gateway) in nodes.iter().flat_map(|node| boxes.iter().map(move |gateway| (node, gateway))) {
            gateway.host.set_link(node.host, Link { delay: Duration::from_millis(60), ..Link::default() });
        }
        let leader = world.leader();
        let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
        let sessions = |nodes: &[usize]| metric(world, nodes, "twinmesh_gateway_sessions");
        let handshakes = || {
            metric(world, &others, "twinmesh_quic_connections_total")
                + metric(world, &others, "twinmesh_tcp_connections_total")
        };
        within(world, 30, "all gateways are connected", || sessions(&[leader]) == GATEWAYS);
        let before = handshakes();

        let has_ended = &AtomicBool::new(false);
        scope(|scope| {
            for node in &others {
                scope.spawn(move || starve(world, *node, has_ended));
            }
            world.node(leader).cut_power();
            within(world, 30, "all gateways are back", || sessions(&others) == GATEWAYS);
            sleep(Duration::from_secs(2));
            has_ended.store(true, Relaxed);
        });

        let shed = metric(world, &others, r#"twinmesh_sessions_refused_total{code="busy"}"#);
        let handshakes = handshakes() - before;
        assert!(
            shed > 0 && (GATEWAYS..=GATEWAYS * 6 / 5).contains(&handshakes),
            "{shed} shed, {handshakes} handshakes"
        );
        world.node(leader).restart();
    });
}
