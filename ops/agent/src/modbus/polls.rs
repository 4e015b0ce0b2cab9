//! Chooses the next request of one unit, and finds the registers that the unit refuses or ignores. Does no I/O.
//!
//! A missing response can mean a lost frame, a dead unit or an ignored register. So an unanswered request is followed
//! by a probe of other addresses. A block is split only if it fails while probes are answered, so a unit that is going
//! offline keeps its values.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::block::{Block, Span};
use super::frame::Failure;
use crate::limits::{MODBUS_BAD_REGISTER_EVERY, MODBUS_BUSY_MAX, MODBUS_REJOIN_AFTER, MODBUS_RETRY_MAX, TICK};

/// Number of `strikes` at which a block is split. It is low because a needless split costs only time.
const SPLIT_STRIKES: u8 = 2;
/// Number of `strikes` at which the unit is considered to ignore a register: a poll with its retry, and two more polls.
const IGNORED_STRIKES: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Refused,
    Ignored,
}

#[derive(Debug)]
struct Poll {
    block: Arc<Block>,
    due: Instant,
    /// Consecutive times that the block got no response, but the following probe did.
    strikes: u8,
    fault: Option<Fault>,
    busy_since: Option<Instant>,
}

impl Poll {
    fn new(block: Block, due: Instant, strikes: u8) -> Self {
        Self { block: Arc::new(block), due, strikes, fault: None, busy_since: None }
    }

    fn is_ignored(&self) -> bool {
        self.fault == Some(Fault::Ignored)
    }
}

/// A read request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub(super) span: Span,
    /// The index of the poll that this read belongs to; `None` for a probe, whose values are not used.
    poll: Option<usize>,
}

/// What a request's result shows about whether its unit is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    Answered,
    /// The unit responds that it is busy, which confirms none of its values.
    Busy,
    Missed,
    /// There was no response, as expected for a register that the unit is known to ignore.
    StillIgnored,
}

/// A block with the words that were read, or with the reason why the read failed.
pub(super) type BlockResult = (Arc<Block>, Result<Vec<u16>, String>);

#[derive(Debug)]
pub(super) struct Polls {
    planned: Vec<Block>,
    entries: Vec<Poll>,
    /// Number of consecutive unanswered requests. Two such requests count as one failed poll.
    pub(super) misses: u32,
    /// When the next request is due after an unanswered request.
    pub(super) retry_at: Instant,
    /// The index of the last unanswered poll, kept until the following probe has a result.
    suspect: Option<usize>,
    /// The span of the last answered request, which is the preferred span for a probe.
    witness: Option<Span>,
    probes: u32,
    split_at: Option<Instant>,
}

impl Polls {
    pub(super) fn new(planned: Vec<Block>, due: Instant) -> Self {
        let entries = planned.iter().map(|block| Poll::new(block.clone(), due, 0)).collect();
        Self { planned, entries, misses: 0, retry_at: due, suspect: None, witness: None, probes: 0, split_at: None }
    }

    /// When the next request is due. Ignored registers wait until `spare_at`.
    pub(super) fn due(&self, spare_at: Instant) -> Instant {
        if self.misses > 0 { self.retry_at } else { self.earliest(spare_at).0 }
    }

    pub(super) fn next(&self, spare_at: Instant) -> Read {
        let index = self.earliest(spare_at).1;
        let probe = self.suspect.and_then(|suspect| self.probe(self.entries[suspect].block.span));
        probe.map_or(Read { span: self.entries[index].block.span, poll: Some(index) }, |span| Read { span, poll: None })
    }

    fn earliest(&self, spare_at: Instant) -> (Instant, usize) {
        let due = |poll: &Poll| if poll.is_ignored() { poll.due.max(spare_at) } else { poll.due };
        let polls = self.entries.iter().enumerate();
        let earliest = polls.min_by_key(|(_, poll)| (self.misses > 0 && poll.is_ignored(), due(poll)));
        earliest.map_or((spare_at, 0), |(index, poll)| (due(poll), index))
    }

    fn probe(&self, suspect: Span) -> Option<Span> {
        if let Some(witness) = self.witness.filter(|witness| self.misses == 1 && *witness != suspect) {
            return Some(witness);
        }
        let registers = self.entries.iter().filter(|poll| !poll.is_ignored()).flat_map(|poll| &poll.block.registers);
        let mut spans: Vec<Span> = registers.map(Span::of).filter(|span| *span != suspect).collect();
        spans.dedup();
        // Step by the golden ratio to spread the probes over the spans, since missing registers are often adjacent.
        let fraction = ((f64::from(self.probes) + 1.0) * 0.618_034).fract();
        spans.get((fraction * spans.len() as f64) as usize).copied()
    }

    /// Records the result of the read that [`Self::next`] returned.
    pub(super) fn note(
        &mut self,
        read: Read,
        result: Result<Vec<u16>, Failure>,
        now: Instant,
    ) -> (Contact, Option<BlockResult>) {
        let suspect = self.suspect.take();
        if let Err(failure @ (Failure::NoBus(_) | Failure::NoResponse(_))) = &result {
            return (self.miss(read, failure, now), None);
        }

        self.misses = 0;
        if result.is_ok() || read.poll.is_none() {
            self.witness = Some(read.span);
        }

        let noted = match (read.poll, result) {
            (Some(index), Err(Failure::Busy(reason))) => {
                let unknown = self.busy(index, &reason, now);
                (if unknown.is_some() { Contact::Answered } else { Contact::Busy }, unknown)
            }
            (None, result) => {
                let contact = if let Err(Failure::Busy(_)) = result { Contact::Busy } else { Contact::Answered };
                (contact, suspect.and_then(|index| self.strike(index, now)))
            }
            (Some(index), Err(refusal)) => (Contact::Answered, self.refused(index, refusal.reason(), now)),
            (Some(index), Ok(words)) => (Contact::Answered, Some(self.answered(index, words, now))),
        };

        if self.entries.iter().all(|poll| poll.fault.is_none())
            && self.split_at.take_if(|at| now >= *at + MODBUS_REJOIN_AFTER).is_some()
        {
            *self = Self::new(std::mem::take(&mut self.planned), now);
        }
        noted
    }

    fn miss(&mut self, read: Read, failure: &Failure, now: Instant) -> Contact {
        let is_sent = matches!(failure, Failure::NoResponse(_));
        let has_others = self.entries.iter().any(|poll| !poll.is_ignored());
        match read.poll.map(|index| &mut self.entries[index]) {
            Some(poll) if poll.is_ignored() && is_sent && has_others => {
                poll.due = now + MODBUS_BAD_REGISTER_EVERY;
                return Contact::StillIgnored;
            }
            Some(poll) => poll.due = now,
            None => self.probes = self.probes.wrapping_add(1),
        }
        self.suspect = read.poll.filter(|_| is_sent);
        self.misses = self.misses.saturating_add(1);
        self.retry_at = if self.misses.is_multiple_of(2) { now + self.retry_wait() } else { now };
        Contact::Missed
    }

    fn answered(&mut self, index: usize, words: Vec<u16>, now: Instant) -> BlockResult {
        let poll = &mut self.entries[index];
        // A late poll does not shift the following polls, and missed polls are skipped.
        let due = Some(poll.due + poll.block.every).filter(|due| *due > now).unwrap_or(now + poll.block.every);
        *poll = Poll { block: Arc::clone(&poll.block), due, strikes: 0, fault: None, busy_since: None };
        (Arc::clone(&poll.block), Ok(words))
    }

    fn busy(&mut self, index: usize, reason: &str, now: Instant) -> Option<BlockResult> {
        let poll = &mut self.entries[index];
        let lasted = now - *poll.busy_since.get_or_insert(now);
        poll.due = now + lasted.clamp(TICK, MODBUS_RETRY_MAX);
        (lasted >= MODBUS_BUSY_MAX).then(|| (Arc::clone(&poll.block), Err(format!("the unit stays busy: {reason}"))))
    }

    fn refused(&mut self, index: usize, reason: &str, now: Instant) -> Option<BlockResult> {
        (!self.split(index, now)).then(|| self.give_up(index, Fault::Refused, reason, now))
    }

    fn strike(&mut self, index: usize, now: Instant) -> Option<BlockResult> {
        let strikes = self.entries[index].strikes.saturating_add(1);
        self.entries[index].strikes = strikes;
        if strikes >= IGNORED_STRIKES {
            return Some(self.give_up(
                index,
                Fault::Ignored,
                "no response, although other addresses are answered",
                now,
            ));
        } else if strikes >= SPLIT_STRIKES && !self.split(index, now) {
            self.entries[index].due = now + self.retry_wait();
        }
        None
    }

    /// Splits a block into halves, and returns whether that was possible.
    fn split(&mut self, index: usize, now: Instant) -> bool {
        let Some(halves) = self.entries[index].block.halves() else { return false };
        self.entries.splice(index..=index, halves.into_iter().map(|half| Poll::new(half, now, SPLIT_STRIKES - 1)));
        self.split_at = Some(now);
        true
    }

    fn give_up(&mut self, index: usize, fault: Fault, reason: &str, now: Instant) -> BlockResult {
        let poll = &mut self.entries[index];
        poll.fault = Some(fault);
        poll.busy_since = None;
        poll.due = now + MODBUS_BAD_REGISTER_EVERY;
        let Span { table, first, .. } = poll.block.span;
        let hint = table.data_sheet_address(first.into()).map_or_else(String::new, |address| {
            format!("; addresses count from 0, so a data sheet's {first} is \"{} {address}\"", table.name())
        });
        (Arc::clone(&poll.block), Err(format!("cannot read {} address {first}: {reason}{hint}", table.name())))
    }

    /// The longest time between two answers of a working unit on an idle bus.
    pub(super) fn interval(&self) -> Duration {
        let every = |poll: &Poll| if poll.fault.is_some() { MODBUS_BAD_REGISTER_EVERY } else { poll.block.every };
        self.entries.iter().filter(|poll| !poll.is_ignored()).map(every).min().unwrap_or(MODBUS_BAD_REGISTER_EVERY)
    }

    /// Returns the retry delay after a failed poll.
    pub(super) fn retry_wait(&self) -> Duration {
        self.interval().clamp(TICK, MODBUS_RETRY_MAX)
    }

    /// The number of requests needed to read all registers.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Schedules a read of a property no later than `at`, unless its register is refused or ignored.
    pub(super) fn read_by(&mut self, property: &str, at: Instant) {
        let has_it = |poll: &&mut Poll| poll.block.registers.iter().any(|register| register.property == property);
        if let Some(poll) = self.entries.iter_mut().filter(|poll| poll.fault.is_none()).find(has_it) {
            poll.due = poll.due.min(at);
        }
    }

    /// Postpones the next read of the block with this span until at least `until`.
    pub(super) fn rest(&mut self, span: Span, until: Instant) {
        for poll in self.entries.iter_mut().filter(|poll| poll.block.span == span) {
            poll.due = poll.due.max(until);
        }
    }

    /// Resets the misses, and schedules all blocks that are not ignored for an immediate read.
    pub(super) fn restart(&mut self, now: Instant) {
        self.misses = 0;
        self.suspect = None;
        for poll in self.entries.iter_mut().filter(|poll| !poll.is_ignored()) {
            poll.due = poll.due.min(now);
            poll.strikes = 0;
        }
    }

    /// Schedules one immediate request, to find out whether the unit responds.
    pub(super) fn wake(&mut self, now: Instant) {
        if let Some(poll) = self.entries.iter_mut().filter(|poll| !poll.is_ignored()).min_by_key(|poll| poll.due) {
            poll.due = poll.due.min(now);
        }
    }
}
