//! Tests renewing a running gateway's credentials by replacing their files. The SDK's own tests, which can pause time,
//! check that replaced files also end the backoff after a refusal.

use std::time::Duration;

use rcgen::KeyPair;
use serde_json::json;
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Gateway};
use twin_transports::tls::{NodeCertificates, SERVER_NAME};

use crate::pki::IssuedCertificate;
use crate::polling::{WAIT_TIMEOUT, connected, refused, until};
use crate::site::Site;

impl Site {
    /// Writes the gateway's certificate and key files.
    fn write_certificate(&self, made: &IssuedCertificate) {
        std::fs::write(self.at("g1.crt"), &made.certificate).unwrap();
        std::fs::write(self.at("g1.key"), &made.key).unwrap();
    }

    /// Creates or rotates credentials, and writes the gateway's credentials file.
    fn issue_credentials(&self, path: &str, body: serde_json::Value) {
        let file = self.client.post(path, body).expect(201).body;
        std::fs::write(self.at("g1.json"), file).unwrap();
    }

    fn gateway_from_files(&self) -> Gateway {
        self.gateway(&Credentials::load(self.at("g1.json")).unwrap(), "outbox")
    }

    async fn close(self, gateway: Gateway) {
        gateway.shutdown().await;
        self.world.node.shutdown().await;
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn certificate_renewed_before_expiry_is_used_when_the_session_ends() {
    let store = Site::open(json!({})).await;
    let key = KeyPair::generate().unwrap();
    let life = Duration::from_secs(8);
    let first = store.pki.make_for(&key, "g1", life);
    store.issue_credentials("sites/store/gateways", json!({"name": "g1", "certificate": first.certificate}));
    store.write_certificate(&first);
    let gateway = store.gateway_from_files();
    let session = connected(&gateway).session;
    store.write_certificate(&store.pki.make_for(&key, "g1", Duration::from_secs(3600)));
    until(|| gateway.status(), |status| status.connected && status.session != session);
    store.close(gateway).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn refused_gateway_reconnects_once_its_expired_certificate_is_renewed() {
    let store = Site::open(json!({})).await;
    let key = KeyPair::generate().unwrap();
    let hour = Duration::from_secs(3600);
    store.issue_credentials(
        "sites/store/gateways",
        json!({"name": "g1", "certificate": store.pki.make_for(&key, "g1", hour).certificate}),
    );
    // Install an expired certificate for the same key. The node registered only the key, not the original certificate.
    store.write_certificate(&store.pki.make_for(&key, "g1", Duration::ZERO));
    let gateway = store.gateway_from_files();
    refused(&gateway, "certificate-expired");
    store.write_certificate(&store.pki.make_for(&key, "g1", hour));
    connected(&gateway);
    // Rotate to another key without overlap. The session ends, and the gateway gets the new certificate and key files
    // only afterwards.
    let other = store.pki.make("g1");
    let body = json!({"overlapSeconds": 0, "certificate": other.certificate});
    store.issue_credentials("sites/store/gateways/g1/keys", body);
    until(|| gateway.status(), |status| !status.connected && status.refusal.is_some());
    store.write_certificate(&other);
    connected(&gateway);
    store.close(gateway).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_uses_a_secret_replaced_in_its_file_without_a_restart() {
    let store = Site::open(json!({})).await;
    store.issue_credentials("sites/store/gateways", json!({"name": "g1"}));
    let gateway = store.gateway_from_files();
    connected(&gateway);
    let body = json!({"overlapSeconds": 0});
    let file = store.client.post("sites/store/gateways/g1/keys", body).expect(201).body;
    until(|| gateway.status(), |status| !status.connected && status.refusal.is_some());
    std::fs::write(store.at("g1.json"), file).unwrap();
    connected(&gateway);
    // Switch to a certificate. Write the certificate and key files before the credentials file that refers to them.
    let made = store.pki.make("g1");
    store.write_certificate(&made);
    let session = gateway.status().session;
    let body = json!({"overlapSeconds": 0, "certificate": made.certificate});
    store.issue_credentials("sites/store/gateways/g1/keys", body);
    until(|| gateway.status(), |status| status.connected && status.session != session);
    store.close(gateway).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_reconnects_once_its_credentials_file_has_the_nodes_new_ca() {
    let store = Site::open(json!({})).await;
    store.client.put("sites/store", json!({"enrolment": "open"})).expect(200);
    store.issue_credentials("sites/store/gateways", json!({"name": "g1"}));
    let gateway = store.gateway_from_files();
    let session = connected(&gateway).session;
    let label = TwinId::new("label").unwrap();
    gateway.attach(&label).unwrap();
    gateway.report(&label, &json!({"n": 1})).await.unwrap().acked().await.unwrap();

    let other = tempfile::tempdir().unwrap();
    NodeCertificates::load_or_create(other.path(), SERVER_NAME, &[]).unwrap();
    for file in ["ca.pem", "ca.key"] {
        std::fs::copy(other.path().join(file), store.world.data_dir().join(file)).unwrap();
    }
    assert!(store.world.node.reload_certificates("test").await.unwrap().ca_changed);
    gateway.report(&label, &json!({"n": 2})).await.unwrap().acked().await.unwrap();
    assert_eq!(gateway.status().session, session, "what is open goes on");

    // The rotation ends the session. On reconnecting, the gateway does not trust the node's new certificate.
    let body = json!({"overlapSeconds": 0});
    let file = store.client.post("sites/store/gateways/g1/keys", body).expect(201).body;
    until(|| store.client.metric::<u64>("twinmesh_gateways_distrusting"), |sources| *sources == 1);
    let promised = gateway.report(&label, &json!({"n": 3})).await.unwrap();
    assert!(!gateway.status().connected);
    std::fs::write(store.at("g1.json"), file).unwrap();
    tokio::time::timeout(WAIT_TIMEOUT, promised.acked()).await.expect("in time").unwrap();
    let twin = store.client.get("twins/label").expect(200).json();
    let reported = &twin["properties"]["reported"];
    assert_eq!((&reported["n"], &reported["$version"]), (&json!(3), &json!(4)), "each report took effect once");
    store.close(gateway).await;
}
