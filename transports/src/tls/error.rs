//! Why certificates could not be had, and what to do.

use std::io;
use std::path::PathBuf;

use super::sealed_key::UnsealError;
use crate::entropy::EntropyError;

/// Why certificates could not be had.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file.
    #[error("{path}: {source}")]
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// `ca.pem` is there, but its key is not.
    #[error(
        "{path} is missing or empty but ca.pem is there: restore it from a backup, or, if it is lost, remove ca.pem too and start once with \
         --new-ca (every gateway then needs new credentials)"
    )]
    KeyMissing {
        /// The expected path of the key.
        path: PathBuf,
    },
    /// The directory was a node's, and the CA that its gateways trust is not in it.
    #[error(
        "{pem} and {key} are missing or empty, but this directory is in use, and its gateways trust only the CA that was in them: put both \
         back, from a backup if need be (`twind restore` writes them), or, to go on with a new CA, start once with --new-ca (every gateway \
         then needs new credentials)"
    )]
    CaLost {
        /// The expected path of the certificate.
        pem: PathBuf,
        /// The expected path of the key.
        key: PathBuf,
    },
    /// Asked to begin a new CA where there is one.
    #[error(
        "--new-ca was given, but {present} is there: start without it, or, if no gateway is to trust that CA any more, move ca.pem and \
         ca.key away first"
    )]
    CaPresent {
        /// The CA file that exists.
        present: PathBuf,
    },
    /// A new CA was asked for, but the old certificate is still there without its key, and the node cannot start with that.
    #[error(
        "--new-ca was given, but {pem} is there, and only its key {key} is lost: put that back from a backup and start without --new-ca, or, \
         if it cannot be had, move ca.pem away and start with --new-ca again (every gateway then needs new credentials)"
    )]
    CaKeyLost {
        /// The certificate.
        pem: PathBuf,
        /// The expected path of the certificate's key.
        key: PathBuf,
    },
    /// The CA of another node, or an older one.
    #[error(
        "{pem} and {key} are not the CA of this directory, and its gateways trust no other (SHA-256 of the public key: {found} is there, \
         {known} is the directory's own): put the directory's own two files back, from a backup if need be (`twind restore` writes them), \
         or, if this CA is to take the place of the other, start once with --new-ca (gateways that trust the old one then need new \
         credentials)"
    )]
    CaOfAnother {
        /// The certificate.
        pem: PathBuf,
        /// The path of the CA's key.
        key: PathBuf,
        /// Fingerprint of what is there.
        found: String,
        /// Fingerprint of the directory's own.
        known: String,
    },
    /// The files were changed under a node that runs.
    #[error(
        "{pem} and {key} are not those of the CA that this node uses: put the two back, from an earlier backup if need be, or reload the \
         certificates if this CA is to take its place (gateways that trust the old one then need new credentials)"
    )]
    CaNotInUse {
        /// The certificate.
        pem: PathBuf,
        /// The path of the CA's key.
        key: PathBuf,
    },
    /// `ca.key` is not what was written.
    #[error(
        "{path} is damaged ({why}): put it back from a backup (`twind restore` writes it), or, if it is lost, move it and ca.pem away and \
         start once with --new-ca (every gateway then needs new credentials)"
    )]
    KeyDamaged {
        /// The key.
        path: PathBuf,
        /// Description of the damage.
        why: String,
    },
    /// `ca.pem` is not what was written.
    #[error(
        "{path} is damaged ({why}): put it back from a backup, or move it away and start, which makes it again of ca.key beside it (gateways \
         trust it as before)"
    )]
    CaDamaged {
        /// The certificate.
        path: PathBuf,
        /// Description of the damage.
        why: String,
    },
    /// The key of another CA.
    #[error(
        "{path} is not the key of ca.pem beside it, so no gateway would trust this node: put the two that belong together here, from one backup \
         (`twind restore --from FILE --data-dir DIR` writes them), or move both away and start once with --new-ca (every gateway then needs \
         new credentials)"
    )]
    KeyMismatch {
        /// The key.
        path: PathBuf,
    },
    /// A sealed key.
    #[error("{path} {why}")]
    KeySealed {
        /// The key's file.
        path: PathBuf,
        /// The reason why the key does not open.
        why: UnsealError,
    },
    /// A certificate and key that do not go together, or are none.
    #[error("{path} {message}; the certificate in use stays")]
    Pair {
        /// The file.
        path: PathBuf,
        /// The reason why the certificate and key cannot be used.
        message: String,
    },
    /// `ca.pem` is gone.
    #[error("{path} is missing: restore it; the certificate in use stays")]
    CaMissing {
        /// The expected path of the CA's file.
        path: PathBuf,
    },
    /// The system gave no random bytes.
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    /// A certificate could not be made.
    #[error("making a certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// The text is not PEM, or has no certificate.
    #[error("the CA is not a PEM certificate: {message}")]
    Pem {
        /// Description of the PEM error.
        message: String,
    },
    /// TLS refuses the configuration.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
}
