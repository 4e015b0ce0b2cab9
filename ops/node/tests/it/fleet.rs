//! Enrolment and tunnels across cells, and the protection of a box's own twin.

use std::time::Duration;

use serde_json::json;
use twin_core::ids::TwinId;
use twin_gateway::{Enrolment, Gateway, OPEN_TUNNEL, Options, Value};
use twin_node_harness::shut_down;

use crate::cells::{WAIT_TIMEOUT, answered, leader, put, report, three};
use crate::gateway::LiveSite;
use crate::polling::until;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_box_enrols_into_a_further_cell_and_every_node_reaches_it() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    answered(|| clients[0].post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    leader(&clients[0], "berlin");
    put(&clients[0], "sites/store", &json!({"place": {"cell": "berlin"}}));
    let (invitation, state) = (folder.path().join("invite.json"), folder.path().join("box"));
    std::fs::write(&invitation, answered(|| clients[1].post("gateways:invite", json!({})), &[201]).to_string())
        .unwrap();
    // `replace` allows a retry: an attempt that a failover interrupted may already have created the gateway.
    let accept = json!({"serial": "SN-1", "site": "store", "name": "g1", "replace": true});
    answered(|| clients[2].post("gateways:accept", accept.clone()), &[200]);

    let (enrolment, node) = (Enrolment::open(&invitation, "SN-1", &state).unwrap(), nodes[2].quic_addr().to_string());
    let asking = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        loop {
            ticks.tick().await;
            if let Ok(enrolled) = Box::pin(enrolment.ask(&node, None, "ok")).await {
                return enrolled;
            }
        }
    };
    let credentials = tokio::time::timeout(WAIT_TIMEOUT, asking).await.unwrap().credentials;
    let gateway = Gateway::open(Options::new(node, credentials, &state)).unwrap();
    gateway.on_method(OPEN_TUNNEL, |_| async { (200_u16, Value::Object([("tunnel".into(), "7".into())].into())) });
    report(&gateway, &TwinId::new("g1@store").unwrap(), 1).await;
    for client in &clients {
        let opened = answered(|| client.post("sites/store/gateways/g1/tunnels", json!({"target": "ssh"})), &[201]);
        assert_eq!(opened["tunnel"], "7");
    }
    answered(|| clients[0].post("twins/g1@store/methods/%01tunnel.open", json!({})), &[400]);

    let late = Enrolment::open(&invitation, "SN-2", &folder.path().join("late")).unwrap();
    let node = nodes[0].quic_addr().to_string();
    assert!(Box::pin(late.ask(&node, None, "ok")).await.is_err());
    assert_eq!(
        answered(|| clients[0].get("gateways:waiting"), &[200])["boxes"],
        json!([]),
        "the invitation is used up"
    );
    gateway.shutdown().await;
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn only_its_gateway_and_tokens_without_a_site_change_a_boxs_twin() {
    let store = LiveSite::open().await;
    let admin = &store.client;
    let manager = admin.add_token(json!({"name": "manager", "scope": "steer", "site": "store"}));
    let accept = |serial: &str, name: &str| {
        admin.post("gateways:accept", json!({"serial": serial, "site": "store", "name": name}))
    };
    accept("SN-2", "g2").expect(200);
    manager.get("twins/g2@store").expect(200);
    admin.put("sites/other", json!({})).expect(201);
    for refused in [
        manager.patch("twins/g2@store", json!({"desired": {"mqtt": {}}})),
        manager.put("twins/g2@store", json!({})),
        manager.put("twins/g1@store", json!({})),
        manager.delete("twins/g2@store"),
        manager.post("twins/g2@store/methods/logs", json!({})),
        manager.post("twins:transact", json!({"twins": {"g2@store": {"desired": {"mqtt": {}}}}})),
        admin.post("twins/g2@store/replace", json!({"by": "spare"})),
        admin.post("twins/g2@store/move", json!({"site": "other", "keepDesired": true})),
    ] {
        assert_eq!(refused.expect(422).json()["rule"], "box-twin");
    }
    admin.patch("twins/g2@store", json!({"desired": {"mqtt": {}}})).expect(200);

    // An id of the form `NAME@SITE` is an ordinary twin id as long as the site has no gateway with that name. Once such
    // a twin exists, a box cannot enrol under that name and take the twin over.
    manager.put("twins/g3@store", json!({})).expect(201);
    assert_eq!(accept("SN-3", "g3").expect(422).json()["rule"], "twin-exists");
    admin.delete("sites/store/gateways/g3").expect(404);

    store.gateway.attach(&TwinId::new("g2@store").unwrap()).unwrap();
    let audit = || admin.get("audit?kind=security").expect(200).json().to_string();
    until(audit, |audit| audit.contains("represents another gateway"));
    assert_eq!(admin.get("twins/g2@store").json()["connectionState"], "Disconnected");

    let rule = json!({"when": "properties.reported.price > 0", "desired": {"fan": true}});
    admin.put("rules/fan", rule).expect(201);
    for id in ["g1@store", "label"] {
        report(&store.gateway, &TwinId::new(id).unwrap(), 1).await;
    }
    store.client.wait_for("twins/label", |twin| twin["properties"]["desired"]["fan"] == true);
    assert!(admin.get("twins/g1@store").expect(200).json()["properties"]["desired"]["fan"].is_null());
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}
