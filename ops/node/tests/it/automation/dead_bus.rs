//! Tests the alarm for an offline bus across a site move, a restore and a renaming of the bus.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Availability, Gateway, Options};
use twin_node::restore::{RestoreOptions, restore};
use twin_node::{Node, NodeOptions};
use twin_node_harness::{client_of, shut_down, start_node};
use twin_testkit::AheadClock;

use crate::cells::{add_gateway, answered, put, three_with};
use crate::cells_moves::move_to;
use crate::http::Client;
use crate::polling::until;

const FRIDGES: [&str; 2] = ["fridge-1", "fridge-2"];
const ALARM_AFTER: Duration = Duration::from_secs(300);

/// Declares the availability of both fridges, and waits until their twins show this `cause`.
fn declare(gateway: &Gateway, client: &Client, availability: &Availability, cause: &Value) {
    for fridge in FRIDGES {
        gateway.declare(&TwinId::new(fridge).unwrap(), availability.clone()).unwrap();
        let twin = || answered(|| client.get(&format!("twins/{fridge}")), &[200]);
        until(twin, |twin| twin["availability"].is_object() && twin["availability"]["cause"] == *cause);
    }
}

/// The names of the open alarms, each with its number of offline devices.
fn open_alarms(client: &Client) -> Value {
    let page = answered(|| client.get("alarms"), &[200]);
    page["items"].as_array().unwrap().iter().map(|alarm| json!([alarm["name"], alarm["details"]["offline"]])).collect()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_dead_bus_gets_its_alarm_after_a_site_move_a_restore_and_a_renaming() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |_| {}).await;
    let client = &clients[0];
    put(client, "series/temperature", &json!({"path": "properties.reported.temperature"}));
    answered(|| client.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(client, "sites/store", &json!({"enrolment": "open", "place": {"cell": "berlin"}}));
    let credentials = add_gateway(client);
    let open_gateway = |node: &Node| {
        Gateway::open(Options::new(node.quic_addr().to_string(), credentials.clone(), folder.path().join("outbox")))
            .unwrap()
    };
    let behind = |bus: &str| Availability::offline_behind(bus, "connection refused");
    let gateway = open_gateway(&nodes[0]);
    declare(&gateway, client, &behind("bus cold"), &json!("bus cold"));
    move_to(client, "first");
    let backup = until(|| client.send("POST", "backup", &[], None), |response| response.status == 200).body;
    gateway.shutdown().await;
    shut_down(nodes).await;

    let from = folder.path().join("all.twinbackup");
    let data_dir = folder.path().join("restored");
    std::fs::write(&from, backup).unwrap();
    let options = RestoreOptions::new(from, &data_dir);
    tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();
    let clock = Arc::new(AheadClock::default());
    let node = start_node(NodeOptions { clock: clock.clone(), ..NodeOptions::local(data_dir) }).await;
    let client = &client_of(&node);
    let gateway = open_gateway(&node);
    for bus in ["cold", "chilled"] {
        let cause = format!("bus {bus}");
        declare(&gateway, client, &behind(&cause), &json!(cause));
        let site = || answered(|| client.get("sites/store"), &[200]);
        until(site, |site| site["gateways"][0]["connected"] == true);
        // A site's timers start only when the leader first reads the site's clock, so keep advancing the time until the
        // alarm opens.
        let after_a_while = || {
            clock.advance(ALARM_AFTER / 100);
            open_alarms(client)
        };
        until(after_a_while, |open| *open == json!([[format!("bus-{bus}-offline"), 2]]));
    }
    declare(&gateway, client, &Availability::online(), &Value::Null);
    assert_eq!(open_alarms(client), json!([]));
    node.shutdown().await;
}
