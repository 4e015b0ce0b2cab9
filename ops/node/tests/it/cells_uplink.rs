//! Tests a site in a second cell, whose gateways share one uplink and are configured only with a node that does not
//! lead that cell.

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Lan, Options};
use twin_node_harness::shut_down;

use crate::cells::{add_named_gateway, answered, leader, put, report, three};
use crate::http::Client;
use crate::polling::until;

const GATEWAYS: [&str; 3] = ["g1", "g2", "g3"];

/// Waits until the site has only one connection, over which one gateway (the proxy) relays `followers` other gateways.
/// Returns the proxy's name.
fn proxy_of(client: &Client, followers: usize) -> String {
    let proxy = |site: &Value| {
        let holder = site["uplink"]["holder"].as_str()?;
        let is_carried = |gateway: &&Value| gateway["connected"] == true && gateway["link"] == format!("via {holder}");
        let carried = site["gateways"].as_array()?.iter().filter(is_carried).count();
        (site["uplink"]["connections"] == 1 && carried == followers).then(|| holder.to_owned())
    };
    let site = until(|| answered(|| client.get("sites/store"), &[200]), |site| proxy(site).is_some());
    proxy(&site).unwrap()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn proxy_and_proxied_gateways_reach_their_cell_through_a_non_leader() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let n1 = &clients[0];
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| n1.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(n1, "sites/store", &json!({"enrolment": "open", "uplink": {"mode": "one"}, "place": {"cell": "berlin"}}));
    let credentials = GATEWAYS.map(|name| add_named_gateway(n1, name));
    let wrong = &nodes[if leader(n1, "berlin") == "n3" { 1 } else { 2 }];
    let mut store = Vec::new();
    for ((name, credentials), host) in GATEWAYS.into_iter().zip(credentials).zip(2_u8..) {
        let mut options = Options::new(wrong.quic_addr().to_string(), credentials, folder.path().join(name));
        options.lan = Some(Lan::new(format!("127.0.0.{host}:0")));
        store.push((name, TwinId::new(&format!("label-{name}")).unwrap(), Gateway::open(options).unwrap()));
    }

    // Each round ends by stopping the proxy, so in the second round another gateway must have replaced it.
    for price in 1..=2_u32 {
        let proxy = proxy_of(n1, store.len() - 1);
        for (_, label, gateway) in &store {
            report(gateway, label, price).await;
            let twin = answered(|| n1.get(&format!("twins/{label}")), &[200]);
            let reported = &twin["properties"]["reported"];
            assert_eq!((&reported["price"], &reported["$version"]), (&json!(price), &json!(price + 1)), "{twin}");
        }
        let at = store.iter().position(|(name, ..)| *name == proxy).unwrap();
        let (_, _, gateway) = store.remove(at);
        gateway.shutdown().await;
        let holder = || answered(|| n1.get("sites/store"), &[200])["uplink"]["holder"].clone();
        until(holder, |holder| *holder != proxy.as_str());
    }
    assert_eq!(answered(|| n1.get("sites/store"), &[200])["place"]["cell"], "berlin");
    for (_, _, gateway) in store {
        gateway.shutdown().await;
    }
    shut_down(nodes).await;
}
