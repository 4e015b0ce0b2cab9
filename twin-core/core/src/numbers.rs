//! Versions, counters and times. Each has its own type, so that they cannot be mixed up.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $inner:ty) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name($inner);

        impl $name {
            /// Wraps a raw number.
            pub const fn new(raw: $inner) -> Self {
                Self(raw)
            }

            /// The raw number.
            pub const fn get(self) -> $inner {
                self.0
            }

            /// The number after this one.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number!(
    /// The `$version` of a section. Starts at 1 (or just above the [`Floor`]) and increases by exactly 1 per effective
    /// change. A restore makes it jump ahead. 0 means that no version is known.
    Version,
    u64
);
number!(
    /// Distinguishes twins created under the same id, so that a recreated twin never receives the deleted twin's state.
    Incarnation,
    u64
);
number!(
    /// The number of a committed attachment. Numbers increase per twin, and the highest identifies the current
    /// attachment. 0 means no attachment.
    AttachmentNo,
    u64
);
number!(
    /// A gapless sequence number, starting at 1. Messages are numbered per `Stay` and class; events per outbox, boot
    /// and twin.
    Seq,
    u64
);
number!(
    /// The number of times that a gateway has opened its outbox. Starts at 1.
    Boot,
    u64
);
number!(
    /// Sequence number of a direct method call, increasing per twin.
    CallNo,
    u64
);
number!(
    /// Number of an alarm, which increases by one with each alarm that the twin records.
    AlarmNo,
    u64
);
number!(
    /// The number above which all counters of a new twin start. Deleting a twin raises the floor of the slot that its
    /// id hashes to, so that a recreated twin reuses no number.
    Floor,
    u64
);
number!(
    /// A counter that orders multi-twin changes by when they started.
    ChangeOrder,
    u64
);
number!(
    /// The id of a cell: a Raft group that stores the twins of some sites. The first cell is 1; 0 is the id of the
    /// former separate directory group.
    CellId,
    u32
);
number!(
    /// Wall-clock time in milliseconds since the Unix epoch. The clock may jump, so it never decides the order of
    /// changes.
    WallTime,
    i64
);

impl WallTime {
    /// Adds a duration, saturating at the maximum time.
    pub fn plus(self, by: Duration) -> Self {
        Self::new(self.get().saturating_add(i64::try_from(by.as_millis()).unwrap_or(i64::MAX)))
    }

    /// Subtracts milliseconds, saturating at 1970.
    #[must_use]
    pub fn minus_ms(self, ms: u64) -> Self {
        Self::new(self.get().saturating_sub_unsigned(ms).max(0))
    }
}

/// A period during which a gateway serves one device. Identified by the gateway's boot number and a counter within that
/// boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stay {
    /// The boot in which the stay was opened.
    pub boot: Boot,
    /// Counts the gateway's `Stay`s for this twin within the boot. Starts at 1.
    pub counter: u32,
}

/// The identity of an outbox file: 16 random bytes, generated when the file is created.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutboxId(pub [u8; 16]);

// Serialized as binary rather than as an array of integers, to save space: the mark in every hot row contains two
// outbox ids.
impl Serialize for OutboxId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for OutboxId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OutboxIdVisitor;
        impl serde::de::Visitor<'_> for OutboxIdVisitor {
            type Value = OutboxId;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an outbox id of 16 bytes")
            }
            fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<OutboxId, E> {
                bytes.try_into().map(OutboxId).map_err(|_| E::invalid_length(bytes.len(), &self))
            }
        }
        deserializer.deserialize_bytes(OutboxIdVisitor)
    }
}

impl fmt::Debug for OutboxId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OutboxId({:032x})", u128::from_be_bytes(self.0))
    }
}

/// A fencing token for the leader that owns a twin. Tokens compare by site epoch, then lineage, then Raft term.
/// Receivers refuse a leader whose token is lower than the highest that they have seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OwnerOrder {
    /// Increases with each move of the site.
    pub site_epoch: u64,
    /// Increases with each recovery by an operator.
    pub lineage: u64,
    /// Raft term of the cell's leader.
    pub term: u64,
}

/// Identifies the monotonic clock of one process by the Raft group and term in which that process was leader.
///
/// **Invariant:** all three fields are needed. Each group counts its own terms, and a recovered group restarts the
/// count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerClock {
    /// The Raft group.
    pub cell: CellId,
    /// The group's lineage, which increases with each recovery by an operator.
    pub lineage: u64,
    /// The term.
    pub term: u64,
}
