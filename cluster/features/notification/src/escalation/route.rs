//! Resolves the recipients of a fired step, tracks whether a receiver has accepted the step's message, and fires the
//! step's fallback.
//!
//! **Invariant:** a step that has fired keeps a [`Wait`] until its own target has accepted a message, unless its alarm
//! is acknowledged, muted or over. A delivery attempt alone does not count as acceptance.

use std::collections::BTreeSet;

use twin_automation::{Alarm, AlarmChange, SiteTime};
use twin_automation_engine::QueueProgress;
use twin_core::record;

use super::{Escalation, Facts, Output, Recipient, SinkMessage};
use crate::limits::RECIPIENTS_MAX;
use crate::policy::{Policy, Step, Target};

/// Provides the current routes for an alarm's site: the addressees of targets, and the state of the sinks' queues.
pub(crate) trait Routes {
    /// The addressees of a target.
    fn resolve(&self, target: &Target) -> Addressees;

    /// Returns the progress of the site's queue for `sink`, or `None` if the sink was deleted.
    fn progress(&self, sink: u64) -> Option<QueueProgress>;

    /// The sequence number of the latest item about the alarm's opening or repetition in the site's queue for `sink`.
    fn queued(&self, sink: u64) -> Option<u64>;
}

/// A step that has fired, and that no receiver has accepted.
pub(crate) struct UndeliveredStep {
    pub(crate) policy: u64,
    /// The step's index in its policy.
    pub(crate) index: usize,
    pub(crate) since: SiteTime,
}

/// A target, resolved for an alarm's site.
#[derive(Clone, Debug, Default)]
pub(crate) struct Addressees {
    pub(crate) addresses: Vec<String>,
    pub(crate) sink: Option<u64>,
    /// Whether delivery is blocked until an operator acts, for example because a sink is paused.
    pub(crate) is_blocked: bool,
}

record! {
    /// A fired step whose message has not been accepted by the step's own target (as opposed to its fallback).
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub(super) struct Wait {
        /// The step's index in its policy.
        pub(super) step: usize,
        /// The time since which the step has been undelivered; `None` once the fallback has accepted the step's
        /// message.
        since: Option<SiteTime>,
        has_fallen_back: bool,
    }
}

impl Wait {
    pub(super) const fn new(step: usize, now: SiteTime) -> Self {
        Self { step, since: Some(now), has_fallen_back: false }
    }
}

record! {
    /// Tracks a step's latest message in a sink's queue until the receiver accepts it.
    #[derive(Clone, Debug, PartialEq)]
    pub(super) struct Receipt {
        sink: u64,
        /// The message's sequence number in the queue; zero until it is queued.
        sequence: u64,
        change: AlarmChange,
        /// When the message was found to have been dropped from the queue without being accepted.
        dropped_at: Option<SiteTime>,
    }
}

/// The delivery state of a target's messages: the best state among its addressees.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Failed,
    Pending,
    Accepted,
}

/// One pass over the fired steps.
pub(super) struct Pass<'a> {
    pub(super) facts: &'a Facts<'a>,
    output: &'a mut Output,
    /// The addresses and sinks that the steps and their fallbacks resolve to.
    addresses: BTreeSet<String>,
    sinks: BTreeSet<u64>,
}

impl<'a> Pass<'a> {
    pub(super) const fn new(facts: &'a Facts<'a>, output: &'a mut Output) -> Self {
        Self { facts, output, addresses: BTreeSet::new(), sinks: BTreeSet::new() }
    }
}

impl Escalation {
    /// Resolves the receipts whose messages have left their queues. Returns true if the row was stored without
    /// receipts, and has undelivered messages. Such a row's other fired steps count as accepted.
    pub(super) fn read_receipts(&mut self, Facts { routes, now, .. }: &Facts<'_>) -> bool {
        let is_earlier = self.receipts.is_none();
        let receipts = self.receipts.get_or_insert_with(|| {
            let queued = |&(sink, is_told): &(u64, bool)| {
                let sequence = is_told.then(|| routes.queued(sink))??;
                Some(Receipt { sink, sequence, change: AlarmChange::Opened, dropped_at: None })
            };
            self.sinks.iter().filter_map(queued).collect()
        });
        self.sinks.retain(|(sink, _)| routes.progress(*sink).is_some());
        receipts.retain_mut(|receipt| match routes.progress(receipt.sink) {
            Some(progress) if receipt.sequence >= progress.first.max(1) => true,
            Some(progress) if receipt.sequence <= progress.last_dropped => {
                receipt.dropped_at.get_or_insert(*now);
                true
            }
            _ => false,
        });
        is_earlier && (!receipts.is_empty() || self.recipients.iter().any(|recipient| recipient.is_due))
    }

    /// Returns true if this sink was notified of the alarm while the row had no receipts.
    pub(crate) fn lacks_receipt(&self, sink: u64) -> bool {
        self.receipts.is_none() && self.sinks.contains(&(sink, true))
    }

    /// Records the sequence number of a step's message in its queue.
    pub(crate) fn note_queued(&mut self, sink: u64, sequence: u64) {
        for receipt in self.receipts.iter_mut().flatten().filter(|receipt| receipt.sink == sink) {
            receipt.sequence = sequence;
        }
    }

    /// The undelivered steps; none once the alarm has ended.
    pub(crate) fn undelivered(&self) -> impl Iterator<Item = UndeliveredStep> {
        let ladders = self.ladders.iter().filter(|_| self.ended_at.is_none());
        ladders.flat_map(|ladder| {
            ladder.waits.iter().filter_map(|wait| {
                Some(UndeliveredStep { policy: ladder.policy, index: wait.step, since: wait.since? })
            })
        })
    }

    /// The time at which a fallback fires, or a dropped message is queued again.
    pub(super) fn delivery_deadline(&self, fallback_ms: u64) -> Option<SiteTime> {
        let waits = self.ladders.iter().flat_map(|ladder| &ladder.waits).filter(|wait| !wait.has_fallen_back);
        let receipts = self.receipts.iter().flatten().filter(|_| self.stopped_at.is_none());
        let times = waits.filter_map(|wait| wait.since).chain(receipts.filter_map(|receipt| receipt.dropped_at));
        times.min().map(|at| at.plus(fallback_ms))
    }

    /// Routes a fired step to its target, and to its fallback if the fallback is due. Returns the step's updated
    /// `Wait`, or `None` if it no longer needs one.
    pub(super) fn route(
        &mut self,
        (policy, step): (&Policy, &Step),
        wait: Option<Wait>,
        is_due: bool,
        pass: &mut Pass<'_>,
    ) -> Option<Wait> {
        let Facts { routes, now, fallback_ms, .. } = *pass.facts;
        let own = routes.resolve(&step.to);
        let progress = self.reach((step, &step.to), &own, is_due, pass);
        let wait = wait.filter(|_| progress != Progress::Accepted)?;
        let is_overdue = wait.since.is_some_and(|since| since.plus(fallback_ms) <= now);
        if !wait.has_fallen_back && progress == Progress::Pending && !is_overdue {
            return Some(wait);
        }
        let fallback = routes.resolve(&policy.fallback);
        // If a message about the alarm is still in the fallback sink's queue, it covers this step too, so queue no
        // second message.
        let fires = (is_due || !wait.has_fallen_back) && fallback.sink.is_none_or(|sink| self.receipt(sink).is_none());
        let is_accepted = self.reach((step, &policy.fallback), &fallback, fires, pass) == Progress::Accepted;
        Some(Wait { since: wait.since.or(Some(now)).filter(|_| !is_accepted), has_fallen_back: true, ..wait })
    }

    /// Keeps routing the undelivered steps that have no delay after their alarm has ended, so that somebody still
    /// learns of the alarm.
    pub(super) fn follow_unheard(&mut self, facts: &Facts<'_>, output: &mut Output) {
        let mut pass = Pass::new(facts, output);
        for at in 0..self.ladders.len() {
            let policy = facts.policies.iter().find(|policy| policy.number == self.ladders[at].policy);
            for wait in std::mem::take(&mut self.ladders[at].waits) {
                let step = policy.and_then(|policy| Some((*policy, policy.steps.get(wait.step)?)));
                if let Some(step) =
                    step.filter(|(_, step)| step.after_ms == 0 && !facts.is_muted && wait.since.is_some())
                {
                    let wait = self.route(step, Some(wait), false, &mut pass);
                    self.ladders[at].waits.extend(wait.filter(|wait| wait.since.is_some()));
                }
            }
        }
        if self.ladders.iter().all(|ladder| ladder.waits.is_empty()) {
            pass.addresses.clear();
        }
        self.forget_unwanted(&pass);
    }

    /// Stops retrying the rejected addresses and dropped messages that no step targets any more.
    pub(super) fn forget_unwanted(&mut self, pass: &Pass<'_>) {
        let is_owed_the_end = |recipient: &Recipient| recipient.is_told && self.ended_at.is_some();
        let is_kept = |recipient: &Recipient| {
            !recipient.is_rejected || is_owed_the_end(recipient) || pass.addresses.contains(&recipient.address)
        };
        self.recipients.retain(is_kept);
        if let Some(receipts) = &mut self.receipts {
            receipts.retain(|receipt| receipt.dropped_at.is_none() || pass.sinks.contains(&receipt.sink));
        }
    }

    /// Makes a message due for the addressees that have not been notified yet, or for all addressees if `fires` is set.
    fn reach(
        &mut self,
        (step, target): (&Step, &Target),
        found: &Addressees,
        fires: bool,
        pass: &mut Pass<'_>,
    ) -> Progress {
        let now = pass.facts.now;
        let is_open = self.ended_at.is_none();
        let mut best = found.sink.map_or(Progress::Failed, |sink| self.reach_one_sink(sink, fires, pass));

        for address in &found.addresses {
            let known = self.recipients.iter().position(|known| known.address == *address);
            if known.is_none() && self.recipients.len() >= RECIPIENTS_MAX {
                pass.output.has_overflowed |= fires;
                continue;
            }

            let at = known.unwrap_or_else(|| {
                self.recipients.push(Recipient {
                    address: address.clone(),
                    role: None,
                    is_first: false,
                    is_told: false,
                    is_due: false,
                    is_rejected: false,
                    due_at: now,
                    is_fallback: true,
                    links: Vec::new(),
                });
                self.recipients.len() - 1
            });

            let recipient = &mut self.recipients[at];
            if fires || known.is_none() || is_open && !recipient.is_told && !recipient.is_due {
                recipient.role = target.role().cloned();
                recipient.is_first |= step.after_ms == 0;
                recipient.is_fallback &= *target != step.to;
                recipient.make_due(now);
            }

            best = best.max(match (recipient.is_due, recipient.is_rejected) {
                (false, _) => Progress::Accepted,
                (true, false) => Progress::Pending,
                (true, true) => Progress::Failed,
            });
            pass.addresses.insert(address.clone());
        }

        if best == Progress::Pending && found.is_blocked { Progress::Failed } else { best }
    }

    fn reach_one_sink(&mut self, sink: u64, fires: bool, pass: &mut Pass<'_>) -> Progress {
        pass.sinks.insert(sink);
        let is_over = |at: SiteTime| at.plus(pass.facts.fallback_ms) <= pass.facts.now;
        let retry =
            self.receipt(sink).filter(|receipt| receipt.dropped_at.is_some_and(is_over)).map(|receipt| receipt.change);
        if self.ended_at.is_some() {
            if self.sinks.iter().all(|(known, _)| *known != sink) && !self.alarm.sinks.contains(&sink) {
                self.sinks.push((sink, false));
                self.queue(sink, AlarmChange::Opened, pass.output);
                pass.output.messages.push(SinkMessage {
                    sink,
                    change: AlarmChange::Cleared,
                    alarm: self.alarm.clone(),
                });
            }
        } else if fires || !self.sinks.contains(&(sink, true)) {
            self.reach_sink(sink, pass.output);
        } else if let Some(change) = retry {
            self.queue(sink, change, pass.output);
        }
        match self.receipt(sink) {
            None => Progress::Accepted,
            Some(Receipt { dropped_at: None, .. }) => Progress::Pending,
            Some(_) => Progress::Failed,
        }
    }

    /// Queues a step's message for a sink: `opened` first, and `repeated` for each further step. A sink that already
    /// gets all alarms receives only `repeated`.
    pub(super) fn reach_sink(&mut self, sink: u64, output: &mut Output) {
        let was_told = self.sinks.contains(&(sink, true)) || self.alarm.sinks.contains(&sink);
        self.sinks.retain(|(known, _)| *known != sink);
        self.sinks.push((sink, true));
        self.queue(sink, if was_told { AlarmChange::Repeated } else { AlarmChange::Opened }, output);
    }

    fn queue(&mut self, sink: u64, change: AlarmChange, output: &mut Output) {
        let receipts = self.receipts.get_or_insert_default();
        receipts.retain(|receipt| receipt.sink != sink);
        receipts.push(Receipt { sink, sequence: 0, change, dropped_at: None });
        let alarm = Alarm { cleared: None, ending: None, ..self.alarm.clone() };
        output.messages.push(SinkMessage { sink, change, alarm });
    }

    fn receipt(&self, sink: u64) -> Option<&Receipt> {
        self.receipts.iter().flatten().find(|receipt| receipt.sink == sink)
    }
}
