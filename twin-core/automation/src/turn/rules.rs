//! Evaluates the rules that select a twin.

use twin_core::ids::DefinitionName;

use super::availability::polled_age_ms;
use super::effects::OfflineGateway;
use super::rule_alarms::open_flapping_alarm;
use super::tracked::Tracked;
use super::turn::Turn;
use super::watch::Watch;
use crate::agenda::RuleState;
use crate::alarm::AlarmSource;
use crate::definitions::{LinkedAlarm, Rule, Trigger};
use crate::ending::Ending;
use crate::fields::TwinFields;
use crate::limits::{
    BACKLOG_AGE_MS, BACKLOG_QUIET_MS, GATEWAY_OFFLINE_MS, GATEWAY_SETTLE_MS, SCHEDULE_CHECK_S,
    SILENCE_PRECISION_DIVISOR,
};
use crate::phase::{Conditions, PhaseStep, RulePhase};
use crate::time::SiteTime;

/// The states of a twin's rules, and the timestamps used to detect silence and the end of a backlog.
pub(super) struct Rules<'t> {
    pub(super) states: Tracked<'t, Vec<RuleState>>,
    /// The store rules that the twin's box has reported as active.
    pub(super) active_in_store: Tracked<'t, Vec<DefinitionName>>,
    pub(super) heard_until: Tracked<'t, Option<SiteTime>>,
    pub(super) backlog_until: Tracked<'t, Option<SiteTime>>,
}

/// The fields of a [`RuleState`] that an evaluation changes.
#[derive(Clone, Copy, Default, PartialEq)]
struct Progress {
    phase: RulePhase,
    rearm: Option<RulePhase>,
    revision: u64,
}

impl Progress {
    const fn of(state: &RuleState) -> Self {
        Self { phase: state.phase, rearm: state.rearm, revision: state.revision }
    }
}

/// The inputs of one evaluation of a rule.
struct Evaluation<'r> {
    rule: &'r Rule,
    conditions: Conditions,
    /// The time as of which the rule is evaluated.
    at: SiteTime,
    /// Whether the values are current, rather than from a backlog.
    is_live: bool,
    is_silence: bool,
    /// The rule has changed since its last evaluation.
    is_edited: bool,
}

impl Rules<'_> {
    pub(super) fn is_in_backlog(&self) -> bool {
        self.backlog_until.is_some()
    }

    /// Defers the evaluation to another turn, which follows immediately.
    pub(super) fn defer_evaluation(&self, turn: &mut Turn<'_, '_>) {
        if !turn.selection.rules.is_empty() || !self.states.is_empty() {
            turn.wake_at(turn.now());
        }
    }

    /// Tracks when the device was last heard from, while a `silentFor` rule selects the twin. Silence is measured from
    /// the time when the rule first selects the twin, at the earliest.
    ///
    /// `evidence_age_ms` is set if the turn shows that the device was alive.
    pub(super) fn follow_silence(&mut self, turn: &mut Turn<'_, '_>, evidence_age_ms: Option<u64>) {
        let silences = || {
            turn.selected_rules().filter_map(|rule| match rule.trigger {
                Trigger::Silence { for_ms } => Some((rule, for_ms)),
                Trigger::Condition { .. } => None,
            })
        };
        let stored = *self.heard_until;
        let heard_until = silences().map(|(_, for_ms)| for_ms).min().map(|for_ms| {
            // An old message from a backlog neither ends a silence nor starts one, since newer messages follow it.
            let is_silent = || silences().any(|(rule, _)| self.is_active(rule));
            let age_ms = evidence_age_ms.map(|age_ms| if age_ms > 0 && is_silent() { age_ms } else { 0 });
            let heard_at = age_ms.into_iter().chain(polled_age_ms(turn)).min().map(|age_ms| turn.now().minus(age_ms));
            match (stored, heard_at) {
                (Some(until), _) if heard_at.is_none_or(|at| at < until) => until,
                (Some(_), Some(at)) => at.plus(for_ms / SILENCE_PRECISION_DIVISOR),
                _ => turn.now().plus(for_ms / SILENCE_PRECISION_DIVISOR),
            }
        });
        if heard_until != stored {
            *self.heard_until.edit(turn) = heard_until;
        }
    }

    fn is_active(&self, rule: &Rule) -> bool {
        self.states.iter().any(|state| state.name == rule.name && state.phase.is_active)
    }

    /// Evaluates all rules. `report_age_ms` is set if the turn has applied a report.
    ///
    /// A backlog's reports are evaluated at their measurement times. Timer wake-ups and writes to `desired` are
    /// deferred until the backlog ends, so only the final state is written.
    pub(super) fn evaluate_all(&mut self, turn: &mut Turn<'_, '_>, watch: &Watch<'_>, report_age_ms: Option<u64>) {
        let backlog_age_ms = report_age_ms.filter(|age_ms| *age_ms > BACKLOG_AGE_MS);
        if let Some(until) = self.backlog_until.filter(|_| backlog_age_ms.is_none()) {
            if report_age_ms.is_none() && turn.now() < until {
                return turn.wake_at(until);
            }
            *self.backlog_until.edit(turn) = None;
        }

        self.adopt_store_rules(turn);
        self.end_unselected_rules(turn);
        for rule in turn.selected_rules() {
            if turn.has_room_for_transition() {
                self.evaluate(turn, watch, rule, report_age_ms.unwrap_or(0));
                self.follow_limits(turn, watch, rule);
            }
        }
        if self.states.is_empty() && turn.alarms().is_empty() {
            return;
        }

        self.follow_flapping(turn);
        if backlog_age_ms.is_some() && !self.states.is_empty() {
            return self.extend_backlog(turn);
        }
        self.write_desired(turn);

        let is_idle =
            |state: &RuleState| !state.phase.is_active && state.held.is_none() && state.phase.is_idle(turn.now());
        if self.states.iter().any(is_idle) {
            let kept = self.states.iter().filter(|state| !is_idle(state)).cloned().collect();
            *self.states.edit(turn) = kept;
        }
    }

    /// Lets an active rule reopen its alarm after an operator has cleared the alarm. The rule's `desired` values stay
    /// in place.
    pub(super) fn rearm(&mut self, turn: &mut Turn<'_, '_>, name: &str) {
        let silence_ms = turn.selected_rules().find_map(|rule| match rule.trigger {
            Trigger::Silence { for_ms } if rule.name.as_str() == name => Some(for_ms),
            _ => None,
        });
        let mut rearm = RulePhase::default();
        if let Some(start_ms) = silence_ms {
            rearm.observe(Conditions { starts: true, start_ms, ..Conditions::default() }, turn.now());
        }
        if let Some(state) = self.states.edit(turn).iter_mut().find(|state| state.name.as_str() == name) {
            state.rearm = Some(rearm);
        }
    }

    /// Ends each rule that was removed, no longer selects the twin, or has switched between running in the cluster and
    /// running in the store.
    fn end_unselected_rules(&mut self, turn: &mut Turn<'_, '_>) {
        for at in 0..self.states.len() {
            let state = &self.states[at];
            let is_same = |rule: &Rule| rule.name == state.name && rule.runs_in_store == state.runs_in_store;
            if state.phase == RulePhase::default() || turn.selected_rules().any(is_same) {
                continue;
            }

            let name = state.name.clone();
            let was_active = state.phase.is_active;
            if turn.has_room_for_transition() {
                let state = &mut self.states.edit(turn)[at];
                (state.phase, state.rearm) = (RulePhase::default(), None);
                self.active_in_store.edit(turn).retain(|other| *other != name);
                turn.effects.counts.transitions += u64::from(was_active);
                let ending = match turn.definitions.rules.iter().find(|rule| rule.name == name) {
                    None => Ending::Deleted,
                    Some(_) if turn.selected_rules().any(|rule| rule.name == name) => Ending::Edited,
                    Some(_) => Ending::Deselected,
                };
                turn.clear_alarm(AlarmSource::Rule, name.as_str(), turn.hooked.now(), ending);
                self.clear_alarms_about_rules(turn, ending);
            }
        }
    }

    /// The index of a rule's state, which is created if there is none. Marks the agenda as changed, since the caller
    /// modifies the state.
    pub(super) fn state_at(&mut self, turn: &mut Turn<'_, '_>, name: &DefinitionName) -> usize {
        let states = self.states.edit(turn);
        states.binary_search_by(|state| state.name.cmp(name)).unwrap_or_else(|at| {
            states.insert(at, RuleState::new(name.clone()));
            at
        })
    }

    /// Evaluates a rule as of the time when the turn's report was measured. The box starts and ends a store rule, so
    /// for a store rule this only advances the rearm timer and applies edits of the rule to its alarm.
    fn evaluate(&mut self, turn: &mut Turn<'_, '_>, watch: &Watch<'_>, rule: &Rule, age_ms: u64) {
        let position = self.states.binary_search_by(|state| state.name.cmp(&rule.name));
        let stored = position.ok().map(|at| Progress::of(&self.states[at]));
        let Progress { phase, rearm, .. } = stored.unwrap_or_default();
        let is_edited = stored.is_some_and(|stored| stored.revision != rule.revision);
        if rule.runs_in_store && rearm.is_none() && !is_edited {
            return;
        }

        let mut conditions =
            self.conditions(turn, watch, rule, &phase, (!phase.is_active || rearm.is_some()).then_some(age_ms));
        conditions.ends = conditions.ends && !(phase.is_active && has_open_near_alarm(turn, rule));
        let is_waiting = if phase.is_active { conditions.ends } else { conditions.starts };
        if !is_waiting && !phase.has_timer() && rearm.is_none() && !is_edited {
            return;
        }

        let is_silence = matches!(rule.trigger, Trigger::Silence { .. });
        let is_live = age_ms <= BACKLOG_AGE_MS;
        let age_ms = if is_silence { 0 } else { age_ms };
        let at = turn.now().minus(age_ms);
        let evaluation = Evaluation { rule, conditions, at, is_live, is_silence, is_edited };
        let mut progress = Progress { phase, rearm, revision: rule.revision };

        let phase_deadline = if rule.runs_in_store { None } else { self.step_phase(turn, &evaluation, &mut progress) };
        if is_edited && progress.phase.is_active && progress.rearm.is_none() {
            self.follow_edited_alarm(turn, rule);
        }
        if progress.phase.is_flapping() && !phase.is_flapping() {
            open_flapping_alarm(turn, rule);
        }
        let rearm_deadline = self.step_rearm(turn, &evaluation, &mut progress);

        if let Some(deadline) = phase_deadline.into_iter().chain(rearm_deadline).min().filter(|_| is_live) {
            // Delay the wake-up by this report's age, since the next report may arrive equally late.
            turn.wake_at(deadline.plus(age_ms));
        }
        if stored != Some(progress) {
            self.store_progress(turn, rule, progress);
        }
    }

    /// Advances the phase of a rule that runs in the cluster, and applies its transitions. Returns the time at which
    /// the phase's timer expires, if one is running.
    fn step_phase(
        &mut self,
        turn: &mut Turn<'_, '_>,
        evaluation: &Evaluation<'_>,
        progress: &mut Progress,
    ) -> Option<SiteTime> {
        let Evaluation { rule, conditions, at, is_live, is_silence, is_edited } = *evaluation;
        let Progress { phase, rearm, .. } = progress;
        if !is_live {
            phase.rewind(at, turn.now());
        }

        // A `for` timer that expired outside the `during` period does not count, even if no turn ran at the period's
        // end.
        let is_outside = |due| !phase.is_active && !turn.is_in_force(rule, turn.wall_time(due));
        let is_edited = is_edited || rule.during.is_some() && phase.deadline(conditions).is_some_and(is_outside);
        let step = PhaseStep { is_edited, counts: is_live && !is_silence, is_approximate: turn.is_approximate };

        for transition in phase.step(conditions, at, step).into_iter().flatten() {
            *rearm = None;
            let of_turn = std::mem::replace(&mut turn.is_approximate, transition.is_approximate);
            self.transition(turn, rule, transition.is_active, transition.due);
            turn.is_approximate = of_turn;
        }
        phase.deadline(conditions)
    }

    /// Advances the rearm timer, which starts when an operator clears the rule's alarm, and reopens the alarm when it
    /// expires. Returns its deadline if it is still running.
    fn step_rearm(
        &mut self,
        turn: &mut Turn<'_, '_>,
        evaluation: &Evaluation<'_>,
        progress: &mut Progress,
    ) -> Option<SiteTime> {
        let Evaluation { rule, conditions, at, .. } = *evaluation;
        let waiting = progress.rearm.as_mut()?;
        let start_ms = if let Trigger::Silence { for_ms } = rule.trigger { for_ms } else { conditions.start_ms };
        let conditions = Conditions { start_ms, ..conditions };

        waiting.observe(conditions, at);
        let deadline = waiting.deadline(conditions);
        let Some(due) = waiting.advance(conditions, at, false) else { return deadline };

        progress.rearm = None;
        self.transition(turn, rule, true, due);
        None
    }

    fn store_progress(&mut self, turn: &mut Turn<'_, '_>, rule: &Rule, progress: Progress) {
        let at = self.state_at(turn, &rule.name);
        let state = &mut self.states.edit(turn)[at];
        state.phase = progress.phase;
        state.rearm = progress.rearm;
        state.runs_in_store = rule.runs_in_store;
        state.follow_edit(rule);
    }

    /// Evaluates a rule's conditions. `start_age_ms` is the age of the values, and is set only if the rule can start or
    /// reopen its alarm.
    pub(super) fn conditions(
        &self,
        turn: &mut Turn<'_, '_>,
        watch: &Watch<'_>,
        rule: &Rule,
        phase: &RulePhase,
        start_age_ms: Option<u64>,
    ) -> Conditions {
        let conditions = match &rule.trigger {
            Trigger::Condition { .. } => {
                let conditions = rule.conditions(TwinFields::Live(turn.hooked.twin()), phase);
                let starts = conditions.starts && start_age_ms.is_none_or(|age_ms| follow_schedule(turn, rule, age_ms));
                Conditions { starts, ..conditions }
            }
            Trigger::Silence { for_ms } => {
                let deadline = self.heard_until.unwrap_or(turn.now()).plus(*for_ms);
                let is_silent = deadline <= turn.now();
                if !is_silent {
                    turn.wake_at(deadline);
                }
                let starts = is_silent
                    && (start_age_ms.is_none() || follow_schedule(turn, rule, 0))
                    && (phase.is_active || could_have_been_heard(turn, watch, rule, *for_ms));
                Conditions { starts, ends: !is_silent, ..Conditions::default() }
            }
        };

        let is_over =
            rule.ends_with_period() && (phase.is_active || conditions.starts) && !follow_schedule(turn, rule, 0);
        if is_over { Conditions::OVER } else { conditions }
    }

    /// Counts a rule's start or end, and opens or clears its alarm as of `due`.
    pub(super) fn transition(&mut self, turn: &mut Turn<'_, '_>, rule: &Rule, is_active: bool, due: SiteTime) {
        turn.effects.counts.transitions += 1;
        let at = turn.wall_time(due);
        match rule.severity {
            Some(severity) if is_active => {
                let details = rule.details(TwinFields::Live(turn.hooked.twin()));
                self.open_rule_alarm(turn, rule, severity, details, at);
            }
            _ => self.clear_rule_alarm(turn, rule, at),
        }
    }

    /// Postpones the time at which the backlog counts as over. Adds some slack, so that only a few of the backlog's
    /// reports rewrite the agenda.
    fn extend_backlog(&mut self, turn: &mut Turn<'_, '_>) {
        let earliest = turn.now().plus(BACKLOG_QUIET_MS);
        let until = self.backlog_until.filter(|until| *until >= earliest).unwrap_or_else(|| {
            let until = earliest.plus(BACKLOG_QUIET_MS / 2);
            *self.backlog_until.edit(turn) = Some(until);
            until
        });
        turn.wake_at(until);
    }
}

/// Returns whether the rule is a watch's critical level, and the alarm at the limit itself is open. The critical alarm
/// then waits for that alarm's end, so that people get no all-clear while the problem lasts. Both end in one turn,
/// because rules are evaluated in name order.
fn has_open_near_alarm(turn: &Turn<'_, '_>, rule: &Rule) -> bool {
    let near = LinkedAlarm::of(rule.name.as_str()).filter(|linked| rule.is_of_watch() && !linked.is_far);
    near.is_some_and(|near| turn.open_alarm_at(AlarmSource::Rule, &near.name).is_some())
}

/// Returns whether the rule's `during` schedule was in force `age_ms` ago. Schedules a turn for the next time at which
/// that may change, since no report may arrive by then.
fn follow_schedule(turn: &mut Turn<'_, '_>, rule: &Rule, age_ms: u64) -> bool {
    let Some(during) = &rule.during else { return true };
    let now = turn.hooked.now();
    let now_s = now.get().div_euclid(1000);
    let offset_s = turn.environment.utc_offset_s(&turn.site, now).unwrap_or(0);
    let until_check_s = SCHEDULE_CHECK_S - now_s.rem_euclid(SCHEDULE_CHECK_S);
    let wait_s = during.until_boundary_s(now_s + i64::from(offset_s)).min(until_check_s);
    turn.wake_at(turn.now().plus((wait_s * 1000 - now.get().rem_euclid(1000)).cast_unsigned()));
    turn.is_in_force(rule, now.minus_ms(age_ms))
}

/// Returns true if the silent device's gateway, if any, has been connected long enough to blame the silence on the
/// device. If the gateway is offline, or the device is in a shared outage, the site gets one alarm instead.
fn could_have_been_heard(turn: &mut Turn<'_, '_>, watch: &Watch<'_>, rule: &Rule, silence_ms: u64) -> bool {
    if rule.severity.is_some_and(|severity| watch.escalate_outage(turn, severity)) {
        turn.wake_at(turn.now().plus(silence_ms));
        return false;
    }

    let Some(gateway) = turn.hooked.twin().last_gateway() else { return true };
    let connection = turn.environment.gateway(gateway);
    let needed_ms = silence_ms.min(if connection.is_connected { GATEWAY_SETTLE_MS } else { GATEWAY_OFFLINE_MS });
    let wait_ms = match needed_ms.saturating_sub(connection.for_ms) {
        0 if connection.is_connected => return true,
        0 => {
            let offline =
                |severity| OfflineGateway { rule: rule.name.clone(), severity, gateway: gateway.name.clone() };
            turn.effects.offline_gateways.extend(rule.severity.map(offline));
            silence_ms / SILENCE_PRECISION_DIVISOR
        }
        wait_ms => wait_ms,
    };
    turn.wake_at(turn.now().plus(wait_ms));
    false
}
