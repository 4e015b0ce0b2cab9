//! The key for encryption at rest.

use std::fmt;

use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Salt};
use ring::hmac;

/// Length of a key, in bytes.
pub const STATE_KEY_BYTES: usize = 32;

/// The text is not a valid key. The error omits the text, which may be a real key with a typo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid key: expected {} hexadecimal digits, as printed by `openssl rand -hex {STATE_KEY_BYTES}`", 2 * STATE_KEY_BYTES)]
pub struct InvalidStateKey;

/// The operator's master key. It encrypts nothing directly: a separate key is derived from it for each opening of a
/// file and for each backup. `Debug` output hides the key.
#[derive(Clone)]
pub struct StateKey([u8; STATE_KEY_BYTES]);

impl fmt::Debug for StateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateKey(..)")
    }
}

/// The HKDF output length for derived keys.
struct DerivedKeyLength;

impl KeyType for DerivedKeyLength {
    fn len(&self) -> usize {
        STATE_KEY_BYTES
    }
}

impl StateKey {
    /// Parses a key from hexadecimal digits, ignoring white space around them.
    pub fn from_text(text: &str) -> Result<Self, InvalidStateKey> {
        let text = text.trim();
        let mut key = [0; STATE_KEY_BYTES];
        if text.len() != 2 * STATE_KEY_BYTES || !text.is_ascii() {
            return Err(InvalidStateKey);
        }
        for (byte, digits) in key.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
            let digits = std::str::from_utf8(digits).map_err(|_| InvalidStateKey)?;
            if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return Err(InvalidStateKey);
            }
            *byte = u8::from_str_radix(digits, 16).map_err(|_| InvalidStateKey)?;
        }
        Ok(Self(key))
    }

    /// Derives a key for one purpose and salt, with HKDF-SHA256.
    pub fn derived(&self, salt: &[u8], purpose: &str) -> [u8; STATE_KEY_BYTES] {
        let mut key = [0; STATE_KEY_BYTES];
        let salt = Salt::new(HKDF_SHA256, salt);
        let info = [purpose.as_bytes()];
        let filled = salt.extract(&self.0).expand(&info, DerivedKeyLength).and_then(|okm| okm.fill(&mut key));
        debug_assert!(filled.is_ok(), "HKDF gives 32 bytes");
        key
    }

    /// Derives the cipher for one opening of one file.
    pub(super) fn cipher(&self, salt: &[u8], purpose: &str) -> LessSafeKey {
        match UnboundKey::new(&AES_256_GCM, &self.derived(salt, purpose)) {
            Ok(key) => LessSafeKey::new(key),
            Err(_) => unreachable!("AES-256 has keys of 32 bytes"),
        }
    }

    /// A check value that identifies the key without revealing it.
    pub(super) fn check(&self) -> [u8; 32] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), b"twinmesh state key check 1");
        std::array::from_fn(|at| tag.as_ref().get(at).copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_key_needs_64_hex_digits_and_debug_output_hides_it() {
        let text = "00112233445566778899aabbccddeeffFFeeddccbbaa99887766554433221100";
        let key = StateKey::from_text(&format!(" {text}\n")).expect("a key");
        assert_eq!(format!("{key:?}"), "StateKey(..)");
        for wrong in
            ["", "00", &text[1..], &format!("{text}0"), &text.replace('0', "x"), &text.replace("00", "+0"), "\u{e9}"]
        {
            assert_eq!(StateKey::from_text(wrong).err(), Some(InvalidStateKey), "{wrong}");
        }
        assert!(!InvalidStateKey.to_string().contains("0011"));
    }

    #[test]
    fn derived_keys_differ_by_salt_and_purpose() {
        let key = StateKey([7; 32]);
        let derived = key.derived(b"salt", "log");
        assert_eq!(derived, key.derived(b"salt", "log"));
        assert_ne!(derived, key.derived(b"salu", "log"));
        assert_ne!(derived, key.derived(b"salt", "state"));
        assert_ne!(derived, StateKey([8; 32]).derived(b"salt", "log"));
    }
}
