//! Certificates that can be replaced at run time. Open connections continue, and new connections get the new
//! certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use ring::digest::{SHA256, digest};
use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
use rustls::Error::InvalidCertificate;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use twin_core::numbers::WallTime;
use twin_small_file::read_small_file;

use crate::limits::NODE_PEM_BYTES_MAX;
use crate::tls::TlsError;

/// A replaceable certificate. Each handshake uses the current value.
#[derive(Debug)]
pub(crate) struct SwappableCertificate(RwLock<Arc<CertifiedKey>>);

impl SwappableCertificate {
    pub(crate) fn new(certificate: CertifiedKey) -> Arc<Self> {
        Arc::new(Self(RwLock::new(Arc::new(certificate))))
    }

    pub(crate) fn swap(&self, certificate: CertifiedKey) {
        *self.0.write() = Arc::new(certificate);
    }

    /// The expiry of the certificate or of its issuer, whichever is earlier. The rest of the chain is ignored, since it
    /// may hold old cross-signatures.
    pub(crate) fn expiry(&self) -> Option<WallTime> {
        self.0.read().cert.iter().take(2).filter_map(|certificate| twin_x509::not_after(certificate)).min()
    }

    /// SHA-256 of the certificate itself, in hexadecimal.
    pub(crate) fn fingerprint(&self) -> String {
        let current = Arc::clone(&self.0.read());
        let certificate = current.cert.first().map_or_default(AsRef::as_ref);
        hex::encode(digest(&SHA256, certificate))
    }
}

impl ResolvesServerCert for SwappableCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.read()))
    }
}

/// An externally issued certificate: the PEM files of its chain, leaf first, and of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The file with the certificate and its intermediate certificates.
    pub chain: PathBuf,
    /// The file with the certificate's private key.
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Reads both files. Refuses an empty chain, and a key that does not match the first certificate.
    pub(crate) fn load(&self, provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
        let bad = |path: &Path, message: String| TlsError::Pair { path: path.to_owned(), message };
        let read = |path: &Path| {
            read_small_file(path, NODE_PEM_BYTES_MAX)
                .map_err(|error| TlsError::File { path: path.to_owned(), source: error.into() })
        };
        let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(&read(&self.chain)?)
            .collect::<Result<_, _>>()
            .map_err(|error| bad(&self.chain, format!("is not valid PEM ({error})")))?;
        if chain.is_empty() {
            return Err(bad(&self.chain, "contains no certificate".to_owned()));
        }
        let key = PrivateKeyDer::from_pem_slice(&read(&self.key)?)
            .map_err(|error| bad(&self.key, format!("contains no private key ({error})")))?;
        CertifiedKey::from_der(chain, key, provider).map_err(|error| {
            bad(&self.key, format!("does not match the first certificate in {} ({error})", self.chain.display()))
        })
    }

    /// Refuses a chain whose first or second certificate has expired or is not valid yet. The rest of the chain is
    /// ignored, since it may hold old cross-signatures.
    pub(crate) fn check_dates(&self, loaded: &CertifiedKey, now: UnixTime) -> Result<(), TlsError> {
        for (certificate, subject) in loaded.cert.iter().zip(["", "has an intermediate certificate that "]) {
            // The verifier checks the dates before the issuer, so no root certificates are needed.
            let verified = ParsedCertificate::try_from(certificate).and_then(|parsed| {
                verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], now, &[])
            });
            let flaw = match verified {
                Err(InvalidCertificate(Expired | ExpiredContext { .. })) => "has expired",
                Err(InvalidCertificate(NotValidYet | NotValidYetContext { .. })) => "is not valid yet",
                _ => continue,
            };
            return Err(TlsError::Pair { path: self.chain.clone(), message: format!("{subject}{flaw}") });
        }
        Ok(())
    }
}
