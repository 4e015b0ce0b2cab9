//! The entries of a site's record: the data that an inspector needs besides the readings.

use serde::{Deserialize, Serialize};
use twin_core::history::Author;
use twin_core::numbers::WallTime;
use twin_core::record;

use crate::alarm::Alarm;
use crate::definitions::Definitions;
use crate::departure::Departure;
use crate::limits::NOTE_CHARS_MAX;

record! {
    /// A person's or a token's action on an alarm or a twin.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Note {
        /// The time of the action.
        pub at: WallTime,
        /// The name of the person or token.
        pub by: String,
        /// The text, which may be empty.
        pub text: String,
    }
}

impl Note {
    pub(crate) fn of_write(author: &Author, at: WallTime, text: &str) -> Self {
        let by = [&author.person, &author.parent, &author.token, &author.policy].into_iter().find_map(Option::as_deref);
        Self { at, by: by.unwrap_or_default().to_owned(), text: text.chars().take(NOTE_CHARS_MAX).collect() }
    }

    /// Returns true if the note belongs in the record. A note without text names only its author, so it is kept only if
    /// it accompanies an action and `definitions` enable the record.
    pub fn is_kept(&self, is_action: bool, definitions: &Definitions) -> bool {
        !self.text.is_empty() || is_action && definitions.keeps_record()
    }
}

/// An entry about one twin, or about the site itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RecordEntry {
    /// A cleared alarm.
    #[serde(rename = "a")]
    Alarm(Box<Alarm>),
    /// The notes of an alarm, oldest first. Two reserved alarm numbers hold notes about the twin instead: one for alarm
    /// rules that no longer cover the twin, and one for changes of its limits, calibration offsets or site.
    #[serde(rename = "n")]
    Notes(Vec<Note>),
    /// The end of a twin's tenure.
    #[serde(rename = "d")]
    Departure(Box<Departure>),
    /// The number of entries that were dropped because the record was full, and the time up to which entries were
    /// dropped.
    #[serde(rename = "x")]
    Dropped(u64, WallTime),
}
