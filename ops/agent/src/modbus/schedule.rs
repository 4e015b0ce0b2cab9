//! Shares one bus among its units, and distinguishes a dead unit from a dead bus. Does no I/O.
//!
//! A unit counts as offline by its own fault only while another unit responds, or if it is alone on the bus. So all
//! units on a dead bus are offline with one shared cause, and the bus's recovery triggers no writes.

use std::time::Duration;

use tokio::time::Instant;

use super::frame::Failure;
use super::map::Bus;
use super::polls::{BlockResult, Contact, Polls, Read};
use super::settings::LinkSettings;
use crate::limits::{MODBUS_BACKOFF_MAX, MODBUS_MISSES_MAX, TICK};

/// Polling of a dead unit, or of a block that is answered slowly, pauses for this multiple of the last request's
/// duration.
const REST_TIMES: u32 = 10;
/// After an unanswered request to a dead unit or an ignored register, all further requests to dead units and ignored
/// registers wait for this multiple of the unanswered request's duration.
const SPARE_TIMES: u32 = 5;
/// A response counts as slow if it takes longer than `timeout / SLOW_DIVISOR`.
const SLOW_DIVISOR: u32 = 4;
/// With at least this many silent units, one unanswered request per unit is enough evidence of a dead bus. With fewer
/// units, each must miss two requests, since a single frame may be lost.
const MANY_UNITS: usize = 4;
/// Maximum duration of one read, as a multiple of the timeout, including the read's confirmation or the wait for
/// silence.
const READ_TIMEOUTS: u32 = 4;

/// Whether a unit can be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Answers,
    /// Offline by a fault of its own, with the reason.
    Dead(String),
    /// Offline because the bus has failed, with the reason.
    BehindDeadBus(String),
}

struct ScheduledUnit {
    polls: Polls,
    /// Whether the unit can be reached; `None` while undecided.
    reach: Option<Reach>,
    /// Number of the unit's unanswered requests since the last response of any unit.
    unwitnessed: u32,
}

impl ScheduledUnit {
    fn is_dead(&self) -> bool {
        matches!(self.reach, Some(Reach::Dead(_)))
    }
}

/// The next request on a bus.
pub(super) struct NextRead {
    pub(super) due: Instant,
    /// The index of the unit.
    pub(super) index: usize,
    pub(super) read: Read,
}

/// The effects of a request's result: the block that was read, and the reachability to declare.
pub(super) struct Noted {
    pub(super) block: Option<BlockResult>,
    /// The units whose reachability must be declared, by index.
    pub(super) declared: Vec<(usize, Reach)>,
}

pub(super) struct Schedule {
    settings: LinkSettings,
    units: Vec<ScheduledUnit>,
    /// Whether all units have the same address, and so are one device.
    is_lone: bool,
    /// The earliest time for a request to a dead unit or an ignored register.
    spare_at: Instant,
    /// The time of the first unanswered request since the last response of any unit.
    silent_since: Option<Instant>,
    /// Number of consecutive unanswered requests that were sent on an open line.
    sent_misses: u32,
}

impl Schedule {
    /// Creates the schedule. `known` returns a unit's reachability under the previous maps or before a restart.
    pub(super) fn new(bus: &Bus, known: impl Fn(usize) -> Option<Reach>, now: Instant) -> Self {
        let units = bus.units.iter().enumerate().map(|(index, unit)| {
            let reach = known(index);
            // Units that were reachable are polled before the others, since they hold a lease.
            let due = if reach == Some(Reach::Answers) { now } else { now + Duration::from_millis(1) };
            ScheduledUnit { polls: Polls::new(unit.blocks.clone(), due), reach, unwitnessed: 0 }
        });
        Self {
            settings: bus.link.clone(),
            units: units.collect(),
            is_lone: bus.units.windows(2).all(|pair| pair[0].address == pair[1].address),
            spare_at: now,
            silent_since: None,
            sent_misses: 0,
        }
    }

    /// The request that is due first.
    pub(super) fn next(&self) -> Option<NextRead> {
        let due = |unit: &ScheduledUnit| {
            let due = unit.polls.due(self.spare_at);
            if unit.is_dead() { due.max(self.spare_at) } else { due }
        };
        let (due, index) = self.units.iter().enumerate().map(|(index, unit)| (due(unit), index)).min()?;
        Some(NextRead { due, index, read: self.units[index].polls.next(self.spare_at) })
    }

    pub(super) fn polls(&mut self, index: usize) -> &mut Polls {
        &mut self.units[index].polls
    }

    /// Returns a unit's lease duration: the time within which the unit either answers again or is detected as offline,
    /// even if all other units fail first.
    pub(super) fn lease(&self, index: usize) -> Duration {
        let requests: usize = self.units.iter().map(|unit| unit.polls.len() + MODBUS_MISSES_MAX as usize / 2).sum();
        let timeouts = requests as u32 * READ_TIMEOUTS + REST_TIMES;
        self.units[index].polls.interval() * 2
            + MODBUS_BACKOFF_MAX
            + (self.settings.timeout + self.settings.pause) * timeouts
    }

    /// Records the result of the read that [`Self::next`] returned. `latency` is the time until the response or the
    /// failure.
    pub(super) fn note(
        &mut self,
        index: usize,
        read: Read,
        result: Result<Vec<u16>, Failure>,
        latency: Duration,
        now: Instant,
    ) -> Noted {
        let failure = result.as_ref().err().cloned();
        let (contact, block) = self.units[index].polls.note(read, result, now);

        let declared = match (contact, failure) {
            (Contact::Missed, Some(failure)) => self.missed(index, &failure, latency, now),
            (Contact::StillIgnored, _) => {
                self.spare_at = now + (latency * SPARE_TIMES).min(MODBUS_BACKOFF_MAX);
                Vec::new()
            }
            _ => {
                let declared = self.answered(index, contact, now);
                if self.units.len() > 1 && latency > self.settings.timeout / SLOW_DIVISOR {
                    self.units[index].polls.rest(read.span, now + latency * REST_TIMES);
                }
                declared
            }
        };

        for (index, reach) in &declared {
            self.units[*index].reach = Some(reach.clone());
        }
        Noted { block, declared }
    }

    fn answered(&mut self, index: usize, contact: Contact, now: Instant) -> Vec<(usize, Reach)> {
        self.silent_since = None;
        self.sent_misses = 0;
        for (other, unit) in self.units.iter_mut().enumerate() {
            unit.unwitnessed = 0;
            // Restart the unit's polls after an outage: all its values are stale, and misses on a dead bus say nothing
            // about the unit.
            let is_bus_back = unit.reach.take_if(|reach| matches!(reach, Reach::BehindDeadBus(_))).is_some();
            if is_bus_back || other == index && contact == Contact::Answered && unit.is_dead() {
                unit.polls.restart(now);
            }
        }
        if contact == Contact::Answered { vec![(index, Reach::Answers)] } else { Vec::new() }
    }

    fn missed(&mut self, index: usize, failure: &Failure, latency: Duration, now: Instant) -> Vec<(usize, Reach)> {
        let is_sent = matches!(failure, Failure::NoResponse(_));
        self.sent_misses = if is_sent { self.sent_misses.saturating_add(1) } else { 0 };
        let silence = now - *self.silent_since.get_or_insert(now);
        let delays_others = self.units.iter().enumerate().any(|(other, unit)| other != index && !unit.is_dead());
        let reason = failure.reason().to_owned();

        let unit = &mut self.units[index];
        unit.unwitnessed = unit.unwitnessed.saturating_add(1);
        let misses = unit.polls.misses;
        let is_witnessed = unit.unwitnessed <= 2;

        // For a single unit over TCP, a failed connection is a fault of the unit, not of a shared bus.
        let is_lone_fault = self.is_lone && (!self.settings.is_rtu() || self.sent_misses >= MODBUS_MISSES_MAX);
        if unit.is_dead() || misses >= MODBUS_MISSES_MAX && (is_witnessed || is_lone_fault) {
            if delays_others {
                unit.polls.retry_at = now + (latency * REST_TIMES).clamp(unit.polls.retry_wait(), MODBUS_BACKOFF_MAX);
                self.spare_at = now + (latency * SPARE_TIMES).min(MODBUS_BACKOFF_MAX);
            }
            return vec![(index, Reach::Dead(reason))];
        }

        if !is_lone_fault && silence >= TICK * 2 && self.is_silent() {
            let reason = if is_sent { format!("no unit answers: {reason}") } else { reason };
            let units = self.units.iter().enumerate();
            let units = units.filter(|(_, unit)| matches!(unit.reach, None | Some(Reach::Answers)));
            return units.map(|(index, _)| (index, Reach::BehindDeadBus(reason.clone()))).collect();
        }

        if misses >= MODBUS_MISSES_MAX - 2 && misses.is_multiple_of(2) {
            for witness in self.units.iter_mut().filter(|unit| !unit.is_dead() && unit.polls.misses == 0) {
                witness.polls.wake(now);
            }
        }
        Vec::new()
    }

    /// Returns whether all units have stopped answering, not counting those that were already dead.
    fn is_silent(&self) -> bool {
        let misses: Vec<u32> = self.units.iter().filter(|unit| !unit.is_dead()).map(|unit| unit.unwitnessed).collect();
        let needed = if misses.len() < MANY_UNITS { 2 } else { 1 };
        misses.iter().all(|misses| *misses >= needed)
            && misses.iter().copied().fold(0, u32::saturating_add) >= MODBUS_MISSES_MAX
    }
}
