//! Records how the user handled dead letters. The outbox does not record why a letter was removed, but a CSV replay's
//! count of refused rows depends on whether the letter was replayed or discarded.
//!
//! The record is durable **before** the letters are touched. A crash in between leaves letters that are recorded but
//! still in the outbox. Such letters count as unhandled.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use twin_gateway::{Class, DeadLetter};

use crate::limits::HANDLED_MAX;
use crate::state_file;

/// The name of the record's file in the state folder.
const FILE: &str = "handled.json";

/// The way in which a dead letter was handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DeadLetterAction {
    /// Queued again, as a new message.
    Replayed,
    /// Deleted.
    Discarded,
}

/// A letter that was handled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandledDeadLetter {
    pub(crate) device: String,
    /// The number of state messages that the letter covered.
    pub(crate) rows: u64,
    pub(crate) how: DeadLetterAction,
}

/// Why the record of handled dead letters cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HandledError {
    /// The file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file's content is invalid.
    #[error("invalid state file {}: {message}; move it aside to continue without the record of replayed and discarded dead letters", path.display())]
    Content {
        /// The file's path.
        path: PathBuf,
        /// Description of the error.
        message: String,
    },
}

/// The handled dead letters, keyed by dead-letter number.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct HandledDeadLetters(BTreeMap<u64, HandledDeadLetter>);

impl HandledDeadLetters {
    pub(crate) fn load(folder: &Path) -> Result<Self, HandledError> {
        let path = folder.join(FILE);
        let loaded =
            state_file::load(&path, "letters").map_err(|source| HandledError::File { path: path.clone(), source })?;
        loaded.map(Self).map_err(|message| HandledError::Content { path, message })
    }

    pub(crate) fn save(&self, folder: &Path) -> Result<(), HandledError> {
        state_file::save(folder, FILE, "letters", &self.0)
            .map_err(|source| HandledError::File { path: folder.join(FILE), source })
    }

    /// Records how a letter was handled, replacing any earlier record of it. Beyond `HANDLED_MAX` records, the oldest
    /// are dropped.
    pub(crate) fn note(&mut self, number: u64, letter: &DeadLetter, how: DeadLetterAction) {
        let rows = match letter.class {
            Class::State => rows_of(letter),
            Class::Event | Class::Alarm => 0,
        };
        self.0.insert(number, HandledDeadLetter { device: letter.twin.to_string(), rows, how });
        while self.0.len() > HANDLED_MAX {
            self.0.pop_first();
        }
    }

    /// Removes the record of a letter that was not handled.
    pub(crate) fn forget(&mut self, number: u64) {
        self.0.remove(&number);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &HandledDeadLetter)> {
        self.0.iter().map(|(number, entry)| (*number, entry))
    }
}

/// The number of messages that a letter covers.
pub(crate) fn rows_of(letter: &DeadLetter) -> u64 {
    letter.last.get() - letter.first.get() + 1
}

#[cfg(test)]
mod tests {
    use twin_core::ids::TwinId;
    use twin_core::numbers::{Seq, Stay};

    use super::*;

    fn letter(first: u64, last: u64) -> DeadLetter {
        DeadLetter {
            twin: TwinId::new("d").unwrap(),
            class: Class::State,
            stay: Stay::default(),
            first: Seq::new(first),
            last: Seq::new(last),
            code: "x".into(),
            message: String::new(),
            body: None,
        }
    }

    #[test]
    fn records_round_trip_and_the_latest_action_wins() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(HandledDeadLetters::load(folder.path()).unwrap(), HandledDeadLetters::default());
        let mut handled = HandledDeadLetters::default();
        handled.note(7, &letter(1, 3), DeadLetterAction::Replayed);
        handled.note(7, &letter(1, 3), DeadLetterAction::Discarded);
        handled.save(folder.path()).unwrap();
        let loaded = HandledDeadLetters::load(folder.path()).unwrap();
        assert_eq!(loaded, handled);
        let entries: Vec<_> = loaded.iter().collect();
        assert_eq!(
            entries,
            [(7, &HandledDeadLetter { device: "d".into(), rows: 3, how: DeadLetterAction::Discarded })]
        );
        std::fs::write(folder.path().join(FILE), "{}").unwrap();
        assert!(HandledDeadLetters::load(folder.path()).unwrap_err().to_string().contains("handled.json"));
    }

    #[test]
    fn the_number_of_records_is_bounded() {
        let mut handled = HandledDeadLetters::default();
        for number in 0..HANDLED_MAX as u64 + 5 {
            handled.note(number, &letter(1, 1), DeadLetterAction::Discarded);
        }
        assert_eq!((handled.iter().count(), handled.iter().next().map(|(number, _)| number)), (HANDLED_MAX, Some(5)));
    }
}
