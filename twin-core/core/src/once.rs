//! Changes with an idempotency key, which take effect once however often they are sent.
//!
//! The twin remembers the key, a fingerprint of the request and the outcome in the row of its head, in the same entry as the
//! change: whatever survives, both do. A repeat is answered from there and is a read: it waits for what it rests on like any other.
//! What was refused is not remembered, since it had no effect; it is looked at anew.
//!
//! **How long.** A twin remembers [`IDEMPOTENCY_KEYS_MAX`](crate::limits::IDEMPOTENCY_KEYS_MAX) keys of changes and as many of method
//! calls. Where another of its kind needs the room the oldest goes, but only once it was remembered for [`IDEMPOTENCY_KEPT_MIN`](crate::limits::IDEMPOTENCY_KEPT_MIN); before that the new
//! change is refused with a time to come again. No wall clock is asked: a record says which owner made it and when by that owner's
//! monotonic clock. The same owner subtracts; another one knows only that the record is older than its own rule, and counts from
//! there. So a restart or a move makes a key live longer and never shorter; and grains, which come and go, have no part in it (an age
//! counted by the grain would begin anew with each activation, and a client that comes back only at that time would find
//! every key young again, for ever).
//!
//! **Method calls** are remembered when they are opened, which is before they are sent, with their number, and again with the device's
//! answer when they are closed: a repeat gets what is known and is never a second call. A call that reached no device frees its key.
//!
//! **Lives.** The records belong to a life of the id and end with it: no tombstone keeps them. A repeat that meets a later life is a
//! change of that life, and a repeated PUT that meets none makes one. A client that must not let that happen adds `If-Match`, whose etags
//! never come again; a delete takes no key for the same reason, as it would have to be remembered by what it deletes.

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

/// 128 bits of a hash of the request: of what it is to do, and under which condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFingerprint(pub u64, pub u64);

/// A change with a key.
#[derive(Clone, Debug, PartialEq)]
pub struct IdempotentChange {
    /// The key.
    pub key: IdempotencyKey,
    /// Fingerprint of the change.
    pub fingerprint: RequestFingerprint,
    /// [`TwinCommand::Put`], [`TwinCommand::Steer`], [`TwinCommand::SteerBriefly`] or [`TwinCommand::CallMethod`].
    pub change: TwinCommand,
}

/// The outcome of an idempotent change at the time when it was carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotentOutcome {
    /// The change created the twin.
    pub created: bool,
    /// Version of the whole twin after the change.
    pub version: u64,
    /// Version of `desired` after the change.
    pub desired_version: Version,
    /// The steering etag after the change, without quotes.
    pub steering_etag: String,
}

/// The answer, the same each time but for what the twin is by now.
#[derive(Clone, Debug, PartialEq)]
pub struct IdempotentAnswer {
    /// The change was carried out earlier, and this request had no effect.
    pub replayed: bool,
    /// The outcome of the change.
    pub outcome: IdempotentOutcome,
    /// The twin as it is now; not for a [`TwinCommand::SteerBriefly`].
    pub document: Option<Box<TwinDocument>>,
}

/// A reading of the owner's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnerTime {
    /// The owner whose clock these times are of.
    pub owner: OwnerClock,
    /// The time since which nobody else owns the twin, by the owner's clock.
    pub begun: Duration,
    /// The current time, by the owner's clock.
    pub now: Duration,
}

impl OwnerTime {
    /// The minimum age of a record that an owner made at `made_at_ms` of its clock.
    pub(crate) fn age_of(self, owner: OwnerClock, made_at_ms: u64) -> Duration {
        let since = if owner == self.owner { Duration::from_millis(made_at_ms) } else { self.begun };
        self.now.saturating_sub(since)
    }
}

/// Answer of a device to a method call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredAnswer", into = "StoredAnswer")]
pub struct CallAnswer {
    /// The device's own, mostly HTTP-like.
    pub status: i32,
    /// Payload of the answer.
    pub payload: Payload,
    /// The payload was larger than what is kept, and is null here.
    pub is_cut: bool,
}

record! {
    /// A [`CallAnswer`] in a row.
    #[derive(Clone, Debug, PartialEq)]
    struct StoredAnswer {
        /// The status for earlier releases, which know no others: [`STATUS_UNKNOWN`] in place of one that does not fit.
        status: u16,
        /// The payload; null where no value stands for it.
        payload: Value,
        is_cut: bool = false,
        /// The true status, where it differs from `status`.
        signed_status: Option<i32> = None,
        /// The payload as the device wrote it, where its value would be written otherwise.
        text: Option<String> = None,
    }
}

/// Status that an earlier release shows of an answer whose status it cannot read.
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
    /// A method call that had a key.
    #[derive(Clone, Debug, PartialEq)]
    pub struct IdempotentCall {
        /// The call's number.
        pub call: CallNo,
        /// The device's answer, once it is known.
        pub answer: Option<CallAnswer> = None,
    }
}

record! {
    /// A change that had a key, as it is remembered.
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
        /// Owner whose clock says when the record was made. Up to release 0.1 cell and lineage are always 1.
        pub owner: OwnerClock,
        /// Time at which the record was made, in milliseconds.
        pub made_at_ms: u64,
        /// The method call, if the key was used for one.
        pub call: Option<IdempotentCall> = None,
    }
}

impl KeyRecord {
    /// The minimum age of the record.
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
        /// As releases before signed statuses read and write it.
        #[derive(Debug, PartialEq)]
        struct Before { status: u16, payload: Value, is_cut: bool = false }
    }

    #[test]
    fn an_answer_with_any_status_is_stored_so_that_earlier_releases_read_it() {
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
    fn a_clock_is_read_from_rows_that_name_an_owner() {
        let row = encode(&OwnerOrder { site_epoch: 1, lineage: 1, term: 7 });
        let clock: OwnerClock = decode(RowKind::Head, &row).expect("a row of ours");
        assert_eq!(clock, OwnerClock { cell: CellId::new(1), lineage: 1, term: 7 });
    }

    #[test]
    fn an_answer_is_stored_as_the_device_wrote_it() {
        for text in [r#"{"b":1.10,"a":1,"a":2}"#, "12345678901234567890", "[1,2]"] {
            let payload = Payload::Text(JsonText::parse(text.as_bytes(), "test").unwrap());
            let bytes = rmp_serde::to_vec(&CallAnswer { status: 200, payload, is_cut: false }).unwrap();
            assert_eq!(rmp_serde::from_slice::<CallAnswer>(&bytes).unwrap().payload.to_text(), text);
            assert!(rmp_serde::from_slice::<Before>(&bytes).is_ok(), "earlier releases read it");
        }
    }
}
