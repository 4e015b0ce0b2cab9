//! Loads the CA's certificate and key files. If they are missing, creates a new CA, provided that no gateway trusts an
//! earlier CA or that the operator asked for a new CA.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, KeyUsagePurpose, PublicKeyData as _};
use ring::digest::{SHA256, digest};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::{self, PemObject as _};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use twin_small_file::read_small_text;
use twin_tls_client::crypto_provider;

use super::error::TlsError;
use super::sealed_key::{CaKeyCipher, is_sealed, opened};
use super::{CA_FILE, CA_KEY_FILE, generate_key, named, set_no_expiry};
use crate::auth::hex;
use crate::limits::NODE_PEM_BYTES_MAX;
use crate::private_file;

const CA_NAME: &str = "Twinmesh node CA";

/// The policy for a CA that is missing from the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingCaPolicy {
    /// A new CA is created, because no gateway trusts an earlier one.
    IsMade,
    /// Opening fails, because gateways trust only the missing CA.
    IsRefused,
    /// The operator asked for a new CA (`--new-ca`). If the directory's own CA is still there, opening fails, so that
    /// the flag cannot stay in a service file and silently replace a CA that is lost later. If the directory contains a
    /// different CA, that CA is adopted as the directory's own.
    IsGivenUp,
}

/// Records which CA belongs to a data directory. The record is stored separately from the CA's files, because files
/// copied from another node would otherwise look equally valid.
pub trait OwnCaRecord: Send + Sync {
    /// Returns the SHA-256 of the CA's public key in hexadecimal, or `None` if no CA is recorded yet.
    fn known(&self) -> Result<Option<String>, TlsError>;
    /// Durably records the CA with this fingerprint as the directory's own.
    fn remember(&self, sha256: &str) -> Result<(), TlsError>;
}

/// The settings for opening a directory's CA.
#[derive(Clone)]
pub struct CaOptions {
    /// The policy if the directory has no CA.
    pub absent: MissingCaPolicy,
    /// The cipher that seals the CA's key file. An existing unsealed key is sealed when it is opened.
    pub seal: Option<CaKeyCipher>,
    /// The record of the directory's own CA; with `None`, any CA found there is accepted.
    pub own: Option<Arc<dyn OwnCaRecord>>,
}

impl CaOptions {
    fn remember(&self, sha256: &str) -> Result<(), TlsError> {
        self.own.as_ref().map_or(Ok(()), |own| own.remember(sha256))
    }
}

/// The policy for a CA that is not the directory's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForeignCaPolicy {
    /// The CA is refused as a mistake, since gateways trust only the directory's own CA.
    IsRefused,
    /// The CA is accepted: its files were put there on purpose.
    IsAccepted,
}

/// Loads or creates the directory's CA, and returns its key and the PEM text of its certificate.
///
/// **Invariant:** a CA that gateways may trust is never replaced unless the operator asks for it.
pub(super) fn open_ca(
    dir: &Path,
    options: &CaOptions,
    another: ForeignCaPolicy,
) -> Result<(KeyPair, String), TlsError> {
    let key_path = dir.join(CA_KEY_FILE);
    let pem_path = dir.join(CA_FILE);
    let pem = read_if_there(&pem_path)?;
    let text = read_if_there(&key_path)?;
    let absent = options.absent;
    let seal = options.seal.as_ref();

    let Some(text) = text else {
        return match (pem, absent) {
            (Some(_), MissingCaPolicy::IsGivenUp) => Err(TlsError::CaKeyLost { pem: pem_path, key: key_path }),
            (Some(_), _) => Err(TlsError::KeyMissing { path: key_path }),
            (None, MissingCaPolicy::IsRefused) => Err(TlsError::CaLost { pem: pem_path, key: key_path }),
            (None, MissingCaPolicy::IsMade | MissingCaPolicy::IsGivenUp) => make_ca(&pem_path, &key_path, options),
        };
    };

    let key = read_key(&key_path, &text, seal)?;
    if let Some(pem) = &pem
        && !is_key_of(&key, &pem_path, pem)?
    {
        return Err(TlsError::KeyMismatch { path: key_path });
    }

    let found = sha256_of(&key);
    let known = options.own.as_ref().map_or(Ok(None), |own| own.known())?;
    match known {
        Some(known) if known != found => {
            if absent != MissingCaPolicy::IsGivenUp && another == ForeignCaPolicy::IsRefused {
                return Err(TlsError::CaOfAnother { pem: pem_path, key: key_path, found, known });
            }
            options.remember(&found)?;
        }
        _ if absent == MissingCaPolicy::IsGivenUp => {
            return Err(TlsError::CaPresent { present: if pem.is_some() { pem_path } else { key_path } });
        }
        Some(_) => {}
        None => {
            if let Err(error) = options.remember(&found) {
                // Only warn: a full disk must not prevent the node from starting.
                tracing::warn!(%error, "failed to record the fingerprint of this node's CA; will retry at the next start");
            }
        }
    }

    match seal {
        Some(seal) if !is_sealed(&text) => match write_key(&key_path, &key, Some(seal)) {
            Ok(()) => tracing::info!(path = %key_path.display(), "encrypted the CA's private key with the state key"),
            // Only warn: a full disk must not prevent the node from starting.
            Err(error) => {
                tracing::warn!(%error, "failed to encrypt the CA's private key; will retry at the next start");
            }
        },
        _ => warn_if_exposed(&key_path),
    }

    if let Some(pem) = pem {
        return Ok((key, pem));
    }

    // The certificate is missing, perhaps after a crash between writing the two files. The same key and name give an
    // equivalent certificate.
    let pem = write_pem(&pem_path, &key)?;
    if absent == MissingCaPolicy::IsRefused {
        tracing::warn!(
            path = %pem_path.display(),
            "recreated the missing CA certificate from its key; gateways still trust it"
        );
    }
    Ok((key, pem))
}

/// Creates a CA. Its fingerprint is recorded before its files are written, so that a crash in between cannot leave a CA
/// that would be refused as foreign.
fn make_ca(pem_path: &Path, key_path: &Path, options: &CaOptions) -> Result<(KeyPair, String), TlsError> {
    let key = generate_key()?;
    options.remember(&sha256_of(&key))?;
    write_key(key_path, &key, options.seal.as_ref())?;
    let pem = write_pem(pem_path, &key)?;
    Ok((key, pem))
}

/// Names and contents of the CA's certificate file and key file.
pub type CaFiles = [(&'static str, String); 2];

/// Returns the CA's key, and the contents of both CA files for a backup. With `in_clear`, which is meant for a backup
/// that is encrypted as a whole, the key file is plain PEM. Otherwise it is sealed if a cipher is given.
pub(super) fn read_ca(dir: &Path, seal: Option<&CaKeyCipher>, in_clear: bool) -> Result<(KeyPair, CaFiles), TlsError> {
    let read = |name: &'static str| {
        let path = dir.join(name);
        let text = read_small_text(&path, NODE_PEM_BYTES_MAX).map_err(io::Error::from);
        text.map_err(|source| TlsError::File { path, source })
    };
    let pem = read(CA_FILE)?;
    let text = read(CA_KEY_FILE)?;
    let key_path = dir.join(CA_KEY_FILE);
    let key = read_key(&key_path, &text, seal)?;
    let written = match seal {
        _ if in_clear => unsealed(&key_path, &text, seal)?,
        // The file is still unsealed, because sealing it failed when the node started, for example on a full disk. Seal
        // the backup's copy.
        Some(seal) if !is_sealed(&text) => seal.seal(&text)?,
        _ => text,
    };
    Ok((key, [(CA_FILE, pem), (CA_KEY_FILE, written)]))
}

fn unsealed(path: &Path, text: &str, seal: Option<&CaKeyCipher>) -> Result<String, TlsError> {
    opened(text, seal).map_err(|why| TlsError::KeySealed { path: path.to_owned(), why })
}

fn read_key(path: &Path, text: &str, seal: Option<&CaKeyCipher>) -> Result<KeyPair, TlsError> {
    let pem = unsealed(path, text, seal)?;
    KeyPair::from_pem(&pem).map_err(|error| {
        let why = match PrivateKeyDer::from_pem_slice(pem.as_bytes()) {
            Ok(_) => format!("the key cannot be used: {error}"),
            Err(error) => describe_pem_error(&error, "private key"),
        };
        TlsError::KeyDamaged { path: path.to_owned(), why }
    })
}

/// Describes a PEM error without quoting the file, since a quote could reveal most of a private key.
fn describe_pem_error(error: &pem::Error, what: &str) -> String {
    match error {
        pem::Error::NoItemsFound => format!("no PEM {what} found"),
        pem::Error::MissingSectionEnd { .. } => format!("the {what} is truncated"),
        _ => format!("the {what} is not valid PEM"),
    }
}

fn sha256_of(key: &KeyPair) -> String {
    hex(digest(&SHA256, &key.subject_public_key_info()).as_ref())
}

fn write_key(path: &Path, key: &KeyPair, seal: Option<&CaKeyCipher>) -> Result<(), TlsError> {
    let pem = key.serialize_pem();
    let text = seal.map_or(Ok(pem.clone()), |seal| seal.seal(&pem))?;
    // Follow a symlink, so that the unsealed key at its target is replaced and not left behind.
    let place = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    private_file::write(&place, text.as_bytes()).map_err(|source| TlsError::File { path: path.to_owned(), source })
}

fn write_pem(path: &Path, key: &KeyPair) -> Result<String, TlsError> {
    let pem = ca_params().self_signed(key)?.pem();
    private_file::write_public(path, pem.as_bytes())
        .map_err(|source| TlsError::File { path: path.to_owned(), source })?;
    Ok(pem)
}

/// Warns if other users can read the CA's key, with which they could impersonate the node. This is not an error: the
/// key has already been exposed, and refusing to start would also take the node's sites offline.
fn warn_if_exposed(key_path: &Path) {
    if let Some(mode) = private_file::exposed(key_path) {
        let path = key_path.display();
        tracing::warn!(
            "the CA key {path} has mode {mode:03o}, so other users can read it and impersonate this node: run `chmod 600 {path}`"
        );
    }
}

/// Whether the PEM text contains a certificate for this key.
fn is_key_of(key: &KeyPair, path: &Path, pem: &str) -> Result<bool, TlsError> {
    let damaged = |why: String| TlsError::CaDamaged { path: path.to_owned(), why };
    let mut certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).peekable();
    if certificates.peek().is_none() {
        return Err(damaged(describe_pem_error(&pem::Error::NoItemsFound, "certificate")));
    }
    for certificate in certificates {
        let certificate = certificate.map_err(|error| damaged(describe_pem_error(&error, "certificate")))?;
        let der = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        match CertifiedKey::from_der(vec![certificate], der, &crypto_provider()) {
            Ok(_) => return Ok(true),
            Err(rustls::Error::InconsistentKeys(_)) => {}
            Err(rustls::Error::InvalidCertificate(error)) => {
                return Err(damaged(format!("cannot parse the certificate: {error}")));
            }
            Err(other) => return Err(other.into()),
        }
    }
    Ok(false)
}

pub(super) fn read_if_there(path: &Path) -> Result<Option<String>, TlsError> {
    match read_small_text(path, NODE_PEM_BYTES_MAX).map_err(io::Error::from) {
        // A crash may have left an empty file behind.
        Ok(text) if text.trim().is_empty() => Ok(None),
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(TlsError::File { path: path.to_owned(), source }),
    }
}

pub(super) fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    set_no_expiry(&mut params);
    params.distinguished_name = named(CA_NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}
