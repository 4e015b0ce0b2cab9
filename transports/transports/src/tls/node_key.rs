//! A node's own key, which identifies it to other nodes, and TLS between nodes.
//!
//! The key is created at the first start, and stays in the data directory. The cluster records the SHA-256 of each
//! node's public key. **A connection between nodes is authorized by the peer's key**, not by the CA that signed its
//! certificate.

use std::path::Path;
use std::sync::Arc;

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _};
use ring::digest::{SHA256, digest};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use twin_tls_client::{crypto_provider, server_config};

use super::ca::{ca_params, read_ca, read_if_there};
use super::error::TlsError;
use super::sealed_key::{CaKeyCipher, is_sealed, opened};
use super::{FixedTime, NodeCertificates, SERVER_NAME, VERIFIED_AS_OF, generate_key, named, roots_of, set_no_expiry};
use crate::auth::OptionalClientCertVerifier;
use crate::private_file;

/// File name of the node's own key in the data directory.
pub const NODE_KEY_FILE: &str = "node.key";
/// Name of the protocol between nodes in TLS's ALPN. The number is the protocol's version.
const PEER_ALPN: &[u8] = b"twinmesh-node/1";

/// A node's own key pair.
pub struct NodeKey {
    key: KeyPair,
    sha256: [u8; 32],
}

impl std::fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeKey").finish_non_exhaustive()
    }
}

impl NodeKey {
    /// Loads the key from a data directory, or creates it there. If `seal` is given, the key file is stored encrypted
    /// with that cipher.
    pub fn load_or_create(dir: &Path, seal: Option<&CaKeyCipher>) -> Result<Self, TlsError> {
        let path = dir.join(NODE_KEY_FILE);
        let failed = |source| TlsError::File { path: path.clone(), source };
        let write = |pem: &str| {
            let text = seal.map_or(Ok(pem.to_owned()), |seal| seal.seal(pem))?;
            private_file::write(&path, text.as_bytes()).map_err(failed)
        };
        let key = if let Some(text) = read_if_there(&path)? {
            let pem = opened(&text, seal).map_err(|why| TlsError::KeySealed { path: path.clone(), why })?;
            if seal.is_some() && !is_sealed(&text) {
                write(&pem)?;
            }
            KeyPair::from_pem(&pem)
                .map_err(|error| TlsError::KeyDamaged { path: path.clone(), why: error.to_string() })?
        } else {
            let key = generate_key()?;
            write(&key.serialize_pem())?;
            key
        };
        let mut sha256 = [0; 32];
        sha256.copy_from_slice(digest(&SHA256, &key.subject_public_key_info()).as_ref());
        Ok(Self { key, sha256 })
    }

    /// SHA-256 of the public key (SubjectPublicKeyInfo), by which other nodes identify this node.
    pub fn sha256(&self) -> [u8; 32] {
        self.sha256
    }

    /// The self-signed TLS identity that a node uses before it joins a cluster. `ca_pem` is the cluster's CA, taken
    /// from the node's invitation.
    pub fn as_guest(&self, ca_pem: &str) -> Result<PeerTls, TlsError> {
        PeerTls::new(params()?.self_signed(&self.key)?.der().clone(), &self.key, ca_pem)
    }
}

fn params() -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(vec![SERVER_NAME.to_owned()])?;
    set_no_expiry(&mut params);
    params.distinguished_name = named(SERVER_NAME);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

impl NodeCertificates {
    /// The TLS identity that a member presents to other nodes: its own key, certified by the cluster's CA.
    pub fn peer_tls(&self, node: &NodeKey) -> Result<PeerTls, TlsError> {
        let (ca_key, _) = read_ca(&self.dir, self.ca.seal.as_ref(), false)?;
        let issuer = Issuer::new(ca_params(), ca_key);
        PeerTls::new(params()?.signed_by(&node.key, &issuer)?.der().clone(), &node.key, &self.ca_pem())
    }
}

/// The client and server sides of TLS between nodes.
#[derive(Clone)]
pub struct PeerTls {
    certificate: CertificateDer<'static>,
    key: Vec<u8>,
    ca_pem: String,
}

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerTls").finish_non_exhaustive()
    }
}

impl PeerTls {
    fn new(certificate: CertificateDer<'static>, key: &KeyPair, ca_pem: &str) -> Result<Self, TlsError> {
        // Fail on an invalid CA now, rather than at the first connection.
        roots_of(ca_pem)?;
        Ok(Self { certificate, key: key.serialize_der(), ca_pem: ca_pem.to_owned() })
    }

    fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.clone().into())
    }

    /// Whether the cluster's CA has signed this certificate.
    pub fn has_signed(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok(roots) = roots_of(&self.ca_pem) else { return false };
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto_provider()).build();
        let now = UnixTime::since_unix_epoch(VERIFIED_AS_OF);
        verifier.is_ok_and(|verifier| verifier.verify_client_cert(certificate, &[], now).is_ok())
    }

    /// Builds the server configuration. It requests a client certificate, whose key the caller checks once the
    /// connection is established.
    pub fn server_config(&self) -> Result<ServerConfig, TlsError> {
        let provider = crypto_provider();
        let asked = OptionalClientCertVerifier::new(provider.signature_verification_algorithms);
        let own = CertifiedKey::from_der(vec![self.certificate.clone()], self.key(), &provider)?;
        let mut config = server_config(&[&TLS13], asked, Arc::new(SingleCertAndKey::from(own)))?;
        config.alpn_protocols = vec![PEER_ALPN.to_vec()];
        config.send_tls13_tickets = 0;
        config.max_early_data_size = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }

    /// Builds the client configuration, which trusts certificates from the cluster's CA, and presents this node's own
    /// certificate.
    pub fn client_config(&self) -> Result<ClientConfig, TlsError> {
        let mut config = ClientConfig::builder_with_details(crypto_provider(), Arc::new(FixedTime))
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots_of(&self.ca_pem)?)
            .with_client_auth_cert(vec![self.certificate.clone()], self.key())?;
        config.alpn_protocols = vec![PEER_ALPN.to_vec()];
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_members_certificate_is_signed_by_the_cluster_ca() {
        let dir = tempfile::tempdir().unwrap();
        let certificates = NodeCertificates::load_or_create(dir.path(), "node", &[]).unwrap();
        let key = NodeKey::load_or_create(dir.path(), None).unwrap();
        let member = certificates.peer_tls(&key).unwrap();
        let guest = key.as_guest(&certificates.ca_pem()).unwrap();
        assert!(member.has_signed(&member.certificate));
        assert!(!member.has_signed(&guest.certificate));
    }

    #[test]
    fn the_node_key_survives_reloading_and_later_sealing() {
        let dir = tempfile::tempdir().unwrap();
        let made = NodeKey::load_or_create(dir.path(), None).unwrap().sha256();
        assert_eq!(NodeKey::load_or_create(dir.path(), None).unwrap().sha256(), made);
        let seal = CaKeyCipher::new(|_| [7; 32]);
        assert_eq!(NodeKey::load_or_create(dir.path(), Some(&seal)).unwrap().sha256(), made);
        assert!(is_sealed(&std::fs::read_to_string(dir.path().join(NODE_KEY_FILE)).unwrap()));
        assert_eq!(NodeKey::load_or_create(dir.path(), Some(&seal)).unwrap().sha256(), made);
        assert!(matches!(NodeKey::load_or_create(dir.path(), None), Err(TlsError::KeySealed { .. })));
    }
}
