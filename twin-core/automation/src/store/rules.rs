//! Runs a twin's store rules on the box, and reconciles them with the cell.
//!
//! **Invariant:** once the cell has judged all firings, the cell's state is authoritative: the next sync corrects a
//! rule whose phase differs.

use serde::{Deserialize, Serialize};
use twin_core::ids::DefinitionName;
use twin_core::json::compact_len;
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_core::value::Value;

use super::{Edit, EditAuthor, Firing, PropertyEdit, StoreSite, StoreTwin, lookup};
use crate::agenda::RuleState;
use crate::definitions::Rule;
use crate::evaluator::{RuleWrite, next_write};
use crate::fields::{LocalFields, TwinFields, TwinIds};
use crate::limits::{ALARM_DETAILS_BYTES_MAX, BACKLOG_AGE_MS, QUEUED_EDITS_MAX, TIMER_SAVE_MS};
use crate::phase::{Conditions, PhaseStep};
use crate::time::SiteTime;

/// An assigned rule, with the phase that it will have in the cell once the queued firings are judged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RuleRun {
    /// The rule's name.
    pub name: DefinitionName,
    revision: u64,
    /// The rule has started, and has not ended since.
    pub is_active: bool,
    #[serde(default)]
    is_flapping: bool,
}

/// The evaluation of a twin's rules on the box.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Evaluation {
    /// One state for each [`RuleRun`], in the same order.
    states: Vec<RuleState>,
    /// The timers' clock. It follows the machine's uptime, and pauses when the uptime is reset by a reboot.
    now: SiteTime,
    uptime: SiteTime,
    /// The reported values that rules with a running `for` timer read. Other values are not persisted.
    timed: Vec<(Path, Value)>,
    #[serde(skip)]
    saved_at: SiteTime,
    /// The reported values that the rules read.
    #[serde(skip)]
    heard: Vec<(Path, Value)>,
    #[serde(skip)]
    heard_at: HeardAt,
    /// Whether the values or rules have changed since the last evaluation.
    #[serde(skip)]
    has_changes: bool,
    /// A rule waits for one of its `during` periods to begin or end.
    #[serde(skip)]
    awaits_period: bool,
    /// Another box has started a rule, so the device may have reported newer values to that box than this box has
    /// received.
    #[serde(skip)]
    is_overtaken: bool,
    #[serde(skip)]
    sync: SyncState,
}

/// When the device last reported a value that a rule reads.
#[derive(Clone, Copy, Debug, Default)]
enum HeardAt {
    #[default]
    Never,
    SinceLastStep,
    Step(SiteTime),
}

/// Whether a sync's response reflects all firings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SyncState {
    /// A firing was pending when the latest sync began, or was made since.
    #[default]
    Behind,
    /// The cell had judged all firings when the latest sync began.
    Current,
    /// A sync's response did not reflect all firings, so another sync is needed.
    Due,
}

impl StoreTwin {
    /// The twin's rules.
    pub fn rules(&self) -> impl Iterator<Item = &RuleRun> {
        self.rules.iter()
    }

    /// Returns true if [`Self::step_rules`] must be called: values have changed, a timer is running, a rule awaits its
    /// `during` period, or a firing is waiting to be queued.
    pub fn needs_step(&self) -> bool {
        let Evaluation { states, has_changes, awaits_period, .. } = &self.evaluation;
        states.iter().any(|state| *has_changes || *awaits_period || state.phase.has_timer())
            || self.next_firing().is_some()
    }

    /// Call this before a request for the twin's assignment is sent. Syncs must not overlap.
    pub fn begin_sync(&mut self) {
        self.evaluation.sync = if self.queue.has_pending_firing() { SyncState::Behind } else { SyncState::Current };
    }

    /// Returns true if another sync is needed: the previous sync did not reflect all firings, and the cell has now
    /// judged them.
    pub fn needs_sync(&self) -> bool {
        self.evaluation.sync == SyncState::Due && !self.queue.has_pending_firing()
    }

    /// Records that `desired` has changed.
    pub const fn desired_changed(&mut self) {
        self.evaluation.has_changes = true;
    }

    /// Extracts from a report's merge patch the values that the rules read, and stores them.
    pub fn hear(&mut self, site: &StoreSite, patch: &Value) {
        for (path, value) in self.read_values(site, patch) {
            self.evaluation.heard.retain(|(other, _)| other != path);
            self.evaluation.heard.push((path.clone(), value.clone()));
            self.evaluation.heard_at = HeardAt::SinceLastStep;
            self.evaluation.has_changes = true;
        }
    }

    /// Would a report meet the ending condition of an active rule? `committed` is the twin's `desired`.
    pub fn would_end(&self, site: &StoreSite, ids: TwinIds<'_>, committed: &Value, patch: &Value) -> bool {
        let new = self.read_values(site, patch).into_iter().map(|(path, value)| (path.clone(), value.clone()));
        let heard: Vec<_> = new.chain(self.evaluation.heard.iter().cloned()).collect();
        let desired = self.queue.latest(committed);
        self.assigned_rules(site).into_iter().any(|rule| {
            let mut active = self.evaluation.states.iter().filter(|state| state.phase.is_active);
            active.any(|state| {
                state.name == rule.name && rule.conditions(fields(ids, &desired, &heard), &state.phase).ends
            })
        })
    }

    /// Does a report have a value that a rule reads?
    pub fn reads(&self, site: &StoreSite, patch: &Value) -> bool {
        !self.read_values(site, patch).is_empty()
    }

    /// Gives newly assigned rules the values that the device reported before the assignment arrived. Values that are
    /// already known are kept.
    pub fn hear_earlier(&mut self, site: &StoreSite, reported: &Value) {
        for (path, value) in self.read_values(site, reported) {
            if self.evaluation.heard.iter().all(|(other, _)| other != path) {
                self.evaluation.heard.push((path.clone(), value.clone()));
                self.evaluation.has_changes = true;
            }
        }
    }

    /// Evaluates the rules, and queues an edit for each rule that starts or ends. Returns whether the twin must be
    /// saved.
    ///
    /// `uptime` is the machine's uptime, so that a restart of the agent does not delay timers.
    pub fn step_rules(&mut self, site: &StoreSite, ids: TwinIds<'_>, committed: &Value, uptime: SiteTime) -> bool {
        let rules = self.assigned_rules(site);
        let desired = self.queue.latest(committed);
        let mut is_save_due = self.evaluation.step(site, &rules, ids, &desired, uptime);
        // If the queue is full, the transition stays pending, and its firing is queued at a later step.
        while let Some(at) = self.next_firing()
            && let Some(rule) = site.catalog.rule(self.rules[at].revision)
            && self.queue.make_room(QUEUED_EDITS_MAX)
        {
            self.fire(site, (at, rule), ids, committed);
            is_save_due = true;
        }
        is_save_due
    }

    /// Restores the rules' evaluation after loading. A running timer cannot fire until the values that its rule reads
    /// are known.
    pub(super) fn resume_rules(&mut self) {
        self.align_states();
        let Evaluation { states, now, heard, timed, .. } = &mut self.evaluation;
        heard.clone_from(timed);
        for state in states {
            state.phase.observe(Conditions::UNKNOWN, *now);
        }
    }

    /// Replaces the rules with the assignment's rules. The cell's phases replace the box's phases, unless the sync
    /// response does not reflect all firings.
    pub(super) fn follow_assignment(&mut self, site: &StoreSite) {
        let before = std::mem::take(&mut self.rules);
        let is_current = self.evaluation.sync == SyncState::Current;

        if let Some(assignment) = &self.assignment {
            for &(revision, is_active) in &assignment.definitions {
                let Some(rule) = site.catalog.rule(revision) else { continue };
                let is_flapping = assignment.flapping.contains(&revision);
                let of_cell = RuleRun { name: rule.name.clone(), revision, is_active, is_flapping };
                self.rules.push(match before.iter().find(|run| run.name == rule.name) {
                    Some(own) if !(is_current && assignment.is_served) => RuleRun { revision, ..own.clone() },
                    Some(own) if own.is_active != is_active => {
                        self.evaluation.states.retain(|state| state.name != rule.name);
                        self.evaluation.is_overtaken |= is_active && assignment.has_other_editor;
                        of_cell
                    }
                    _ => of_cell,
                });
            }
        }

        if !is_current && !self.rules.is_empty() {
            self.evaluation.sync = SyncState::Due;
        }
        self.align_states();
        if is_current {
            self.repeat_unwritten_starts(site);
        }

        // Forget values that no rule reads, since they are no longer updated.
        let rules = self.assigned_rules(site);
        self.evaluation.heard.retain(|(path, _)| rules.iter().any(|rule| reads(rule, path)));
    }

    /// Re-fires each active rule whose properties have become editable since the rule started.
    fn repeat_unwritten_starts(&mut self, site: &StoreSite) {
        let Some(assignment) = self.assignment.as_ref().filter(|assignment| assignment.is_served) else { return };
        for (run, state) in self.rules.iter().zip(&mut self.evaluation.states) {
            let is_editable = |rule: &Rule| rule.writes().all(|path| site.policy().is_editable(path));
            let is_unwritten = state.phase.is_active && assignment.unwritten.contains(&run.revision);
            if is_unwritten && site.catalog.rule(run.revision).is_some_and(is_editable) {
                state.held = None;
            }
        }
    }

    fn align_states(&mut self) {
        let before = std::mem::take(&mut self.evaluation.states);
        let state_of = |run: &RuleRun| {
            let own = before.iter().find(|state| state.name == run.name).cloned();
            own.unwrap_or_else(|| RuleState::of_store(run.name.clone(), run.is_active))
        };
        self.evaluation.states = self.rules.iter().map(state_of).collect();
        self.evaluation.has_changes = true;
    }

    fn assigned_rules<'a>(&self, site: &'a StoreSite) -> Vec<&'a Rule> {
        self.rules.iter().filter_map(|run| site.catalog.rule(run.revision)).collect()
    }

    /// Extracts the values that the rules read from a merge patch of `reported`. A value that the patch removes is
    /// null.
    fn read_values<'a>(&self, site: &'a StoreSite, patch: &'a Value) -> Vec<(&'a Path, &'a Value)> {
        let value_at = |path: &Path| {
            path.keys().iter().try_fold(patch, |value, key| match value {
                Value::Object(members) => members.get(key),
                // The patch replaces an ancestor of the path with a non-object, which removes the value.
                _ => Some(&Value::Null),
            })
        };
        let read = self.assigned_rules(site).into_iter().flat_map(Rule::reads);
        read.filter(|(kind, _)| *kind == SectionKind::Reported)
            .filter_map(|(_, path)| Some((path, value_at(path)?)))
            .collect()
    }

    /// The index of the next rule with a change to send to the cell. If only a rule's flapping state has changed, the
    /// change waits until no firing is pending, so that such changes cannot fill the queue.
    fn next_firing(&self) -> Option<usize> {
        let states = &self.evaluation.states;
        let differs = |(run, state): (&RuleRun, &RuleState)| run.is_flapping != state.phase.is_flapping();
        let flapping = || self.rules.iter().zip(states).position(differs).filter(|_| !self.queue.has_pending_firing());
        next_write(states).or_else(flapping)
    }

    /// Queues a firing, with the changes that the cell is expected to make. The box has no per-property versions, so it
    /// detects another writer's change by comparing values.
    fn fire(&mut self, site: &StoreSite, (at, rule): (usize, &Rule), ids: TwinIds<'_>, committed: &Value) {
        let rules = self.assigned_rules(site);
        let desired = self.queue.latest(committed);
        let Evaluation { states, heard, sync, .. } = &mut self.evaluation;
        let phase = states[at].phase;

        let write = (phase.is_active != states[at].held.is_some())
            .then(|| RuleWrite::begin(states, at, &rules, |held| lookup(&desired, &held.path) == Some(&held.value)));
        let change = |(path, to): &(Path, Value)| {
            let from = lookup(&desired, path).cloned().unwrap_or_default();
            PropertyEdit { path: path.clone(), from, to: to.clone() }
        };

        let details = Some(rule.details(fields(ids, &desired, heard)));
        let firing = Firing {
            name: rule.name.clone(),
            revision: rule.revision,
            is_active: phase.is_active,
            severity: rule.severity,
            details: details.filter(|details| compact_len(details) <= ALARM_DETAILS_BYTES_MAX).unwrap_or_default(),
            is_flapping: phase.is_flapping(),
        };
        let mut edit = Edit {
            id: site.next_id(),
            author: EditAuthor::Rule(firing),
            changes: write.iter().flat_map(|write| &write.values).map(change).collect(),
            guards: Vec::new(),
            tags_version: <_>::default(),
            desired_version: <_>::default(),
            is_live: site.is_connected,
        };
        if edit.check_shape().is_err() {
            edit.changes.clear();
        }

        if *sync == SyncState::Current {
            *sync = SyncState::Behind;
        }
        self.rules[at].is_active = phase.is_active;
        self.rules[at].is_flapping = phase.is_flapping();

        let is_hidden = self.check(site, &edit, &desired).is_err();
        if let Some(write) = write.filter(|_| !is_hidden) {
            write.complete(&mut self.evaluation.states, |_| None);
        }
        self.queue.push(edit, None, is_hidden);
    }
}

impl Evaluation {
    /// Returns true if there is no state to save, which is the case for most twins.
    pub(super) const fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// Advances the phases. Returns whether a save is due.
    fn step(&mut self, site: &StoreSite, rules: &[&Rule], ids: TwinIds<'_>, desired: &Value, uptime: SiteTime) -> bool {
        self.now = self.now.plus(uptime.since(self.uptime));
        self.uptime = uptime;
        self.has_changes = false;
        self.awaits_period = false;
        self.forget_overtaken_values();

        let mut is_save_due = false;
        let mut timing = Vec::new();
        for rule in rules {
            let Some(at) = self.states.iter().position(|state| state.name == rule.name) else { continue };
            if self.states[at].held.is_some() {
                RuleWrite::adopt(&self.states, at, rules, desired).complete(&mut self.states, |_| None);
            }

            let state = &mut self.states[at];
            let before = state.phase;
            let mut conditions = rule.conditions(fields(ids, desired, &self.heard), &before);
            if conditions.starts && !before.is_active && !site.is_in_force(rule) {
                conditions.starts = false;
                self.awaits_period = true;
            }
            if rule.ends_with_period() && (before.is_active || conditions.starts) {
                conditions = if site.is_in_force(rule) { conditions } else { Conditions::OVER };
                self.awaits_period = true;
            }

            let is_edited = state.revision != rule.revision;
            state.follow_edit(rule);
            state.phase.step(conditions, self.now, PhaseStep { is_edited, counts: true, is_approximate: false });

            let has_timer = state.phase.has_timer();
            is_save_due |= state.phase != before || has_timer && self.now.since(self.saved_at) >= TIMER_SAVE_MS;
            timing.extend((has_timer && !state.phase.is_active).then_some(*rule));
        }

        self.timed =
            self.heard.iter().filter(|(path, _)| timing.iter().any(|rule| reads(rule, path))).cloned().collect();
        if is_save_due {
            self.saved_at = self.now;
        }
        is_save_due
    }

    /// After another box has started a rule, marks this box's stale values as unknown, so that they cannot end the
    /// rule.
    fn forget_overtaken_values(&mut self) {
        if matches!(self.heard_at, HeardAt::SinceLastStep) {
            self.heard_at = HeardAt::Step(self.now);
        }
        let is_fresh = matches!(self.heard_at, HeardAt::Step(at) if self.now.since(at) <= BACKLOG_AGE_MS);
        if std::mem::take(&mut self.is_overtaken) && !is_fresh {
            for (_, value) in &mut self.heard {
                *value = Value::Null;
            }
        }
    }
}

fn fields<'a>(
    TwinIds { twin, site }: TwinIds<'a>,
    desired: &'a Value,
    reported: &'a [(Path, Value)],
) -> TwinFields<'a> {
    TwinFields::Local(LocalFields { twin, site, desired, reported })
}

fn reads(rule: &Rule, reported: &Path) -> bool {
    rule.reads().any(|(kind, path)| kind == SectionKind::Reported && path == reported)
}
