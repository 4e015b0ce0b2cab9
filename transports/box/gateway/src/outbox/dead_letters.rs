//! The bounded store of permanently refused messages. When it is full, the oldest are dropped and counted.
//! [`crate::core::dead_letters`] lists, replays and discards dead letters.

use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::Deserialize as _;
use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, Seq, Stay};
use twin_core::record;

use crate::limits::{DEAD_LETTERS_BYTES_MAX, DEAD_LETTERS_MAX};
use crate::outbox::body::Body;
use crate::outbox::format::{Class, DeadLettersRow, Measurement, encode_record};

/// The id of a dead letter. Ids increase within an outbox, and are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeadLetterId(pub(crate) u64);

impl DeadLetterId {
    /// Returns the dead letter's number, counted from 1 in order of creation.
    pub const fn number(self) -> u64 {
        self.0
    }
}

impl fmt::Display for DeadLetterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for DeadLetterId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

record! {
    /// A message that was permanently refused.
    #[derive(Clone, Debug, PartialEq)]
    pub struct DeadLetter {
        /// The twin that the message was for.
        pub twin: TwinId,
        /// State, event or alarm.
        pub class: Class,
        /// The `Stay` that the message's sequence numbers belong to.
        pub stay: Stay,
        /// The first sequence number that the message covered.
        pub first: Seq,
        /// The last sequence number that the message covered.
        pub last: Seq,
        /// Stable code of the refusal, see [`twin_core::refusal::Refusal::code`].
        pub code: String,
        /// A human-readable description of the refusal.
        pub message: String,
        /// The message's content; `None` if its row could not be read.
        pub body: Option<Body>,
    }
}

/// Encodes a dead letter's row.
pub(crate) fn encode_letter(letter: &DeadLetter, measurement: Measurement) -> Vec<u8> {
    [encode_record(letter), encode_record(&measurement)].concat()
}

/// Decodes a dead letter's row. A row of outbox format 3 has no measurement, and gets the default one.
pub(crate) fn decode_letter(mut row: &[u8]) -> Result<(DeadLetter, Measurement), rmp_serde::decode::Error> {
    let letter = DeadLetter::deserialize(&mut rmp_serde::Deserializer::new(&mut row))?;
    let measurement = if row.is_empty() { Measurement::default() } else { rmp_serde::from_slice(row)? };
    Ok((letter, measurement))
}

/// The dead letters in memory. Each also has a row on disk.
#[derive(Debug, Default)]
pub(crate) struct DeadLetters {
    letters: VecDeque<(u64, usize, Arc<DeadLetter>, Measurement)>,
    size_bytes: usize,
    dropped: u64,
    next_key: u64,
}

/// The row changes needed to store a new dead letter.
#[derive(Debug, Default)]
pub(crate) struct DeadLetterWrites {
    pub(crate) key: u64,
    pub(crate) dropped_keys: Vec<u64>,
}

impl DeadLetters {
    /// Builds the list from the file's rows. All keys below `next_key` have been used.
    pub(crate) fn load(
        dropped: u64,
        next_key: u64,
        rows: impl IntoIterator<Item = (u64, usize, DeadLetter, Measurement)>,
    ) -> Self {
        let mut list = Self { dropped, next_key: next_key.max(1), ..Self::default() };
        for (key, size_bytes, letter, measurement) in rows {
            list.next_key = list.next_key.max(key + 1);
            list.size_bytes += size_bytes;
            list.letters.push_back((key, size_bytes, Arc::new(letter), measurement));
        }
        list
    }

    /// Adds a dead letter of this encoded size, and drops the oldest ones beyond the limits.
    pub(crate) fn add_dead_letter(
        &mut self,
        letter: DeadLetter,
        measurement: Measurement,
        size_bytes: usize,
    ) -> DeadLetterWrites {
        let key = self.next_key.max(1);
        self.next_key = key + 1;
        self.size_bytes += size_bytes;
        self.letters.push_back((key, size_bytes, Arc::new(letter), measurement));

        let mut dropped_keys = Vec::new();
        while self.letters.len() > DEAD_LETTERS_MAX
            || (self.size_bytes > DEAD_LETTERS_BYTES_MAX && self.letters.len() > 1)
        {
            let Some((key, size_bytes, ..)) = self.letters.pop_front() else { break };
            self.size_bytes -= size_bytes;
            self.dropped += 1;
            dropped_keys.push(key);
        }

        // Log only when the count doubles: a line per dropped letter would flood the log.
        let dropped = self.dropped;
        let before = dropped - dropped_keys.len() as u64;
        if before.checked_ilog2() != dropped.checked_ilog2() {
            tracing::warn!(dropped, "too many dead letters (refused messages) are stored; dropping the oldest");
        }

        DeadLetterWrites { key, dropped_keys }
    }

    /// Counts letters as dropped without storing them.
    pub(crate) fn skip(&mut self, letters: u64) {
        self.next_key = self.next_key.max(1) + letters;
        self.dropped += letters;
    }

    /// Iterates over up to `at_most` letters that follow `after`, oldest first.
    pub(crate) fn after(
        &self,
        after: Option<DeadLetterId>,
        at_most: usize,
    ) -> impl Iterator<Item = (DeadLetterId, &Arc<DeadLetter>)> {
        let from = after.map_or(0, |after| self.letters.partition_point(|(key, ..)| *key <= after.0));
        self.letters.range(from..).take(at_most).map(|(key, _, letter, _)| (DeadLetterId(*key), letter))
    }

    pub(crate) fn get(&self, id: DeadLetterId) -> Option<&Arc<DeadLetter>> {
        self.place(id).map(|place| &self.letters[place].2)
    }

    /// Returns the time and the origin of a dead letter's message. `detail.run` is set to the gateway run that
    /// timestamped the message.
    pub(crate) fn measurement(&self, id: DeadLetterId) -> Option<Measurement> {
        let (_, _, letter, mut measurement) = self.letters[self.place(id)?].clone();
        measurement.detail.run.get_or_insert(letter.stay.boot);
        Some(measurement)
    }

    /// Returns the earliest gateway run (boot number) in which any stored dead letter's message was timestamped.
    pub(crate) fn earliest_run(&self) -> Option<Boot> {
        self.letters.iter().map(|(_, _, letter, measurement)| measurement.detail.run.unwrap_or(letter.stay.boot)).min()
    }

    fn place(&self, id: DeadLetterId) -> Option<usize> {
        self.letters.binary_search_by_key(&id.0, |(key, ..)| *key).ok()
    }

    /// Removes a letter. Returns `false` if it does not exist.
    pub(crate) fn remove(&mut self, id: DeadLetterId) -> bool {
        let Some((_, size_bytes, ..)) = self.place(id).and_then(|place| self.letters.remove(place)) else {
            return false;
        };
        self.size_bytes -= size_bytes;
        true
    }

    /// The counters that are stored in the file beside the letters.
    pub(crate) fn count(&self) -> DeadLettersRow {
        DeadLettersRow { dropped: self.dropped, next_key: self.next_key }
    }

    pub(crate) fn list(&self) -> Vec<Arc<DeadLetter>> {
        self.letters.iter().map(|(_, _, letter, _)| Arc::clone(letter)).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.letters.len()
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// The total number of dead letters ever created.
    pub(crate) fn ever(&self) -> u64 {
        self.next_key.max(1) - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(n: u64) -> DeadLetter {
        DeadLetter {
            twin: TwinId::new("d").unwrap(),
            class: Class::State,
            stay: Stay::default(),
            first: Seq::new(n),
            last: Seq::new(n),
            code: "x".into(),
            message: String::new(),
            body: None,
        }
    }

    #[test]
    fn oldest_letter_is_dropped_and_counted_beyond_the_limit() {
        let mut list = DeadLetters::default();
        for n in 0..DEAD_LETTERS_MAX as u64 {
            assert!(list.add_dead_letter(letter(n), <_>::default(), 1).dropped_keys.is_empty());
        }
        assert_eq!(list.add_dead_letter(letter(9999), <_>::default(), 1).dropped_keys, [1]);
        assert_eq!((list.len(), list.dropped()), (DEAD_LETTERS_MAX, 1));
        assert_eq!(list.list()[0].first, Seq::new(1));
    }

    #[test]
    fn dead_letter_above_the_byte_limit_is_kept_and_evicts_the_older_one() {
        let mut list = DeadLetters::default();
        list.add_dead_letter(letter(1), <_>::default(), 1);
        let buried = list.add_dead_letter(letter(2), <_>::default(), DEAD_LETTERS_BYTES_MAX + 1);
        assert_eq!((buried.dropped_keys, list.len()), (vec![1], 1));
    }
}
