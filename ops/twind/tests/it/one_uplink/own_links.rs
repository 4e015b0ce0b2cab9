//! Tests gateways that use their own links, although the store has or had a shared uplink.

use serde_json::json;
use tokio::time::Instant;
use twin_gateway::Lan;

use super::store::{TIMEOUT, UplinkSite};

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn switching_to_mode_each_restores_own_links_without_loss() {
    let store = UplinkSite::open(3);
    store.wait_for_holder(3).await;
    let each = json!({"uplink": {"mode": "each"}});
    store.node.expect(200, "PUT", "sites/s", Some(each));
    let deadline = Instant::now() + TIMEOUT;
    let mut reports = 0;
    // The gateways keep reporting during the switch.
    let site = loop {
        reports += 1;
        store.all_report(&[1, 2, 3], reports).await;
        let site = store.site();
        if site["uplink"]["connections"] == 3 {
            break site;
        }
        assert!(Instant::now() < deadline, "some gateways lack their own link: {site:#}");
    };
    let uplink = &site["uplink"];
    assert_eq!([&uplink["mode"], &uplink["holder"]], [&json!("each"), &json!(null)], "{site:#}");
    store.until("no link is relayed", |_| store.node.metric("twinmesh_carried_links_open") == 0).await;
    (1..=3).for_each(|gateway| store.assert_reported(gateway, reports));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_gateway_without_lan_settings_keeps_its_own_link_and_never_holds_the_uplink() {
    let mut store = UplinkSite::open(2);
    let holder = store.wait_for_holder(2).await;
    store.add(None::<Lan>, None);
    store.report(3, 1).await;
    store.wait_for_link(3, &json!("direct")).await;
    store.until("the other two gateways share a link", |site| site["uplink"]["connections"] == 2).await;
    store.gateways[holder - 1].shutdown().await;
    let next = format!("g{}", 3 - holder);
    store.until("the next gateway holds the uplink", |site| site["uplink"]["holder"] == *next).await;
    store.report(3, 2).await;
    store.wait_for_link(3, &json!("direct")).await;
    store.assert_reported(3, 2);
}
