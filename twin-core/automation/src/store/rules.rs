//! Runs a twin's store rules on the box, with the phases of the cluster's rules.

use serde::{Deserialize, Serialize};
use twin_core::ids::DefinitionName;
use twin_core::json::compact_len;
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_core::value::{Members, Value};
use twin_core::view::Scalar;

use super::{Edit, EditAuthor, Firing, PropertyEdit, StoreSite, StoreTwin, lookup};
use crate::definitions::{Rule, RuleProperty, Trigger};
use crate::fields::{LocalFields, TwinFields, dotted};
use crate::limits::{ALARM_DETAILS_BYTES_MAX, QUEUED_EDITS_MAX};
use crate::phase::{Conditions, RulePhase};
use crate::time::SiteTime;

/// The state of one rule for one twin.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RuleRun {
    name: DefinitionName,
    revision: u64,
    is_active: bool,
    /// The timers, which begin anew after a restart.
    #[serde(skip)]
    phase: Option<RulePhase>,
}

impl StoreTwin {
    /// The names of the twin's rules, each with whether it is active.
    pub fn rules(&self) -> impl Iterator<Item = (&DefinitionName, bool)> {
        self.rules.iter().map(|run| (&run.name, run.is_active))
    }

    /// Is [`Self::step_rules`] due, because values have changed or a timer runs?
    pub fn needs_step(&self) -> bool {
        self.rules.iter().any(|run| self.has_news || run.phase.is_none_or(|phase| phase.has_timer()))
    }

    /// Notes that `desired` has changed.
    pub const fn desired_changed(&mut self) {
        self.has_news = true;
    }

    /// Takes the values that the rules read from a report's merge patch.
    pub fn hear(&mut self, site: &StoreSite, patch: &Value) {
        let rules = self.rules.iter().filter_map(|run| site.catalog.rule(run.revision));
        for (_, path) in rules.flat_map(Rule::reads).filter(|(kind, _)| *kind == SectionKind::Reported) {
            let walked = path.keys().iter().try_fold(patch, |value, key| match value {
                Value::Object(members) => members.get(key),
                // The patch replaces a property above the path.
                _ => Some(&Value::Null),
            });
            if let Some(value) = walked {
                self.heard.retain(|(other, _)| other != path);
                self.heard.push((path.clone(), value.clone()));
                self.has_news = true;
            }
        }
    }

    /// Gives newly assigned rules the values that were heard before the assignment arrived. Values that a rule already has are kept.
    pub fn hear_earlier(&mut self, site: &StoreSite, reported: &Value) {
        let known = std::mem::take(&mut self.heard);
        self.hear(site, reported);
        self.heard.retain(|(path, _)| known.iter().all(|(other, _)| other != path));
        self.heard.extend(known);
    }

    /// Evaluates the rules, and queues an edit for each that starts or ends. Returns whether one did, so that a save is due.
    ///
    /// `ids` are the twin's and the site's, and `now` is on a monotonic clock.
    pub fn step_rules(&mut self, site: &StoreSite, ids: (&str, &str), committed: &Value, now: SiteTime) -> bool {
        let mut has_fired = false;
        for at in 0..self.rules.len() {
            let Some(rule) = site.catalog.rule(self.rules[at].revision) else { continue };
            let Trigger::Condition { when, until, for_ms } = &rule.trigger else { continue };
            let desired = self.queue.latest(committed);
            let fields =
                TwinFields::Local(LocalFields { twin: ids.0, site: ids.1, desired: &desired, reported: &self.heard });
            let conditions =
                Conditions::of(when.truth(fields), until.as_ref().map(|until| until.holds(fields)), *for_ms);
            let details = details_of(rule, fields);

            let mut phase = self.rules[at].phase.unwrap_or_else(|| RulePhase::resumed(self.rules[at].is_active));
            phase.observe(conditions, now);
            let mut next = phase;
            let is_due = next.advance(conditions, now, true).is_some();
            // Without room the timer stays due, and the rule fires at a later step.
            let is_blocked = is_due && !self.queue.make_room(QUEUED_EDITS_MAX);
            self.rules[at].phase = Some(if is_blocked { phase } else { next });
            if is_due && !is_blocked {
                self.rules[at].is_active = next.is_active;
                let (name, revision, severity) = (rule.name.clone(), rule.revision, rule.severity);
                let firing = Firing { name, revision, is_active: next.is_active, severity, details };
                self.fire(site, rule, firing, &desired);
                has_fired = true;
            }
        }
        self.has_news = has_fired;
        has_fired
    }

    /// Makes the rules those of the assignment. The box's own phase of a rule counts; without one, the cell's does.
    pub(super) fn follow_assignment(&mut self, site: &StoreSite) {
        let before = std::mem::take(&mut self.rules);
        for &(revision, is_active) in self.assignment.iter().flat_map(|assignment| &assignment.definitions) {
            let Some(rule) = site.catalog.rule(revision) else { continue };
            let own = before.iter().find(|run| run.name == rule.name);
            self.rules.push(RuleRun {
                name: rule.name.clone(),
                revision,
                is_active: own.map_or(is_active, |run| run.is_active),
                phase: own.filter(|run| run.revision == revision).and_then(|run| run.phase),
            });
        }
        // A value that no rule reads is no longer kept current.
        let rules: Vec<&Rule> = self.rules.iter().filter_map(|run| site.catalog.rule(run.revision)).collect();
        let is_read = |path: &Path| {
            rules.iter().any(|rule| rule.reads().any(|(kind, read)| kind == SectionKind::Reported && read == path))
        };
        self.heard.retain(|(path, _)| is_read(path));
    }

    /// Queues a firing. As in the cluster, the first active rule by name holds a property, and an ending rule leaves a changed one alone.
    fn fire(&mut self, site: &StoreSite, rule: &Rule, firing: Firing, desired: &Value) {
        let change = |own: &RuleProperty| {
            let (from, holder) = (lookup(desired, &own.path)?, self.holder(site, &own.path));
            let to = match holder {
                Some((name, value)) if firing.is_active => (*name == rule.name).then_some(value)?,
                _ if *from != own.value => return None,
                Some((_, value)) => value,
                None => own.otherwise.as_ref()?,
            };
            Some(PropertyEdit { path: own.path.clone(), from: from.clone(), to: to.clone() })
        };
        let changes = rule.properties.iter().filter_map(change).collect();
        let mut edit = Edit {
            id: site.next_id(),
            author: EditAuthor::Rule(firing),
            changes,
            guards: Vec::new(),
            tags_version: <_>::default(),
            is_live: site.is_connected,
        };
        if edit.check_shape().is_err() {
            edit.changes.clear();
        }
        let is_hidden = self.check(site, &edit, desired).is_err();
        self.queue.push(edit, None, is_hidden);
    }

    /// The first active rule that writes a property, and its value.
    fn holder<'a>(&self, site: &'a StoreSite, path: &Path) -> Option<(&'a DefinitionName, &'a Value)> {
        self.rules.iter().filter(|run| run.is_active).find_map(|run| {
            let rule = site.catalog.rule(run.revision)?;
            Some((&rule.name, &rule.properties.iter().find(|property| property.path == *path)?.value))
        })
    }
}

/// The values that a rule reads, for its alarm.
fn details_of(rule: &Rule, fields: TwinFields<'_>) -> Value {
    let details: Members = rule
        .reads()
        .filter_map(|(kind, path)| Some((dotted(path).into(), fields.section(kind, path).and_then(Scalar::to_value)?)))
        .collect();
    Some(Value::Object(details)).filter(|details| compact_len(details) <= ALARM_DETAILS_BYTES_MAX).unwrap_or_default()
}
