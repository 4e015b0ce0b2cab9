//! One site's state in the schedule, including the evidence that its oldest item causes its failed deliveries.
//!
//! The evidence is a witness: a later item that is sent out of order, and that the receiver accepts. Sending a test
//! message instead would preserve the order, but it would show up in chats, and a receiver may accept it while
//! rejecting every alarm.

use std::time::Duration;

use super::probes::{ProbeKind, backoff};
use super::turn::{FailedRequest, Failure, FailureKind, GAP, Work};
use crate::limits::{ADOPTED_STRIKES_MAX, GIVE_UP_AFTER, WITNESSES_IN_ORDER};
use crate::queues::QueueRow;

#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The site's queue; `None` if it became empty during the site's turn.
    pub(super) queue: Option<QueueRow>,
    /// A turn is under way, or its items are being removed.
    pub(super) is_busy: bool,
    /// The site's position in the round-robin order.
    pub(super) place: u64,
    pub(super) not_before: Duration,
    pub(super) fault: Option<Fault>,
    follow_up: Option<FollowUp>,
    /// Maximum number of deliveries per request, while a failed batch is being bisected.
    batch: Option<usize>,
    /// The sequence number of an accepted witness.
    witness: Option<u64>,
}

/// The failures of a site's oldest delivery.
#[derive(Debug)]
pub(super) struct Fault {
    sequence: u64,
    /// The latest failure, and its time.
    pub(super) failure: Failure,
    pub(super) at: Duration,
    pub(super) failures: u32,
    /// The number of failures that occurred after the receiver had accepted another request, and the time of the first
    /// such failure.
    strikes: Option<(u32, Duration)>,
    /// The number of witnesses that were sent, and the highest sequence number among them.
    witnesses: u32,
    tried: u64,
}

/// The request that is sent immediately after a rejection, as part of the same probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FollowUp {
    /// The first half of the rejected batch.
    Half,
    /// A witness: the first item at or after this sequence number.
    Witness(u64),
    /// A last retry of the item before it is dropped, in case only one of several servers behind the URL is
    /// misconfigured.
    Confirmation,
}

impl Lane {
    pub(super) fn at(place: u64) -> Self {
        Self { place, ..Self::default() }
    }

    /// The kind of probe that the next turn starts; `None` if the turn continues a probe.
    pub(super) fn probe_kind(&self) -> Option<ProbeKind> {
        self.follow_up.is_none().then(|| match &self.fault {
            None => ProbeKind::NewSite,
            Some(fault) if fault.failure.kind == FailureKind::Rejected && fault.tried < self.newest() => {
                ProbeKind::NewItem
            }
            Some(_) => ProbeKind::Retry,
        })
    }

    /// Returns true if, since the receiver's last outage, this site's requests have failed while other requests were
    /// accepted.
    pub(super) fn is_singled_out(&self) -> bool {
        self.fault.as_ref().is_some_and(|fault| matches!(fault.strikes, Some((1.., _))))
    }

    /// Whether the lane has no failure, bisected batch or accepted witness.
    pub(super) const fn is_healthy(&self) -> bool {
        self.fault.is_none() && self.batch.is_none() && self.witness.is_none()
    }

    pub(super) fn work(&self, batch_max: usize, requests: usize) -> Work {
        if let Some(FollowUp::Witness(from)) = self.follow_up {
            return Work::Witness(from);
        }
        let is_gap_failing = self.fault.as_ref().is_some_and(|fault| fault.sequence == GAP);
        Work::Oldest {
            batch: if self.witness.is_some() { 1 } else { self.batch.unwrap_or(batch_max) },
            requests: if self.is_healthy() { requests } else { 1 },
            // Defer the gap message while there is an accepted witness. Rejected items before the witness are dropped
            // one by one, and a single gap message then reports them all.
            with_gap: self.witness.is_none() || is_gap_failing,
            accepted: self.witness,
        }
    }

    /// Notes that the oldest items were delivered.
    pub(super) fn advance(&mut self, batch_max: usize) {
        self.fault = None;
        self.follow_up = None;
        // The witness was sent ahead of an item that turned out to be deliverable, so send the witness again in queue
        // order.
        self.witness = None;
        self.batch = self.batch.map(|batch| 2 * batch).filter(|batch| *batch < batch_max);
    }

    /// Records the end of a turn that sent a witness. `accepted` is the witness's sequence number, if the receiver
    /// accepted it.
    pub(super) fn end_witness(&mut self, accepted: Option<u64>) {
        if let (Some(FollowUp::Witness(from)), Some(fault)) = (self.follow_up.take(), &mut self.fault) {
            fault.witnesses = fault.witnesses.saturating_add(1);
            fault.tried = fault.tried.max(from);
            self.witness = accepted;
        }
    }

    /// Records that a request with the oldest items has failed. Returns true if the request held a single delivery that
    /// must now be dropped. `accepted_from` is the start time of the latest request that the receiver has accepted from
    /// any site.
    pub(super) fn fail(&mut self, request: FailedRequest, accepted_from: Option<Duration>, now: Duration) -> bool {
        let FailedRequest { first: sequence, deliveries, is_adopted, failure } = request;
        let is_rejected = failure.kind == FailureKind::Rejected;
        let earlier = self.fault.take().filter(|fault| fault.sequence == sequence);
        let is_confirmation = self.follow_up.take() == Some(FollowUp::Confirmation) && earlier.is_some();
        // Only a request that began after the earlier failure shows that the receiver worked in between.
        let is_strike = earlier.as_ref().is_some_and(|fault| accepted_from >= Some(fault.at));
        let was_rejected = earlier.as_ref().is_some_and(|fault| fault.failure.kind == FailureKind::Rejected);
        self.witness = self.witness.filter(|witness| *witness > sequence);

        let mut fault = match earlier {
            Some(earlier) => Fault { failure, at: now, failures: earlier.failures.saturating_add(1), ..earlier },
            None => Fault { sequence, failure, at: now, failures: 1, strikes: None, witnesses: 0, tried: sequence },
        };
        let mut is_overdue = false;
        if is_strike && !is_rejected {
            let (strikes, since) = fault.strikes.unwrap_or((0, now));
            fault.strikes = Some((strikes.saturating_add(1), since));
            self.not_before = self.not_before.max(now + backoff(strikes));
            is_overdue = now >= since + GIVE_UP_AFTER || is_adopted && strikes >= ADOPTED_STRIKES_MAX;
        }
        if deliveries > 1 {
            if is_rejected || is_strike {
                self.batch = Some(deliveries / 2);
            }
            self.follow_up = is_rejected.then_some(FollowUp::Half);
        } else if is_overdue || is_rejected && is_confirmation {
            return true;
        } else if is_rejected && (is_strike && was_rejected || self.witness.is_some()) {
            self.follow_up = Some(FollowUp::Confirmation);
        } else if is_rejected {
            self.follow_up = self.next_witness(&fault).map(FollowUp::Witness);
        }
        self.fault = Some(fault);
        false
    }

    /// Ends the site's own backoff after an outage of the receiver. The outage does not count towards the time after
    /// which an item is dropped.
    pub(super) fn excuse(&mut self, outage: Duration) {
        if let Some((strikes, since)) = self.fault.as_mut().and_then(|fault| fault.strikes.as_mut()) {
            *strikes = 0;
            *since += outage;
            self.not_before = Duration::ZERO;
        }
    }

    /// Picks the next witness. Later items are tried in order. After many rejections the newest item is tried, to get
    /// past a long run of bad items.
    fn next_witness(&self, fault: &Fault) -> Option<u64> {
        let newest = self.newest();
        let from = if fault.tried >= newest {
            fault.sequence + 1
        } else if fault.witnesses < WITNESSES_IN_ORDER {
            fault.tried + 1
        } else {
            newest
        };
        (from <= newest).then(|| from.max(self.queue.map_or(0, |queue| queue.first)))
    }

    /// The sequence number of the newest item; zero if the queue is empty.
    fn newest(&self) -> u64 {
        self.queue.filter(|queue| queue.items > 0).map_or(0, |queue| queue.next - 1)
    }
}
