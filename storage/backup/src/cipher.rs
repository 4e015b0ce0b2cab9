//! Encryption of a sealed backup's frames.
//!
//! Every frame after the manifest is sealed with AES-256-GCM, under a key that the writer derives from a random salt
//! for this backup alone. The nonce is the frame's index, so nonces never repeat, and frames cannot be reordered,
//! removed or inserted.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::BackupFrameKind;

/// Length of a backup's key, in bytes.
pub const KEY_BYTES: usize = 32;
/// Bytes of the salt from which a sealed backup's key is derived.
pub const SALT_BYTES: usize = 32;
/// The purpose label that is used in deriving a backup's key.
pub const SEAL_PURPOSE: &str = "backup";

/// Parses a salt from its hexadecimal form in the manifest.
pub fn parse_salt(text: &str) -> Option<Vec<u8>> {
    if text.len() != 2 * SALT_BYTES || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    (0..SALT_BYTES).map(|at| u8::from_str_radix(&text[2 * at..2 * at + 2], 16).ok()).collect()
}

pub(crate) struct BackupCipher(LessSafeKey);

impl BackupCipher {
    pub(crate) fn new(key: &[u8; KEY_BYTES]) -> Self {
        match UnboundKey::new(&AES_256_GCM, key) {
            Ok(key) => Self(LessSafeKey::new(key)),
            Err(_) => unreachable!("AES-256 has keys of 32 bytes"),
        }
    }

    pub(crate) fn seal(&self, kind: BackupFrameKind, place: u64, payload: &mut Vec<u8>) {
        if self.0.seal_in_place_append_tag(nonce(place), Aad::from([kind as u8]), payload).is_err() {
            unreachable!("frames are far shorter than 64 GiB");
        }
    }

    /// Decrypts a frame's payload. Returns `None` if the key is wrong or the frame was altered.
    pub(crate) fn open(&self, kind: BackupFrameKind, place: u64, mut payload: Vec<u8>) -> Option<Vec<u8>> {
        let length = self.0.open_in_place(nonce(place), Aad::from([kind as u8]), &mut payload).ok()?.len();
        payload.truncate(length);
        Some(payload)
    }
}

fn nonce(place: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&place.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}
