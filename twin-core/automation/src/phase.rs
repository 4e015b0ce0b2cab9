//! Whether a rule is active for a twin: a state machine over conditions and time.
//!
//! While a value is unknown, a rule's timer neither resets nor fires. Some devices remove a property to signal that all
//! is well, which the node cannot distinguish from a broken probe. The alarm `sensor-fault` covers a probe that stays
//! broken.

use twin_core::record;

use crate::limits::{FLAPPING_TRANSITIONS, FLAPPING_WINDOW_MS};
use crate::time::SiteTime;

record! {
    /// The phase of one rule for one twin. The default is a rule that has never started.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(crate) struct RulePhase {
        pub(crate) is_active: bool,
        /// The time since which the condition for the next transition has held.
        since: Option<SiteTime>,
        /// The beginning of the window in which `transitions` were counted.
        window: SiteTime,
        transitions: u8,
        /// Set while the rule is flapping: the time when flapping began or the rule's ending condition last changed,
        /// whichever is later.
        quiet_since: Option<SiteTime>,
        /// The timer cannot fire, because a value is unknown.
        is_held: bool = false,
        /// The timer has run on readings whose times are approximate.
        is_approximate: bool = false,
    }
}

/// The conditions of a rule at one moment, and the time that each must hold.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) starts: bool,
    pub(crate) ends: bool,
    pub(crate) start_ms: u64,
    pub(crate) end_ms: u64,
    /// Whether the rule's condition cannot be evaluated, for example because a value is missing or implausible.
    pub(crate) is_unknown: bool,
}

impl Conditions {
    pub(crate) const UNKNOWN: Self = Self { starts: false, ends: false, start_ms: 0, end_ms: 0, is_unknown: true };
    /// The conditions of a rule whose period is over: it ends at once.
    pub(crate) const OVER: Self = Self { starts: false, ends: true, start_ms: 0, end_ms: 0, is_unknown: false };
}

/// The options of one evaluation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PhaseStep {
    /// Apply the new values before an expired timer can fire, as is needed after a rule edit or a long gap between
    /// readings.
    pub(crate) is_edited: bool,
    /// Whether transitions in this evaluation count towards the flapping limit.
    pub(crate) counts: bool,
    /// The time of the evaluation is an estimate.
    pub(crate) is_approximate: bool,
}

/// The start or end of a rule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transition {
    pub(crate) is_active: bool,
    pub(crate) due: SiteTime,
    pub(crate) is_approximate: bool,
}

impl RulePhase {
    /// The phase of a store rule as the box and the cell exchange it: without its timers.
    pub(crate) fn of_store(is_active: bool, is_flapping: bool) -> Self {
        Self { is_active, quiet_since: (is_active && is_flapping).then(SiteTime::default), ..Self::default() }
    }

    /// Evaluates the conditions at `now`, and returns the transitions.
    ///
    /// The previous values held until `now`, so an expired timer fires before the new values are applied. If
    /// `step.is_edited` is set, the new values are applied first.
    pub(crate) fn step(&mut self, conditions: Conditions, now: SiteTime, step: PhaseStep) -> [Option<Transition>; 2] {
        [step.is_edited, true].map(|is_observed| {
            if is_observed {
                self.observe(conditions, now);
            }
            self.is_approximate |= step.is_approximate && self.has_timer();
            let is_approximate = self.is_approximate;
            let due = self.advance(conditions, now, step.counts)?;
            Some(Transition { is_active: self.is_active, due, is_approximate })
        })
    }

    /// Records whether the condition for the next transition holds at `now`.
    ///
    /// **Invariant:** an unknown value neither resets a timer nor causes a transition. A timer that ran out meanwhile
    /// fires when the value returns.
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

    /// Moves the start of a running `for` timer back, if a report was measured before that start.
    ///
    /// The site's clock pauses during an outage of the cell, but the age of a report keeps growing. The time that the
    /// timer has counted until `now` is kept. A timer that ends a rule is not moved: at worst, the rule ends later.
    pub(crate) fn rewind(&mut self, measured_at: SiteTime, now: SiteTime) {
        if let Some(since) = self.since.filter(|since| !self.is_active && measured_at < *since) {
            self.since = Some(measured_at.minus(now.since(since)));
        }
    }

    /// Makes the transition if it is due at `now`, and returns the time when it became due. If `counts` is true, the
    /// transition counts towards the flapping limit.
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

    /// Returns true if the rule is inactive, and its `for` timer is running and not held up by an unknown value.
    pub(crate) const fn is_starting(&self) -> bool {
        !self.is_active && self.since.is_some() && !self.is_held
    }

    /// Returns true if the phase has no state that needs to be stored.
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
