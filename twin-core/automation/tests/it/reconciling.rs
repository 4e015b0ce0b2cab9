//! Reconciliation when a box and its cell disagree about a rule or a behaviour's alarm, after a restore, a takeover by
//! another box, an edit or an upgrade.

use std::assert_matches;

use twin_automation::DefinitionKind;
use twin_automation::limits::TIMER_SAVE_MS;
use twin_automation::store::{Assignment, StoreTwin};
use twin_core::value::Value;

use crate::differential::clear;
use crate::fridge::{Fridge, json};
use crate::held_values::{change, step};
use crate::store_behaviours::{run, store};
use crate::store_box::StoreBox;
use crate::store_rules::{is_fan_on, warm};

const ALARM: &str = r#"{"alarm": {"name": "warm", "details": {"degrees": 9}}}"#;

/// A box whose rule has started the fan.
fn cooling() -> StoreBox {
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
    store.hear(9);
    assert_eq!(store.reconnect(), ["accepted"]);
    store.sync();
    store
}

/// Syncs as if another box had made the cell's latest edit.
fn sync_after_other_box(store: &mut StoreBox) {
    store.twin.begin_sync();
    let assignment = Assignment { has_other_editor: true, ..store.assignment() };
    store.twin.assign(&store.site, Some(assignment));
}

#[test]
fn a_rule_that_a_restore_has_made_active_ends_without_a_new_reading() {
    let mut store = cooling();
    let backup = store.cell.clone();
    store.hear(4);
    store.reconnect();
    store.wait(200);
    store.cell = backup;
    store.pull();
    store.sync();
    store.wait(0);
    assert_eq!(store.reconnect(), ["accepted"]);
    assert!(!is_fan_on(&mut store) && store.cell.open_alarms().is_empty());
}

#[test]
fn a_start_that_was_not_editable_is_written_once_it_is() {
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
    let editable = std::mem::take(&mut store.policy.editable);
    store.sync();
    store.hear(9);
    let round = |store: &mut StoreBox| {
        store.sync();
        store.wait(0);
        store.reconnect()
    };
    assert_eq!(round(&mut store), ["not-editable"]);
    assert!(round(&mut store).is_empty());
    store.policy.editable = editable;
    assert_eq!(round(&mut store), ["accepted"]);
    assert!(is_fan_on(&mut store) && round(&mut store).is_empty());
    store.hear(4);
    store.reconnect();
    assert!(!is_fan_on(&mut store));
}

#[test]
fn a_start_replaces_a_parent_that_is_not_an_object() {
    let rule = r#"{"run": "store", "when": "properties.reported.temperature > 8", "desired": {"fan": {"speed": 2}}}"#;
    let mut store = StoreBox::new(Fridge::with_rule(rule));
    store.hear(9);
    store.save();
    assert!(store.shown().contains(r#""fan":{"speed":2}"#));
    assert_eq!(store.reconnect(), ["accepted"]);
}

#[test]
fn a_returning_box_does_not_repeat_its_clear_against_another_boxs_alarm() {
    let mut other = store();
    run(&mut other, ALARM);
    other.reconnect();
    let mut store = store();
    run(&mut store, r#"{"clear": "warm"}"#);
    store.reconnect();
    store.cell = other.cell;
    sync_after_other_box(&mut store);
    run(&mut store, "null");
    assert!(store.reconnect().is_empty());
    run(&mut store, r#"{"clear": "warm"}"#);
    assert_eq!((store.reconnect().len(), store.cell.open_alarms()), (1, vec![]));
}

#[test]
fn a_sync_that_a_firing_has_overtaken_changes_no_phase_and_is_repeated() {
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
    store.twin.begin_sync();
    let early = store.assignment();
    store.hear(9);
    assert_eq!(store.reconnect(), ["accepted"]);
    store.twin.assign(&store.site, Some(early));
    store.wait(0);
    assert_eq!((store.twin.queue.pending(), store.twin.needs_sync()), (0, true));

    store.hear(4);
    store.sync();
    store.wait(0);
    assert_eq!((store.twin.queue.pending(), store.twin.needs_sync()), (1, false), "not before the verdict");
    store.reconnect();
    assert!(store.twin.needs_sync());
    store.sync();
    assert!(!store.twin.needs_sync());
}

#[test]
fn a_sync_that_a_firing_has_overtaken_still_brings_an_edited_rule() {
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
    store.hear(9);
    store.cell.define(DefinitionKind::Rule, "warm", &warm("PT0S").replace("> 8", "> 10"));
    store.sync();
    store.wait(0);
    assert!(!is_fan_on(&mut store));
}

#[test]
fn a_persons_pending_edit_does_not_delay_reconciling() {
    let mut store = cooling();
    store.cell = StoreBox::new(Fridge::with_rule(&warm("PT0S"))).cell;
    store.pull();
    store.edit(r#"{"price": 1.49}"#);
    store.sync();
    store.wait(0);
    assert_eq!(store.twin.queue.pending(), 2, "the rule starts again");
}

#[test]
fn a_box_that_has_lost_the_device_does_not_repeat_its_overruled_firing() {
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
    store.hear(9);
    store.cell.attach_other_gateway();
    assert_eq!(store.reconnect(), ["other-gateway"]);
    store.sync();
    store.wait(0);
    assert_eq!(store.twin.queue.pending(), 0);
}

#[test]
fn an_old_reading_does_not_end_the_rule_that_another_box_has_started() {
    for (age_s, is_kept) in [(61, true), (60, false)] {
        let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
        store.hear(4);
        store.wait(age_s);
        store.cell = cooling().cell;
        store.pull();
        sync_after_other_box(&mut store);
        store.twin.hear_earlier(&store.site, &json(r#"{"temperature": 4}"#));
        store.wait(0);
        assert_eq!(is_fan_on(&mut store), is_kept, "{age_s} s");
    }
}

#[test]
fn no_edit_of_an_active_rule_leaves_its_value_on() {
    let rule = warm("PT0S");
    for edited in [
        rule.replace(r#""fan": true"#, r#""fan": "high""#),
        rule.replace("fan", "promotion"),
        rule.replace(r#""otherwise": {"fan": false}, "#, ""),
        rule.replace("store", "cluster"),
        rule.replace("'fridge'", "'oven'"),
    ] {
        for is_online in [false, true] {
            let mut store = cooling();
            store.policy.editable.clear();
            store.cell.define(DefinitionKind::Rule, "warm", &edited);
            if is_online {
                store.sync();
            }
            store.hear(4);
            store.reconnect();
            assert!(store.shown().contains(r#""fan":false"#) && store.cell.open_alarms().is_empty(), "{edited}");
        }
    }
}

#[test]
fn an_otherwise_that_is_added_to_an_active_rule_is_written_at_its_end() {
    let rule = warm("PT0S").replace("store", "cluster");
    let mut fridge = Fridge::with_rule(&rule.replace(r#""otherwise": {"fan": false}, "#, ""));
    fridge.report(9);
    fridge.define(DefinitionKind::Rule, "warm", &rule);
    fridge.report(4);
    assert_eq!(fridge.desired(), r#"{"fan":false}"#);
}

#[test]
fn an_operators_value_overrules_an_offline_start_and_outlasts_an_offline_end() {
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
    store.hear(9);
    store.cell.patch("{}", r#"{"fan": "eco"}"#).unwrap();
    assert_eq!(store.reconnect(), ["conflict"]);
    assert_eq!(store.cell.open_alarms(), ["warm", "edit-overruled"]);

    let mut store = cooling();
    store.hear(4);
    store.cell.patch("{}", r#"{"fan": "eco"}"#).unwrap();
    assert_eq!(store.reconnect(), ["accepted"]);
    assert!(store.shown().contains("eco") && store.cell.open_alarms().is_empty());
}

#[test]
fn a_timer_counts_the_restart_of_the_agent_and_pauses_during_a_reboot() {
    for (is_reboot, remaining_s) in [(false, 100), (true, 180)] {
        let mut store = StoreBox::new(Fridge::with_rule(&warm("PT5M")));
        store.hear(9);
        for _ in 0..150 {
            if store.step(1) {
                store.save();
            }
        }
        store.kill();
        if is_reboot {
            assert_eq!(TIMER_SAVE_MS, 60_000, "the latest save was after 120 s");
            store.now = twin_automation::SiteTime::START;
        }
        store.wait(50);
        store.wait(remaining_s - 1);
        assert!(!is_fan_on(&mut store));
        store.wait(1);
        assert!(is_fan_on(&mut store));
    }
}

#[test]
fn no_rule_ends_on_a_value_from_before_a_restart() {
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT5M")));
    store.hear(9);
    store.wait(300);
    store.hear(4);
    store.save();
    store.kill();
    store.wait(600);
    assert!(is_fan_on(&mut store));
    store.hear(4);
    assert!(!is_fan_on(&mut store));
}

/// Rewrites the agenda without the state of store rules.
fn rewrite_agenda(store: &mut StoreBox) {
    let mut agenda: Value = rmp_serde::from_slice(&store.cell.agenda).unwrap();
    let Value::Array(fields) = &mut agenda else { panic!("an agenda is a record") };
    let Value::Array(states) = &mut fields[2] else { panic!("the third field has the rules") };
    let Value::Array(state) = &mut states[0] else { panic!("a state is a record") };
    state.truncate(6);
    assert_matches!(&state[2], Value::Array(phase) if phase[0] == Value::Bool(false), "that release sees no phase");
    assert_eq!(state[4], Value::Null, "and no held value");
    store.cell.agenda = rmp_serde::to_vec(&agenda).unwrap();
}

#[test]
fn a_revert_gives_a_property_back_to_a_rule_whose_state_is_not_stored() {
    let mut store = cooling();
    let revert = change(&mut store.cell, "{}", r#"{"fan": "eco"}"#);
    rewrite_agenda(&mut store);
    step(&mut store.cell, revert);
    assert!(store.cell.desired().contains(r#""fan":true"#));
}

#[test]
fn an_agenda_without_rule_states_keeps_the_active_rule() {
    let mut store = cooling();
    rewrite_agenda(&mut store);
    store.cell.report(9);
    assert_eq!(store.cell.open_alarms(), ["warm"]);
    store.cell.undefine(DefinitionKind::Rule, "warm");
    assert!(store.cell.desired().contains(r#""fan":false"#) && store.cell.open_alarms().is_empty());
}

#[test]
fn a_twin_that_was_saved_without_its_optional_fields_ends_its_active_rule() {
    let mut store = cooling();
    let revision = store.twin.assigned().next().unwrap();
    let saved = json(&format!(
        r#"{{"assignment": [1, [[{revision}, true]]], "rules": [{{"name": "warm", "revision": {revision}, "is_active": true}}],
            "behaviour": {{"name": "f", "state": null, "revision": 9, "failed_in": null, "alarms": [["warm", null]]}}}}"#
    ));
    store.twin = rmp_serde::from_slice::<StoreTwin>(&rmp_serde::to_vec(&saved).unwrap()).unwrap();
    store.twin.resume();
    store.hear(4);
    assert!(!is_fan_on(&mut store));
}

#[test]
fn a_behaviours_alarm_and_clear_that_a_restore_has_lost_are_repeated_after_its_next_turn() {
    let mut store = store();
    let without_alarm = store.cell.clone();
    run(&mut store, ALARM);
    store.reconnect();
    let with_alarm = std::mem::replace(&mut store.cell, without_alarm);
    store.sync();
    assert!(store.reconnect().is_empty());
    run(&mut store, "null");
    let repeated = store.twin.queue.next().unwrap().turn().unwrap().effects.clone().unwrap();
    assert!(repeated.contains(r#""details":{"degrees":9}"#), "{repeated}");
    store.reconnect();
    assert_eq!(store.cell.open_alarms(), ["warm"]);

    run(&mut store, r#"{"clear": "warm"}"#);
    store.reconnect();
    store.cell = with_alarm;
    store.sync();
    run(&mut store, "null");
    assert_eq!((store.reconnect().len(), store.cell.open_alarms()), (1, vec![]));
    store.sync();
    run(&mut store, r#"{"clear": "warm"}"#);
    assert!(store.reconnect().is_empty(), "box and cell agree");
}

#[test]
fn a_behaviours_alarm_that_an_operator_has_cleared_opens_again_only_if_the_code_raises_it() {
    for (alarm, output) in [("warm", ALARM), ("behaviour-failed", "7")] {
        let mut store = store();
        run(&mut store, output);
        store.reconnect();
        assert!(store.twin.behaviour().unwrap().has_alarm());
        clear(&mut store.cell, alarm);
        store.sync();
        if output == ALARM {
            run(&mut store, "null");
            assert!(store.reconnect().is_empty());
        }
        run(&mut store, output);
        store.reconnect();
        assert_eq!(store.cell.open_alarms(), [alarm]);
    }
}
