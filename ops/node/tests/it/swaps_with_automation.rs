//! Replacing and moving devices that have values set by rules, or pending messages.

use serde_json::{Value, json};
use twin_node::{NodeOptions, RunnerCommand};
use twin_node_harness::shut_down;

use crate::cells::{answered, put, three};
use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

fn desired(client: &Client, twin: &str) -> Value {
    let desired = &answered(|| client.get(&format!("twins/{twin}")), &[200])["properties"]["desired"];
    json!([desired["fan"], desired["price"]])
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn replacing_or_moving_a_device_does_not_copy_values_set_by_rules() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let client = &clients[0];
    answered(|| client.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    for (site, cell) in [("warm", "first"), ("near", "first"), ("far", "berlin")] {
        put(client, &format!("sites/{site}"), &json!({"place": {"cell": cell}}));
    }
    let when = "site = 'warm' AND deviceId != 'cold'";
    put(client, "rules/fan", &json!({"when": when, "desired": {"fan": "high"}, "otherwise": {"fan": "off"}}));
    // A spare whose only desired value comes from a rule does not count as in use, and keeps that value.
    put(client, "twins/spare", &json!({"site": "warm"}));
    for (twin, route, body, after, fan) in [
        ("a", "replace", json!({"by": "cold"}), "cold", "off"),
        ("b", "replace", json!({"by": "spare"}), "spare", "high"),
        ("c", "move", json!({"site": "near", "keepDesired": true}), "c", "off"),
        ("d", "move", json!({"site": "far", "keepDesired": true}), "d", "off"),
    ] {
        put(client, &format!("twins/{twin}"), &json!({"site": "warm", "desired": {"price": 2}}));
        until(|| desired(client, twin), |desired| *desired == json!(["high", 2]));
        answered(|| client.post(&format!("twins/{twin}/{route}"), body.clone()), &[200]);
        assert_eq!(desired(client, after), json!([fan, 2]), "{twin}");
    }
    answered(|| client.delete("rules/fan"), &[204, 404]);
    until(|| desired(client, "spare"), |desired| *desired == json!(["off", 2]));
    shut_down(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_message_from_another_site_is_returned_if_its_receiver_moves() {
    let to = json!({"site": "default", "keepDesired": true});
    check_that_waiting_messages_return(|client| drop(client.post("twins/busy/move", to).expect(200))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_message_from_another_site_is_returned_if_its_receivers_site_is_deleted() {
    check_that_waiting_messages_return(|client| {
        answered(|| client.delete("sites/hq?cascade=true"), &[202, 204]);
    })
    .await;
}

async fn check_that_waiting_messages_return(remove_receiver: impl FnOnce(&Client)) {
    let world =
        TempNode::start_with(|options| NodeOptions { runner: RunnerCommand::beside_test_binary(), ..options }).await;
    let client = world.client();
    client.put("sites/hq", json!({})).expect(201);
    for (twin, site) in [("sender", "default"), ("busy", "hq"), ("witness", "hq")] {
        client.put(&format!("twins/{twin}"), json!({ "site": site })).expect(201);
    }
    let sender = "function turn({ message, undeliverable, state }) {
        if (undeliverable) return { state: [...(state ?? []), undeliverable.payload] };
        const { to, numbers } = message.payload;
        return { send: numbers.map(payload => ({ to, site: 'hq', name: 'n', payload })) };
    }";
    // The behaviour of `busy` loops forever, and is suspended after 100 timed-out turns. The twin's remaining messages
    // therefore stay queued, however fast the machine is.
    for (twin, code) in
        [("sender", sender), ("busy", "function turn() { for (;;) {} }"), ("witness", "function turn() { return {}; }")]
    {
        let behaviour =
            json!({"where": format!("deviceId = '{twin}'"), "on": ["message"], "fromSites": ["*"], "code": code});
        client.put(&format!("behaviours/{twin}"), behaviour).expect(201);
    }
    let send = |to: &str, numbers: Vec<u32>| {
        client.post("twins/sender/messages/send", json!({"payload": {"to": to, "numbers": numbers}})).expect(202);
    };
    for batch in 0..8 {
        send("busy", (16 * batch..16 * (batch + 1)).collect());
    }
    send("witness", vec![0]);
    until(|| client.get("twins/witness/behaviour").json(), |view| view["turns"] == 1);

    remove_receiver(&client);
    let returned = || {
        serde_json::from_value::<Option<Vec<u32>>>(client.get("twins/sender/behaviour").json()["state"].clone())
            .unwrap()
    };
    let mut returned =
        until(returned, |returned| returned.as_ref().is_some_and(|returned| returned.contains(&127))).unwrap();
    returned.sort_unstable();
    assert_eq!(returned, (returned[0]..128).collect::<Vec<_>>());
    world.node.shutdown().await;
}
