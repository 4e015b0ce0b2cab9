//! Encryption of the CA's key at rest, under a key that is not in the data directory. So the disk alone is not enough
//! to impersonate the node.
//!
//! A sealed key is one line of text: a marker, the format's version, and the base64 encoding of three concatenated
//! parts. The parts are a salt, a check value that distinguishes a wrong key from a damaged file, and the PEM text
//! encrypted with AES-256-GCM. Each sealing derives a new key from a fresh salt, so the fixed nonce is never reused
//! with the same key.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

use crate::entropy::{EntropyError, SystemEntropy, random_array};

/// The marker at the start of a sealed key file.
const NAME: &str = "twinmesh-sealed-key";
const VERSION: &str = "1";
const SALT_BYTES: usize = 32;
const CHECK_BYTES: usize = 32;
const KEY_BYTES: usize = 32;

type DeriveKeyFn = dyn Fn(&[u8]) -> [u8; KEY_BYTES] + Send + Sync;

/// Seals (encrypts) and unseals (decrypts) the CA's key.
#[derive(Clone)]
pub struct CaKeyCipher(Arc<DeriveKeyFn>);

impl fmt::Debug for CaKeyCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CaKeyCipher(..)")
    }
}

/// Why a sealed key could not be decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// The key is sealed, and no state key was given.
    #[error(
        "is sealed (encrypted), but no state key was given: provide the state key that sealed it (--state-key-file FILE, the \
         environment variable TWIND_STATE_KEY, or the systemd credential state.key); if the state key is lost, \
         restore an unsealed ca.key, or move ca.key and ca.pem away and start once with --new-ca (every gateway then \
         needs new credentials)"
    )]
    KeyMissing,
    /// The file was sealed with a different state key.
    #[error(
        "is encrypted with a different state key: provide the matching state key, or restore this node's own \
         ca.key, from a backup if necessary"
    )]
    KeyWrong,
    /// The key was sealed by a newer release.
    #[error("is encrypted in format {0:?}, but this release reads format {VERSION}: start the release that wrote it")]
    Newer(String),
    /// The sealed key is damaged.
    #[error("is encrypted and corrupt: restore it from a backup (`twind restore` writes it)")]
    Damaged,
}

impl CaKeyCipher {
    /// Creates the cipher from a function that derives a key for each salt from the operator's key.
    pub fn new(derive: impl Fn(&[u8]) -> [u8; KEY_BYTES] + Send + Sync + 'static) -> Self {
        Self(Arc::new(derive))
    }

    /// Encrypts a PEM key into the text that is stored.
    pub fn seal(&self, pem: &str) -> Result<String, EntropyError> {
        let salt: [u8; SALT_BYTES] = random_array(&SystemEntropy::new())?;
        let key = (self.0)(&salt);
        let mut sealed = pem.as_bytes().to_vec();
        if cipher(&key).seal_in_place_append_tag(nonce(), aad(), &mut sealed).is_err() {
            unreachable!("a key is far shorter than 64 GiB");
        }
        let content = STANDARD.encode([&salt, check(&key).as_ref(), &sealed].concat());
        Ok(format!("{NAME} {VERSION} {content}\n"))
    }

    /// Returns the PEM text of a key file, decrypting it if it is sealed.
    pub fn open(&self, text: &str) -> Result<String, UnsealError> {
        opened(text, Some(self))
    }

    fn unseal(&self, content: &str) -> Result<String, UnsealError> {
        let bytes = STANDARD.decode(content).map_err(|_| UnsealError::Damaged)?;
        let (salt, rest) = bytes.split_at_checked(SALT_BYTES).ok_or(UnsealError::Damaged)?;
        let (found, sealed) = rest.split_at_checked(CHECK_BYTES).ok_or(UnsealError::Damaged)?;
        let key = (self.0)(salt);
        if found != check(&key).as_ref() {
            return Err(UnsealError::KeyWrong);
        }
        let mut sealed = sealed.to_vec();
        let pem = cipher(&key).open_in_place(nonce(), aad(), &mut sealed).map_err(|_| UnsealError::Damaged)?;
        String::from_utf8(pem.to_vec()).map_err(|_| UnsealError::Damaged)
    }
}

/// Returns the PEM text of a key file, decrypting it with `seal` if it is sealed. Public for the fuzz targets.
pub fn opened(text: &str, seal: Option<&CaKeyCipher>) -> Result<String, UnsealError> {
    let mut words = text.split_ascii_whitespace();
    if words.next() != Some(NAME) {
        return Ok(text.to_owned());
    }
    match (words.next(), words.next(), words.next()) {
        (Some(VERSION), Some(content), None) => seal.ok_or(UnsealError::KeyMissing)?.unseal(content),
        (Some(version), ..) if version != VERSION && is_version(version) => Err(UnsealError::Newer(version.to_owned())),
        _ => Err(UnsealError::Damaged),
    }
}

fn is_version(text: &str) -> bool {
    text.len() <= 3 && text.bytes().all(|digit| digit.is_ascii_digit())
}

/// Whether the text is a sealed key.
pub(super) fn is_sealed(text: &str) -> bool {
    text.split_ascii_whitespace().next() == Some(NAME)
}

fn check(key: &[u8; KEY_BYTES]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), b"twinmesh sealed key check 1")
}

fn cipher(key: &[u8; KEY_BYTES]) -> LessSafeKey {
    match UnboundKey::new(&AES_256_GCM, key) {
        Ok(key) => LessSafeKey::new(key),
        Err(_) => unreachable!("AES-256 has keys of 32 bytes"),
    }
}

/// A fixed nonce, which is safe since each key seals only once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn aad() -> Aad<&'static [u8]> {
    Aad::from(NAME.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";

    fn seal_of(operator: u8) -> CaKeyCipher {
        CaKeyCipher::new(move |salt| std::array::from_fn(|at| salt.get(at).copied().unwrap_or_default() ^ operator))
    }

    #[test]
    fn a_sealed_key_opens_only_with_the_cipher_that_sealed_it() {
        let seal = seal_of(1);
        let sealed = seal.seal(PEM).unwrap();
        assert!(is_sealed(&sealed) && !is_sealed(PEM) && !sealed.contains("PRIVATE"));
        assert_ne!(sealed, seal.seal(PEM).unwrap(), "each has a salt of its own");
        assert_eq!(opened(&sealed, Some(&seal)).as_deref(), Ok(PEM));
        assert_eq!(opened(PEM, Some(&seal)).as_deref(), Ok(PEM));
        assert_eq!(opened(&sealed, None), Err(UnsealError::KeyMissing));
        assert_eq!(opened(&sealed, Some(&seal_of(2))), Err(UnsealError::KeyWrong));
    }

    #[test]
    fn corruption_or_truncation_of_a_sealed_key_is_detected() {
        let seal = seal_of(1);
        let sealed = seal.seal(PEM).unwrap();
        let begin = format!("{NAME} {VERSION} ");
        for at in 0..sealed.len() - 1 {
            let mut bytes = sealed.clone().into_bytes();
            bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(bytes).unwrap();
            // With a damaged marker, the text counts as unsealed and is returned as it is. It then fails to parse as a
            // key.
            let has_its_name = |text: &str| is_sealed(text);
            assert!(opened(&changed, Some(&seal)).is_err() || !has_its_name(&changed), "{at}: {changed}");
            assert!(opened(&sealed[..at], Some(&seal)).is_err() || !has_its_name(&sealed[..at]), "cut at {at}");
        }
        assert_eq!(opened(&begin, Some(&seal)), Err(UnsealError::Damaged));
        assert_eq!(opened(&format!("{NAME} 2 AAAA"), Some(&seal)), Err(UnsealError::Newer("2".to_owned())));
    }
}
