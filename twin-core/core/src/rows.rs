//! The rows of a twin: MessagePack records, each prefixed by a format version byte. New fields are appended to a record
//! (see [`record!`](crate::record)); only other kinds of changes need a new format version.

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smallvec::SmallVec;

mod hot;
mod hot_head;

pub use hot::HotRow;

use crate::availability::StoredAvailability;
use crate::aws::ShadowVersions;
use crate::convergence::DesiredRejection;
use crate::ids::{GatewayId, SiteId};
use crate::later_writes::LaterWrites;
use crate::numbers::{CallNo, Incarnation, Version, WallTime};
use crate::once::KeyRecord;
use crate::packed::Packed;
use crate::record;
use crate::section::Tags;

/// The format version of all twin rows.
pub(crate) const FORMAT: u8 = 1;

/// The kinds of rows that make up a twin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RowKind {
    /// Records that the twin exists, with its site and incarnation.
    Home,
    /// Everything that a report writes: `reported`, the attachment and its mark.
    Hot,
    /// Tags, the delivery progress of `desired`, method calls and other rarely written state.
    Head,
    /// `desired`, with its versions and tombstones.
    Desired,
    /// Marks of gateways other than the current one.
    Marks,
    /// The latest alarms.
    Alarms,
}

impl RowKind {
    /// All kinds of rows.
    pub const ALL: [Self; 6] = [Self::Home, Self::Hot, Self::Head, Self::Desired, Self::Marks, Self::Alarms];

    /// The kind's name, for messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Home => "home",
            Self::Hot => "hot",
            Self::Head => "head",
            Self::Desired => "desired",
            Self::Marks => "marks",
            Self::Alarms => "alarms",
        }
    }
}

impl fmt::Display for RowKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// After-images of a twin's rows; `None` deletes the row. One image is stored inline, since a report changes one row.
pub type RowImages = SmallVec<(RowKind, Option<Bytes>), 1>;

/// A set of row kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangedRows(u8);

impl ChangedRows {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// Every row.
    pub const ALL: Self = Self(0b11_1111);
    /// The rows written when a twin is created: all but the alarms row. Any previous incarnation's rows were removed
    /// when that incarnation was deleted.
    pub const CREATED: Self = Self(0b1_1111);

    /// Adds a kind of row.
    pub fn insert(&mut self, kind: RowKind) {
        self.0 |= 1 << kind as u8;
    }

    /// Returns this set with one more kind of row.
    #[must_use]
    pub fn with(mut self, kind: RowKind) -> Self {
        self.insert(kind);
        self
    }

    /// Is this kind of row in the set?
    pub fn contains(self, kind: RowKind) -> bool {
        self.0 & (1 << kind as u8) != 0
    }

    /// Is the set empty?
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Iterates over the kinds of rows in the set.
    pub fn iter(self) -> impl Iterator<Item = RowKind> {
        RowKind::ALL.into_iter().filter(move |kind| self.contains(*kind))
    }
}

impl From<RowKind> for ChangedRows {
    fn from(kind: RowKind) -> Self {
        Self::NONE.with(kind)
    }
}

/// A twin's rows as stored; `None`: no such row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TwinRows {
    /// [`RowKind::Home`].
    pub home: Option<Bytes>,
    /// [`RowKind::Hot`].
    pub hot: Option<Bytes>,
    /// [`RowKind::Head`].
    pub head: Option<Bytes>,
    /// [`RowKind::Desired`].
    pub desired: Option<Bytes>,
    /// [`RowKind::Marks`].
    pub marks: Option<Bytes>,
    /// [`RowKind::Alarms`].
    pub alarms: Option<Bytes>,
}

impl TwinRows {
    /// The row of this kind, if there is one.
    pub fn get(&self, kind: RowKind) -> Option<&Bytes> {
        match kind {
            RowKind::Home => self.home.as_ref(),
            RowKind::Hot => self.hot.as_ref(),
            RowKind::Head => self.head.as_ref(),
            RowKind::Desired => self.desired.as_ref(),
            RowKind::Marks => self.marks.as_ref(),
            RowKind::Alarms => self.alarms.as_ref(),
        }
    }

    /// Sets or, with `None`, removes the row of this kind.
    pub fn set(&mut self, kind: RowKind, row: Option<Bytes>) {
        *match kind {
            RowKind::Home => &mut self.home,
            RowKind::Hot => &mut self.hot,
            RowKind::Head => &mut self.head,
            RowKind::Desired => &mut self.desired,
            RowKind::Marks => &mut self.marks,
            RowKind::Alarms => &mut self.alarms,
        } = row;
    }

    /// Applies after-images to the rows.
    pub fn apply(&mut self, images: impl IntoIterator<Item = (RowKind, Option<Bytes>)>) {
        for (kind, row) in images {
            self.set(kind, row);
        }
    }
}

record! {
    /// The row that records that the twin exists, with its site and incarnation. About 40 bytes.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct HomeRow {
        /// The twin's site.
        pub site: SiteId,
        /// The twin's incarnation.
        pub incarnation: Incarnation,
    }
}

record! {
    /// A method call that waits for its answer.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct UnansweredCall {
        /// The call's number.
        pub call: CallNo,
        /// The method.
        pub method: String,
        /// The gateway to which the call was sent.
        pub gateway: GatewayId,
    }
}

record! {
    /// The row with the twin's state that no other row holds, such as tags and open calls. New fields are added at the
    /// end.
    #[derive(Clone, Debug, PartialEq)]
    pub struct HeadRow {
        /// The twin's site.
        pub site: SiteId,
        /// The twin's incarnation.
        pub incarnation: Incarnation,
        /// The `tags` section.
        pub tags: Packed<Tags>,
        /// The latest version of `desired` that was delivered to the device's gateway.
        pub delivered: Version,
        /// The latest version of `desired` that the device acknowledged.
        pub acked: Version,
        /// The number of the latest method call.
        pub last_call: CallNo,
        /// Calls that wait for an answer.
        pub open_calls: Vec<UnansweredCall> = Vec::new(),
        /// The device's rejections, oldest first.
        pub rejections: Vec<DesiredRejection> = Vec::new(),
        /// Records of the requests that had an idempotency key, oldest first.
        pub keys: Vec<KeyRecord> = Vec::new(),
        /// The subscriptions of an MQTT device, kept while it is disconnected. `transports/mqtt` defines the bits.
        pub listens: u32 = 0,
        /// A lower bound on the time of the device's last activity; see
        /// [`HighWaterMark::heard_at`](crate::mark::HighWaterMark::heard_at).
        pub heard_at: WallTime = WallTime::default(),
        /// The model id that the device announced; empty if none.
        pub model_id: String = String::new(),
        /// The back office's reason for enabling or disabling the device.
        pub status_reason: String = String::new(),
        /// The properties that were written while multi-twin changes were open.
        pub later_writes: LaterWrites = LaterWrites::default(),
        /// The availability that the gateway has declared. Boxed, as most twins have none.
        pub availability: Option<Box<StoredAvailability>> = None,
        /// The versions of an AWS thing's shadows; `None` while they all use the combined version of `desired` and
        /// `reported`.
        pub shadow_versions: Option<Box<ShadowVersions>> = None,
    }
}

/// Why a twin's rows cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// The row is empty.
    #[error("the {row} row is empty: restore a backup with `twind restore --from FILE --data-dir DIR`")]
    Empty {
        /// The kind of the empty row.
        row: RowKind,
    },
    /// The row has an unknown format version, so a newer release wrote it.
    #[error("the {row} row has format {found}, but this release reads format {FORMAT}: upgrade the node")]
    Format {
        /// The kind of the row in an unknown format.
        row: RowKind,
        /// The format found.
        found: u8,
    },
    /// The row cannot be decoded as a record of its kind.
    #[error("the {row} row is corrupt ({source}): restore a backup with `twind restore --from FILE --data-dir DIR`")]
    Damaged {
        /// The kind of the damaged row.
        row: RowKind,
        /// The decoder's error.
        source: rmp_serde::decode::Error,
    },
    /// The twin exists, but one of its required rows is missing.
    #[error(
        "the {row} row is missing although the twin exists: restore a backup with `twind restore --from FILE --data-dir DIR`"
    )]
    Missing {
        /// The kind of the missing row.
        row: RowKind,
    },
    /// The rows belong to different incarnations.
    #[error(
        "the twin's stored rows are inconsistent (they mix two twins that had this id, incarnations {home} and {head}): restore a backup \
         with `twind restore --from FILE --data-dir DIR`"
    )]
    Torn {
        /// The incarnation in the home row.
        home: Incarnation,
        /// The incarnation in the head row.
        head: Incarnation,
    },
}

/// Encodes a row.
pub fn encode(row: &impl Serialize) -> Bytes {
    // Most rows fit into this capacity. For larger rows, two reallocations are cheap compared with the records' own
    // allocations.
    let mut bytes = Vec::with_capacity(512);
    bytes.push(FORMAT);
    if let Err(error) = rmp_serde::encode::write(&mut bytes, row) {
        unreachable!("plain records always encode to memory: {error}");
    }
    // Drop the spare capacity: rows stay in memory for minutes until a checkpoint, and the memory budget counts their
    // length, not their capacity.
    bytes.into_boxed_slice().into()
}

/// Decodes a row.
pub fn decode<T: DeserializeOwned>(row: RowKind, bytes: &[u8]) -> Result<T, RowError> {
    match bytes.split_first() {
        None => Err(RowError::Empty { row }),
        Some((&FORMAT, body)) => rmp_serde::from_slice(body).map_err(|source| RowError::Damaged { row, source }),
        Some((&found, _)) => Err(RowError::Format { row, found }),
    }
}
