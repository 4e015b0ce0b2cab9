//! The key exchange between gateways and nodes, and among nodes.

use std::sync::Arc;

use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;
use twin_tls_client::crypto_provider;

/// Returns the provider for Twinmesh's own protocols, which exchange keys by X25519.
///
/// P-384 is omitted, because a rustls server chooses it whenever the client offers it. In ring, P-384 is so slow that
/// it dominates the CPU time of a leader to which thousands of gateways reconnect.
pub(super) fn x25519_provider() -> Arc<CryptoProvider> {
    let mut provider = Arc::unwrap_or_clone(crypto_provider());
    provider.kx_groups.retain(|group| group.name() == NamedGroup::X25519);
    Arc::new(provider)
}

#[cfg(test)]
mod tests {
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
    use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

    use super::*;
    use crate::tls::{NodeCertificates, NodeKey, SERVER_NAME, client_config};

    /// Returns the group of the key exchange that the server completes on the client's first message, if any.
    fn group_without_retry(server: ServerConfig, client: ClientConfig) -> Option<NamedGroup> {
        let mut client = ClientConnection::new(Arc::new(client), SERVER_NAME.try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();

        let mut server = ServerConnection::new(Arc::new(server)).unwrap();
        server.read_tls(&mut hello.as_slice()).unwrap();
        server.process_new_packets().unwrap();
        Some(server.negotiated_key_exchange_group()?.name())
    }

    /// Returns a client that offers the groups of releases up to 0.3.0, and sends a key share for the first.
    fn earlier_client() -> ClientConfig {
        let kx_groups = vec![X25519, SECP256R1, SECP384R1];
        let provider = CryptoProvider { kx_groups, ..Arc::unwrap_or_clone(crypto_provider()) };
        let builder = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
        builder.unwrap().with_root_certificates(RootCertStore::empty()).with_no_client_auth()
    }

    #[test]
    fn gateways_of_all_releases_exchange_keys_by_x25519_in_one_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap();

        for gateway in [client_config(&node.ca_pem()).unwrap(), earlier_client()] {
            assert_eq!(group_without_retry(node.quic_server_config().unwrap(), gateway), Some(NamedGroup::X25519));
        }
    }

    #[test]
    fn nodes_of_all_releases_exchange_keys_by_x25519_in_one_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let certificates = NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap();
        let node = certificates.peer_tls(&NodeKey::load_or_create(dir.path(), None).unwrap()).unwrap();

        for peer in [node.client_config().unwrap(), earlier_client()] {
            assert_eq!(group_without_retry(node.server_config().unwrap(), peer), Some(NamedGroup::X25519));
        }
    }
}
