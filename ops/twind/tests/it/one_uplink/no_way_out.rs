//! Tests gateways that have no direct route to the node.

use serde_json::{Value, json};
use twin_gateway::Lan;
use twin_wires::PartitionKind;

use super::free_address;
use super::store::{UplinkSite, device, lan, with_neighbour};
use super::wired::Wired;
use crate::tcp_proxy::NodeProxy;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_cut_off_from_holder_relays_via_neighbour_and_fails_over() {
    let mut wired = Wired::open(4).await;
    let holder = wired.wait_until_stable(&[], None).await;
    let alone = 1 + holder % 4;
    wired.node_proxies[alone - 1].cut(PartitionKind::BothWays);
    wired.lan.partition(&[holder], &[alone]);
    let (holder, mut stopped) = (format!("g{holder}"), Vec::new());
    for number in 1..=2 {
        let through = || wired.store.gateways[alone - 1].status().through.map(|name| name.to_string());
        let is_other = |name: &String| *name != holder && !stopped.contains(name);
        wired
            .store
            .until("the gateway connects through a neighbour", |_| through().is_some_and(|name| is_other(&name)))
            .await;
        let neighbour = through().unwrap();
        wired.store.report(alone, wired.reports + number).await;
        wired.store.wait_for_link(alone, &json!(format!("via {holder}"))).await;
        wired.store.gateways[neighbour[1..].parse::<usize>().unwrap() - 1].shutdown().await;
        stopped.push(neighbour);
    }
    wired.store.assert_reported(alone, wired.reports + 2);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn relayed_gateway_follows_its_neighbour_to_a_new_link() {
    let mut wired = Wired::open(3).await;
    let holder = wired.wait_until_stable(&[], None).await;
    let (alone, neighbour) = (1 + holder % 3, 1 + (holder + 1) % 3);
    wired.node_proxies[alone - 1].cut(PartitionKind::BothWays);
    wired.lan.partition(&[holder], &[alone]);
    let through = || wired.store.gateways[alone - 1].status().through.map(|name| name.to_string());
    let name = format!("g{neighbour}");
    wired.store.until("the gateway connects through its neighbour", |_| through().as_ref() == Some(&name)).await;
    wired.store.wait_for_link(alone, &json!(format!("via g{holder}"))).await;
    // In uplink mode `each`, the neighbour opens its own link. The relayed gateway must switch to that link, although
    // its old route through the former holder keeps working.
    let each = json!({"uplink": {"mode": "each"}});
    wired.store.node.expect(200, "PUT", "sites/s", Some(each));
    wired.store.wait_for_link(alone, &json!(format!("via {name}"))).await;
    wired.store.report(alone, wired.reports + 1).await;
    wired.store.assert_reported(alone, wired.reports + 1);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_reconnects_after_its_only_proxy_restarts() {
    let mut store = UplinkSite::open(0);
    let address = free_address("127.0.0.2").to_string();
    store.add(Lan::new(address.clone()), None);
    store.add(with_neighbour(lan(2), address.clone()), Some(free_address("127.0.0.1")));
    store.report(2, 1).await;
    store.restart(1, Lan::new(address)).await;
    store.report(2, 2).await;
    // Restarts without configured neighbours: the gateway remembers them from its previous run.
    store.restart(2, lan(2)).await;
    store.report(2, 3).await;
    store.wait_for_link(2, &json!("via g1")).await;
    store.assert_reported(2, 3);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn store_outage_keeps_holder_and_backlog_applies_once_afterwards() {
    /// The number of reports that each gateway queues during the outage.
    const QUEUED: u64 = 20;
    let mut wired = Wired::open(3).await;
    wired.wait_until_stable(&[], None).await;
    let before = wired.store.site()["uplink"]["epoch"].clone();
    wired.node_proxies.iter().for_each(|node_proxy| node_proxy.cut(PartitionKind::BothWays));
    for number in 1..=QUEUED {
        let report = json!({"n": wired.reports + number});
        for gateway in wired.all() {
            wired.store.gateways[gateway - 1].report(&device(gateway), &report).await.unwrap();
        }
    }
    // Waits until all sessions have timed out. That takes longer than the timeout for replacing a holder without a
    // link, so a spurious takeover would have happened by then.
    let is_cut_off = |site: &Value| {
        let heard = site["gateways"].as_array().unwrap().iter().any(|gateway| gateway["connected"] == true);
        !heard && wired.store.gateways.iter().all(|gateway| !gateway.status().connected)
    };
    let site = wired.store.until("neither side has a session", is_cut_off).await;
    assert_eq!(site["uplink"]["epoch"], before, "{site:#}");
    for gateway in &wired.store.gateways {
        assert_eq!(gateway.status().backlog_messages, QUEUED, "{:?}", gateway.status());
    }
    wired.node_proxies.iter().for_each(NodeProxy::heal);
    wired.reports += QUEUED;
    wired.wait_until_stable(&[], None).await;
}
