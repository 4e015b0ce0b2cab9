//! Batches of sequence-numbered messages, with twin ids and property paths interned.
//!
//! Each stream has its own two intern tables, one of twin ids and one of property paths. A batch first appends its new
//! entries to the tables, in order, and then refers to entries by index. `reset` empties both tables before appending;
//! a sender must reset before a table exceeds its limit in [`crate::limits`].
//!
//! A batch's ack lists only refusals, so it usually takes a few bytes.

use serde::{Deserialize, Serialize};
use twin_core::alarm::Alarm;
use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, Seq, Stay, Version};
use twin_core::path::Path;
use twin_core::provenance::Provenance;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

record! {
    /// Gateway to node: a batch on the state stream, or a batch of alarms on the alarm stream.
    #[derive(Clone, Debug, PartialEq)]
    pub struct StateBatch {
        /// Batch number, incremented for each batch on the stream. The ack echoes it.
        pub batch: u64,
        /// Whether to clear both intern tables before adding this batch's entries.
        pub reset: bool,
        /// Twin ids to append to the stream's intern table.
        pub twins: Vec<TwinId>,
        /// Paths to append to the stream's intern table.
        pub paths: Vec<Path>,
        /// The messages, at most [`crate::limits::BATCH_MESSAGES_MAX`].
        pub messages: Vec<StateMessage>,
        /// Trace context of the batch, if it is sampled (W3C traceparent).
        pub trace: Option<String> = None,
    }
}

record! {
    /// A state message, which covers the sequence numbers `first..=first + more` of its `Stay` and message class.
    ///
    /// If the message has waited in the gateway, or does not originate from the device itself, its [`Provenance`]
    /// follows these fields on the wire, as for an [`EventMessage`].
    #[derive(Clone, Debug, PartialEq)]
    pub struct StateMessage {
        /// Index into the table of twin ids.
        pub twin: u32,
        /// The `Stay` in which the message's sequence numbers were assigned.
        pub stay: Stay,
        /// The first sequence number that the message covers.
        pub first: Seq,
        /// How many sequence numbers after `first` the message covers; 0 unless messages were coalesced or lost.
        pub more: u64,
        /// The message's content.
        pub body: WireBody,
    }
}

/// Body of a state message. The variants have one-letter names on the wire, because every message carries its variant's
/// name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WireBody {
    /// Path operations on `reported`, each with its index into the table of paths.
    #[serde(rename = "r")]
    Report(Vec<(u32, WireOp)>),
    /// See [`twin_core::command::StateBody::DesiredApplied`].
    #[serde(rename = "a")]
    DesiredApplied(Version),
    /// See [`twin_core::command::StateBody::DesiredRejected`]: path index, version, reason.
    #[serde(rename = "x")]
    DesiredRejected(u32, Version, String),
    /// See [`twin_core::command::StateBody::Lost`]. On the alarm stream it stands for lost alarms.
    #[serde(rename = "l")]
    Lost,
    /// An alarm. Allowed only on the alarm stream.
    #[serde(rename = "m")]
    Alarm(Box<Alarm>),
}

/// A path operation without its path, which is interned.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WireOp {
    /// See [`twin_core::op::Op::Set`].
    #[serde(rename = "s")]
    Set(Value),
    /// See [`twin_core::op::Op::Remove`].
    #[serde(rename = "d")]
    Remove,
    /// See [`twin_core::op::Op::Replace`].
    #[serde(rename = "o")]
    Replace(Value),
}

record! {
    /// Gateway to node: a batch of events on the telemetry stream.
    #[derive(Clone, Debug, PartialEq)]
    pub struct EventBatch {
        /// Batch number, incremented for each batch on the stream. The ack echoes it.
        pub batch: u64,
        /// Whether to clear the table of twin ids before adding this batch's entries.
        pub reset: bool,
        /// Twin ids to append to the stream's intern table.
        pub twins: Vec<TwinId>,
        /// The messages, at most [`crate::limits::BATCH_MESSAGES_MAX`].
        pub messages: Vec<EventMessage>,
        /// Trace context of the batch, if it is sampled (W3C traceparent).
        pub trace: Option<String> = None,
    }
}

record! {
    /// A device's event in a batch.
    #[derive(Clone, Debug, PartialEq)]
    pub struct EventMessage {
        /// Index into the table of twin ids.
        pub twin: u32,
        /// The gateway's boot number at the time the event's sequence number was assigned.
        pub boot: Boot,
        /// Sequence number, counted per (outbox, boot, twin).
        pub seq: Seq,
        /// Event name.
        pub name: String,
        /// Payload.
        pub payload: Value,
        /// The event's age in milliseconds, capped at 2^32 - 1. `excess_ms` holds the remainder.
        pub age_ms: u64 = 0,
        /// Bit 0: the age is approximate; bits 1 to 7: the origin's code.
        pub flags: u64 = 0,
        /// The part of the age that does not fit in `age_ms`, in milliseconds.
        pub excess_ms: u64 = 0,
    }
}

impl EventMessage {
    /// Creates an event with an age of zero.
    pub fn new(twin: u32, boot: Boot, seq: Seq, name: String, payload: Value) -> Self {
        Self { twin, boot, seq, name, payload, age_ms: 0, flags: 0, excess_ms: 0 }
    }

    /// The event's age and origin.
    pub fn provenance(&self) -> Provenance {
        super::provenance::from_elements([self.age_ms, self.flags, self.excess_ms])
    }
}

record! {
    /// Node to gateway: acknowledges that all messages of the batch are committed, except those in `refused`. Messages
    /// that were already committed earlier are acknowledged too.
    #[derive(Clone, Debug, PartialEq)]
    pub struct BatchAck {
        /// The number of the batch.
        pub batch: u64,
        /// The refused messages: each one's index in the batch, and the reason.
        pub refused: Vec<(u32, Refusal)>,
        /// The stream's total credit, see [`crate::credit`]. 0 if the session does not use credit.
        pub credit: u64 = 0,
    }
}
