//! Tests devices that authenticate with a certificate.

use std::io::Read as _;
use std::net::Ipv4Addr;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use twin_testkit::blocking::wait_for;

use super::Node;
use super::certificate::Certificate;
use super::client::{Client, tls};
use super::sdk::Device;

fn refusals(node: &Node) -> String {
    node.twind.request("GET", "audit?kind=security", None).1.to_string()
}

#[test]
fn azure_sdk_authenticates_only_with_its_own_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let [lamp, other] = ["lamp-7", "lamp-8"].map(|name| Certificate::new(dir.path(), name));
    node.register_x509("lamp-7", &lamp);
    node.register_x509("lamp-8", &other);
    let Some(mut device) = Device::start_x509(&node, "lamp-7", &lamp) else { return };
    device.do_(json!(["patch", { "t": 21 }]));
    assert_eq!(node.reported("lamp-7")["t"], 21);
    let mut impostor = Device::start_x509(&node, "lamp-7", &other).unwrap();
    assert_eq!(impostor.try_do(json!(["connect"])), Err("CredentialError".to_owned()));
    wait_for(
        "the refusal is in the audit log",
        || refusals(&node),
        |audit| audit.contains("not registered for this device"),
    );
}

#[test]
fn certificate_is_valid_until_it_expires_or_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let lamp = Certificate::new(dir.path(), "lamp-7");
    node.register_x509("lamp-7", &lamp);
    let sign_in = |node: &Node, shown: &Certificate| Client::connect_as(node, shown).sign_in("lamp-7", "", true);
    assert_eq!(sign_in(&node, &lamp), [0, 0]);
    let ended = lamp.renewed(dir.path(), "ended", 2020);
    assert_eq!(sign_in(&node, &ended), [0, 5]);
    wait_for(
        "the refusal is in the audit log",
        || refusals(&node),
        |audit| audit.contains("certificate expired at 2020-01-01"),
    );
    assert_eq!(Client::connect(&node).sign_in("lamp-7", "", true), [0, 5], "no certificate, no password");
    let register = |pem: &str| {
        let body = json!({ "id": "lamp-7", "certificate": pem });
        node.twind.request("POST", "sites/default/mqtt-devices", Some(body))
    };
    let (status, problem) = register(&ended.pem);
    assert_eq!((status, &problem["rule"]), (422, &json!("certificate-expired")), "{problem}");
    assert_eq!(register("no certificate").0, 422);
    // The registration identifies the public key, so it covers a renewed certificate. It also survives a restart.
    let node = node.kill_and_start();
    assert_eq!(sign_in(&node, &lamp.renewed(dir.path(), "renewed", 2040)), [0, 0]);
    let newer = Certificate::new(dir.path(), "newer");
    node.register_x509("lamp-7", &newer);
    assert_eq!((sign_in(&node, &lamp), sign_in(&node, &newer)), ([0, 5], [0, 0]));
    let derived = json!({ "id": "lamp-7", "derivedKey": true });
    node.twind.expect(200, "POST", "sites/default/mqtt-devices", Some(derived));
    assert_eq!(sign_in(&node, &newer), [0, 5], "the key has replaced the certificate");
}

/// Builds an X.509 version 1 certificate by removing the version field. This invalidates the signature, which the node
/// does not check.
fn version_1(key: &KeyPair) -> Vec<u8> {
    let mut der = CertificateParams::default().self_signed(key).unwrap().der().to_vec();
    assert_eq!((&der[..2], &der[4..6], &der[7..12]), (&[0x30, 0x82][..], &[0x30, 0x81][..], &[0xa0, 3, 2, 1, 2][..]));
    der.drain(7..12);
    der[6] -= 5;
    let length = u16::try_from(der.len() - 4).unwrap();
    der[2..4].copy_from_slice(&length.to_be_bytes());
    der
}

#[test]
fn version_1_certificate_authenticates_only_with_its_private_key() {
    let node = Node::temporary();
    let [key, other_key] = [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    let der = version_1(&key);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64_STANDARD.encode(&der));
    node.twind.expect(200, "POST", "sites/default/mqtt-devices", Some(json!({"id": "lamp-7", "certificate": pem})));
    let config = |version, key: &KeyPair| {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(node.ca_file()).unwrap()).unwrap();
        let builder = ClientConfig::builder_with_provider(twin_tls_client::crypto_provider());
        let builder = builder.with_protocol_versions(&[version]).unwrap();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let key = builder.crypto_provider().key_provider.load_private_key(key).unwrap();
        let identity = SingleCertAndKey::from(CertifiedKey::new(vec![der.clone().into()], key));
        builder.with_root_certificates(roots).with_client_cert_resolver(Arc::new(identity))
    };
    for version in [&TLS12, &TLS13] {
        assert_eq!(Client::connect_with(&node, config(version, &key)).sign_in("lamp-7", "", true), [0, 0]);
        let mut stream = tls(Ipv4Addr::LOCALHOST, &node, config(version, &other_key), (8883, "mqtt"));
        let error = stream.read(&mut [0]).unwrap_err();
        assert!(error.to_string().contains("alert"), "{version:?}: {error}");
    }
}
