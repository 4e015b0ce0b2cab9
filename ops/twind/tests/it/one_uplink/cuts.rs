//! Tests partitions of the uplink's holder, from the LAN and from the node. Every report is acknowledged and applied
//! once, and the store settles on one stable holder.

use std::time::Duration;

use twin_wires::PartitionKind;

use super::wired::Wired;
use crate::tcp_proxy::WayIn;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn holder_partitioned_from_lan_is_replaced_and_keeps_its_own_link() {
    let mut wired = Wired::open(3).await;
    let holder = wired.calm(&[], None).await;
    wired.lan.part(&[holder], &wired.all_but(&[holder]));
    wired.calm(&[holder], None).await;
    wired.lan.heal();
    wired.calm(&[], None).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn uplink_fails_over_when_neighbours_cannot_reach_holder() {
    let mut wired = Wired::open(3).await;
    let holder = wired.calm(&[], None).await;
    wired.lan.cut(&wired.all_but(&[holder]), &[holder]);
    wired.calm(&[], Some(holder)).await;
}

/// Partitions the holder from the node as `how` says, checks that another gateway takes over, and heals the partition.
async fn cut_off_from_the_node(how: PartitionKind) {
    let mut wired = Wired::open(3).await;
    let holder = wired.calm(&[], None).await;
    wired.ways[holder - 1].cut(how);
    wired.calm(&[], Some(holder)).await;
    wired.ways[holder - 1].heal();
    wired.calm(&[], None).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn uplink_fails_over_when_holder_is_partitioned_from_node() {
    cut_off_from_the_node(PartitionKind::BothWays).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn uplink_fails_over_when_packets_from_holder_to_node_are_lost() {
    cut_off_from_the_node(PartitionKind::Deaf).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn uplink_fails_over_when_packets_from_node_to_holder_are_lost() {
    cut_off_from_the_node(PartitionKind::Mute).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn larger_side_of_split_lan_holds_the_uplink() {
    let mut wired = Wired::open(5).await;
    let holder = wired.calm(&[], None).await;
    let smaller = [holder, 1 + holder % 5];
    wired.lan.part(&smaller, &wired.all_but(&smaller));
    wired.calm(&smaller, None).await;
    wired.lan.heal();
    wired.calm(&[], None).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn shared_uplink_is_restored_after_power_cut_of_all_boxes() {
    let mut wired = Wired::open(3).await;
    wired.calm(&[], None).await;
    // Cuts all routes first, so that neither the node nor the neighbours see the shutdown, as in a power cut.
    wired.ways.iter().for_each(|way| way.cut(PartitionKind::BothWays));
    wired.lan.part(&wired.all(), &wired.all());
    for gateway in std::mem::take(&mut wired.store.gateways) {
        gateway.shutdown().await;
    }
    wired.lan.heal();
    wired.ways.iter().for_each(WayIn::heal);
    wired.all().into_iter().for_each(|_| wired.store.start_gateway());
    wired.calm(&[], None).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn uplink_fails_over_when_holder_loses_link_during_node_restart() {
    let mut wired = Wired::open(3).await;
    let holder = wired.calm(&[], None).await;
    wired.ways[holder - 1].cut(PartitionKind::BothWays);
    wired.store.restart_node();
    wired.calm(&[], Some(holder)).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn uplink_fails_over_and_stabilises_on_slow_lan() {
    let mut wired = Wired::open(3).await;
    let holder = wired.store.one_carries_all(3).await;
    wired.lan.delay(Duration::from_millis(80));
    wired.ways[holder - 1].cut(PartitionKind::BothWays);
    wired.calm(&[], Some(holder)).await;
}
