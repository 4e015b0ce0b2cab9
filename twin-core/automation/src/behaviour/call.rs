//! Calls: causes whose caller waits for the turn's reply. A call is queued in memory, so only its result is committed.
//!
//! Retrying is the caller's job, so a call needs only one commit, and a read-only call needs no commit. The caller must
//! flag its retries: a node cannot distinguish a delayed first attempt from a new call, and storing the response to
//! every read-only call would turn reads into writes.

use serde::{Deserialize, Serialize};
use twin_core::behaviour_call::CallResponse;
use twin_core::ids::{DefinitionName, IdempotencyKey};
use twin_core::json::to_compact;
use twin_core::once::RequestFingerprint;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::rules::check_payload_within;
use twin_core::value::Value;

use crate::limits::{KEPT_CALL_OVERHEAD_BYTES, MAIL_PAYLOAD_BYTES_MAX};

/// The kinds of caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallerKind {
    /// An admin token or a store's token.
    Token,
    /// A person's session.
    Person,
    /// A gateway of the twin's site, or a program on it.
    Gateway,
}

impl CallerKind {
    pub(crate) const ALL: [Self; 3] = [Self::Token, Self::Person, Self::Gateway];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Person => "person",
            Self::Gateway => "gateway",
        }
    }
}

/// A call of a twin's behaviour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Call {
    /// The call's name.
    pub name: DefinitionName,
    /// The payload as JSON text.
    pub payload: String,
    /// The authenticated caller's kind and name.
    pub caller: (CallerKind, String),
    /// The idempotency key.
    pub key: Option<IdempotencyKey>,
    /// Whether an earlier attempt may still be in flight. If so, the response is stored even if the call has no effect,
    /// so that a delayed earlier attempt cannot contradict this response.
    pub is_retry: bool,
}

record! {
    /// The stored response to a call with an idempotency key.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct KeptCall {
        pub(crate) key: IdempotencyKey,
        pub(crate) fingerprint: RequestFingerprint,
        pub(crate) response: CallResponse,
    }
}

impl Call {
    /// Creates a call without a key.
    ///
    /// # Errors
    /// The payload is too large, or breaks a document rule.
    pub fn new(name: DefinitionName, payload: &Value, caller: (CallerKind, String)) -> Result<Self, Refusal> {
        check_payload_within(payload, "call", MAIL_PAYLOAD_BYTES_MAX)?;
        Ok(Self { name, payload: to_compact(payload), caller, key: None, is_retry: false })
    }

    /// Sets the idempotency key, and [`Self::is_retry`].
    pub fn with_key(self, key: Option<IdempotencyKey>, is_retry: bool) -> Self {
        Self { key, is_retry, ..self }
    }

    /// The key and fingerprint under which the response must be kept, if any.
    pub(crate) fn key_to_keep(&self, has_effect: bool) -> Option<(IdempotencyKey, RequestFingerprint)> {
        Some((self.key.clone().filter(|_| has_effect || self.is_retry)?, self.fingerprint()))
    }

    /// FNV-1a hash of the caller, name and payload. Fingerprints are persisted, and only need to distinguish calls that
    /// use the same key on the same twin.
    fn fingerprint(&self) -> RequestFingerprint {
        let parts = [self.caller.0.name(), &self.caller.1, self.name.as_str(), &self.payload];
        let bytes = parts.into_iter().flat_map(|part| part.bytes().chain([0xff]));
        let hash = bytes.fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d_u128, |hash, byte| {
            (hash ^ u128::from(byte)).wrapping_mul(1 << 88 | 0x13b)
        });
        RequestFingerprint((hash >> 64) as u64, hash as u64)
    }
}

impl KeptCall {
    /// The idempotency key.
    pub const fn key(&self) -> &IdempotencyKey {
        &self.key
    }

    /// Returns the stored response for a repeated call with the same idempotency key.
    ///
    /// # Errors
    /// The key was used for another call, or by another caller.
    pub fn replay(&self, call: &Call) -> Result<CallResponse, Refusal> {
        if self.fingerprint != call.fingerprint() {
            return Err(Refusal::KeyReused { key: self.key.to_string(), used_for: "a call of this twin".to_owned() });
        }
        Ok(self.response.clone())
    }

    /// The number of bytes that count against a twin's budget for stored call responses.
    pub(crate) fn bytes(&self) -> usize {
        let text = match &self.response {
            CallResponse::Reply(text) | CallResponse::Failed(text) | CallResponse::NotCallable(text) => text.len(),
            CallResponse::Refused { code, message } => code.len() + message.len(),
            CallResponse::TimedOut => 0,
        };
        KEPT_CALL_OVERHEAD_BYTES + self.key.as_str().len() + text
    }
}
