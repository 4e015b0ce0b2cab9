//! The entries of a site's record: what an inspector asks for besides the readings.

use serde::{Deserialize, Serialize};
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::record;

use crate::alarm::Alarm;
use crate::definitions::Definitions;
use crate::fields::TwinFields;
use crate::limits::TITLE_BYTES_MAX;

record! {
    /// A person's or a token's action on an alarm or a twin.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Note {
        /// When.
        pub at: WallTime,
        /// The name of the person or token.
        pub by: String,
        /// The text, which may be empty.
        pub text: String,
    }
}

impl Note {
    /// Does the note belong in the record? One without text shows who acted, which matters only if it was an action.
    pub fn is_kept(&self, is_action: bool, definitions: &Definitions) -> bool {
        !self.text.is_empty() || is_action && definitions.keeps_record()
    }
}

record! {
    /// The deletion of a twin, also as a part of its replacement or move.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Departure {
        /// When.
        pub at: WallTime,
        /// The twin's title.
        pub title: Option<String>,
        /// The device that the twin had replaced.
        pub replaces: Option<TwinId>,
    }
}

impl Departure {
    pub(crate) fn of(twin: TwinFields<'_>, at: WallTime) -> Self {
        let clip = |title: &str| {
            title.char_indices().take_while(|(at, _)| *at < TITLE_BYTES_MAX).map(|(_, character)| character).collect()
        };
        Self { at, title: twin.title().map(clip), replaces: twin.replaces() }
    }
}

/// An entry about one twin, or about the site itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RecordEntry {
    /// A cleared alarm.
    #[serde(rename = "a")]
    Alarm(Box<Alarm>),
    /// The notes of an alarm, oldest first. Under the number 0, which no alarm has, they tell of a twin's removal from alarm rules.
    #[serde(rename = "n")]
    Notes(Vec<Note>),
    /// The twin was deleted.
    #[serde(rename = "d")]
    Departure(Departure),
    /// So many entries, up to this time, were dropped because the record was full.
    #[serde(rename = "x")]
    Dropped(u64, WallTime),
}
