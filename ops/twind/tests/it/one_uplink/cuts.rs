//! Tests partitions of the uplink's holder, from the LAN and from the node. Every report is acknowledged and applied
//! once, and the store settles on one stable holder.

use std::time::Duration;

use twin_wires::PartitionKind;

use super::wired::Wired;
use crate::tcp_proxy::WayIn;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_holder_that_is_cut_off_from_the_lan_is_replaced_and_keeps_its_own_link() {
    let mut wired = Wired::open(3).await;
    let holder = wired.calm(&[], None).await;
    wired.lan.part(&[holder], &wired.all_but(&[holder]));
    wired.calm(&[holder], None).await;
    wired.lan.heal();
    wired.calm(&[], None).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_holder_that_the_node_reaches_and_its_neighbours_do_not_goes_through_another() {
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
async fn a_holder_that_is_cut_off_from_the_node_goes_through_the_next_one() {
    cut_off_from_the_node(PartitionKind::BothWays).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn so_does_one_that_the_node_no_longer_hears() {
    cut_off_from_the_node(PartitionKind::Deaf).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn so_does_one_that_no_longer_hears_the_node() {
    cut_off_from_the_node(PartitionKind::Mute).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn in_a_lan_of_two_halves_one_of_the_larger_half_holds_the_uplink() {
    let mut wired = Wired::open(5).await;
    let holder = wired.calm(&[], None).await;
    let smaller = [holder, 1 + holder % 5];
    wired.lan.part(&smaller, &wired.all_but(&smaller));
    wired.calm(&smaller, None).await;
    wired.lan.heal();
    wired.calm(&[], None).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn after_a_power_cut_of_all_boxes_one_carries_the_others_again() {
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
async fn a_holder_may_lose_its_link_while_the_node_starts_again() {
    let mut wired = Wired::open(3).await;
    let holder = wired.calm(&[], None).await;
    wired.ways[holder - 1].cut(PartitionKind::BothWays);
    wired.store.restart_node();
    wired.calm(&[], Some(holder)).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn in_a_slow_lan_a_holder_that_is_cut_off_from_the_node_is_replaced_and_then_it_is_calm() {
    let mut wired = Wired::open(3).await;
    let holder = wired.store.one_carries_all(3).await;
    wired.lan.delay(Duration::from_millis(80));
    wired.ways[holder - 1].cut(PartitionKind::BothWays);
    wired.calm(&[], Some(holder)).await;
}
