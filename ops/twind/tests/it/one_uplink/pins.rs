//! Tests pinning the uplink to a gateway that the operator chooses.

use std::time::Duration;

use serde_json::{Value, json};
use twin_gateway::Lan;

use super::store::UplinkSite;
use super::wired::Wired;

fn pin(store: &UplinkSite, gateway: usize) {
    let body = json!({"uplink": {"proxy": format!("g{gateway}")}});
    store.node.expect(200, "PUT", "sites/s", Some(body));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn repeated_pin_changes_move_the_uplink_without_backoff() {
    /// The number of pin changes. If the backoff between holder changes also applied to pinning, the total delay would
    /// exceed the test's timeout.
    const TIMES: u64 = 13;
    let store = UplinkSite::open(3);
    let mut holder = store.wait_for_holder(3).await;
    // A pinned gateway takes over only after its session has lasted a minute.
    store.clock.advance(Duration::from_secs(60));
    for time in 1..=TIMES {
        holder = 1 + holder % 3;
        pin(&store, holder);
        let name = format!("g{holder}");
        let site = store.until("the pinned gateway holds the uplink", |site| site["uplink"]["holder"] == *name).await;
        assert_eq!(site["uplink"]["why"], "pinned", "{site:#}");
        for gateway in 1..=3 {
            store.report(gateway, time).await;
        }
    }
    assert_eq!(store.wait_for_holder(3).await, holder);
    (1..=3).for_each(|gateway| store.assert_reported(gateway, TIMES));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_shows_why_pinned_gateway_cannot_hold_uplink() {
    let mut store = UplinkSite::open(1);
    // A documentation address (TEST-NET-1), which the gateway cannot bind.
    store.add(Lan::new("192.0.2.1:7443"), None);
    // Waits for both gateways to be connected, because g2 briefly has no session while it switches to its proxy.
    assert_eq!(store.wait_for_holder(2).await, 1);
    store.report(2, 1).await;
    let lacks = |store: &UplinkSite| store.site()["uplink"]["proxyLacks"].clone();
    assert_eq!(lacks(&store), json!(null));
    pin(&store, 2);
    assert_eq!(lacks(&store), "lan-address");
    store.gateways[1].shutdown().await;
    store.until("the pinned gateway has no session", |site| site["uplink"]["proxyLacks"] == "session").await;
    pin(&store, 1);
    assert_eq!(lacks(&store), json!(null));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_shows_when_fewer_neighbours_reach_pinned_gateway_than_holder() {
    let mut wired = Wired::open(3).await;
    let holder = wired.wait_until_stable(&[], None).await;
    let (pinned, other) = (1 + holder % 3, 1 + (holder + 1) % 3);
    wired.lan.cut(&[other], &[pinned]);
    wired.store.clock.advance(Duration::from_secs(60));
    pin(&wired.store, pinned);
    let lacks = |wanted: &'static str| move |site: &Value| site["uplink"]["proxyLacks"] == wanted;
    wired.store.until("the site shows why the pin has no effect", lacks("reached-by-fewer")).await;
    wired.lan.heal();
    let site = wired
        .store
        .until("the pinned gateway holds the uplink", |site| site["uplink"]["holder"] == format!("g{pinned}"))
        .await;
    assert_eq!(site["uplink"]["proxyLacks"], json!(null));
}
