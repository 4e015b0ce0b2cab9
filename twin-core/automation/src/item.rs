//! The items that wait in a sink's queue.

use serde::{Deserialize, Serialize};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::value::Value;

use crate::alarm::{Alarm, AlarmChange};

record! {
    /// An item that a sink delivers. It belongs to the site of its queue, unless it has an `origin`.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Item {
        /// The twin; `None` for an item about the site itself.
        pub twin: Option<TwinId>,
        /// The time of the event, or of a reading's measurement.
        pub at: WallTime,
        /// The item's content.
        pub content: ItemContent,
        /// Whether `at` is an estimate.
        pub is_approximate: bool = false,
        /// The item's original position, if it was taken over from the queue of a deleted site.
        pub origin: Option<Box<ItemOrigin>> = None,
        /// A human-readable message, if a notification policy queued the item.
        pub text: Option<String> = None,
    }
}

record! {
    /// The position that an [`Item`] had in its first queue.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ItemOrigin {
        /// The queue's site.
        pub site: SiteId,
        /// The queue's stream.
        pub stream: u64,
        /// The item's sequence number.
        pub sequence: u64,
    }
}

impl Item {
    /// Creates an item with an exact time.
    pub const fn new(twin: Option<TwinId>, at: WallTime, content: ItemContent) -> Self {
        Self { twin, at, content, is_approximate: false, origin: None, text: None }
    }
}

/// The content of an [`Item`]. Variant names are serialised as one letter, because every stored item includes its
/// variant's name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ItemContent {
    /// A change of an alarm, and the alarm's state after the change.
    #[serde(rename = "a")]
    Alarm(AlarmChange, Box<Alarm>),
    /// A device's event.
    #[serde(rename = "e")]
    Event {
        /// The event's name.
        name: String,
        /// The payload as JSON text; `None` if the payload was too large.
        payload: Option<String>,
    },
    /// A reminder has fired.
    #[serde(rename = "m")]
    Reminder {
        /// The reminder's name.
        name: String,
        /// The reminder's payload.
        payload: Value,
        /// The number of periods that elapsed without a firing.
        missed: u64,
    },
    /// Reported values, by the names of their properties.
    #[serde(rename = "r")]
    Reading(Vec<(String, Value)>),
    /// Marks that items were dropped from the site's queue.
    #[serde(rename = "g")]
    Gap {
        /// The number of items dropped since the last `Gap` item that the receiver accepted.
        dropped: u64,
        /// The total number of items dropped from the site's queue so far.
        total: u64,
    },
    /// The sample that an operator sends to test a sink.
    #[serde(rename = "t")]
    Test,
}

impl ItemContent {
    /// The content's type in JSON and in MQTT topics.
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::Alarm(..) => "alarm",
            Self::Event { .. } => "event",
            Self::Reminder { .. } => "reminder",
            Self::Reading(_) => "reading",
            Self::Gap { .. } => "gap",
            Self::Test => "test",
        }
    }
}
