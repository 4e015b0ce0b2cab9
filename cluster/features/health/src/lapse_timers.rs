//! Decides when the alarms for a site's lapses open, notify people again, and end. No I/O.
//!
//! **Invariant:** an outage hides a twin's other lapses from the audit, but neither ends them nor resets their timers.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use twin_automation::limits::{GUARD_DELAY_MS_MAX, OFFLINE_ALARM_MS, UNHEARD_MS_MAX};
use twin_automation::{Alarm, AlarmSource, LapseCause, SiteTime};
use twin_automation_engine::limits::ALARM_REASON_BYTES_MAX;
use twin_core::alarm::Severity;
use twin_core::availability::clipped;
use twin_core::ids::{DefinitionName, TwinId};
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::value::Value;

use crate::lapses::{SiteLapses, Stake, Unwatched, alarm_name, item_of};
use crate::limits::{LAPSE_NAMES_BYTES_MAX, LAPSE_RENEWAL_MS, LAPSE_TWINS_MAX, SYSTEM_ALARM_WAIT_MS};

record! {
    /// The persisted timers of one lapse cause in a site.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct Timers {
        /// The timers of the affected twins, ordered by twin id.
        pub(crate) twins: Vec<Timer>,
        /// When people were last notified.
        told_at: Option<SiteTime>,
    }
}

record! {
    /// Tracks the duration of the lapse of an [`Unwatched`] twin.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct Timer {
        pub(crate) twin: TwinId,
        count: u64,
        pub(crate) severity: Severity,
        since: SiteTime,
        is_told: bool,
        /// See [`Stake::delay_ms`].
        delay_ms: Option<u64> = None,
    }
}

/// The inputs to the timers: a site's state after an audit.
pub(crate) struct LapseFacts<'a> {
    pub(crate) found: &'a SiteLapses,
    pub(crate) now: SiteTime,
    pub(crate) wall: WallTime,
    /// The factor by which a simulation shortens the delays.
    pub(crate) speedup: u64,
    pub(crate) muted: &'a BTreeSet<TwinId>,
    /// The site's open alarms, ordered by twin.
    pub(crate) alarms: &'a [(Option<TwinId>, Alarm)],
}

/// The effect of an audit on a cause's alarm.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "effects on the alarm, the clock and the heartbeat")]
pub(crate) struct Decision {
    /// The alarm that should be open; `None` if the alarm is not due for any twin.
    pub(crate) alarm: Option<Alarm>,
    /// Whether people are notified again.
    pub(crate) renews: bool,
    /// Whether the lapse has ended: it affects no twins except those that a system alarm already reports.
    pub(crate) ends: bool,
    /// Whether an alarm delay is running, in which case the site's clock must be persisted.
    pub(crate) is_waiting: bool,
    pub(crate) has_no_route: bool,
}

/// The minimum duration of a lapse before its alarm opens. Two audits must also have found the lapse.
///
/// The delay also lets gateways reconnect after a failover. A further grace period would let a node that restarts often
/// hide an outage.
const fn delay_ms(cause: LapseCause) -> u64 {
    match cause {
        LapseCause::Pending => UNHEARD_MS_MAX,
        LapseCause::Offline
        | LapseCause::Unserved
        | LapseCause::Unknown
        | LapseCause::Unrouted
        | LapseCause::Unguarded => OFFLINE_ALARM_MS,
        LapseCause::Outside => GUARD_DELAY_MS_MAX,
        LapseCause::Silent | LapseCause::Unreadable | LapseCause::Untagged | LapseCause::Unrecorded => 0,
    }
}

impl LapseFacts<'_> {
    fn elapsed_ms(&self, since: SiteTime) -> u64 {
        self.now.since(since).saturating_mul(self.speedup)
    }

    fn unwatched(&self, cause: LapseCause) -> &[Unwatched] {
        self.found.get(&cause).map_or(&[], |found| &found.unwatched)
    }

    fn has(&self, twin: &TwinId, cause: LapseCause) -> bool {
        item_of(self.unwatched(cause), twin, |found| (&found.twin, found.count)).is_some()
    }

    /// Returns whether a fault of the twin's device could hide a lapse of `cause` from the audit.
    fn hides(&self, twin: &TwinId, cause: LapseCause) -> bool {
        let faults = [LapseCause::Offline, LapseCause::Unserved, LapseCause::Silent, LapseCause::Unknown];
        let is_garbled = cause == LapseCause::Outside && self.has(twin, LapseCause::Unreadable);
        !self.has(twin, cause) && (is_garbled || faults.into_iter().any(|fault| fault < cause && self.has(twin, fault)))
    }

    pub(crate) fn open_alarm(&self, twin: Option<&TwinId>, name: &str) -> Option<&Alarm> {
        let from = self.alarms.partition_point(|(owner, _)| owner.as_ref() < twin);
        let own = self.alarms[from..].iter().take_while(|(owner, _)| owner.as_ref() == twin);
        own.map(|(_, alarm)| alarm).find(|alarm| alarm.name == name)
    }

    /// Returns true if a system alarm has already notified the lapse's audience. An alarm that was open before the
    /// lapse, and was only repeated for this twin, does not count.
    fn is_explained(&self, found: &Unwatched, since: SiteTime) -> bool {
        let Some(expected) = &found.stake.system_alarm else { return false };
        self.open_alarm(expected.is_of_twin.then_some(&found.twin), &expected.name).is_some_and(|alarm| {
            expected.severities.contains(&alarm.severity)
                && (alarm.count == 1 || alarm.opened_at >= self.wall.minus_ms(self.now.since(since)))
        })
    }

    fn is_muted(&self, found: &Unwatched) -> bool {
        found.count == 1 && self.muted.contains(&found.twin)
    }
}

impl Timers {
    /// Updates the timers from an audit's findings, and decides the effect on the cause's alarm.
    pub(crate) fn step(&mut self, cause: LapseCause, facts: &LapseFacts<'_>) -> Decision {
        let before = std::mem::take(&mut self.twins);
        let found = facts.unwatched(cause);
        let has_grown =
            found.iter().map(|found| found.count).sum::<u64>() > before.iter().map(|timer| timer.count).sum();

        let mut decision = Decision::default();
        let mut due = Vec::new();
        for (at, found) in found.iter().enumerate() {
            let earlier = item_of(&before, &found.twin, |timer| (&timer.twin, timer.count));
            // Restart the timer once a pending device has sent its first message, so that the delay for its missing
            // value starts from zero.
            let has_arrived = |earlier: &&Timer| {
                cause == LapseCause::Pending
                    && found.stake.delay_ms.is_some_and(|ms| ms < earlier.delay_ms.unwrap_or(UNHEARD_MS_MAX))
            };
            let since = earlier.filter(|earlier| !has_arrived(earlier)).map_or(facts.now, |earlier| earlier.since);

            let is_told = earlier.is_some_and(|earlier| earlier.is_told) && !(has_grown && found.count > 1);
            self.twins.push(Timer {
                twin: found.twin.clone(),
                count: found.count,
                severity: found.stake.severity,
                since,
                is_told,
                delay_ms: found.stake.delay_ms,
            });
            if !is_told && facts.is_explained(found, since) {
                continue;
            }

            let is_expected =
                found.stake.system_alarm.as_ref().is_some_and(|alarm| alarm.severities.contains(&Severity::Major));
            let wait_ms =
                found.stake.delay_ms.unwrap_or(delay_ms(cause)) + if is_expected { SYSTEM_ALARM_WAIT_MS } else { 0 };
            decision.is_waiting |= !is_told;
            if is_told || earlier.is_some() && facts.elapsed_ms(since) >= wait_ms {
                due.push((at, found));
            }
        }

        let hidden = before.into_iter().filter(|timer| facts.hides(&timer.twin, cause));
        self.twins.extend(hidden.take(LAPSE_TWINS_MAX - found.len()));
        self.raise(cause, due, facts, &mut decision);
        self.twins.sort_by(|one, other| one.twin.cmp(&other.twin));

        decision.ends = decision.alarm.is_none() && !decision.is_waiting && self.twins.len() == found.len();
        self.told_at.take_if(|_| decision.ends);
        decision
    }

    /// Builds the alarm for the `due` twins, each given with its timer's index. Muted twins count only if all due twins
    /// are muted.
    fn raise(
        &mut self,
        cause: LapseCause,
        mut due: Vec<(usize, &Unwatched)>,
        facts: &LapseFacts<'_>,
        decision: &mut Decision,
    ) {
        let is_muted = due.iter().all(|(_, found)| facts.is_muted(found));
        due.retain(|(_, found)| is_muted || !facts.is_muted(found));
        due.sort_by_key(|(at, found)| Reverse((found.stake.severity, self.twins[*at].since)));
        let Some((_, first)) = due.first() else { return };

        let mut stake = Stake::clone(&first.stake);
        for (_, found) in &due[1..] {
            stake.add(&found.stake);
        }
        stake.audience.is_muted = is_muted;

        let name = alarm_name(cause);
        let open = facts.open_alarm(None, &name);
        let may_tell = open.is_none_or(|open| stake.severity > open.severity)
            || self.told_at.is_none_or(|at| facts.elapsed_ms(at) >= LAPSE_RENEWAL_MS);
        if !is_muted && may_tell && due.iter().any(|(at, _)| !self.twins[*at].is_told) {
            decision.renews = true;
            self.told_at = Some(facts.now);
            for (at, _) in &due {
                self.twins[*at].is_told = true;
            }
        }
        decision.has_no_route = stake.has_no_route && !is_muted && open.is_some_and(|open| open.acknowledged.is_none());

        // Twins whose lapse is hidden by a device fault stay listed, since a notification about them may not have been
        // sent yet.
        let hidden = self.twins[facts.unwatched(cause).len()..].iter().filter(|timer| timer.is_told);
        let named = due.iter().map(|(at, _)| &self.twins[*at]).chain(hidden);
        let details = [
            ("unwatched".into(), named.clone().map(|timer| timer.count).sum::<u64>().cast_signed().into()),
            ("devices".into(), first_names(named.map(|timer| timer.twin.as_str()))),
            ("rules".into(), first_names(stake.rules.iter().map(DefinitionName::as_str))),
            ("reason".into(), clipped(&stake.reason, ALARM_REASON_BYTES_MAX).as_str().into()),
        ];
        decision.alarm = Some(Alarm {
            details: Value::Object(details.into()),
            audience: Some(Box::new(stake.audience)),
            ..Alarm::new(0, AlarmSource::System, name, stake.severity, facts.wall)
        });
    }
}

fn first_names<'a>(names: impl Iterator<Item = &'a str>) -> Value {
    let mut bytes = 0;
    let fitting = names.take_while(|name| {
        bytes += name.len() + r#""","#.len();
        bytes <= LAPSE_NAMES_BYTES_MAX
    });
    Value::Array(fitting.map(Into::into).collect())
}

#[cfg(test)]
mod tests;
