//! A gateway's certificate from its owner's PKI. The node trusts the public key, which an operator registered, and
//! ignores the certificate's issuer and subject names. So the certificate can be renewed for the same key without
//! telling the node.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{AlgorithmIdentifier, CertificateDer, alg_id};
use twin_core::numbers::WallTime;

use crate::limits::{CERTIFICATE_BYTES_MAX, CERTIFICATE_CHAIN_BYTES_MAX, CERTIFICATE_CHAIN_MAX, RSA_KEY_BYTES_MIN};

/// Length of a SHA-256 digest, in bytes.
const SHA256_BYTES: usize = 32;

/// The public part of a gateway's credentials that a node stores; never a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayKey {
    /// Ed25519 public key, whose seed is the gateway's secret.
    Secret([u8; 32]),
    /// SHA-256 of the SubjectPublicKeyInfo of the gateway's certificate.
    Certificate([u8; 32]),
}

impl GatewayKey {
    /// The fingerprint of a certificate's key, in hexadecimal. `None` for a gateway with a secret.
    pub fn certificate_sha256(&self) -> Option<String> {
        match self {
            Self::Secret(_) => None,
            Self::Certificate(sha256) => Some(hex(sha256)),
        }
    }
}

/// The fields of a certificate that a node needs: its key's fingerprint, its expiry time and its thumbprints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateKey {
    /// SHA-256 of the certificate's SubjectPublicKeyInfo.
    pub sha256: [u8; SHA256_BYTES],
    /// The certificate's expiry time; `None` if it never expires.
    pub ends_at: Option<WallTime>,
    /// The thumbprints by which other services know the certificate.
    pub thumbprints: Thumbprints,
}

/// Fingerprints of a whole certificate. A renewed certificate for the same key has different thumbprints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Thumbprints {
    /// The SHA-1 thumbprint, which most tools show. SHA-1 is safe here, because second-preimage attacks are still
    /// infeasible.
    pub sha1: [u8; 20],
    /// The SHA-256 thumbprint.
    pub sha256: [u8; SHA256_BYTES],
}

impl Thumbprints {
    fn of(certificate: &[u8]) -> Self {
        let mut sha1 = [0; 20];
        sha1.copy_from_slice(digest(&SHA1_FOR_LEGACY_USE_ONLY, certificate).as_ref());
        Self { sha1, sha256: sha256(certificate) }
    }

    /// Whether `thumbprint` is one of these thumbprints. An all-zero thumbprint is a placeholder, and matches no
    /// certificate.
    pub fn has(&self, thumbprint: &[u8]) -> bool {
        thumbprint.iter().any(|byte| *byte != 0) && (thumbprint == self.sha1 || thumbprint == self.sha256)
    }
}

/// Why a certificate is not acceptable for a gateway.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The certificate is too large.
    #[error(
        "the certificate has {bytes} bytes, the limit is {CERTIFICATE_BYTES_MAX}: reissue it with fewer names and extensions"
    )]
    TooLarge {
        /// The input's size, in bytes.
        bytes: usize,
    },
    /// The chain has too many certificates.
    #[error(
        "the chain has {certificates} certificates, the limit is {CERTIFICATE_CHAIN_MAX}: only the gateway's own \
         certificate is needed"
    )]
    ChainTooLong {
        /// The number of certificates in the chain.
        certificates: usize,
    },
    /// The chain as a whole is too large.
    #[error(
        "the chain has {bytes} bytes, the limit is {CERTIFICATE_CHAIN_BYTES_MAX}: only the gateway's own certificate is needed"
    )]
    ChainTooLarge {
        /// Size of the whole chain, in bytes.
        bytes: usize,
    },
    /// The text is not PEM, or has no certificate.
    #[error("not a PEM certificate: {message}")]
    Pem {
        /// Description of the PEM error.
        message: String,
    },
    /// The PEM text contains a private key, which must never leave the gateway.
    #[error("the PEM text contains a private key: keep the key on the gateway and send only the certificate")]
    PrivateKey,
    /// Not an X.509 certificate that this node can read.
    #[error("not a usable X.509 version 3 certificate: {message}")]
    Unreadable {
        /// The reason why the certificate cannot be read.
        message: String,
    },
    /// The key's type or size is not supported.
    #[error(
        "the certificate's key type is not supported: use ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 8192 bits"
    )]
    KeyKind,
}

/// Parses the fields of a DER certificate that a node needs.
pub fn read_certificate(certificate: &CertificateDer<'_>) -> Result<CertificateKey, CertificateError> {
    let unreadable = |message: String| CertificateError::Unreadable { message };
    if certificate.len() > CERTIFICATE_BYTES_MAX {
        return Err(CertificateError::TooLarge { bytes: certificate.len() });
    }
    // Only the key is pinned, so the certificate's version and extensions do not matter.
    let spki =
        twin_x509::subject_public_key_info(certificate).ok_or_else(|| unreadable("it is not X.509 in DER".into()))?;
    let (algorithm, key) =
        twin_x509::public_key(spki).ok_or_else(|| unreadable("cannot parse the public key".into()))?;
    let known: [AlgorithmIdentifier; 4] =
        [alg_id::ECDSA_P256, alg_id::ECDSA_P384, alg_id::ED25519, alg_id::RSA_ENCRYPTION];
    let is_rsa = algorithm == &*alg_id::RSA_ENCRYPTION;
    if !known.iter().any(|known| algorithm == &**known) || (is_rsa && key.len() < RSA_KEY_BYTES_MIN) {
        return Err(CertificateError::KeyKind);
    }
    let expiry =
        twin_x509::not_after(certificate).ok_or_else(|| unreadable("cannot parse the validity period".into()))?;
    let ends_at = (expiry != twin_x509::NO_EXPIRY).then_some(expiry);
    Ok(CertificateKey { sha256: sha256(spki), ends_at, thumbprints: Thumbprints::of(certificate) })
}

/// Parses the first certificate of a PEM text, which is the gateway's own if a chain follows.
pub fn read_certificate_pem(pem: &str) -> Result<CertificateKey, CertificateError> {
    if pem.contains("PRIVATE KEY-----") {
        return Err(CertificateError::PrivateKey);
    }
    let chain = chain_of(pem)?;
    check_chain(&chain)?;
    read_certificate(&chain[0])
}

/// Parses all certificates in a PEM text. Fails if it contains no certificate.
pub(crate) fn chain_of(pem: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let failed = |message: String| CertificateError::Pem { message };
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| failed(error.to_string()))?;
    if chain.is_empty() { Err(failed("no certificate found".into())) } else { Ok(chain) }
}

/// Checks the number of certificates in a chain, and their sizes.
pub(crate) fn check_chain(chain: &[CertificateDer<'_>]) -> Result<(), CertificateError> {
    if chain.len() > CERTIFICATE_CHAIN_MAX {
        return Err(CertificateError::ChainTooLong { certificates: chain.len() });
    }
    if let Some(large) = chain.iter().find(|certificate| certificate.len() > CERTIFICATE_BYTES_MAX) {
        return Err(CertificateError::TooLarge { bytes: large.len() });
    }
    let bytes = chain.iter().map(|certificate| certificate.len()).sum();
    if bytes > CERTIFICATE_CHAIN_BYTES_MAX { Err(CertificateError::ChainTooLarge { bytes }) } else { Ok(()) }
}

/// Formats bytes as hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

fn sha256(bytes: &[u8]) -> [u8; SHA256_BYTES] {
    let mut out = [0; SHA256_BYTES];
    out.copy_from_slice(digest(&SHA256, bytes).as_ref());
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn params() -> rcgen::CertificateParams {
        rcgen::CertificateParams::new(vec!["gateway".to_owned()]).unwrap()
    }

    #[test]
    fn a_certificate_that_is_renewed_for_its_key_has_the_same_fingerprint() {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut renewed = params();
        renewed.not_after = rcgen::date_time_ymd(2030, 5, 6);
        let first = read_certificate_pem(&params().self_signed(&key).unwrap().pem()).unwrap();
        let second = read_certificate_pem(&renewed.self_signed(&key).unwrap().pem()).unwrap();
        assert_eq!(first.sha256, second.sha256);
        assert_eq!(second.ends_at, Some(WallTime::new(1_904_256_000_000)));
        assert_ne!(first.thumbprints, second.thumbprints, "it is another certificate");
        let other = read_certificate_pem(&params().self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem());
        assert_ne!(other.unwrap().sha256, first.sha256);
    }

    #[test]
    fn a_private_key_beside_the_certificate_is_refused() {
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = params().self_signed(&key).unwrap().pem();
        for text in [format!("{pem}{}", key.serialize_pem()), format!("{}{pem}", key.serialize_pem())] {
            assert_eq!(read_certificate_pem(&text), Err(CertificateError::PrivateKey));
        }
    }

    #[test]
    fn invalid_pem_long_chains_and_large_certificates_are_refused() {
        for text in ["", "no PEM", "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n"] {
            let error = read_certificate_pem(text).unwrap_err();
            assert!(matches!(error, CertificateError::Pem { .. } | CertificateError::Unreadable { .. }), "{error}");
        }
        let pem = params().self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let long = pem.repeat(CERTIFICATE_CHAIN_MAX + 1);
        assert_eq!(read_certificate_pem(&long), Err(CertificateError::ChainTooLong { certificates: 5 }));
        let mut large = params();
        let names = (0..1000).map(|n| rcgen::SanType::DnsName(format!("name-{n}.example").try_into().unwrap()));
        large.subject_alt_names.extend(names);
        let large = large.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        assert!(matches!(read_certificate_pem(&large), Err(CertificateError::TooLarge { .. })));
    }
}
