//! Builds a client's configuration from PEM text. An error is a phrase that follows the name of the text's source.

use std::sync::Arc;

use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};

use crate::verifier::Verifier;

const NO_CERTIFICATE: &str = "has no certificate in PEM format";

/// The certificates that a client trusts: those of CAs, or of the servers themselves.
#[derive(Clone, Debug)]
pub struct Trusted(Arc<Verifier>);

impl Trusted {
    /// Reads the certificates. Unusable ones are skipped, as a system's bundle may have some; at least one must remain.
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
        match CertifiedKey::from_der(chain, key, &default_provider()) {
            Ok(certified) => Ok(Self(Arc::new(certified.into()))),
            Err(rustls::Error::InconsistentKeys(_)) => Err("does not match the private key".to_owned()),
            Err(error) => Err(format!("is unusable ({error}); it must be X.509 v3, with an RSA, ECDSA or Ed25519 key")),
        }
    }
}

/// The configuration for TLS 1.2 and 1.3. The identity is shown to servers that ask for one.
pub fn client_config(trusted: Trusted, identity: Option<Identity>) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports the default versions");
    let builder = builder.dangerous().with_custom_certificate_verifier(trusted.0);
    Arc::new(match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.0),
        None => builder.with_no_client_auth(),
    })
}
