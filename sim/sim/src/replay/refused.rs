//! Counts the rows that the node has permanently refused.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use twin_core::ids::TwinId;
use twin_gateway::{Class, DeadLetter, Gateway};

use super::source::ReplaySource;
use super::spans::{DeadLetterSpans, count_below};
use crate::dead_letters::all_dead_letters;
use crate::handled::{DeadLetterAction, HandledDeadLetter, HandledDeadLetters, rows_of};
use crate::limits::REASONS_LISTED_MAX;

/// How many rows were permanently refused, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Total number of rows in all recordings.
    pub rows: u64,
    /// Rows refused, in this run or an earlier one.
    pub refused: u64,
    /// The number of refused rows, by device, error code and message.
    pub reasons: BTreeMap<(TwinId, String, String), u64>,
    /// Rows whose dead letters a user discarded.
    pub discarded: u64,
    /// Rows whose reason is unknown, because their dead letters were dropped to free up space.
    pub forgotten: u64,
}

impl Refused {
    /// Counts the refused rows of these recordings from their dead letters, whether in the outbox, discarded or
    /// dropped. Letters of other recordings do not count, even for the same devices. Returns `None` if no row was
    /// refused.
    pub(super) fn of(
        gateway: &Gateway,
        sources: &[ReplaySource],
        spans: &DeadLetterSpans,
        handled: &HandledDeadLetters,
    ) -> Option<Self> {
        let letters: Vec<(u64, Arc<DeadLetter>)> =
            all_dead_letters(gateway).map(|listed| (listed.id.number(), listed.letter)).collect();
        let rows = sources.iter().map(|source| source.recording().rows()).sum();
        let of = |source: &ReplaySource| {
            let device = source.device().as_str();
            (device.to_owned(), spans.letters_of(device, source.name()))
        };
        Self::count(rows, &sources.iter().map(of).collect(), &letters, gateway.status().dead_letters_ever, handled)
    }

    /// Counts the refused rows. `theirs` maps each device to the ranges of zero-based dead-letter numbers that belong
    /// to its recording.
    fn count(
        rows: u64,
        theirs: &HashMap<String, Vec<Range<u64>>>,
        letters: &[(u64, Arc<DeadLetter>)],
        ever: u64,
        handled: &HandledDeadLetters,
    ) -> Option<Self> {
        // Letters are numbered from 1, and the ranges from 0.
        let within = |ranges: &[Range<u64>], number: u64| ranges.iter().any(|range| range.contains(&(number - 1)));
        let is_theirs = |device: &str, number: u64| theirs.get(device).is_some_and(|ranges| within(ranges, number));

        let mut reasons = BTreeMap::new();
        let mut refused: u64 = 0;
        for (number, letter) in letters {
            if letter.class != Class::State || !is_theirs(letter.twin.as_str(), *number) {
                continue;
            }
            let rows = rows_of(letter);
            refused += rows;
            let reason = (letter.twin.clone(), letter.code.clone(), letter.message.clone());
            *reasons.entry(reason).or_insert(0) += rows;
        }

        // A letter that is still in the outbox counts as unhandled even if it is recorded as handled, because that
        // record is written before the letter is removed.
        let is_there = |number: u64| letters.binary_search_by_key(&number, |(number, _)| *number).is_ok();
        let gone: Vec<(u64, &HandledDeadLetter)> = handled.iter().filter(|(number, _)| !is_there(*number)).collect();
        let discarded: u64 = gone
            .iter()
            .filter(|(number, entry)| entry.how == DeadLetterAction::Discarded && is_theirs(&entry.device, *number))
            .map(|(_, entry)| entry.rows)
            .sum();

        // Letters that are neither in the outbox nor handled were dropped to free up space. They may belong to devices
        // that are not being replayed, but are counted anyway.
        let ranges: Vec<Range<u64>> = theirs.values().flatten().cloned().collect();
        let known = letters.iter().map(|(number, _)| *number).chain(gone.iter().map(|(number, _)| *number));
        let known = known.filter(|number| within(&ranges, *number)).count() as u64;
        let forgotten = count_below(ranges, ever).saturating_sub(known);

        let refused = (refused + discarded + forgotten).min(rows);
        (refused > 0).then_some(Self { rows, refused, reasons, discarded, forgotten })
    }

    /// The number of rows that the node accepted.
    pub fn acked(&self) -> u64 {
        self.rows - self.refused
    }
}

impl std::error::Error for Refused {}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} rows were permanently refused:", self.refused, self.rows)?;
        for ((twin, code, message), rows) in self.reasons.iter().take(REASONS_LISTED_MAX) {
            write!(f, "\n  {twin}: {rows} rows: {message} ({code})")?;
        }
        if self.reasons.len() > REASONS_LISTED_MAX {
            write!(f, "\n  and {} more reasons", self.reasons.len() - REASONS_LISTED_MAX)?;
        }
        if self.discarded > 0 {
            write!(f, "\n  {} rows whose dead letters were discarded", self.discarded)?;
        }
        if self.forgotten > 0 {
            write!(f, "\n  {} rows for which the reason was not retained", self.forgotten)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use twin_core::numbers::{Seq, Stay};

    use super::*;

    fn letter(number: u64, device: &str) -> (u64, Arc<DeadLetter>) {
        let letter = DeadLetter {
            twin: TwinId::new(device).unwrap(),
            class: Class::State,
            stay: Stay::default(),
            first: Seq::new(number),
            last: Seq::new(number),
            code: "superseded".into(),
            message: String::new(),
            body: None,
        };
        (number, Arc::new(letter))
    }

    /// The dead-letter ranges of devices `a` and `b`. Letters 1 and 2 belong to another recording, and the next ten
    /// alternate between the two devices.
    fn theirs() -> HashMap<String, Vec<Range<u64>>> {
        ["a", "b"].map(|device| (device.to_owned(), std::iter::once(2..u64::MAX).collect())).into()
    }

    fn ten() -> Vec<(u64, Arc<DeadLetter>)> {
        (3..13).map(|number| letter(number, if number % 2 == 0 { "a" } else { "b" })).collect()
    }

    fn counted(
        theirs: &HashMap<String, Vec<Range<u64>>>,
        letters: &[(u64, Arc<DeadLetter>)],
        handled: &HandledDeadLetters,
    ) -> [u64; 3] {
        let found = Refused::count(100, theirs, letters, 12, handled);
        found.map_or([0; 3], |refused| [refused.refused, refused.discarded, refused.forgotten])
    }

    #[test]
    fn discarded_letters_count_as_refused_rows_and_replayed_letters_do_not() {
        let (mut letters, mut handled) = (ten(), HandledDeadLetters::default());
        assert_eq!(counted(&theirs(), &letters, &handled), [10, 0, 0]);
        for (number, letter) in &letters[..4] {
            handled.note(*number, letter, DeadLetterAction::Discarded);
        }
        assert_eq!(counted(&theirs(), &letters, &handled), [10, 0, 0], "recorded, but still in the outbox");
        let gone: Vec<_> = letters.drain(..4).collect();
        assert_eq!(counted(&theirs(), &letters, &handled), [10, 4, 0]);
        handled.note(gone[0].0, &gone[0].1, DeadLetterAction::Replayed);
        assert_eq!(counted(&theirs(), &letters, &handled), [9, 3, 0]);
        letters.clear();
        assert_eq!(counted(&theirs(), &letters, &handled), [9, 3, 6], "the other letters were dropped");
    }

    #[test]
    fn discarded_letters_of_another_device_are_not_counted() {
        let (mut letters, mut handled) = (ten(), HandledDeadLetters::default());
        for (number, letter) in letters.iter().filter(|(number, _)| number % 2 == 0) {
            handled.note(*number, letter, DeadLetterAction::Discarded);
        }
        letters.retain(|(number, _)| number % 2 == 1);
        let only = |device: &str| theirs().into_iter().filter(|(other, _)| other == device).collect();
        assert_eq!(counted(&only("a"), &letters, &handled), [5, 5, 0]);
        assert_eq!(counted(&only("b"), &letters, &handled), [5, 0, 0]);
        letters.clear();
        for number in (3..13).step_by(2) {
            handled.note(number, &letter(number, "b").1, DeadLetterAction::Replayed);
        }
        assert_eq!(counted(&only("b"), &letters, &handled), [0; 3]);
    }
}
