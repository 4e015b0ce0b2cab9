//! The escalation of one alarm: a state machine over the alarm, its policies and the site's clock. No I/O.
//!
//! **Invariants**
//! - No step fires, and no e-mail about the opening is due, while the alarm is acknowledged or muted.
//! - Everyone who may believe that the alarm is open is notified of its end.
//!
//! This module decides when steps fire. `route` decides whom they reach.

mod route;

use twin_automation::{Alarm, AlarmChange, SiteTime, Stamp};
use twin_core::ids::DefinitionName;
use twin_core::numbers::WallTime;
use twin_core::record;

pub(crate) use self::route::{Addressees, Routes, UndeliveredStep};
use self::route::{Pass, Receipt, Wait};
use crate::limits::REOPEN_MS;
use crate::policy::{Policy, Step};
use crate::response::Link;

record! {
    /// The stored escalation state of one alarm. Kept for [`REOPEN_MS`] after the alarm ends.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct Escalation {
        /// The latest occurrence, without its notes.
        pub(crate) alarm: Alarm,
        ladders: Vec<Ladder>,
        /// When the steps were paused; `None` while they run.
        stopped_at: Option<SiteTime>,
        /// When the escalation observed the alarm's acknowledgement; `None` if the alarm is unacknowledged or the
        /// acknowledgement has expired.
        acknowledged_at: Option<SiteTime>,
        pub(crate) ended_at: Option<SiteTime>,
        pub(crate) recipients: Vec<Recipient>,
        /// The numbers of the sinks that a step has reached, each with a flag for whether the sink believes that the
        /// alarm is open.
        sinks: Vec<(u64, bool)>,
        /// The messages that sinks have not accepted yet. `None` in a row that was stored without receipts and `waits`.
        receipts: Option<Vec<Receipt>> = None,
    }
}

record! {
    /// The escalation's progress through the steps of one policy.
    #[derive(Clone, Debug, PartialEq)]
    struct Ladder {
        policy: u64,
        revision: u64,
        /// The time from which the steps' delays are measured. It moves later by the duration of each pause.
        since: SiteTime,
        /// Every step that is due at most this many milliseconds after `since` has fired. `None` if no step has fired
        /// yet.
        fired_ms: Option<u64>,
        /// The fired steps whose messages have not been accepted by the step's own target.
        waits: Vec<Wait> = Vec::new(),
    }
}

record! {
    /// A person whom a step has reached.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct Recipient {
        pub(crate) address: String,
        /// The role that the person must still have when an e-mail is sent.
        pub(crate) role: Option<DefinitionName>,
        /// Whether a step without delay has reached the person. If so, the person is notified even if the alarm clears
        /// before the e-mail is sent.
        is_first: bool,
        /// Whether the person may believe that the alarm is open, and so must be notified of its end.
        pub(crate) is_told: bool,
        /// An e-mail about the alarm's present state is due.
        pub(crate) is_due: bool,
        /// The mail server has permanently refused the due e-mail.
        pub(crate) is_rejected: bool = false,
        /// When the e-mail became due. A retry keeps this time, and therefore the e-mail's Message-ID.
        pub(crate) due_at: SiteTime = SiteTime::default(),
        /// Whether the person is notified only as the fallback of a step that has reached nobody.
        pub(crate) is_fallback: bool = false,
        /// The links in the person's e-mails that refer to this occurrence of the alarm.
        pub(crate) links: Vec<Link> = Vec::new(),
    }
}

impl Recipient {
    fn make_due(&mut self, now: SiteTime) {
        if !std::mem::replace(&mut self.is_due, true) {
            self.is_rejected = false;
            self.due_at = now;
        }
    }
}

/// The external inputs to an alarm's escalation.
pub(crate) struct Facts<'a> {
    pub(crate) now: SiteTime,
    pub(crate) wall: WallTime,
    pub(crate) is_muted: bool,
    /// The policies that select the alarm.
    pub(crate) policies: &'a [&'a Policy],
    pub(crate) routes: &'a dyn Routes,
    /// See [`FALLBACK_MS`](crate::limits::FALLBACK_MS).
    pub(crate) fallback_ms: u64,
}

/// A change of an alarm, to queue for a sink.
#[derive(Debug)]
pub(crate) struct SinkMessage {
    /// The sink's number.
    pub(crate) sink: u64,
    pub(crate) change: AlarmChange,
    pub(crate) alarm: Alarm,
}

/// The side effects of an escalation update, apart from the updated row.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) messages: Vec<SinkMessage>,
    /// Whether a recipient was dropped because the alarm has too many recipients.
    pub(crate) has_overflowed: bool,
}

/// Advances an alarm's escalation. `ended` is an occurrence that has cleared since the last call, and `open` is the
/// occurrence that is open now.
pub(crate) fn follow(
    mut row: Option<Escalation>,
    ended: Option<&Alarm>,
    open: Option<&Alarm>,
    facts: &Facts<'_>,
) -> (Option<Escalation>, Output) {
    let mut output = Output::default();
    row = row.filter(|row| !row.is_over(facts.now));
    let is_adopted = row.as_mut().is_some_and(|row| row.read_receipts(facts));

    for alarm in ended.into_iter().chain(open) {
        let is_new = row.as_ref().is_none_or(|row| !row.is_of(alarm));
        if row.is_none() && facts.policies.is_empty() {
            continue;
        }
        let row = row.get_or_insert_with(|| Escalation::new(alarm, facts.now));
        if is_new {
            row.reopen(alarm, facts, &mut output);
        }
        row.observe(alarm, facts, &mut output);
        // A new occurrence fires its first steps even if it has cleared already.
        if alarm.is_open() || is_new {
            row.advance(facts, is_adopted, &mut output);
        }
        if !alarm.is_open() {
            row.end(Some(alarm), facts, &mut output);
        }
    }

    if let Some(row) = row.as_mut().filter(|_| open.is_none()) {
        row.end(None, facts, &mut output);
        row.follow_unheard(facts, &mut output);
    }

    let is_unused = |row: &Escalation| facts.policies.is_empty() && row.recipients.is_empty() && row.sinks.is_empty();
    (row.filter(|row| !is_unused(row)), output)
}

impl Escalation {
    /// Creates an escalation in the same state as if an earlier occurrence had just ended.
    fn new(alarm: &Alarm, now: SiteTime) -> Self {
        Self {
            alarm: alarm.clone(),
            ladders: Vec::new(),
            stopped_at: Some(now),
            acknowledged_at: None,
            ended_at: Some(now),
            recipients: Vec::new(),
            sinks: Vec::new(),
            receipts: Some(Vec::new()),
        }
    }

    /// Adapts the row after a restore. The steps of an open alarm restart, since people may have received an all-clear
    /// after the backup.
    pub(crate) fn restored(mut self) -> Self {
        self.ladders.retain(|_| self.ended_at.is_some());
        self.revoke_links();
        self
    }

    fn revoke_links(&mut self) {
        for recipient in &mut self.recipients {
            recipient.links.clear();
        }
    }

    /// Returns true if this escalation belongs to the same occurrence as `alarm`.
    pub(crate) fn is_of(&self, alarm: &Alarm) -> bool {
        self.alarm.number == alarm.number && self.alarm.opened_at == alarm.opened_at
    }

    fn is_over(&self, now: SiteTime) -> bool {
        self.ended_at.is_some_and(|at| now >= at.plus(REOPEN_MS))
            && self.recipients.iter().all(|recipient| !recipient.is_due)
    }

    /// The time at which [`follow`] must run even if nothing changes.
    pub(crate) fn deadline(&self, policies: &[&Policy], fallback_ms: u64) -> Option<SiteTime> {
        let of_delivery = self.delivery_deadline(fallback_ms);
        if let Some(at) = self.ended_at {
            let is_idle = self.recipients.iter().all(|recipient| !recipient.is_due);
            return is_idle.then(|| at.plus(REOPEN_MS)).into_iter().chain(of_delivery).min();
        }
        self.next_step(policies).map(|(at, _)| at).into_iter().chain(self.lapse()).chain(of_delivery).min()
    }

    /// The step that fires next, unless the steps are paused.
    pub(crate) fn next_step<'p>(&self, policies: &[&'p Policy]) -> Option<(SiteTime, &'p Step)> {
        let next = |ladder: &Ladder| {
            let policy = policies.iter().find(|policy| policy.number == ladder.policy)?;
            let firings =
                policy.steps.iter().filter_map(|step| Some((ladder.since.plus(step.next_ms(ladder.fired_ms)?), step)));
            firings.min_by_key(|(at, _)| *at)
        };
        self.ladders.iter().filter(|_| self.stopped_at.is_none()).filter_map(next).min_by_key(|(at, _)| *at)
    }

    /// Returns the time at which the acknowledgement expires.
    fn lapse(&self) -> Option<SiteTime> {
        Some(self.acknowledged_at?.plus(self.alarm.acknowledgement_ms()?))
    }

    fn reopen(&mut self, alarm: &Alarm, facts: &Facts<'_>, output: &mut Output) {
        self.end(None, facts, output);
        if self.ended_at.take().is_some_and(|at| facts.now >= at.plus(REOPEN_MS)) {
            self.ladders.clear();
        }
        self.revoke_links();
        self.alarm = Alarm { acknowledged: None, ..alarm.clone() };
        self.acknowledged_at = None;
    }

    /// Copies the alarm's current details and acknowledgement into the escalation.
    fn observe(&mut self, alarm: &Alarm, facts: &Facts<'_>, output: &mut Output) {
        let is_acknowledged = alarm.acknowledged != self.alarm.acknowledged;
        self.alarm = Alarm {
            cleared: self.alarm.cleared.clone().filter(|_| self.ended_at.is_some()),
            ending: self.alarm.ending.filter(|_| self.ended_at.is_some()),
            notes: Vec::new(),
            ..alarm.clone()
        };
        if is_acknowledged {
            self.acknowledged_at = Some(facts.now);
            self.stop(facts.now);
            self.tell_sinks(AlarmChange::Acknowledged, output);
        }
    }

    fn stop(&mut self, now: SiteTime) {
        self.stopped_at.get_or_insert(now);
        self.recipients.iter_mut().for_each(|recipient| recipient.is_due = false);
        self.ladders.iter_mut().for_each(|ladder| ladder.waits.clear());
    }

    /// Fires the steps that are due. `is_adopted` is true if a row without receipts has undelivered messages.
    fn advance(&mut self, facts: &Facts<'_>, is_adopted: bool, output: &mut Output) {
        if self.lapse().is_some_and(|at| at <= facts.now) {
            self.acknowledged_at = None;
            self.ladders.clear();
            self.revoke_links();
        }

        if facts.is_muted || self.acknowledged_at.is_some() {
            return self.stop(facts.now);
        }

        let stopped_at = self.stopped_at.take();
        self.ladders.retain(|ladder| facts.policies.iter().any(|policy| policy.number == ladder.policy));
        for ladder in &mut self.ladders {
            ladder.since = ladder.since.plus(stopped_at.map_or(0, |at| facts.now.since(at)));
        }
        if stopped_at.is_some() && !self.ladders.is_empty() {
            self.recipients.iter_mut().for_each(|recipient| recipient.make_due(facts.now));
            for sink in self.sinks.clone().into_iter().filter(|(_, is_told)| !is_told) {
                self.reach_sink(sink.0, output);
            }
        }

        let mut pass = Pass::new(facts, output);
        for policy in facts.policies {
            self.climb(policy, is_adopted || stopped_at.is_some(), &mut pass);
        }

        self.forget_unwanted(&pass);
    }

    /// Fires the steps of a policy that have become due. Steps that fired earlier also notify new members of their
    /// targets.
    ///
    /// If `is_restart` is set, or the policy was edited, the steps that fired earlier count as undelivered again until
    /// their targets accept a message.
    fn climb(&mut self, policy: &Policy, is_restart: bool, pass: &mut Pass<'_>) {
        let now = pass.facts.now;
        let at = self.ladders.iter().position(|ladder| ladder.policy == policy.number).unwrap_or_else(|| {
            self.ladders.push(Ladder {
                policy: policy.number,
                revision: policy.revision,
                since: now,
                fired_ms: None,
                waits: Vec::new(),
            });
            self.ladders.len() - 1
        });

        let Ladder { revision, since, fired_ms, .. } = self.ladders[at];
        let elapsed_ms = now.since(since);
        let waits = std::mem::take(&mut self.ladders[at].waits);

        for (index, step) in policy.steps.iter().enumerate().filter(|(_, step)| !step.is_skipped) {
            let is_due = step.next_ms(fired_ms).is_some_and(|at_ms| at_ms <= elapsed_ms);
            if is_due {
                self.ladders[at].fired_ms = fired_ms.max(Some(elapsed_ms));
            } else if fired_ms < Some(step.after_ms) {
                continue;
            }

            let needs_acceptance = is_due || is_restart || revision != policy.revision;
            let wait = waits.iter().find(|wait| wait.step == index).copied();
            let wait = wait.or_else(|| needs_acceptance.then(|| Wait::new(index, now)));
            let wait = self.route((policy, step), wait, is_due, pass);
            self.ladders[at].waits.extend(wait);
        }

        self.ladders[at].revision = policy.revision;
    }

    fn tell_sinks(&self, change: AlarmChange, output: &mut Output) {
        let told = self.sinks.iter().filter(|(sink, is_told)| *is_told && !self.alarm.sinks.contains(sink));
        output.messages.extend(told.map(|(sink, _)| SinkMessage { sink: *sink, change, alarm: self.alarm.clone() }));
    }

    /// Ends the escalation. `ended` is the cleared alarm, if it is known.
    fn end(&mut self, ended: Option<&Alarm>, facts: &Facts<'_>, output: &mut Output) {
        if self.ended_at.is_some() {
            return;
        }
        self.ended_at = Some(facts.now);
        self.stopped_at.get_or_insert(facts.now);
        self.alarm.cleared = ended.and_then(|alarm| alarm.cleared.clone()).or(Some(Stamp { at: facts.wall, by: None }));
        self.alarm.ending = ended.and_then(|alarm| alarm.ending);
        for recipient in &mut self.recipients {
            if recipient.is_told {
                recipient.make_due(facts.now);
            } else {
                recipient.is_due &= recipient.is_first;
            }
        }
        self.tell_sinks(AlarmChange::Cleared, output);
        self.sinks.iter_mut().for_each(|(_, is_told)| *is_told = false);
    }

    /// Records that an e-mail about `sent` has reached a person. The alarm may have changed meanwhile.
    pub(crate) fn note_sent(&mut self, address: &str, sent: &Alarm) {
        let is_current = self.is_of(sent) && self.alarm.is_open() == sent.is_open();
        for recipient in self.recipients.iter_mut().filter(|recipient| recipient.address == address) {
            recipient.is_told = sent.is_open();
            recipient.is_due &= !is_current;
            recipient.is_rejected = false;
            if is_current && sent.is_open() {
                recipient.note_link_sent();
            }
        }
    }

    /// Records that the mail server has permanently refused an e-mail. `was_told` is the recipient's `is_told` before
    /// the attempt.
    pub(crate) fn note_rejected(&mut self, address: &str, was_told: bool) {
        for recipient in self.recipients.iter_mut().filter(|recipient| recipient.address == address) {
            recipient.is_told = was_told;
            recipient.is_rejected = true;
        }
    }
}

#[cfg(test)]
mod tests;
