//! Errors in loading and creating certificates. Their messages tell the operator what to do.

use std::io;
use std::path::PathBuf;

use super::sealed_key::UnsealError;
use crate::entropy::EntropyError;

/// Why loading or creating certificates failed.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file could not be read or written.
    #[error("{path}: {source}")]
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// `ca.pem` exists, but its key file is missing or empty.
    #[error(
        "{path} is missing or empty, but ca.pem exists: restore the key from a backup; if it is lost, remove ca.pem \
         too and start once with --new-ca (every gateway then needs new credentials)"
    )]
    KeyMissing {
        /// The expected path of the key.
        path: PathBuf,
    },
    /// The directory is in use, but the CA that its gateways trust is missing.
    #[error(
        "{pem} and {key} are missing or empty, but this directory is in use and its gateways trust only that CA: \
         restore both files, from a backup if necessary (`twind restore` writes them), or start once with --new-ca \
         to create a new CA (every gateway then needs new credentials)"
    )]
    CaLost {
        /// The expected path of the certificate.
        pem: PathBuf,
        /// The expected path of the key.
        key: PathBuf,
    },
    /// A new CA was requested, but the directory still has one.
    #[error(
        "--new-ca was given, but {present} exists: start without --new-ca, or, if gateways should no longer trust \
         that CA, move ca.pem and ca.key away first"
    )]
    CaPresent {
        /// The CA file that exists.
        present: PathBuf,
    },
    /// A new CA was requested, but the old CA certificate still exists and only its key is missing.
    #[error(
        "--new-ca was given, but {pem} exists and only its key {key} is missing: restore the key from a backup and \
         start without --new-ca; if the key is lost, move ca.pem away and start with --new-ca again (every gateway \
         then needs new credentials)"
    )]
    CaKeyLost {
        /// The path of the CA's certificate.
        pem: PathBuf,
        /// The expected path of the certificate's key.
        key: PathBuf,
    },
    /// The CA files in the directory hold a CA other than the directory's own: another node's CA, or an older CA.
    #[error(
        "{pem} and {key} are not this directory's CA, the only CA that its gateways trust (public key SHA-256: found \
         {found}, expected {known}): restore the original files, from a backup if necessary (`twind restore` writes \
         them), or start once with --new-ca to switch to this CA (gateways that trust the old CA then need new \
         credentials)"
    )]
    CaOfAnother {
        /// The path of the CA's certificate.
        pem: PathBuf,
        /// The path of the CA's key.
        key: PathBuf,
        /// Fingerprint of the CA that was found.
        found: String,
        /// Fingerprint of the directory's own CA.
        known: String,
    },
    /// The CA's files were changed while the node was running.
    #[error(
        "{pem} and {key} do not match the CA that this node uses: restore both files, from an earlier backup if \
         necessary, or reload the certificates to switch to this CA (gateways that trust the old CA then need new \
         credentials)"
    )]
    CaNotInUse {
        /// The path of the CA's certificate.
        pem: PathBuf,
        /// The path of the CA's key.
        key: PathBuf,
    },
    /// A key file is corrupt.
    #[error(
        "{path} is corrupt ({why}): restore it from a backup (`twind restore` writes it); if the key is lost, move \
         this file and ca.pem away and start once with --new-ca (every gateway then needs new credentials)"
    )]
    KeyDamaged {
        /// The path of the key file.
        path: PathBuf,
        /// Description of the damage.
        why: String,
    },
    /// `ca.pem` is corrupt.
    #[error(
        "{path} is corrupt ({why}): restore it from a backup, or move it away and start the node, which recreates it \
         from ca.key (gateways still trust it)"
    )]
    CaDamaged {
        /// The path of the CA's certificate.
        path: PathBuf,
        /// Description of the damage.
        why: String,
    },
    /// `ca.key` does not match `ca.pem`.
    #[error(
        "{path} does not match ca.pem, so no gateway would trust this node: restore both files from the same backup \
         (`twind restore --from FILE --data-dir DIR` writes them), or move both away and start once with --new-ca \
         (every gateway then needs new credentials)"
    )]
    KeyMismatch {
        /// The path of the key file.
        path: PathBuf,
    },
    /// A sealed key could not be decrypted.
    #[error("{path} {why}")]
    KeySealed {
        /// The key's file.
        path: PathBuf,
        /// The reason why the key could not be unsealed.
        why: UnsealError,
    },
    /// A certificate chain or its key is invalid, the chain has expired or is not valid yet, or the key does not match
    /// the certificate.
    #[error("{path} {message}; keeping the current certificate")]
    Pair {
        /// The path of the unusable certificate or key file.
        path: PathBuf,
        /// The reason why the certificate and key cannot be used.
        message: String,
    },
    /// `ca.pem` is missing or empty at a reload.
    #[error("{path} is missing: restore it; keeping the current certificate")]
    CaMissing {
        /// The expected path of the CA's file.
        path: PathBuf,
    },
    /// The operating system's random number generator failed.
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    /// A certificate could not be created.
    #[error("cannot create a certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// The text is not PEM, or has no certificate.
    #[error("the CA is not a PEM certificate: {message}")]
    Pem {
        /// Description of the PEM error.
        message: String,
    },
    /// rustls rejected the configuration.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
}
