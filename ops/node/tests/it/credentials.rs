//! Tests gateway credentials: key rotation, two gateways using the same credentials, and devices that are not on the
//! site's list.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Status, TwinLink};
use twin_transports::tls::{NodeCertificates, SERVER_NAME};

use crate::polling::{connected, until};
use crate::site::Site;

impl Site {
    /// Rotates the gateway's key, and returns the new credentials. The old ones stay valid for `overlap_s` seconds.
    fn rotate_secret(&self, overlap_s: u64) -> Credentials {
        let made = self.client.post("sites/store/gateways/g1/keys", json!({"overlapSeconds": overlap_s})).expect(201);
        assert_eq!(made.header("cache-control"), Some("no-store"));
        Credentials::from_json(std::str::from_utf8(&made.body).unwrap()).unwrap()
    }

    fn security(&self, what: &str) -> Vec<Value> {
        let page = self.client.get("audit?kind=security").expect(200).json();
        page["entries"].as_array().unwrap().iter().filter(|entry| entry["what"] == what).cloned().collect()
    }

    fn counted(&self, event: &str) -> u64 {
        self.client.metric(&format!("twinmesh_security_events_total{{event=\"{event}\"}}"))
    }
}

fn refusal(status: &Status) -> &str {
    status.refusal.as_ref().map_or("", |(code, _)| code)
}

fn notice(status: &Status) -> &str {
    status.notice.as_ref().map_or("", |(code, _)| code)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn old_credentials_work_after_a_rotation_until_they_are_revoked() {
    let store = Site::open(json!({"enrolment": "open"})).await;
    let initial = store.client.add_gateway("store", "g1");
    let label = TwinId::new("label").unwrap();
    let old = store.gateway(&initial, "state");
    connected(&old);
    let session = old.status().session;
    let new = store.rotate_secret(10_000);
    assert_ne!(new.identity, initial.identity);
    old.report(&label, &json!({"n": 1})).await.unwrap().acked().await.unwrap();
    assert_eq!(old.status().session, session, "the session goes on");
    let shown = store.client.get("sites/store").expect(200).json()["gateways"][0].take();
    assert!(shown["oldKeyUntil"].is_string(), "{shown}");
    // The old credentials still work for a new session on the same outbox.
    old.shutdown().await;
    let again = store.gateway(&initial, "state");
    connected(&again);
    // The operator revokes the old key before the overlap ends.
    store.client.delete("sites/store/gateways/g1/keys/old").expect(204);
    let ended = until(|| again.status(), |status| !status.connected && status.refusal.is_some());
    assert!(["revoked", "bad-credential"].contains(&refusal(&ended)), "{ended:?}");
    until(|| again.status(), |status| refusal(status) == "bad-credential" || refusal(status) == "revoked");
    again.shutdown().await;
    let replaced = store.gateway(&new, "state");
    connected(&replaced);
    replaced.report(&label, &json!({"n": 2})).await.unwrap().acked().await.unwrap();
    assert_eq!(store.client.get("twins/label").expect(200).json()["properties"]["reported"]["n"], 2);
    store.client.delete("sites/store/gateways/g1/keys/old").expect(204);
    assert!(replaced.status().connected);
    assert_eq!(store.client.post("sites/store/gateways/nobody/keys", json!({})).problem(404), "gateway-not-found");
    store.client.post("sites/store/gateways/g1/keys", json!({"overlapSeconds": -1})).problem(422);
    replaced.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn old_credentials_expire_after_the_overlap_and_their_session_closes() {
    let store = Site::open(json!({"enrolment": "open"})).await;
    let initial = store.client.add_gateway("store", "g1");
    let old = store.gateway(&initial, "state");
    connected(&old);
    let new = store.rotate_secret(5);
    connected(&old);
    let ended = until(|| old.status(), |status| !status.connected && status.refusal.is_some());
    assert!(["revoked", "bad-credential"].contains(&refusal(&ended)), "{ended:?}");
    old.shutdown().await;
    let replaced = store.gateway(&new, "state");
    connected(&replaced);
    // A rotation keeps the previous key valid during the overlap period. A further rotation without overlap invalidates
    // both earlier keys immediately.
    let newest = store.rotate_secret(10_000);
    connected(&replaced);
    let after = store.rotate_secret(0);
    until(|| replaced.status(), |status| !status.connected);
    replaced.shutdown().await;
    let state = tempfile::tempdir().unwrap();
    let lost = store.gateway(&newest, state.path());
    until(|| lost.status(), |status| refusal(status) == "bad-credential");
    lost.shutdown().await;
    let last = store.gateway(&after, "state");
    connected(&last);
    last.shutdown().await;
    assert!(store.counted("credential-refused") >= 1);
    store.world.node.shutdown().await;
}

/// The old credentials expire and close the session while reports are being sent. The reports left in the outbox are
/// then sent with the new credentials.
#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn no_report_is_lost_or_duplicated_when_old_credentials_expire() {
    let store = Site::open(json!({"enrolment": "open"})).await;
    let initial = store.client.add_gateway("store", "g1");
    let label = TwinId::new("label").unwrap();
    let old = store.gateway(&initial, "state");
    connected(&old);
    let new = store.rotate_secret(1);
    let (mut last, mut after_end) = (0_u64, 0);
    let begun = Instant::now();
    while after_end < 20 {
        assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", old.status());
        last += 1;
        // Each of the last 500 reports sets a different property, so a lost report is detected. `$version` detects a
        // duplicate.
        old.report(&label, &json!({"n": last, "by": {format!("k{}", last % 500): last}})).await.unwrap();
        after_end += u32::from(!old.status().connected);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_ne!(
        store.client.get("twins/label").expect(200).json()["properties"]["reported"]["n"],
        last,
        "the session ended"
    );
    old.shutdown().await;
    let replaced = store.gateway(&new, "state");
    replaced.drained().await.unwrap();
    let reported = store.client.get("twins/label").expect(200).json()["properties"]["reported"].take();
    assert_eq!(reported["n"], last);
    for n in (1..=last).rev().take(500) {
        assert_eq!(reported["by"][format!("k{}", n % 500)], n);
    }
    assert!(replaced.dead_letters().is_empty());
    assert!(reported["$version"].as_u64() <= Some(last + 1), "no report took effect twice: {}", reported["$version"]);
    replaced.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn second_use_of_a_credential_replaces_the_session_and_notifies_both_gateways() {
    let store = Site::open(json!({"enrolment": "open"})).await;
    let initial = store.client.add_gateway("store", "g1");
    let owner = store.gateway(&initial, "state");
    connected(&owner);
    let elsewhere = tempfile::tempdir().unwrap();
    let thief = store.gateway(&initial, elsewhere.path());
    let pushed_out = until(|| owner.status(), |status| refusal(status) == "replaced");
    assert!(!pushed_out.connected);
    until(|| thief.status(), |status| notice(status) == "credential-conflict");
    let logged = until(|| store.security("credential-conflict"), |logged| !logged.is_empty());
    assert_eq!(logged[0]["target"], "store/g1");
    assert!(logged.last().unwrap()["detail"].as_str().unwrap().contains("closed"), "{logged:?}");
    assert!(store.counted("credential-conflict") >= 1);
    thief.shutdown().await;
    owner.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn deny_new_policy_refuses_the_second_session_and_keeps_the_first() {
    let store = Site::open(json!({"enrolment": "open", "credentialConflict": "deny-new"})).await;
    let initial = store.client.add_gateway("store", "g1");
    let label = TwinId::new("label").unwrap();
    let owner = store.gateway(&initial, "state");
    let session = connected(&owner).session;
    let elsewhere = tempfile::tempdir().unwrap();
    let thief = store.gateway(&initial, elsewhere.path());
    let denied = until(|| thief.status(), |status| refusal(status) == "credential-in-use");
    assert!(!denied.connected);
    let told = until(|| owner.status(), |status| notice(status) == "credential-conflict");
    assert_eq!((told.connected, told.session), (true, session));
    owner.report(&label, &json!({"n": 1})).await.unwrap().acked().await.unwrap();
    let logged = until(|| store.security("credential-conflict"), |logged| !logged.is_empty());
    assert!(logged.last().unwrap()["detail"].as_str().unwrap().contains("refused"), "{logged:?}");
    // The refused session did not cause the node to retire the owner's outbox, and the owner can reconnect immediately.
    thief.shutdown().await;
    owner.shutdown().await;
    let conflicts = store.counted("credential-conflict");
    let again = store.gateway(&initial, "state");
    let back = connected(&again);
    assert_eq!(store.counted("credential-conflict"), conflicts, "it was refused at first");
    assert_eq!(back.outbox, told.outbox);
    again.report(&label, &json!({"n": 2})).await.unwrap().acked().await.unwrap();
    again.shutdown().await;
    // A site update that omits `credentialConflict` leaves that policy unchanged.
    store.client.put("sites/store", json!({"enrolment": "registered"})).expect(200);
    let site = store.client.get("sites/store").expect(200).json();
    assert_eq!((&site["credentialConflict"], &site["enrolment"]), (&json!("deny-new"), &json!("registered")));
    store.client.put("sites/store", json!({"credentialConflict": "often"})).problem(422);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn device_not_on_the_sites_list_is_refused_counted_and_logged() {
    let store = Site::open(json!({"enrolment": "list"})).await;
    let initial = store.client.add_gateway("store", "g1");
    let devices = "sites/store/devices";
    let changed = store.client.post(devices, json!({"add": ["a", "b", "c", "a"]})).expect(200).json();
    assert_eq!(changed, json!({"added": 3, "removed": 0, "total": 3}));
    let changed = store.client.post(devices, json!({"add": ["a"], "remove": ["c", "d"]})).expect(200).json();
    assert_eq!(changed, json!({"added": 0, "removed": 1, "total": 2}));
    let page = store.client.get("sites/store/devices?limit=1").expect(200).json();
    assert_eq!(page, json!({"devices": ["a"], "next": "a"}));
    let page = store.client.get("sites/store/devices?limit=1&after=a").expect(200).json();
    assert_eq!(page, json!({"devices": ["b"], "next": null}));
    assert_eq!(store.client.get("sites/nowhere/devices").problem(404), "site-not-found");
    assert_eq!(store.client.post(devices, json!({"add": ["a b"]})).problem(400), "bad-id");
    assert_eq!(store.client.post(devices, json!({"add": ["x"], "remove": ["x"]})).problem(400), "invalid");

    let gateway = store.gateway(&initial, "state");
    let (listed, beyond) = (TwinId::new("a").unwrap(), TwinId::new("made-up").unwrap());
    gateway.report(&listed, &json!({"n": 1})).await.unwrap().acked().await.unwrap();
    gateway.report(&beyond, &json!({"n": 1})).await.unwrap();
    until(|| gateway.link(&beyond), |link| *link == TwinLink::NotRegistered);
    let logged = until(|| store.security("device-refused"), |logged| !logged.is_empty());
    assert_eq!(logged[0]["target"], "made-up");
    assert!(store.counted("device-refused") >= 1);
    store.client.get("twins/a").expect(200);
    store.client.get("twins/made-up").problem(404);
    // Once the device is on the list, it is admitted without a new report.
    store.client.post(devices, json!({"add": ["made-up"]})).expect(200);
    until(|| store.client.get("twins/made-up").status, |status| *status == 200);
    gateway.shutdown().await;
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_that_trusts_another_ca_is_counted_and_logged_by_address() {
    let store = Site::open(json!({})).await;
    let initial = store.client.add_gateway("store", "g1");
    let other = tempfile::tempdir().unwrap();
    let mut credentials = initial.clone();
    credentials.ca = NodeCertificates::load_or_create(other.path(), SERVER_NAME, &[]).unwrap().ca_pem();
    let distrusting = || store.client.metric::<u64>("twinmesh_gateways_distrusting");
    assert_eq!(distrusting(), 0);
    let gateway = store.gateway(&credentials, "state");
    // The gateway keeps retrying, but it counts as one address and initially produces only one audit entry.
    until(|| store.counted("certificate-distrusted"), |times| *times >= 3);
    assert_eq!(distrusting(), 1);
    let lines = store.security("certificate-distrusted");
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert_eq!(lines[0]["from"], "127.0.0.1");
    assert!(lines[0]["detail"].as_str().unwrap().contains("does not trust this node's CA"), "{lines:#?}");
    gateway.shutdown().await;
    // A gateway that trusts the current CA is not counted.
    let gateway = store.gateway(&initial, "state");
    connected(&gateway);
    assert_eq!(distrusting(), 1);
    gateway.shutdown().await;
    store.world.node.shutdown().await;
}
