//! The outbox's on-disk format. There is one table per kind of key. Rows are records, whose format evolves only by
//! appending fields.
//!
//! A file of format 3 is upgraded when it is first opened. Format 4 adds message timestamps; the times of messages
//! written in format 3 count as approximate.

use redb::TableDefinition;
use serde::{Deserialize, Serialize};
use twin_core::ids::TwinId;
use twin_core::numbers::{AttachmentNo, Boot, OutboxId, Seq, Stay, WallTime};
use twin_core::record;

use crate::outbox::dictionary::DictionaryLengthNeeded;

/// `outbox` -> [`OutboxMeta`], `flash` -> [`FlashRow`], `dead_letters` -> [`DeadLettersRow`], `boots` ->
/// [`MachineBootsRow`].
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// Key of the chunk's first message -> the row of messages that were appended together. Keys increase in append order.
/// See [`crate::outbox::row`].
pub(crate) const CHUNKS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("chunks");
/// Key of a chunk -> [`MessageOutcomesRow`], the outcomes of its individual messages.
pub(crate) const NOTES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("notes");
/// Dictionary index of a path, as used in message bodies -> the path's keys.
pub(crate) const PATHS: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("paths");
/// Twin id -> [`TwinRow`].
pub(crate) const TWINS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("twins");
/// Name of a source -> position.
pub(crate) const POSITIONS: TableDefinition<'_, &str, u64> = TableDefinition::new("positions");
/// Dead letter key, increasing in order of refusal -> [`crate::outbox::dead_letters::DeadLetter`], followed by its
/// [`Measurement`].
pub(crate) const DEAD_LETTERS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("dead_letters");

/// Key of the [`OutboxMeta`] in [`META`].
pub(crate) const META_KEY: &str = "outbox";
/// Key of the [`FlashRow`] in [`META`].
pub(crate) const FLASH_KEY: &str = "flash";
/// Key of the [`DeadLettersRow`] in [`META`].
pub(crate) const DEAD_LETTERS_KEY: &str = "dead_letters";
/// Key of the [`MachineBootsRow`] in [`META`].
pub(crate) const BOOTS_KEY: &str = "boots";
/// The current format version.
pub(crate) const FORMAT_VERSION: u32 = 4;
/// The oldest supported format version. Opening upgrades such a file without rewriting its messages, since later
/// versions only add content.
pub(crate) const FORMAT_VERSION_MIN: u32 = 3;

record! {
    /// The outbox's format, identity and boot number.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct OutboxMeta {
        /// The [`FORMAT_VERSION`] that wrote the outbox.
        pub(crate) format: u32,
        /// The outbox's random identity.
        pub(crate) outbox: OutboxId,
        /// Number of times that the outbox was opened.
        pub(crate) boot: u64,
        /// The number of dead letters evicted so far. Used only if the file has no [`DeadLettersRow`].
        pub(crate) dead_letters_dropped: u64 = 0,
    }
}

record! {
    /// A lower bound on the remaining flash budget.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct FlashRow {
        /// The remaining budget in bytes; negative if it was overdrawn.
        pub(crate) left_bytes: i64,
    }
}

record! {
    /// Dead letter counters, which persist after the dead letters themselves are removed.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct DeadLettersRow {
        /// The number of dead letters dropped to make room.
        pub(crate) dropped: u64,
        /// The key of the next dead letter. All lower keys have been used.
        pub(crate) next_key: u64,
    }
}

record! {
    /// A stored message's twin, sequence numbers, class and time. The body follows the header in the row.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct OutboxMessageHeader {
        /// The twin that the message is for.
        pub(crate) twin: TwinId,
        /// The `Stay` during which the message was stamped. For an event, only the `boot` part is meaningful.
        pub(crate) stay: Stay,
        /// The first sequence number that the message covers.
        pub(crate) first: Seq,
        /// The number of further sequence numbers covered, after `first`.
        pub(crate) more: u64,
        /// State, event or alarm.
        pub(crate) class: Class,
        /// The number of dictionary paths needed to decode the body.
        pub(crate) paths: DictionaryLengthNeeded,
        /// The machine's uptime when the message was appended, in milliseconds.
        pub(crate) uptime_ms: u64 = 0,
        /// The message's origin and application-supplied time. Not stored if it is the default, as for most messages.
        pub(crate) detail: MeasurementDetail = MeasurementDetail::default(),
    }
}

record! {
    /// Details of a message's time and origin. The default describes a reading that the device has just sent.
    #[derive(Clone, Copy, Debug, Default, PartialEq)]
    pub(crate) struct MeasurementDetail {
        /// The code of the [`ReportOrigin`](twin_core::provenance::ReportOrigin).
        pub(crate) origin: u8,
        /// The time of measurement supplied by the application.
        pub(crate) given: Option<WallTime>,
        /// Whether earlier reports were merged into this report.
        pub(crate) is_merged: bool,
        /// For a replayed dead letter, the gateway run in which `uptime_ms` was recorded. `None` means the run given by
        /// the message's `stay.boot`.
        pub(crate) run: Option<Boot>,
    }
}

record! {
    /// The time and the origin of a message.
    #[derive(Clone, Copy, Debug, Default, PartialEq)]
    pub(crate) struct Measurement {
        /// See [`OutboxMessageHeader::uptime_ms`].
        pub(crate) uptime_ms: u64,
        pub(crate) detail: MeasurementDetail,
    }
}

record! {
    /// The machine boots needed to convert the uptimes of stored messages to times, oldest first.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct MachineBootsRow {
        pub(crate) boots: Vec<MachineBoot>,
    }
}

record! {
    /// One boot of the machine, which spans one or more runs of the gateway. Its start is the time at which its uptime
    /// was zero.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct MachineBoot {
        /// The operating system's boot id. `None` if the system provides none; each run of the gateway then counts as a
        /// separate machine boot.
        pub(crate) id: Option<String>,
        /// The outbox's boot number in the gateway's first run within this machine boot.
        pub(crate) first_run: Boot,
        /// The uptime at the start of the first run, in milliseconds.
        pub(crate) first_ms: u64,
        /// The latest uptime recorded during this machine boot, in milliseconds.
        pub(crate) last_ms: u64,
        /// The boot's start time according to the machine's wall clock, as of the clock's last adjustment.
        pub(crate) wall_start: WallTime,
        /// Whether a time server has set the wall clock.
        pub(crate) is_synchronised: bool,
        /// The boot's start time according to the cluster's clock; `None` if no node has sent its time during this
        /// boot.
        pub(crate) cluster_start: Option<WallTime>,
    }
}

record! {
    /// A chunk's note: the outcomes of individual messages while the chunk's row still exists. Messages are identified
    /// by their index in the chunk.
    #[derive(Clone, Debug, PartialEq, Default)]
    pub(crate) struct MessageOutcomesRow {
        /// Indexes of the settled messages: acked, merged into another, or turned into dead letters.
        pub(crate) gone: Vec<u32>,
        /// Indexes of the messages whose content became a dead letter, each with its refusal code. A placeholder that
        /// declares their sequence numbers lost is sent instead.
        pub(crate) lost: Vec<(u32, String)> = Vec::new(),
    }
}

record! {
    /// The state of a device that must survive a restart.
    #[derive(Clone, Debug, PartialEq, Default)]
    pub(crate) struct TwinRow {
        /// The number of this gateway's last attachment of the device. A stored row may instead hold another gateway's
        /// attachment number.
        pub(crate) saw: AttachmentNo,
        /// This gateway's last attached `Stay`, and its attachment number.
        pub(crate) attached: Option<(Stay, AttachmentNo)> = None,
        /// All state messages and alarms up to this `Stay` are settled, even if chunks still contain them.
        pub(crate) done: Stay = Stay::default(),
        /// All events up to this boot are settled.
        pub(crate) done_events: Boot = Boot::new(0),
    }
}

/// The class of a message. Each class has its own sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Class {
    /// Reports, and acknowledgements and rejections of desired state.
    #[serde(rename = "s")]
    State,
    /// Events.
    #[serde(rename = "e")]
    Event,
    /// Alarms.
    #[serde(rename = "a")]
    Alarm,
}

/// Encodes a record as a complete table row.
pub(crate) fn encode_record<T: Serialize>(record: &T) -> Vec<u8> {
    rmp_serde::to_vec(record).unwrap_or_else(|error| unreachable!("a record always encodes: {error}"))
}
