//! Attributes dead letters to recordings. The outbox keeps the letters of every recording that was replayed from a
//! state folder, so the folder also stores which span of letters belongs to which recording.
//!
//! **Invariant:** a recording's span begins before its first row is in the outbox, and after the node has settled every
//! row of earlier recordings. Letters are created, dropped and counted in the same order, so a start and an end letter
//! number define a span.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::state_owner::StateError;
use crate::state_file;

/// The name of the spans file in the state folder.
const FILE: &str = "letters.json";

/// The source name for letters that precede a device's first span.
const UNKNOWN: &str = "";

/// A range of dead letters that belongs to the recording `source`. It extends from `from_letter` to the start of the
/// device's next span.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DeadLetterSpan {
    source: String,
    /// The number of dead letters ever created, for all devices, when the span began.
    from_letter: u64,
    /// The number of the recording's rows already reported when the span began. If the recording's count of reported
    /// rows still equals this number, no row was reported during the span.
    from_row: u64,
}

/// A recording's state at the start of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordingStartState<'a> {
    pub(super) device: &'a str,
    pub(super) source: &'a str,
    /// The number of rows that earlier runs reported, or `None` if the recording is new.
    pub(super) done: Option<u64>,
    /// Rows in the file.
    pub(super) rows: u64,
}

/// The spans of each device, in order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DeadLetterSpans(BTreeMap<String, Vec<DeadLetterSpan>>);

impl DeadLetterSpans {
    pub(super) fn load(folder: &Path) -> Result<Self, StateError> {
        let path = folder.join(FILE);
        let loaded = state_file::load(&path, "devices")
            .map_err(|source| StateError::Folder { path: folder.to_owned(), source })?;
        loaded.map(Self).map_err(|message| StateError::Note { path, message })
    }

    pub(super) fn save(&self, folder: &Path) -> Result<(), StateError> {
        state_file::save(folder, FILE, "devices", &self.0)
            .map_err(|source| StateError::Folder { path: folder.to_owned(), source })
    }

    /// Returns true if a span must be opened for this recording before any of its rows is reported.
    pub(super) fn wants(&self, begin: RecordingStartState<'_>) -> bool {
        let done = begin.done.unwrap_or(0);
        if done >= begin.rows {
            return false;
        }
        match self.0.get(begin.device).and_then(|spans| spans.last()) {
            // If no row was reported during the last span, reopen it: other recordings may have produced letters since
            // it began.
            Some(last) => last.source != begin.source || last.from_row == done,
            // The device has no spans. If its recording is partly reported, the replay began without spans, so open no
            // span: the existing letters are of unknown origin, and are attributed to this recording.
            None => begin.done.is_none(),
        }
    }

    /// Opens a span. `buried` is the number of dead letters created so far, and `dropped` is how many of the oldest
    /// letters have been dropped.
    pub(super) fn open(&mut self, begin: RecordingStartState<'_>, buried: u64, dropped: u64) {
        let done = begin.done.unwrap_or(0);
        let spans = self.0.entry(begin.device.to_owned()).or_default();
        if spans.is_empty() {
            spans.push(DeadLetterSpan { source: UNKNOWN.to_owned(), from_letter: 0, from_row: 0 });
        }
        if spans.last().is_some_and(|last| last.source == begin.source && last.from_row == done) {
            spans.pop();
        }
        spans.push(DeadLetterSpan { source: begin.source.to_owned(), from_letter: buried, from_row: done });
        // Remove spans without remaining letters, which also bounds the list by the number of kept letters.
        let mut next = spans.iter().skip(1).map(|span| span.from_letter).collect::<Vec<_>>().into_iter();
        spans.retain(|span| next.next().is_none_or(|end| end > span.from_letter && end > dropped));
    }

    /// The ranges of zero-based dead-letter numbers that belong to a recording.
    pub(super) fn letters_of(&self, device: &str, source: &str) -> Vec<Range<u64>> {
        let Some(spans) = self.0.get(device) else { return std::iter::once(0..u64::MAX).collect() };
        let ends = spans.iter().skip(1).map(|span| span.from_letter).chain([u64::MAX]);
        let of = |source: &str| {
            let ours = spans.iter().zip(ends.clone()).filter(|(span, _)| span.source == source);
            ours.map(|(span, end)| span.from_letter..end).collect::<Vec<_>>()
        };
        let ours = of(source);
        // A recording without a span was replayed before spans were stored.
        if ours.is_empty() { of(UNKNOWN) } else { ours }
    }
}

/// Counts the numbers below `end` that lie in at least one of `ranges`.
pub(super) fn count_below(mut ranges: Vec<Range<u64>>, end: u64) -> u64 {
    ranges.sort_by_key(|range| range.start);
    let mut count = 0;
    let mut counted_to = 0;
    for range in ranges {
        let start = range.start.max(counted_to);
        let stop = range.end.min(end);
        if stop > start {
            count += stop - start;
            counted_to = stop;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(source: &str, done: Option<u64>) -> RecordingStartState<'_> {
        RecordingStartState { device: "d", source, done, rows: 10 }
    }

    fn one(range: Range<u64>) -> Vec<Range<u64>> {
        std::iter::once(range).collect()
    }

    #[test]
    fn letters_belong_to_the_recording_that_was_being_replayed() {
        let mut spans = DeadLetterSpans::default();
        assert!(spans.wants(begin("a", None)));
        spans.open(begin("a", None), 2, 0);
        assert!(!spans.wants(begin("a", Some(4))), "the recording resumes in its span");
        assert!(spans.wants(begin("b", None)));
        spans.open(begin("b", None), 5, 0);
        assert!(spans.wants(begin("a", Some(4))), "resumed after another recording");
        spans.open(begin("a", Some(4)), 9, 0);
        assert!(!spans.wants(begin("b", Some(10))), "no rows remain");
        assert_eq!(spans.letters_of("d", "a"), [2..5, 9..u64::MAX]);
        assert_eq!(spans.letters_of("d", "b"), one(5..9));
        assert_eq!(spans.letters_of("d", "c"), one(0..2), "from before spans were kept");
    }

    #[test]
    fn a_span_in_which_nothing_was_reported_is_opened_again() {
        let mut spans = DeadLetterSpans::default();
        spans.open(begin("a", None), 0, 0);
        assert!(spans.wants(begin("a", None)));
        spans.open(begin("a", None), 3, 0);
        assert_eq!(spans.letters_of("d", "a"), one(3..u64::MAX));
    }

    #[test]
    fn without_spans_letters_belong_to_the_recording_already_begun() {
        let mut spans = DeadLetterSpans::default();
        assert!(!spans.wants(begin("a", Some(4))));
        assert_eq!(spans.letters_of("d", "a"), one(0..u64::MAX));
        assert!(spans.wants(begin("b", None)));
        spans.open(begin("b", None), 3, 0);
        assert_eq!(spans.letters_of("d", "b"), one(3..u64::MAX));
        assert_eq!(spans.letters_of("d", "a"), one(0..3));
    }

    #[test]
    fn spans_without_letters_are_removed() {
        let mut spans = DeadLetterSpans::default();
        for n in 0..1000_u64 {
            spans.open(begin(if n % 2 == 0 { "a" } else { "b" }, None), n, n.saturating_sub(10));
        }
        assert!(spans.0["d"].len() <= 12, "{}", spans.0["d"].len());
        assert!(spans.letters_of("d", "b").contains(&(999..u64::MAX)));
    }

    #[test]
    fn letters_that_were_dropped_are_counted_once() {
        assert_eq!(count_below(vec![5..9, 0..3, 2..6], 8), 8);
        assert_eq!(count_below(one(4..u64::MAX), 4), 0);
        assert_eq!(count_below(Vec::new(), 9), 0);
    }

    #[test]
    fn spans_round_trip() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(DeadLetterSpans::load(folder.path()).unwrap(), DeadLetterSpans::default());
        let mut spans = DeadLetterSpans::default();
        spans.open(begin("a", None), 7, 0);
        spans.save(folder.path()).unwrap();
        assert_eq!(DeadLetterSpans::load(folder.path()).unwrap(), spans);
        std::fs::write(folder.path().join(FILE), "{}").unwrap();
        assert!(DeadLetterSpans::load(folder.path()).unwrap_err().to_string().contains("letters.json"));
    }
}
