//! Whether a rule is active for a twin: a state machine over conditions and time.

use twin_core::record;

use crate::limits::{FLAPPING_TRANSITIONS, FLAPPING_WINDOW_MS};
use crate::time::SiteTime;

record! {
    /// The phase of one rule for one twin. The default is a rule that has never started.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(crate) struct RulePhase {
        pub(crate) is_active: bool,
        /// Since when the condition for the next transition has held.
        since: Option<SiteTime>,
        /// The beginning of the window in which `transitions` were counted.
        window: SiteTime,
        transitions: u8,
        /// Set while the rule is flapping: the last time that its ending condition changed.
        quiet_since: Option<SiteTime>,
        /// The timer waits for a value that is unknown.
        is_held: bool = false,
        /// The timer has run on readings whose times are approximate.
        pub(crate) is_approximate: bool = false,
    }
}

/// The conditions of a rule at one moment, and the time that each must hold.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) starts: bool,
    pub(crate) ends: bool,
    pub(crate) start_ms: u64,
    pub(crate) end_ms: u64,
    /// A value that the rule reads is missing.
    pub(crate) is_unknown: bool,
}

impl Conditions {
    /// The conditions of a rule with `when`. `truth` is that of `when`, and `until` says whether `until` holds, if the rule has one.
    pub(crate) fn of(truth: Option<bool>, until: Option<bool>, for_ms: u64) -> Self {
        let ends = until.unwrap_or(truth == Some(false));
        let end_ms = if until.is_some() { 0 } else { for_ms };
        let is_unknown = truth.is_none() && !ends;
        Self { starts: truth == Some(true) && !ends, ends, start_ms: for_ms, end_ms, is_unknown }
    }
}

impl RulePhase {
    /// A phase without timers.
    pub(crate) fn resumed(is_active: bool) -> Self {
        Self { is_active, ..Self::default() }
    }

    /// Notes whether the condition for the next transition holds at `now`.
    ///
    /// **Invariant:** an unknown value neither resets a timer nor causes a transition. A timer that ran out meanwhile fires when the value returns.
    pub(crate) fn observe(&mut self, conditions: Conditions, now: SiteTime) {
        if conditions.is_unknown {
            self.is_held = self.since.is_some();
            return;
        }
        if std::mem::take(&mut self.is_held) {
            self.since = self.since.map(|since| since.max(now.minus(self.wait_ms(conditions))));
        }
        let holds = if self.is_active { conditions.ends } else { conditions.starts };
        if holds != self.since.is_some() {
            self.since = holds.then_some(now);
            self.quiet_since = self.quiet_since.map(|_| now);
            self.is_approximate = false;
        }
    }

    /// Moves a running `for` back, if a report was measured before it began.
    ///
    /// The site's clock pauses during an outage of the cell, and the age of a report does not. The time that has been counted until `now` is
    /// kept. A timer that ends a rule is not moved, which only delays the end.
    pub(crate) fn rewind(&mut self, measured_at: SiteTime, now: SiteTime) {
        if let Some(since) = self.since.filter(|since| !self.is_active && measured_at < *since) {
            self.since = Some(measured_at.minus(now.since(since)));
        }
    }

    /// Makes the transition if it is due at `now`, and returns the time when it became due. `counts`: towards the flapping limit.
    pub(crate) fn advance(&mut self, conditions: Conditions, now: SiteTime, counts: bool) -> Option<SiteTime> {
        if let Some(quiet_since) = self.quiet_since {
            if now.since(quiet_since) < FLAPPING_WINDOW_MS {
                return None;
            }
            (self.quiet_since, self.transitions) = (None, 0);
        }
        let due = self.due(conditions).filter(|due| *due <= now)?;
        if counts {
            if !self.is_in_window(now) {
                (self.window, self.transitions) = (now, 0);
            }
            if self.is_active && self.transitions >= FLAPPING_TRANSITIONS {
                self.quiet_since = Some(now);
                return None;
            }
            self.transitions += 1;
        }
        (self.is_active, self.since, self.is_approximate) = (!self.is_active, None, false);
        Some(due)
    }

    /// The time at which the phase changes if the conditions stay as they are.
    pub(crate) fn deadline(&self, conditions: Conditions) -> Option<SiteTime> {
        self.quiet_since.map(|since| since.plus(FLAPPING_WINDOW_MS)).or_else(|| self.due(conditions))
    }

    pub(crate) const fn is_flapping(&self) -> bool {
        self.quiet_since.is_some()
    }

    /// Is a transition pending, or is the rule flapping?
    pub(crate) const fn has_timer(&self) -> bool {
        self.since.is_some() || self.is_flapping()
    }

    /// Is there nothing to remember any more?
    pub(crate) fn is_idle(&self, now: SiteTime) -> bool {
        !self.is_active && self.since.is_none() && !self.is_in_window(now)
    }

    fn due(&self, conditions: Conditions) -> Option<SiteTime> {
        self.since.filter(|_| !self.is_held).map(|since| since.plus(self.wait_ms(conditions)))
    }

    const fn wait_ms(&self, conditions: Conditions) -> u64 {
        if self.is_active { conditions.end_ms } else { conditions.start_ms }
    }

    fn is_in_window(&self, now: SiteTime) -> bool {
        self.transitions > 0 && (self.window..self.window.plus(FLAPPING_WINDOW_MS)).contains(&now)
    }
}
