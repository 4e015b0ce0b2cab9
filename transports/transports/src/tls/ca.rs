//! The CA's two files: read, and made where nobody trusts another CA.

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

use super::error::TlsError;
use super::sealed_key::{CaKeyCipher, is_sealed, opened};
use super::{CA_FILE, CA_KEY_FILE, named, never_ending, provider};
use crate::auth::hex;
use crate::limits::NODE_PEM_BYTES_MAX;
use crate::private_file;

const CA_NAME: &str = "Twinmesh node CA";

/// The policy for a CA that is missing from the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingCaPolicy {
    /// A new CA is created: nobody trusts another one yet.
    IsMade,
    /// The directory is refused: gateways trust the one that was there.
    IsRefused,
    /// The operator asked for a new CA. The directory's own CA is refused if it is still there, so that the request counts for one loss
    /// only; any other CA found there is taken as the new one.
    IsGivenUp,
}

/// The record of which CA is a directory's own. It is kept apart from the CA's files, which look just as valid when they are another node's.
pub trait OwnCaRecord: Send + Sync {
    /// SHA-256 of the CA's public key, in hexadecimal; `None`: the directory has none yet.
    fn known(&self) -> Result<Option<String>, TlsError>;
    /// Durably records the CA with this fingerprint as the directory's own.
    fn remember(&self, sha256: &str) -> Result<(), TlsError>;
}

/// The settings for opening a directory's CA.
#[derive(Clone)]
pub struct CaOptions {
    /// The policy if the directory has no CA.
    pub absent: MissingCaPolicy,
    /// Seals its key in the file, also one that was not sealed before.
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
    /// The CA is refused as a mistake: gateways trust the directory's own.
    IsRefused,
    /// The CA is accepted: its files were put there on purpose.
    IsTaken,
}

/// **Invariant:** where gateways may trust a CA, no other one takes its place without a word.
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
                // A full disk keeps no node from starting.
                tracing::warn!(%error, "failed to record the fingerprint of this node's CA; will retry at the next start");
            }
        }
    }
    match seal {
        Some(seal) if !is_sealed(&text) => match write_key(&key_path, &key, Some(seal)) {
            Ok(()) => tracing::info!(path = %key_path.display(), "encrypted the CA's private key with the state key"),
            // As above.
            Err(error) => {
                tracing::warn!(%error, "failed to encrypt the CA's private key; will retry at the next start");
            }
        },
        _ => warn_if_exposed(&key_path),
    }
    if let Some(pem) = pem {
        return Ok((key, pem));
    }
    // Also after a crash between the two files: the same key and name make an equally good certificate.
    let pem = write_pem(&pem_path, &key)?;
    if absent == MissingCaPolicy::IsRefused {
        tracing::warn!(
            path = %pem_path.display(),
            "recreated the missing CA certificate from its key; gateways still trust it"
        );
    }
    Ok((key, pem))
}

/// The directory knows it before it is there: a crash in between leaves none that would be refused.
fn make_ca(pem_path: &Path, key_path: &Path, options: &CaOptions) -> Result<(KeyPair, String), TlsError> {
    let key = KeyPair::generate()?;
    options.remember(&sha256_of(&key))?;
    write_key(key_path, &key, options.seal.as_ref())?;
    let pem = write_pem(pem_path, &key)?;
    Ok((key, pem))
}

/// Names and contents of the certificate's file and of the key's.
pub type CaFiles = [(&'static str, String); 2];

/// The key, and both files as a backup has them. The key is PEM text where all of the backup is sealed, and as sealed as here where it is not.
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
        // The disk had no room for that yet.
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
            Err(error) => in_words(&error, "private key"),
        };
        TlsError::KeyDamaged { path: path.to_owned(), why }
    })
}

/// Describes a PEM error without quoting the file, which may be most of a key.
fn in_words(error: &pem::Error, what: &str) -> String {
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
    // Where a link leads: the key that stands there must not stay beside its sealed copy.
    let place = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    private_file::write(&place, text.as_bytes()).map_err(|source| TlsError::File { path: path.to_owned(), source })
}

fn write_pem(path: &Path, key: &KeyPair) -> Result<String, TlsError> {
    let pem = ca_params().self_signed(key)?.pem();
    private_file::write_public(path, pem.as_bytes())
        .map_err(|source| TlsError::File { path: path.to_owned(), source })?;
    Ok(pem)
}

/// A warning and not an error: others have had the time to read the key, with which they can pass for the node, and a node that does not
/// start takes its stores offline besides.
fn warn_if_exposed(key_path: &Path) {
    if let Some(mode) = private_file::exposed(key_path) {
        let path = key_path.display();
        tracing::warn!(
            "the CA key {path} has mode {mode:03o}, so other users can read it and impersonate this node: run `chmod 600 {path}`"
        );
    }
}

/// Is there a certificate of this key?
fn is_key_of(key: &KeyPair, path: &Path, pem: &str) -> Result<bool, TlsError> {
    let damaged = |why: String| TlsError::CaDamaged { path: path.to_owned(), why };
    let mut certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).peekable();
    if certificates.peek().is_none() {
        return Err(damaged(in_words(&pem::Error::NoItemsFound, "certificate")));
    }
    for certificate in certificates {
        let certificate = certificate.map_err(|error| damaged(in_words(&error, "certificate")))?;
        let der = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        match CertifiedKey::from_der(vec![certificate], der, &provider()) {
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
    never_ending(&mut params);
    params.distinguished_name = named(CA_NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}
