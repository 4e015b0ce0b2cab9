//! The value of an active rule does not outlive the rule through a copy of the twin or a revert.

use twin_automation::{DefinitionKind, TwinRequest, TwinResponse};
use twin_core::command::TwinCommand;
use twin_core::fleet_change::{FleetChangeAction, FleetChangeStep, FleetChangedProperty};
use twin_core::json::to_compact;
use twin_core::twin::Twin;

use crate::fridge::{Fridge, json, sender};

const WARM: &str = r#"{"where": "tags.kind = 'fridge'", "when": "properties.reported.temperature > 8",
    "desired": {"fan": {"speed": "high"}, "door": null}, "otherwise": {"fan": {"speed": "off"}, "door": "free"}}"#;
const COLD: &str = r#"{"door":"free","fan":{"speed":"off"}}"#;
const HELD: &str = r#"{"fan":{"speed":"high"}}"#;
/// Patches that overwrite the held properties directly, or replace or remove the parent object `fan`.
const PATCHES: [&str; 3] = [r#"{"fan": {"speed": "eco"}, "door": "shut"}"#, r#"{"fan": "eco"}"#, r#"{"fan": null}"#];

fn warm_fridge() -> Fridge {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.report(12);
    assert_eq!(fridge.desired(), HELD);
    fridge
}

pub(crate) fn step(fridge: &mut Fridge, work: FleetChangeAction) -> Vec<FleetChangedProperty> {
    let step = FleetChangeStep { change: 1, order: None, site: sender().gateway.site, work };
    fridge.turn(TwinCommand::FleetStep(Box::new(step))).unwrap();
    fridge.changed.clone()
}

pub(crate) fn change(fridge: &mut Fridge, tags: &str, desired: &str) -> FleetChangeAction {
    FleetChangeAction::Undo(step(
        fridge,
        FleetChangeAction::Merge { tags: Some(json(tags)), desired: Some(json(desired)) },
    ))
}

fn released(fridge: &mut Fridge) -> String {
    let Ok(TwinResponse::HeldValues(held)) = fridge.ask(TwinRequest::HeldValues) else { panic!("no held values") };
    let mut desired = json(&fridge.desired());
    for held in held {
        held.release(&mut desired);
    }
    to_compact(&desired)
}

#[test]
fn a_copy_gets_the_values_that_the_rule_would_leave_and_those_that_others_have_set() {
    let mut fridge = warm_fridge();
    assert_eq!(released(&mut fridge), COLD);
    fridge.patch("{}", r#"{"fan": {"speed": "low"}}"#).unwrap();
    assert_eq!(released(&mut fridge), r#"{"door":"free","fan":{"speed":"low"}}"#);

    let mut fridge = Fridge::with_rule(r#"{"when": "properties.reported.temperature > 8", "desired": {"fan": true}}"#);
    fridge.report(12);
    assert_eq!(released(&mut fridge), r#"{"fan":true}"#, "without `otherwise` the value stays");
}

#[test]
fn a_revert_after_the_rule_has_ended_writes_its_otherwise() {
    for patch in PATCHES {
        let mut fridge = warm_fridge();
        let revert = change(&mut fridge, "{}", patch);
        fridge.report(4);
        step(&mut fridge, revert);
        assert_eq!(fridge.desired(), COLD, "{patch}");
    }
}

#[test]
fn a_revert_gives_the_property_back_to_a_rule_that_is_still_active() {
    for patch in PATCHES {
        let mut fridge = warm_fridge();
        let revert = change(&mut fridge, "{}", patch);
        step(&mut fridge, revert);
        assert_eq!(fridge.desired(), HELD, "{patch}");
        fridge.report(4);
        assert_eq!(fridge.desired(), COLD, "{patch}");
    }
}

#[test]
fn a_revert_restores_a_value_that_somebody_set_while_the_rule_was_active() {
    const LOW: &str = r#"{"fan":{"speed":"low"}}"#;
    for patch in PATCHES {
        let mut fridge = warm_fridge();
        fridge.patch("{}", LOW).unwrap();
        let revert = change(&mut fridge, "{}", patch);
        step(&mut fridge, revert);
        assert_eq!(fridge.desired(), LOW, "{patch}");
    }
}

#[test]
fn a_revert_that_ends_the_rule_by_its_tags_leaves_none_of_its_values() {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.patch(r#"{"kind": "shelf"}"#, COLD).unwrap();
    fridge.report(12);
    let revert = change(&mut fridge, r#"{"kind": "fridge"}"#, HELD);
    step(&mut fridge, revert);
    assert_eq!(fridge.desired(), COLD);
}

#[test]
fn no_rule_selects_the_placeholder_of_a_move() {
    for (id, is_selected) in [(format!("moving:{}", "0f".repeat(16)), false), ("moving:van".to_owned(), true)] {
        let mut fridge = Fridge::new();
        fridge.define(DefinitionKind::Rule, "free", r#"{"when": "properties.desired.price = 0", "alarm": {}}"#);
        fridge.twin = Twin::absent(id.parse().unwrap());
        let site = Some(sender().gateway.site);
        let put = TwinCommand::put(site, json("{}"), json(r#"{"price": 0}"#));
        fridge.turn(put).unwrap();
        assert_eq!(fridge.open_alarms().len(), usize::from(is_selected), "{id}");
    }
}

#[test]
fn a_rule_writes_its_otherwise_although_a_put_has_removed_its_value() {
    let mut fridge = warm_fridge();
    let tags = json(r#"{"kind": "fridge", "aisle": 3}"#);
    fridge.turn(TwinCommand::put(None, tags, json("{}"))).unwrap();
    fridge.report(4);
    assert_eq!(fridge.desired(), COLD);
}
