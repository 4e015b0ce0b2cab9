//! Upgrades stored positions that are only a row count, by adding a hash of the counted rows.
//!
//! The outbox stores a new position only with the next report, so the upgraded positions are kept in a separate file.
//! Without the hash, another recording with the same first row would be mistaken for the reported recording.

use std::collections::BTreeMap;
use std::path::Path;

use super::position::ReplayPosition;
use super::recording::Recording;
use super::recording_error::{RecordingError, Wrong};
use super::state_owner::StateError;
use crate::state_file;

/// The name of the file in the state folder.
const FILE: &str = "positions.json";

/// The upgraded positions, by source name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LegacyReplayPositions(BTreeMap<String, u64>);

impl LegacyReplayPositions {
    pub(super) fn load(folder: &Path) -> Result<Self, StateError> {
        let path = folder.join(FILE);
        let loaded = state_file::load(&path, "positions")
            .map_err(|source| StateError::Folder { path: folder.to_owned(), source })?;
        loaded.map(Self).map_err(|message| StateError::Note { path, message })
    }

    pub(super) fn save(&self, folder: &Path) -> Result<(), StateError> {
        state_file::save(folder, FILE, "positions", &self.0)
            .map_err(|source| StateError::Folder { path: folder.to_owned(), source })
    }

    pub(super) fn get(&self, source: &str) -> Option<ReplayPosition> {
        self.0.get(source).copied().and_then(ReplayPosition::read)
    }

    pub(super) fn note(&mut self, source: &str, position: ReplayPosition) {
        self.0.insert(source.to_owned(), position.number());
    }
}

/// Computes the position after the first `read` rows of a file. `read` includes rows without a measurement, because a
/// stored row count includes them.
pub(super) fn rows_among(recording: &Recording, read: u64) -> Result<ReplayPosition, RecordingError> {
    let mut rows = recording.read()?;
    let mut position = ReplayPosition::behind(0, 0);
    while rows.read() < read {
        if rows.next().transpose()?.is_none() {
            break;
        }
        if rows.read() <= read {
            position = ReplayPosition::behind(rows.numbered(), rows.mark());
        }
    }
    if rows.read() < read {
        return Err(RecordingError::new(recording.path(), Wrong::Shrunk { rows: rows.read(), done: read }));
    }
    Ok(position)
}
