//! Applies a multi-twin change's step to one twin.

use super::{StepContext, StepResult, Twin, refused};
use crate::aws::with_job_cancelled;
use crate::command::{ChangeKind, SectionChange};
use crate::fleet_change::without_skipped;
use crate::fleet_change::{
    FleetChangeAction, FleetChangeStep, FleetChangedProperty, FleetStepDone, PropertyAfterChange, is_left_in_desired,
    is_left_in_tags, undo_patch, value_before,
};
use crate::op::Op;
use crate::path::Path;
use crate::refusal::Refusal;
use crate::section::SectionKind;
use crate::value::Value;

impl Twin {
    /// Applies the step, and returns the record to commit with it. There is a record even if the twin did not change.
    pub(super) fn fleet_step(&mut self, step: FleetChangeStep, context: StepContext) -> StepResult {
        match self.apply_fleet_step(step, context) {
            Ok((effect, done)) => StepResult { fleet_step: Some(Box::new(done)), ..self.step_of(Ok(effect), context) },
            Err(refusal) => refused(refusal),
        }
    }

    fn apply_fleet_step(
        &mut self,
        FleetChangeStep { change, order, site, work }: FleetChangeStep,
        context: StepContext,
    ) -> Result<(super::CommandEffect, FleetStepDone), Refusal> {
        let existing = self.existing_mut()?;
        if existing.head.site != site {
            return Err(Refusal::OtherSite { site: existing.head.site.clone() });
        }

        let mut is_selected = true;
        let mut skipped = Vec::new();
        let (tags, desired) = match work {
            FleetChangeAction::MergeIfTagged { tags, desired } => {
                is_selected = tags.into_iter().all(|(path, value)| existing.head.tags.get(&path) == Some(value));
                (None, desired)
            }
            FleetChangeAction::Merge { tags, desired } => (tags, desired),
            FleetChangeAction::Undo(touched) => {
                let tags = &existing.head.tags;
                let desired = existing.desired.section();
                let overwritten = touched.iter().filter(|property| {
                    property.before.is_some()
                        && !is_left_in_tags(tags, property, &property.path)
                        && !is_left_in_desired(desired, property, &property.path)
                });
                skipped.extend(overwritten.map(|property| property.path.clone()));
                let undone = with_job_cancelled(undo_patch(desired, &touched, is_left_in_desired), desired, &touched);
                (undo_patch(tags, &touched, is_left_in_tags), undone)
            }
        };

        let mut remaining = |kind, patch: Option<Value>| {
            let is_skipped = |path: &Path| {
                !is_selected || order.is_some_and(|order| existing.head.later_writes.supersedes(kind, path, order))
            };
            let patch = without_skipped(patch?, &Path::root(), &is_skipped, &mut skipped)?;
            Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(patch) })
        };
        let tags = remaining(SectionKind::Tags, tags);
        let desired = remaining(SectionKind::Desired, desired);

        let tag_ops = tags.clone().map_or(Ok(Vec::new()), |tags| existing.head.tags.ops_of(tags))?;
        let desired_ops =
            desired.clone().map_or(Ok(Vec::new()), |desired| existing.desired.section().ops_of(desired))?;
        let tags_before: Vec<_> = tag_ops.iter().map(|op| value_before(&existing.head.tags, op)).collect();
        let desired_before: Vec<_> =
            desired_ops.iter().map(|op| value_before(existing.desired.section(), op)).collect();
        let effect = existing.steer(tags, desired, context, Some(order.unwrap_or_default()))?;

        let tag = |(op, before): (&Op, crate::fleet_change::ValueBeforeChange)| {
            let place = Path::from_keys(op.path().keys().iter().take(before.keys).cloned());
            let is_new = existing.head.tags.get(&place) != before.value;
            let left = PropertyAfterChange::Tag(existing.head.tags.get(op.path()));
            FleetChangedProperty { path: op.path().clone(), left, before: is_new.then_some(before) }
        };

        let section = existing.desired.section();
        let property = |(op, before): (&Op, crate::fleet_change::ValueBeforeChange)| {
            let place = Path::from_keys(op.path().keys().iter().take(before.keys).cloned());
            let is_new = section.get(&place) != before.value;
            let left = match section.node(op.path()) {
                Some(node) => PropertyAfterChange::Desired(node.stamp().version),
                None => PropertyAfterChange::Undesired(section.version()),
            };
            FleetChangedProperty { path: op.path().clone(), left, before: is_new.then_some(before) }
        };

        let touched = (tag_ops.iter().zip(tags_before).map(tag))
            .chain(desired_ops.iter().zip(desired_before).map(property))
            .chain(skipped.into_iter().map(FleetChangedProperty::skipped))
            .collect();
        Ok((effect, FleetStepDone { change, site, touched }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Precondition, TwinCommand};
    use crate::ids::{SiteId, TwinId};
    use crate::json::{parse, to_compact};
    use crate::later_writes::OpenChanges;
    use crate::numbers::{ChangeOrder, Floor, WallTime};

    const CONTEXT: StepContext = StepContext::new(WallTime::new(1), Floor::new(0));

    fn json(text: &str) -> Value {
        parse(text.as_bytes(), "test").unwrap()
    }

    fn twin(tags: &str, desired: &str) -> Twin {
        let mut twin = Twin::absent(TwinId::new("label").unwrap());
        let site = Some(SiteId::new("s").unwrap());
        let put = TwinCommand::put(site, json(tags), json(desired));
        twin.step(put, CONTEXT).answer.unwrap();
        twin
    }

    fn change(twin: &mut Twin, work: FleetChangeAction) -> Vec<FleetChangedProperty> {
        let step = FleetChangeStep { change: 1, order: None, site: SiteId::new("s").unwrap(), work };
        let step = twin.step(TwinCommand::FleetStep(Box::new(step)), CONTEXT);
        step.answer.unwrap();
        step.fleet_step.unwrap().touched
    }

    fn merge(tags: &str, desired: &str) -> FleetChangeAction {
        FleetChangeAction::Merge { tags: Some(json(tags)), desired: Some(json(desired)) }
    }

    fn sections(twin: &Twin) -> (String, String) {
        let existing = twin.existing.as_ref().unwrap();
        (to_compact(&existing.head.tags.to_value()), to_compact(&existing.desired.section().to_value()))
    }

    #[test]
    fn undo_restores_both_sections_exactly() {
        for (tags, desired, new_tags, new_desired) in [
            ("{}", r#"{"price":1}"#, "{}", r#"{"price":2}"#),
            ("{}", "{}", r#"{"a":{"b":{"c":1}}}"#, r#"{"a":{"b":1,"c":2}}"#),
            (r#"{"a":5}"#, r#"{"a":5,"z":1}"#, r#"{"a":{"b":1}}"#, r#"{"a":{"b":1,"c":2}}"#),
            (r#"{"a":{"b":1}}"#, r#"{"a":{"b":1},"z":{}}"#, r#"{"a":null}"#, r#"{"a":null,"z":3}"#),
            (r#"{"a":{"b":1}}"#, r#"{"a":{"b":1}}"#, r#"{"a":{"b":2}}"#, r#"{"a":7}"#),
        ] {
            let mut twin = twin(tags, desired);
            let before = sections(&twin);
            let touched = change(&mut twin, merge(new_tags, new_desired));
            assert_ne!(sections(&twin), before);
            change(&mut twin, FleetChangeAction::Undo(touched));
            assert_eq!(sections(&twin), before, "{new_tags} {new_desired}");
        }
    }

    #[test]
    fn undo_keeps_later_writes() {
        let mut twin = twin(r#"{"x":1,"y":1}"#, r#"{"price":1,"unit":"kg"}"#);
        let touched = change(&mut twin, merge(r#"{"x":2,"y":2}"#, r#"{"price":2,"unit":"g","new":{"a":1}}"#));
        change(&mut twin, merge(r#"{"y":3}"#, r#"{"price":3,"new":{"b":1}}"#));
        change(&mut twin, FleetChangeAction::Undo(touched));
        assert_eq!(sections(&twin), (r#"{"x":1,"y":3}"#.into(), r#"{"new":{"b":1},"price":3,"unit":"kg"}"#.into()));
    }

    #[test]
    fn an_unchanged_property_is_recorded_but_not_undone() {
        let mut twin = twin("{}", r#"{"price":2}"#);
        let touched = change(&mut twin, merge("{}", r#"{"price":2}"#));
        assert!(touched.len() == 1 && touched[0].before.is_none(), "{touched:?}");
        assert_eq!(change(&mut twin, FleetChangeAction::Undo(touched)), []);
        assert_eq!(sections(&twin).1, r#"{"price":2}"#);
    }

    #[test]
    fn a_step_is_refused_for_a_twin_in_another_site() {
        let mut twin = twin("{}", "{}");
        let step = FleetChangeStep {
            change: 1,
            order: None,
            site: SiteId::new("t").unwrap(),
            work: merge("{}", r#"{"price":2}"#),
        };
        let step = twin.step(TwinCommand::FleetStep(Box::new(step)), CONTEXT);
        assert!(matches!(step.answer, Err(Refusal::OtherSite { .. })) && step.fleet_step.is_none());
    }

    /// Applies a step of the change with this `order`, while changes 1 and 2 are open.
    fn ordered_change(twin: &mut Twin, order: u64, desired: &str) {
        let step = FleetChangeStep {
            change: order,
            order: Some(ChangeOrder::new(order)),
            site: SiteId::new("s").unwrap(),
            work: merge("{}", desired),
        };
        twin.step(TwinCommand::FleetStep(Box::new(step)), with_open_changes(2)).answer.unwrap();
    }

    fn with_open_changes(latest: u64) -> StepContext {
        StepContext {
            open_changes: OpenChanges { oldest: Some(ChangeOrder::new(1)), latest: ChangeOrder::new(latest) },
            ..CONTEXT
        }
    }

    fn patch(desired: &str) -> TwinCommand {
        let desired = Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(json(desired)) });
        TwinCommand::SteerBriefly { tags: None, desired, precondition: Precondition::None }
    }

    #[test]
    fn the_later_started_change_wins_whichever_reaches_the_twin_first() {
        for orders in [[1, 2], [2, 1]] {
            let mut twin = twin("{}", r#"{"price":0}"#);
            for order in orders {
                ordered_change(&mut twin, order, &format!(r#"{{"price":{order}}}"#));
            }
            assert_eq!(sections(&twin).1, r#"{"price":2}"#, "{orders:?}");
        }
    }

    #[test]
    fn a_change_skips_only_the_properties_written_after_it_started() {
        let mut twin = twin("{}", r#"{"gone":0,"same":0,"unit":{"a":0}}"#);
        let step = twin.step(patch(r#"{"same":0}"#), with_open_changes(1));
        assert!(step.events.is_empty() && step.history.is_none() && !step.changed.is_empty());
        twin.step(patch(r#"{"gone":null,"unit":{"a":5}}"#), with_open_changes(1));
        ordered_change(&mut twin, 1, r#"{"gone":1,"same":1,"unit":{"a":1,"b":1}}"#);
        assert_eq!(sections(&twin).1, r#"{"same":0,"unit":{"a":5,"b":1}}"#);
        ordered_change(&mut twin, 2, r#"{"same":2}"#);
        assert_eq!(sections(&twin).1, r#"{"same":2,"unit":{"a":5,"b":1}}"#);
    }

    #[test]
    fn later_writes_are_bounded_and_dropped_once_no_change_is_open() {
        let mut twin = twin("{}", "{}");
        for round in 0..2000 {
            twin.step(patch(&format!(r#"{{"absent-{round}":null}}"#)), with_open_changes(1));
        }
        let head_bytes = |twin: &Twin| crate::rows::encode(&twin.existing.as_ref().unwrap().head).len();
        assert!(head_bytes(&twin) < 2 * crate::limits::LATER_WRITES_BYTES_MAX);
        let ended = StepContext { open_changes: OpenChanges { oldest: None, latest: ChangeOrder::new(1) }, ..CONTEXT };
        twin.step(patch(r#"{"a":1}"#), ended);
        assert_eq!(twin.existing.as_ref().unwrap().head.later_writes, crate::later_writes::LaterWrites::default());
        assert!(twin.step(patch(r#"{"a":1}"#), ended).changed.is_empty());
    }
}
