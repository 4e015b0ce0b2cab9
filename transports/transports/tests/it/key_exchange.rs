//! Tests which group the node's ports choose for the TLS key exchange.

use std::sync::Arc;

use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, Connection, HandshakeKind, NamedGroup, RootCertStore, ServerConfig,
    ServerConnection, SupportedProtocolVersion,
};
use twin_tls_client::crypto_provider;
use twin_transports::tls::{NodeCertificates, NodeKey, SERVER_NAME, client_config};

/// Runs a handshake in memory, and returns its group. Panics if the client had to send a second hello.
fn agreed_group(server: ServerConfig, client: ClientConfig) -> NamedGroup {
    let client = ClientConnection::new(Arc::new(client), SERVER_NAME.try_into().unwrap()).unwrap();
    let mut sender = Connection::from(client);
    let mut receiver = Connection::from(ServerConnection::new(Arc::new(server)).unwrap());
    while sender.is_handshaking() || receiver.is_handshaking() {
        let mut flight = Vec::new();
        while sender.write_tls(&mut flight).unwrap() > 0 {}
        receiver.read_tls(&mut flight.as_slice()).unwrap();
        receiver.process_new_packets().unwrap();
        std::mem::swap(&mut sender, &mut receiver);
    }

    assert_eq!(sender.handshake_kind(), Some(HandshakeKind::Full));
    sender.negotiated_key_exchange_group().unwrap().name()
}

/// Returns a client that offers `groups`, and sends a key share for the first.
fn client_offering(
    groups: &[&'static dyn SupportedKxGroup],
    version: &'static SupportedProtocolVersion,
    ca_pem: &str,
) -> ClientConfig {
    let provider = CryptoProvider { kx_groups: groups.to_vec(), ..Arc::unwrap_or_clone(crypto_provider()) };
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca_pem.as_bytes()).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(&[version]);
    builder.unwrap().with_root_certificates(roots).with_no_client_auth()
}

#[test]
fn every_port_uses_p384_only_if_the_client_offers_no_faster_group() {
    let dir = tempfile::tempdir().unwrap();
    let node = NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap();
    let peers = node.peer_tls(&NodeKey::load_or_create(dir.path(), None).unwrap()).unwrap();

    for (port, server, versions) in [
        ("MQTT", node.mqtt_server_config(), &[&TLS13, &TLS12][..]),
        ("REST", node.https_server_config(), &[&TLS13, &TLS12]),
        ("gateways", node.quic_server_config(), &[&TLS13]),
        ("peers", peers.server_config(), &[&TLS13]),
    ] {
        let server = server.unwrap();
        // Gateways and nodes of 0.4.0 offer X25519 alone.
        for groups in [&[X25519, SECP256R1, SECP384R1][..], &[SECP384R1], &[SECP256R1, SECP384R1], &[X25519]] {
            for version in versions {
                let client = client_offering(groups, version, &node.ca_pem());
                assert_eq!(agreed_group(server.clone(), client), groups[0].name(), "{port}, {version:?}");
            }
        }
    }
}

#[test]
fn clients_send_their_first_key_share_for_x25519() {
    let dir = tempfile::tempdir().unwrap();
    let node = NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap();
    let peers = node.peer_tls(&NodeKey::load_or_create(dir.path(), None).unwrap()).unwrap();
    let rest_client = client_offering(&crypto_provider().kx_groups, &TLS13, &node.ca_pem());

    for (server, client) in [
        (node.quic_server_config(), client_config(&node.ca_pem())),
        (peers.server_config(), peers.client_config()),
        (node.https_server_config(), Ok(rest_client)),
    ] {
        assert_eq!(agreed_group(server.unwrap(), client.unwrap()), NamedGroup::X25519);
    }
}
