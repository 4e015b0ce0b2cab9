//! Changes with an idempotency key, which take effect once however often they are sent.
//!
//! The twin stores the key, a fingerprint of the request and the outcome in its head row, in the same log entry as the
//! change, so both survive a failure or neither does. A retry is answered from that record. Like any read, it waits for
//! the in-flight changes that it depends on. A refused request had no effect and is not recorded, so its retry is
//! evaluated again.
//!
//! **Retention.** A twin stores [`IDEMPOTENCY_KEYS_MAX`](crate::limits::IDEMPOTENCY_KEYS_MAX) keys for changes, and the
//! same number for method calls. A new key evicts the oldest key of its kind, but only if that key has been stored for
//! [`IDEMPOTENCY_KEPT_MIN`](crate::limits::IDEMPOTENCY_KEPT_MIN). Until then the new request is refused with a retry
//! delay.
//!
//! Ages do not use the wall clock. A record names the owner (the cell's leader) that created it, and the time by that
//! owner's monotonic clock. The same owner can compute the exact age. A later owner knows only that the record predates
//! its own leadership, and counts the age from the start of that leadership. So a restart or a move can extend a key's
//! retention, but never shorten it. The grain does not count the age: its count would restart with each activation, so
//! a client whose retry activates the grain would never see a key expire.
//!
//! **Method calls** are recorded with their call number when they are opened, before they are sent. The device's answer
//! is added when they are closed. A retry is answered from the record, and never causes a second call. A call that
//! reached no device frees its key.
//!
//! **Incarnations.** The records belong to one incarnation of the twin, and are deleted with it; no tombstone keeps
//! them. If the twin was recreated, a retry changes the new incarnation, and if it was deleted, a retried PUT recreates
//! it. A client can prevent this with `If-Match`, since etags are never reused. A delete takes no key for the same
//! reason: the key would have to be stored in the twin that it deletes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::command::TwinCommand;
use crate::document::TwinDocument;
use crate::ids::IdempotencyKey;
use crate::json::{JsonText, to_compact};
use crate::numbers::{CallNo, Incarnation, OwnerClock, Version};
use crate::payload::Payload;
use crate::record;
use crate::value::Value;

/// A 128-bit hash of a request's operation and precondition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFingerprint(pub u64, pub u64);

/// A change with an idempotency key.
#[derive(Clone, Debug, PartialEq)]
pub struct IdempotentChange {
    /// The key.
    pub key: IdempotencyKey,
    /// Fingerprint of the change.
    pub fingerprint: RequestFingerprint,
    /// The command to run: [`TwinCommand::Put`], [`TwinCommand::PutBriefly`], [`TwinCommand::Steer`],
    /// [`TwinCommand::SteerBriefly`] or [`TwinCommand::CallMethod`].
    pub change: TwinCommand,
}

/// The outcome of an idempotent change, as recorded when the change was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotentOutcome {
    /// The change created the twin.
    pub created: bool,
    /// Version of the whole twin after the change.
    pub version: u64,
    /// Version of `desired` after the change.
    pub desired_version: Version,
    /// The etag of `tags` and `desired` after the change, without quotes.
    pub steering_etag: String,
}

/// The answer to an idempotent change. Retries get the same `outcome`, but the current `document`.
#[derive(Clone, Debug, PartialEq)]
pub struct IdempotentAnswer {
    /// The change was carried out earlier, and this request had no effect.
    pub replayed: bool,
    /// The outcome of the change.
    pub outcome: IdempotentOutcome,
    /// The twin's current document; `None` for a [`TwinCommand::PutBriefly`] or [`TwinCommand::SteerBriefly`].
    pub document: Option<Box<TwinDocument>>,
}

/// A reading of the monotonic clock of the twin's owner (the cell's leader).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnerTime {
    /// The owner (the cell's leader) whose monotonic clock `begun` and `now` refer to.
    pub owner: OwnerClock,
    /// The time at which this owner's exclusive ownership of the twin began, by its clock.
    pub begun: Duration,
    /// The current time, by the owner's clock.
    pub now: Duration,
}

impl OwnerTime {
    /// A lower bound on the age of a record that `owner` created at `made_at_ms` by its own clock.
    pub(crate) fn age_of(self, owner: OwnerClock, made_at_ms: u64) -> Duration {
        let since = if owner == self.owner { Duration::from_millis(made_at_ms) } else { self.begun };
        self.now.saturating_sub(since)
    }
}

/// Answer of a device to a method call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredAnswer", into = "StoredAnswer")]
pub struct CallAnswer {
    /// The status code that the device chose, usually HTTP-like.
    pub status: i32,
    /// Payload of the answer.
    pub payload: Payload,
    /// The payload was too large to store, so `payload` is null.
    pub is_cut: bool,
}

record! {
    /// The stored form of a [`CallAnswer`].
    #[derive(Clone, Debug, PartialEq)]
    struct StoredAnswer {
        /// The status as a `u16`. [`STATUS_UNKNOWN`] if the real status does
        /// not fit.
        status: u16,
        /// The payload; null if it cannot be represented as a `Value`.
        payload: Value,
        is_cut: bool = false,
        /// The true status, where it differs from `status`.
        signed_status: Option<i32> = None,
        /// The payload's text as the device wrote it, if serialising `payload` would give different text.
        text: Option<String> = None,
    }
}

/// The stored `u16` for an answer whose real status does not fit into `u16`.
const STATUS_UNKNOWN: u16 = 500;

impl From<CallAnswer> for StoredAnswer {
    fn from(CallAnswer { status, payload, is_cut }: CallAnswer) -> Self {
        let value = payload.to_value().unwrap_or_default();
        let text = match payload {
            Payload::Text(text) if text.as_str() != to_compact(&value) => Some(text.as_str().to_owned()),
            _ => None,
        };
        let (before, signed_status) = match u16::try_from(status) {
            Ok(status) => (status, None),
            Err(_) => (STATUS_UNKNOWN, Some(status)),
        };
        Self { status: before, payload: value, is_cut, signed_status, text }
    }
}

impl From<StoredAnswer> for CallAnswer {
    fn from(StoredAnswer { status, payload, is_cut, signed_status, text }: StoredAnswer) -> Self {
        let text = text.and_then(|text| JsonText::parse(text.as_bytes(), "answer").ok());
        let payload = text.map_or(Payload::Value(payload), Payload::Text);
        Self { status: signed_status.unwrap_or(status.into()), payload, is_cut }
    }
}

record! {
    /// A method call that had an idempotency key.
    #[derive(Clone, Debug, PartialEq)]
    pub struct IdempotentCall {
        /// The call's number.
        pub call: CallNo,
        /// The device's answer, once it is known.
        pub answer: Option<CallAnswer> = None,
    }
}

record! {
    /// The stored record of a request with an idempotency key.
    #[derive(Clone, Debug, PartialEq)]
    pub struct KeyRecord {
        /// The key.
        pub key: IdempotencyKey,
        /// Fingerprint of the change.
        pub fingerprint: RequestFingerprint,
        /// The change created the twin.
        pub created: bool,
        /// Version of the whole twin after the change.
        pub version: u64,
        /// Version of `tags` after the change.
        pub tags_version: Version,
        /// Version of `desired` after the change.
        pub desired_version: Version,
        /// The owner (the cell's leader) whose monotonic clock `made_at_ms` refers to. In records written up to release
        /// 0.1, cell and lineage are always 1.
        pub owner: OwnerClock,
        /// Time at which the record was created, in milliseconds of the owner's monotonic clock.
        pub made_at_ms: u64,
        /// The method call, if the key was used for one.
        pub call: Option<IdempotentCall> = None,
    }
}

impl KeyRecord {
    /// A lower bound on the record's age.
    pub(crate) fn age(&self, time: OwnerTime) -> Duration {
        time.age_of(self.owner, self.made_at_ms)
    }

    pub(crate) fn outcome(&self, incarnation: Incarnation) -> IdempotentOutcome {
        let Self { created, version, tags_version, desired_version, .. } = *self;
        let steering_etag = format!("{incarnation}-{tags_version}-{desired_version}");
        IdempotentOutcome { created, version, desired_version, steering_etag }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::numbers::{CellId, OwnerOrder};
    use crate::rows::{RowKind, decode, encode};

    record! {
        /// The layout of `StoredAnswer` in releases that support only `u16` status codes.
        #[derive(Debug, PartialEq)]
        struct Before { status: u16, payload: Value, is_cut: bool = false }
    }

    #[test]
    fn a_call_status_outside_u16_round_trips_and_is_stored_as_500() {
        for (status, read_before) in [(200, 200), (-1, 500), (i32::MAX, 500)] {
            let answer = CallAnswer { status, payload: "x".into(), is_cut: false };
            let bytes = rmp_serde::to_vec(&answer).unwrap();
            assert_eq!(rmp_serde::from_slice::<CallAnswer>(&bytes).unwrap(), answer);
            let before = Before { status: read_before, payload: "x".into(), is_cut: false };
            assert_eq!(rmp_serde::from_slice::<Before>(&bytes).unwrap(), before);
        }
        let bytes = rmp_serde::to_vec(&Before { status: 207, payload: Value::Null, is_cut: true }).unwrap();
        let answer = CallAnswer { status: 207, payload: Value::Null.into(), is_cut: true };
        assert_eq!(rmp_serde::from_slice::<CallAnswer>(&bytes).unwrap(), answer);
    }

    #[test]
    fn a_stored_owner_order_decodes_as_an_owner_clock() {
        let row = encode(&OwnerOrder { site_epoch: 1, lineage: 1, term: 7 });
        let clock: OwnerClock = decode(RowKind::Head, &row).expect("a row of ours");
        assert_eq!(clock, OwnerClock { cell: CellId::new(1), lineage: 1, term: 7 });
    }

    #[test]
    fn a_call_answers_json_text_is_stored_verbatim() {
        for text in [r#"{"b":1.10,"a":1,"a":2}"#, "12345678901234567890", "[1,2]"] {
            let payload = Payload::Text(JsonText::parse(text.as_bytes(), "test").unwrap());
            let bytes = rmp_serde::to_vec(&CallAnswer { status: 200, payload, is_cut: false }).unwrap();
            assert_eq!(rmp_serde::from_slice::<CallAnswer>(&bytes).unwrap().payload.to_text(), text);
            assert!(rmp_serde::from_slice::<Before>(&bytes).is_ok());
        }
    }
}
