//! Measures the traffic on an idle store's uplink.

use super::store::{UplinkSite, lan};
use crate::raw_gateway::quic_addr;
use crate::tcp_proxy::NodeProxy;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn heartbeats_of_idle_gateways_share_packets() {
    const GATEWAYS: usize = 8;
    let mut store = UplinkSite::open(0);
    let node_proxy = NodeProxy::to(quic_addr(&store.node));
    node_proxy.let_udp_pass();
    (1..=GATEWAYS).for_each(|gateway| store.add(lan(gateway), Some(node_proxy.addr)));
    store.wait_for_holder(GATEWAYS).await;
    let seen = || (store.node.metric("twinmesh_heartbeats_total"), node_proxy.packets());
    let mut before = seen();
    // If each gateway had its own link, each heartbeat would take two packets, including its ack.
    let share_packets = |_: &_| {
        let now = seen();
        let (heartbeats, packets) = (now.0 - before.0, now.1 - before.1);
        if heartbeats < GATEWAYS as u64 {
            return false;
        }
        before = now;
        packets < heartbeats
    };
    store.until("there are fewer packets than heartbeats", share_packets).await;
}
