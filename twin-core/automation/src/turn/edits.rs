//! Judges the edits of boxes, and tells a box which definitions select a twin.
//!
//! **Invariant:** an edit's mark, values, history entry, alarms and `EditRecord` are committed in one log entry. A
//! repeated edit changes nothing.

use twin_core::alarm::Severity;
use twin_core::content::names_in_value;
use twin_core::history::Author;
use twin_core::ids::GatewayName;
use twin_core::json::compact_len;
use twin_core::merge::ops_of_patch_at;
use twin_core::numbers::Version;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::section::Section;
use twin_core::twin::WriteCheck;
use twin_core::value::{Members, Value};

use super::behaviour::{FAILED_ALARM, TwinBehaviour};
use super::reminders::Reminders;
use super::rules::Rules;
use super::tracked::Tracked;
use super::turn::Turn;
use crate::agenda::EditMark;
use crate::alarm::AlarmSource;
use crate::definitions::Rule;
use crate::ending::Ending;
use crate::fields::TwinFields;
use crate::limits::{ALARM_DETAILS_BYTES_MAX, EDIT_MARKS_MAX, GATEWAY_EDIT_MARKS_MAX, RECORDED_VALUE_BYTES_MAX};
use crate::request::TwinResponse;
use crate::store::{
    Assignment, Edit, EditAuthor, EditPolicy, EditRecord, Outcome, Overruling, PropertyEdit, SubmittedEdit, Verdict,
    lookup,
};

const OVERRULED_ALARM: &str = "edit-overruled";

/// The marks that deduplicate edits. Each mark records the latest judged edit from one run of a box.
pub(super) struct Edits<'t> {
    pub(super) marks: Tracked<'t, Vec<EditMark>>,
}

impl Edits<'_> {
    pub(super) fn assignment(&self, turn: &Turn<'_, '_>, rules: &Rules<'_>, gateway: &GatewayName) -> TwinResponse {
        let twin = turn.hooked.twin();
        let selected =
            turn.definitions.for_stores.iter().filter(|(selector, _)| selector.selects(TwinFields::Live(twin)));
        // If several behaviours select the twin, only the first applies.
        let definitions = selected.filter_map(|(_, definition)| {
            let revision = definition.revision;
            if turn.definitions.behaviours.iter().all(|behaviour| behaviour.revision != revision) {
                return Some((revision, rules.is_active_in_store(&definition.name)));
            }
            let is_failing = turn.open_alarm_at(AlarmSource::System, FAILED_ALARM).is_some();
            turn.behaviour().filter(|own| own.revision == revision).map(|_| (revision, is_failing))
        });

        let assignment = Assignment {
            tags_version: twin.tags().map_or_default(Section::version),
            definitions: definitions.collect(),
            is_served: turn.is_served_by(gateway),
            flapping: rules
                .store_rule_states()
                .filter(|state| state.phase.is_flapping())
                .map(|state| state.revision)
                .collect(),
            alarms: Some(store_behaviour_alarms(turn)),
            has_other_editor: self.marks.last().is_some_and(|mark| mark.gateway != *gateway),
            unwritten: rules.store_rule_states().filter(|state| state.has_failed).map(|state| state.revision).collect(),
        };
        TwinResponse::Assignment { revision: turn.definitions.revision, assignment }
    }

    pub(super) fn judge(
        &mut self,
        turn: &mut Turn<'_, '_>,
        rules: &mut Rules<'_>,
        twin_behaviour: &mut TwinBehaviour<'_>,
        reminders: &mut Reminders<'_>,
        mut submitted: SubmittedEdit,
    ) -> TwinResponse {
        let SubmittedEdit { gateway, edit, .. } = &submitted;
        let covers = |mark: &&EditMark| {
            mark.gateway == *gateway && mark.id.run == edit.id.run && mark.id.number >= edit.id.number
        };
        if let Some(mark) = self.marks.iter().find(covers) {
            let outcome = if mark.id == edit.id { mark.outcome.clone() } else { Outcome::Settled };
            return verdict(turn, outcome, false);
        }

        twin_behaviour.drop_if_unselected(turn);
        if edit.turn().is_some_and(|store_turn| !twin_behaviour.follow_store_turn(turn, reminders, edit.id, store_turn))
        {
            return TwinResponse::Postponed;
        }

        let desired = turn.hooked.twin().desired().map_or_default(Section::to_value);
        let applied = match edit.firing().cloned() {
            Some(firing) => rules.judge_firing(turn, &mut submitted, &firing, &desired),
            None => apply_edit(turn, &submitted, &desired),
        };
        let outcome = applied.err().map_or(Outcome::Accepted, Outcome::Overruled);

        let SubmittedEdit { gateway, edit, .. } = &submitted;
        if !edit.is_automatic() {
            twin_behaviour.post_causes(turn, None);
        }
        self.mark(turn, EditMark { gateway: gateway.clone(), id: edit.id, outcome: outcome.clone() });
        if !edit.changes.is_empty() {
            record(turn, &submitted, &desired, &outcome);
        }
        verdict(turn, outcome, true)
    }

    /// Stores an edit mark. The mark from before the box's last restart is kept, in case a request sent before the
    /// restart is still in flight.
    fn mark(&mut self, turn: &mut Turn<'_, '_>, mark: EditMark) {
        let marks = self.marks.edit(turn);
        marks.retain(|old| old.gateway != mark.gateway || old.id.run != mark.id.run);
        let own: Vec<usize> = (0..marks.len()).filter(|at| marks[*at].gateway == mark.gateway).collect();
        if own.len() >= GATEWAY_EDIT_MARKS_MAX {
            marks.remove(own[0]);
        } else if marks.len() >= EDIT_MARKS_MAX {
            marks.remove(0);
        }
        marks.push(mark);
    }
}

/// See [`Assignment::alarms`].
fn store_behaviour_alarms(turn: &Turn<'_, '_>) -> Vec<(String, Option<Severity>)> {
    let mut known: Vec<(String, Option<Severity>)> = Vec::new();
    let runs_in_store = turn.behaviour().is_some_and(|behaviour| behaviour.runs_in_store);
    for alarm in turn.alarms().iter().filter(|alarm| runs_in_store && alarm.source == AlarmSource::Behaviour) {
        known.retain(|(name, _)| *name != alarm.name);
        if alarm.cleared.as_ref().is_none_or(|cleared| cleared.by.is_some()) {
            known.push((alarm.name.clone(), alarm.is_open().then_some(alarm.severity)));
        }
    }
    known
}

/// Checks an edit, and writes its values.
pub(super) fn apply_edit(
    turn: &mut Turn<'_, '_>,
    submitted: &SubmittedEdit,
    desired: &Value,
) -> Result<(), Overruling> {
    check_edit(turn, submitted, desired)?;
    write_edit(turn, &submitted.gateway, &submitted.edit)
}

fn verdict(turn: &Turn<'_, '_>, outcome: Outcome, is_new: bool) -> TwinResponse {
    let version = turn.hooked.twin().desired().map_or_default(Section::version);
    TwinResponse::Verdict { verdict: Verdict { outcome, version }, is_new }
}

fn check_edit(turn: &Turn<'_, '_>, submitted: &SubmittedEdit, desired: &Value) -> Result<(), Overruling> {
    let SubmittedEdit { gateway, edit, policy, is_token_revoked } = submitted;
    let twin = turn.hooked.twin();
    if *is_token_revoked {
        return Err(Overruling::new("token-revoked", format_args!("token {} was revoked", edit.author)));
    }
    if turn.has_id_of_box() {
        return Err(Overruling::new(
            "not-editable",
            "this twin holds a gateway's own configuration, which cannot be edited locally",
        ));
    }
    edit.check_policy(policy)?;
    if edit.turn().is_some() && edit.changes.is_empty() {
        return Ok(());
    }

    if edit.is_automatic() && !turn.is_served_by(gateway) {
        return Err(Overruling::other_gateway());
    }
    if let Some(store_turn) = edit.turn()
        && turn.behaviour().is_none_or(|own| !own.runs_in_store || own.revision != store_turn.revision)
    {
        return Err(Overruling::new(
            "rule-changed",
            "the behaviour that made the edit has since been changed, or no longer applies to the twin",
        ));
    }

    if !edit.is_automatic() && twin.tags().map(Section::version) != Some(edit.tags_version) {
        return Err(Overruling::new(
            "twin-changed",
            "since the edit was made, the twin's tags have changed or the twin was recreated",
        ));
    }
    if edit.firing().is_none()
        && let Some(guard) = policy.guards.iter().find(|guard| edit.is_guard_changed(guard, desired))
    {
        return Err(Overruling::new("twin-changed", format_args!("{guard} has changed since the edit was made")));
    }
    if let Some(change) = edit.conflict(desired) {
        return Err(Overruling::new("conflict", format_args!("{} was changed in the cluster", change.path)));
    }

    changed_since(turn, edit, policy).map_or(Ok(()), |path| {
        Err(Overruling::new("twin-changed", format_args!("{path} has changed since the edit was made")))
    })
}

/// Finds a property that is not editable and has changed since the edit was made, if the policy guards all such
/// properties. Contents and the values of rules do not count, since they follow from other values.
fn changed_since(turn: &Turn<'_, '_>, edit: &Edit, policy: &EditPolicy) -> Option<Path> {
    if edit.desired_version == Version::default() || !policy.guards_all() {
        return None;
    }

    let ops = turn.hooked.twin().desired_since(edit.desired_version)?.ops.into_iter().flat_map(|op| match op {
        Op::Replace { path, value } => ops_of_patch_at(&path, value),
        op => vec![op],
    });
    let is_exempt = |op: &Op| {
        policy.is_editable(op.path())
            || turn.selected_rules().flat_map(Rule::writes).any(|written| written.covers(op.path()))
            || matches!(op, Op::Set { value, .. } if value.as_object().is_some() || !names_in_value(value).is_empty())
    };
    ops.filter(|op| !is_exempt(op)).map(|op| op.path().clone()).next()
}

fn write_edit(turn: &mut Turn<'_, '_>, gateway: &GatewayName, edit: &Edit) -> Result<(), Overruling> {
    if edit.changes.is_empty() {
        return Ok(());
    }
    let mut author = Author { gateway: Some(gateway.as_str().into()), ..Author::default() };
    match &edit.author {
        EditAuthor::Program => {}
        EditAuthor::Token { name, .. } => author.token = Some(name.as_str().into()),
        EditAuthor::Rule(firing) => author.rule = Some(firing.name.as_str().into()),
        EditAuthor::Behaviour(store_turn) => author.behaviour = Some(store_turn.name.as_str().into()),
    }

    let definitions = turn.definitions;
    let environment = turn.environment;
    let check: WriteCheck<'_> =
        &|before, after| definitions.check_filters(before, after).inspect_err(|_| environment.filter_refused());
    let written = if edit.is_live {
        turn.hooked.patch_desired(edit.patch(), author, Some(check))
    } else {
        turn.hooked.patch_desired_before_changes(edit.patch(), author, Some(check))
    };
    written.map_err(|refusal| Overruling::new("refused", refusal))
}

/// Adds the edit to the site's list. An overruled edit also replaces the twin's `edit-overruled` alarm.
fn record(
    turn: &mut Turn<'_, '_>,
    SubmittedEdit { gateway, edit, .. }: &SubmittedEdit,
    desired: &Value,
    outcome: &Outcome,
) {
    let shortened = |value: &Value| {
        if compact_len(value) > RECORDED_VALUE_BYTES_MAX { Value::from("…") } else { value.clone() }
    };
    let found = |change: &PropertyEdit| lookup(desired, &change.path).map_or_default(shortened);
    // The cell, not the box, computed a firing's changes, so the limit on an edit's size does not cover them.
    let recorded = |change: &PropertyEdit| match edit.firing() {
        Some(_) => PropertyEdit { from: shortened(&change.from), ..change.clone() },
        None => change.clone(),
    };

    let at = turn.hooked.now();
    let by = edit.author.to_string();
    if let Some(overruling) = outcome.overruling() {
        let change = edit.conflict(desired).unwrap_or(&edit.changes[0]);
        let words = [("by", by.as_str()), ("gateway", gateway.as_str()), ("reason", overruling.reason.as_str())];
        let brief: Members = words.into_iter().map(|(key, word)| (key.into(), word.into())).collect();
        let mut whole = brief.clone();
        whole.insert("path".into(), change.path.to_string().as_str().into());
        whole.insert("store".into(), change.to.clone());
        whole.insert("cluster".into(), found(change));
        let whole = Value::Object(whole);
        let details = if compact_len(&whole) <= ALARM_DETAILS_BYTES_MAX { whole } else { Value::Object(brief) };
        turn.clear_alarm(AlarmSource::System, OVERRULED_ALARM, at, Ending::Superseded);
        turn.open_alarm(AlarmSource::System, OVERRULED_ALARM, Severity::Warning, details, at);
    }

    turn.effects.edit = Some(Box::new(EditRecord {
        at,
        twin: turn.hooked.twin().id().clone(),
        gateway: gateway.clone(),
        by,
        changes: edit.changes.iter().map(|change| (recorded(change), found(change))).collect(),
        outcome: outcome.clone(),
    }));
}
