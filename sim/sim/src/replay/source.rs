//! Determines whether a recording is new, or was already reported in whole or in part.

use std::path::Path;

use twin_core::ids::TwinId;
use twin_gateway::Gateway;

use super::error::ReplayError;
use super::migration::{LegacyReplayPositions, rows_among};
use super::position::{ReplayPosition, ReportedRows};
use super::recording::Recording;
use super::recording_error::{RecordingError, Wrong};
use super::row::Row;
use crate::limits::BEGINNING_ROWS_MAX;

/// A recording, and the source name under which the outbox stores its position.
///
/// **Invariant:** a row counts as reported only if the rows up to it match the mark in the stored position. Any other
/// recording with the same first rows gets a different name.
#[derive(Clone, Debug)]
pub(super) struct ReplaySource {
    recording: Recording,
    name: String,
    /// The rows that were already reported when this run began.
    before: ReportedRows,
    position_before: Option<u64>,
}

impl ReplaySource {
    /// Looks up each recording in the outbox.
    pub(super) fn find_all(
        recordings: Vec<Recording>,
        gateway: &Gateway,
        folder: &Path,
    ) -> Result<Vec<Self>, ReplayError> {
        let mut first = LegacyReplayPositions::load(folder)?;
        let mut has_new = false;
        let mut sources = Vec::with_capacity(recordings.len());
        for recording in recordings {
            let (source, taken_over) = Self::find(recording, &|name| gateway.position(name), &first)?;
            if let Some(position) = taken_over {
                first.note(&source.name, position);
                has_new = true;
            }
            sources.push(source);
        }
        if has_new {
            first.save(folder)?;
        }
        Ok(sources)
    }

    /// Identifies a recording. Also returns the upgraded position, if the stored one is only a row count.
    fn find(
        recording: Recording,
        position: &dyn Fn(&str) -> Option<u64>,
        first: &LegacyReplayPositions,
    ) -> Result<(Self, Option<ReplayPosition>), RecordingError> {
        let mut known = Vec::new();
        let mut longest_known = 0;
        let mut free = String::new();
        for (rows, beginning) in (0..).zip(recording.names()) {
            free.clone_from(&beginning);
            // Recordings with the same first rows are distinguished by a numeric suffix in the source name.
            for number in 1.. {
                let Some(at) = position(&free) else { break };
                if let Some(at) = ReplayPosition::read(at) {
                    known.push((free.clone(), at));
                    if rows == BEGINNING_ROWS_MAX {
                        longest_known = at.rows.max(longest_known);
                    }
                }
                free = format!("{beginning}/{number}");
            }
        }

        let mut unmarked = None;
        if let Some(name) = recording.first_name()
            && let Some(at) = position(&name)
        {
            match ReplayPosition::read(at).or_else(|| first.get(&name)) {
                Some(at) => known.push((name, at)),
                None => unmarked = Some((name, at)),
            }
        }

        let found = |name: String, before| {
            let position_before = position(&name);
            Self { recording: recording.clone(), name, before, position_before }
        };
        if let Some((name, before)) = most_reported(&recording, known)? {
            return Ok((found(name, before), None));
        }

        if let Some((name, read)) = unmarked {
            let position = rows_among(&recording, read)?;
            let before = ReportedRows { rows: position.rows, next_torn: 0 };
            return Ok((found(name, before), Some(position).filter(|position| position.rows > 0)));
        }

        if was_replayed_from_newest(&recording, position, first) {
            // This recording was replayed newest first, so the replay ended with the oldest row. Report the newest row
            // again, so that the twin has the latest values.
            let before = ReportedRows { rows: recording.rows().saturating_sub(1), next_torn: 0 };
            return Ok((Self { recording, name: free, before, position_before: None }, None));
        }

        if longest_known > recording.rows() {
            let wrong = Wrong::Shrunk { rows: recording.rows(), done: longest_known };
            return Err(RecordingError::new(recording.path(), wrong));
        }

        Ok((found(free, ReportedRows::default()), None))
    }

    pub(super) fn recording(&self) -> &Recording {
        &self.recording
    }

    /// The recording's device.
    pub(super) fn device(&self) -> &TwinId {
        self.recording.device()
    }

    /// The source name under which the position is stored.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The number of rows that earlier runs reported, or `None` if the recording is new.
    pub(super) fn rows_before(&self) -> Option<u64> {
        self.position_before.map(|_| self.before.rows)
    }

    /// Rows reported so far.
    pub(super) fn rows_reported(&self, gateway: &Gateway) -> u64 {
        let position = gateway.position(&self.name).filter(|now| Some(*now) != self.position_before);
        position.and_then(ReplayPosition::read).map_or(self.before.rows, |position| position.rows)
    }

    /// The position that is stored with a row.
    pub(super) fn position_of(&self, row: &Row) -> u64 {
        let is_next = row.number == self.before.rows + 1;
        ReplayPosition::of(row, if is_next { self.before.next_torn } else { 0 }).number()
    }
}

/// Returns whether the stored position shows that the whole recording was replayed in file order, newest row first.
fn was_replayed_from_newest(
    recording: &Recording,
    position: &dyn Fn(&str) -> Option<u64>,
    first: &LegacyReplayPositions,
) -> bool {
    let Some(Ok(from_newest)) = recording.newest_first() else { return false };
    let found = ReplaySource::find(from_newest, position, first);
    found.is_ok_and(|(source, _)| source.position_before.is_some() && source.before.rows == recording.rows())
}

/// Of the known positions that match the recording, finds the one with the most reported rows.
fn most_reported(
    recording: &Recording,
    mut known: Vec<(String, ReplayPosition)>,
) -> Result<Option<(String, ReportedRows)>, RecordingError> {
    known.retain(|(_, position)| position.rows <= recording.rows());
    let Some(last) = known.iter().map(|(_, position)| position.rows).max() else { return Ok(None) };
    let mut most: Option<(&String, ReportedRows)> = None;
    let mut rows = recording.read()?;
    while rows.numbered() < last && rows.next().transpose()?.is_some() {
        for (name, position) in known.iter().filter(|(_, position)| position.rows == rows.numbered()) {
            if let Some(reported) = rows.reported_at(*position)
                && most.is_none_or(|(_, most)| most.rows <= reported.rows)
            {
                most = Some((name, reported));
            }
        }
    }
    Ok(most.map(|(name, reported)| (name.clone(), reported)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use twin_core::json::to_compact;

    use super::*;

    /// A state folder, and the positions of earlier runs.
    struct Runs {
        folder: tempfile::TempDir,
        positions: BTreeMap<String, u64>,
        first: LegacyReplayPositions,
    }

    impl Runs {
        fn new() -> Self {
            Self {
                folder: tempfile::tempdir().unwrap(),
                positions: BTreeMap::new(),
                first: LegacyReplayPositions::default(),
            }
        }

        /// Replays up to `rows_max` rows of `text` as `s.csv`. Returns the reported values of `v`.
        fn killed_after(&mut self, rows_max: usize, text: &str) -> Result<Vec<String>, RecordingError> {
            let path = self.folder.path().join("s.csv");
            std::fs::write(&path, text).unwrap();
            let known = |name: &str| self.positions.get(name).copied();
            let (source, taken_over) = ReplaySource::find(Recording::check(&path, None)?, &known, &self.first)?;
            if let Some(position) = taken_over {
                self.first.note(&source.name, position);
                self.first.save(self.folder.path()).unwrap();
                assert_eq!(LegacyReplayPositions::load(self.folder.path()).unwrap(), self.first);
            }
            let mut reported = Vec::new();
            for row in source.recording.rows_after(source.before.rows)?.take(rows_max) {
                let row = row?;
                let position = source.position_of(&row);
                let before = self.positions.insert(source.name.clone(), position);
                assert!(before < Some(position), "the outbox requires increasing positions");
                reported.push(to_compact(&row.reported.as_object().unwrap()["v"]));
            }
            Ok(reported)
        }

        fn replay(&mut self, text: &str) -> Vec<String> {
            self.killed_after(usize::MAX, text).unwrap()
        }
    }

    fn text(values: &str) -> String {
        let rows = values.split(' ').enumerate().map(|(minute, value)| format!("{minute},{value}\n"));
        "timestamp,v\n".to_owned() + &rows.collect::<String>()
    }

    #[test]
    fn a_recording_resumes_and_another_with_the_same_first_rows_is_reported_in_full() {
        let mut runs = Runs::new();
        assert_eq!(runs.killed_after(2, &text("20 21 22")).unwrap(), ["20", "21"]);
        assert_eq!(runs.replay(&text("20 21 22")), ["22"]);
        assert_eq!(runs.replay(&text("20 99 22")), ["20", "99", "22"], "same length");
        assert_eq!(runs.replay(&text("20 21 23 24")), ["20", "21", "23", "24"], "longer recording");
        assert_eq!(runs.replay(&text("20 98")), ["20", "98"], "shorter recording");
        for known in ["20 21 22", "20 99 22", "20 21 23 24", "20 98"] {
            assert!(runs.replay(&text(known)).is_empty(), "{known}");
        }
        assert_eq!(runs.replay(&text("20 99 22 5")), ["5"], "the recording has grown");
    }

    #[test]
    fn recordings_that_differ_late_are_distinguished_and_a_truncated_one_is_refused() {
        let mut runs = Runs::new();
        let long = ["7"; 40].join(" ");
        assert_eq!(runs.replay(&text(&format!("{long} 1 2"))).len(), 42);
        assert_eq!(runs.replay(&text(&format!("{long} 3 2"))).len(), 42);
        assert_eq!(runs.replay(&text(&format!("{long} 3 2 4"))), ["4"]);
        assert!(runs.replay(&text(&format!("{long} 1 2"))).is_empty());
        let cut = runs.killed_after(0, &text(&long)).unwrap_err();
        assert!(matches!(cut.wrong(), Wrong::Shrunk { rows: 40, done: 43 }), "{cut}");
    }

    #[test]
    fn a_torn_last_line_is_reported_again_when_it_grows() {
        let mut runs = Runs::new();
        let begun = "timestamp,v\nA,1\nB,1";
        assert_eq!(runs.replay(begun), ["1", "1"]);
        assert!(runs.replay(begun).is_empty());
        assert_eq!(runs.replay(&format!("{begun}2")), ["12"]);
        assert_eq!(runs.replay(&format!("{begun}23")), ["123"]);
        assert!(runs.replay(&format!("{begun}23")).is_empty());
        assert_eq!(runs.replay(&format!("{begun}234\nC,5\nD,6")), ["1234", "5", "6"]);
        assert!(runs.replay(&format!("{begun}234\nC,5\nD,6\n")).is_empty(), "only the line end was missing");
        // The first row can be torn too.
        let mut runs = Runs::new();
        assert_eq!(runs.replay("timestamp,v\nA,1"), ["1"]);
        assert_eq!(runs.replay("timestamp,v\nA,17\nB,2\n"), ["17", "2"]);
        assert_eq!(runs.replay("timestamp,v\nA,3"), ["3"], "a different recording");
    }

    #[test]
    fn a_last_line_that_keeps_growing_is_never_lost() {
        let mut runs = Runs::new();
        let mut value = "0.".to_owned();
        for _ in 0..600 {
            value.push('1');
            let reported = runs.replay(&format!("timestamp,v\nA,5\nB,{value}"));
            assert_eq!(reported.last().map(|last| last.parse()), Some(value.parse::<f64>()), "{value}");
        }
    }

    #[test]
    fn the_newest_row_is_reported_again_after_a_legacy_newest_first_replay() {
        let (mut runs, newest_first) = (Runs::new(), "timestamp,v\n2026-01-03,3\n2026-01-02,2\n2026-01-01,1\n");
        let path = runs.folder.path().join("s.csv");
        std::fs::write(&path, newest_first).unwrap();
        // Replay in file order.
        let replayed = Recording::check(&path, None).unwrap().newest_first().unwrap().unwrap();
        let (name, mut rows) = (replayed.names().last().unwrap(), replayed.read().unwrap());
        let mut replay = |runs: &mut Runs| {
            let row = rows.next().unwrap().unwrap();
            runs.positions.insert(name.clone(), ReplayPosition::of(&row, 0).number());
            to_compact(&row.reported.as_object().unwrap()["v"])
        };
        assert_eq!([replay(&mut runs), replay(&mut runs)], ["3", "2"]);
        let before = runs.positions.clone();
        assert_eq!(runs.replay(newest_first), ["1", "2", "3"], "an interrupted replay starts over in order");
        runs.positions = before;
        assert_eq!(replay(&mut runs), "1");
        assert_eq!(runs.replay(newest_first), ["3"]);
        assert!(runs.replay(newest_first).is_empty());
    }

    /// The source names in this test are the names under which row counts are stored for these recordings.
    #[test]
    fn stored_row_counts_are_upgraded() {
        let mut runs = Runs::new();
        let name = "s#9e0cc974b7e60809";
        runs.positions.insert(name.to_owned(), 3);
        // A row count includes the row that has no measurement.
        let reported = "timestamp,v\nt1,1\nt2,\nt3,3\n";
        assert!(runs.replay(reported).is_empty());
        assert_eq!(runs.positions[name], 3);
        assert_eq!(runs.replay("timestamp,v\nt1,1\nt3,4\nt4,5\n"), ["1", "4", "5"], "a different recording");
        assert_eq!(runs.replay(&format!("{reported}t4,4\n")), ["4"]);
        assert!(runs.positions[name] > 3, "the recording resumes under its legacy name");
        assert_eq!(runs.replay(&format!("{reported}t4,4\nt5,5\n")), ["5"]);

        let mut runs = Runs::new();
        runs.positions.insert("s#a607f881b14d09d0".to_owned(), 1);
        assert_eq!(runs.replay(",timestamp,v\n0,t1,1\n1,t2,2\n"), ["2"], "the source name covers the index");
        runs.positions = [(name.to_owned(), 5)].into();
        let cut = runs.killed_after(0, reported).unwrap_err();
        assert!(matches!(cut.wrong(), Wrong::Shrunk { rows: 3, done: 5 }), "{cut}");
    }
}
