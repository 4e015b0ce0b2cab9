//! Idempotency keys, by which a node recognizes a retried write.

use std::hash::{BuildHasher as _, RandomState};

/// The idempotency key of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Key {
    /// Generates a new key for each call, and reuses it for the call's retries. A twin remembers up to eight keys for
    /// five minutes; if all eight slots are in use, the write is sent without a key, as with [`Key::None`].
    #[default]
    Generated,
    /// A key chosen by the caller, of 1 to 64 visible ASCII characters, for writes that are retried after the caller
    /// restarts. Always sent.
    Given(String),
    /// No key. The write is not retried if it may have taken effect.
    None,
}

/// Whether a request may be sent again after it may have taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RetrySafety {
    /// The request changes nothing.
    Reads,
    /// Applying the request twice is harmless.
    Repeatable,
    /// The node recognizes a retry by this idempotency key.
    Keyed { key: String, is_generated: bool },
    /// A retry could apply the request twice.
    Unsafe,
}

impl RetrySafety {
    /// The idempotency key to send.
    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            Self::Keyed { key, .. } => Some(key),
            _ => None,
        }
    }
}

impl From<&Key> for RetrySafety {
    fn from(key: &Key) -> Self {
        match key {
            Key::Generated => Self::Keyed { key: format!("{:016x}{:016x}", random(), random()), is_generated: true },
            Key::Given(key) => Self::Keyed { key: key.clone(), is_generated: false },
            Key::None => Self::Unsafe,
        }
    }
}

/// Returns a random number that is not suitable for secrets. Relies on the standard library, which seeds its hashers
/// from the OS and gives each a different key.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(0_u8)
}
