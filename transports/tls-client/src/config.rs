//! Builds a TLS client configuration from PEM text. Error messages are sentence fragments, such as "has no certificate
//! in PEM format". The caller prepends the name of the PEM source.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys, RootCertStore};

use crate::verifier::Verifier;

const NO_CERTIFICATE: &str = "has no certificate in PEM format";

/// The certificates that a client trusts: CA certificates, or the servers' own certificates.
#[derive(Clone, Debug)]
pub struct Trusted(Arc<Verifier>);

impl Trusted {
    /// Parses PEM certificates. Skips unusable certificates, which a system's CA bundle may contain, and fails if no
    /// usable certificate remains.
    pub fn from_pem(pem: &[u8]) -> Result<Self, String> {
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem).flatten().collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Verifier::new(roots, certificates).map(|verifier| Self(Arc::new(verifier))).ok_or_else(|| NO_CERTIFICATE.into())
    }
}

/// A client certificate with its chain and key.
#[derive(Clone)]
pub struct Identity(Arc<SingleCertAndKey>);

impl Identity {
    /// Reads a chain, which begins with the client's certificate, and the key of that certificate.
    pub fn from_pem(chain: &str, key: &str) -> Result<Self, String> {
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>();
        let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or(NO_CERTIFICATE)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| "needs a private key in PEM format, without a passphrase")?;
        let key = crate::crypto_provider().key_provider.load_private_key(key);
        let certified = CertifiedKey::new(chain, key.map_err(|_| "needs an RSA, ECDSA or Ed25519 key")?);
        // Fail only on a definite key mismatch, and leave other errors to the server: rustls cannot parse the X.509 v1
        // certificates that `openssl x509 -req` writes.
        if certified.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err("does not match the private key".to_owned());
        }
        Ok(Self(Arc::new(certified.into())))
    }
}

/// Builds a client configuration for TLS 1.2 and 1.3. `identity` is presented to servers that request a client
/// certificate.
pub fn client_config(trusted: Trusted, identity: Option<Identity>) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(crate::crypto_provider());
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports the default versions");
    let builder = builder.dangerous().with_custom_certificate_verifier(trusted.0);
    Arc::new(match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.0),
        None => builder.with_no_client_auth(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_certificate_that_rustls_cannot_parse_is_left_to_the_server() {
        let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
        assert!(Identity::from_pem("-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n", &key).is_ok());
        assert_eq!(Identity::from_pem("node.pem", &key).err().as_deref(), Some(NO_CERTIFICATE));
    }
}
