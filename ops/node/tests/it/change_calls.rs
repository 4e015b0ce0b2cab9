//! Tests changes that invoke a method on many devices.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::sync::watch;
use twin_core::ids::TwinId;
use twin_gateway::MethodAnswer;

use crate::cells::answered;
use crate::gateway::LiveSite;
use crate::polling::until;

/// Makes the gateway serve these devices, and waits until the node has acknowledged one report from each device.
async fn attach(store: &LiveSite, names: impl Iterator<Item = String>) {
    let mut receipts = Vec::new();
    for name in names {
        receipts.push(store.gateway.report(&TwinId::new(&name).unwrap(), &json!({"on": true})).await.unwrap());
    }
    for receipt in receipts {
        receipt.acked().await.unwrap();
    }
}

fn completed(store: &LiveSite) -> Value {
    let change = || answered(|| store.client.get("changes/calls"), &[200]);
    until(change, |change| change["state"] == "completed" && change["counts"]["pending"] == 0)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn method_change_counts_devices_by_result_and_cannot_be_reverted() {
    let store = LiveSite::open().await;
    store.gateway.on_method("reboot", |call| async move {
        let is_well = call.twin.as_str() == "well" && call.payload == "soon".into();
        MethodAnswer { status: if is_well { 200 } else { 500 }, payload: call.payload }
    });
    attach(&store, ["well", "ill"].into_iter().map(str::to_owned)).await;
    store.client.put("twins/away", json!({"site": "store"})).expect(201);
    let method = json!({"name": "reboot", "payload": "soon", "timeoutSeconds": 300.0});
    store.client.post("changes", json!({"id": "calls", "where": "site = 'store'", "method": method})).expect(201);
    let change = completed(&store);
    let counts = ["applied", "rejected", "failed", "unknown"].map(|state| change["counts"][state].clone());
    assert_eq!((json!(counts), &change["method"]), (json!([1, 1, 1, 0]), &method), "{change}");
    let late = |at: usize| ["deviceId", "state", "reason"].map(|member| change["late"][at][member].clone());
    let expected = json!([["away", "failed", "no gateway serves the device"], ["ill", "rejected", "status 500"]]);
    assert_eq!(json!([late(0), late(1)]), expected);
    let revert = store.client.send("POST", "changes/calls/revert", &[("Content-Length", "0")], None);
    assert_eq!(revert.problem(409), "change-irreversible");
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn leader_change_repeats_no_call_and_counts_calls_in_flight_as_unknown() {
    const DEVICES: usize = 200;
    let store = LiveSite::open().await;
    let calls = Arc::new(Mutex::new(BTreeMap::<TwinId, u32>::new()));
    let (release, released) = watch::channel(false);
    let counted = calls.clone();
    store.gateway.on_method("reboot", move |call| {
        *counted.lock().unwrap().entry(call.twin.clone()).or_default() += 1;
        let mut released = released.clone();
        async move {
            released.wait_for(|released| *released).await.map_or_default(drop);
            MethodAnswer { status: 200, payload: call.payload }
        }
    });
    attach(&store, (0..DEVICES).map(|number| format!("label-{number}"))).await;
    let method = json!({"name": "reboot", "timeoutSeconds": 300});
    store.client.post("changes", json!({"id": "calls", "where": "site = 'store'", "method": method})).expect(201);
    let under_way = twin_changes::limits::CHANGE_CALLS_OF_GATEWAY_MAX;
    assert_eq!(until(|| calls.lock().unwrap().len(), |called| *called >= under_way), under_way);

    store.world.node.cluster().usurp().await;
    until(|| answered(|| store.client.get("changes/calls"), &[200])["counts"]["unknown"].clone(), |n| *n == under_way);
    release.send_replace(true);
    let change = completed(&store);
    let counts = ["applied", "unknown"].map(|state| change["counts"][state].clone());
    assert_eq!(json!(counts), json!([DEVICES - under_way, under_way]), "{change}");
    assert_eq!(calls.lock().unwrap().values().copied().collect::<Vec<_>>(), [1; DEVICES]);
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}
