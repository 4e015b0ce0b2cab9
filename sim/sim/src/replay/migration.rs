//! Upgrades stored positions that are only a row count, by adding a hash of the counted rows.
//!
//! The outbox stores a new position only with the next report, so the upgraded positions are kept in a separate file.
//! Without the hash, another recording with the same first row would be mistaken for the reported recording.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::position::ReplayPosition;
use super::recording::Recording;
use super::recording_error::{RecordingError, Wrong};
use super::state_owner::StateError;
use crate::state_file;

/// The name of the file in the state folder.
const FILE: &str = "positions.json";
const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
struct LegacyPositionsFile {
    version: u32,
    /// The positions, keyed by source name as in the outbox.
    positions: BTreeMap<String, u64>,
}

/// The upgraded positions, by source name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LegacyReplayPositions(BTreeMap<String, u64>);

impl LegacyReplayPositions {
    pub(super) fn load(folder: &Path) -> Result<Self, StateError> {
        let path = folder.join(FILE);
        let note = |message: String| StateError::Note { path: path.clone(), message };
        let bytes = match state_file::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(source) => return Err(StateError::Folder { path: folder.to_owned(), source }),
        };
        let written: LegacyPositionsFile = serde_json::from_slice(&bytes).map_err(|error| note(error.to_string()))?;
        if written.version != VERSION {
            return Err(note(format!("unsupported version {}, expected {VERSION}", written.version)));
        }
        Ok(Self(written.positions))
    }

    pub(super) fn save(&self, folder: &Path) -> Result<(), StateError> {
        let failed = |source| StateError::Folder { path: folder.to_owned(), source };
        let written = LegacyPositionsFile { version: VERSION, positions: self.0.clone() };
        let bytes = serde_json::to_vec(&written).map_err(|error| failed(error.into()))?;
        state_file::write(folder, FILE, &bytes).map_err(failed)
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
