//! The reasons for which alarms end. An alarm ends as recovered only because of a reading, or a report from the alarm's
//! source.

use twin_automation::{AlarmChange, DefinitionKind, Ending, ItemContent, OutageChange};
use twin_core::availability::AvailabilityState::{Offline, Polled};
use twin_core::availability::{DeviceAvailability, UnknownValue};
use twin_core::command::TwinCommand;
use twin_core::path::Path;

use crate::differential::clear;
use crate::fridge::Fridge;
use crate::store_box::StoreBox;
use crate::store_rules::warm;

const RULE: &str = r#"{"where": "tags.kind = 'fridge'", "when": "properties.reported.temperature > tags.limit", "for": "PT5M", "alarm": {}}"#;

/// The endings that the sink has been sent.
fn endings(fridge: &Fridge) -> Vec<Option<Ending>> {
    let ending = |item: &twin_automation::Item| match &item.content {
        ItemContent::Alarm(AlarmChange::Cleared, alarm) => Some(alarm.ending),
        _ => None,
    };
    fridge.items.iter().filter_map(ending).collect()
}

fn edit(fridge: &mut Fridge, from: &str, to: &str) {
    fridge.define(DefinitionKind::Rule, "warm", &RULE.replace(from, to));
}

fn set_limit(fridge: &mut Fridge, limit: u8) {
    fridge.patch(&format!(r#"{{"limit": {limit}}}"#), "{}").unwrap();
}

#[track_caller]
fn ends_as(expected: Ending, story: impl FnOnce(&mut Fridge)) {
    let mut fridge = Fridge::with_rule(RULE);
    set_limit(&mut fridge, 8);
    fridge.report(14);
    fridge.wait(300);
    assert_eq!(fridge.open_alarms(), ["warm"]);
    story(&mut fridge);
    fridge.wait(300);
    assert_eq!(endings(&fridge), [Some(expected)]);
}

#[test]
fn a_reading_is_a_recovery_also_after_an_edit_that_kept_the_alarm() {
    ends_as(Ending::Recovered, |fridge| fridge.report(4));
    ends_as(Ending::Recovered, |fridge| {
        set_limit(fridge, 10);
        edit(fridge, ">", ">=");
        fridge.report(9);
    });
    ends_as(Ending::Recovered, |fridge| {
        set_limit(fridge, 80);
        fridge.wait(100);
        set_limit(fridge, 8);
        fridge.report(4);
    });
}

#[test]
fn an_edited_rule_or_limit_is_not_a_recovery_although_reports_follow() {
    ends_as(Ending::Edited, |fridge| {
        edit(fridge, "tags.limit", "80");
        fridge.wait(299);
        fridge.report(15);
    });
    ends_as(Ending::Edited, |fridge| set_limit(fridge, 80));
    ends_as(Ending::Edited, |fridge| edit(fridge, r#""alarm": {}"#, r#""desired": {"fan": true}"#));
    // A reading starts the timer that ends the rule. The limit is then edited, so the next reading does not reset that
    // timer.
    ends_as(Ending::Edited, |fridge| {
        fridge.report(4);
        set_limit(fridge, 80);
        fridge.report(14);
    });
    // The edit is undone after `for` has elapsed, and before the wake-up.
    ends_as(Ending::Edited, |fridge| {
        set_limit(fridge, 80);
        fridge.stall(301);
        set_limit(fridge, 8);
    });
}

#[test]
fn each_other_end_has_its_own_ending() {
    ends_as(Ending::Deselected, |fridge| fridge.patch(r#"{"kind": "shelf"}"#, "{}").unwrap());
    ends_as(Ending::Deleted, |fridge| fridge.undefine(DefinitionKind::Rule, "warm"));
    ends_as(Ending::Superseded, |fridge| edit(fridge, "{}", r#"{"severity": "critical"}"#));
    ends_as(Ending::Manual, |fridge| clear(fridge, "warm"));
    ends_as(Ending::DeviceGone, |fridge| {
        fridge.turn(TwinCommand::Delete { precondition: <_>::default() }).unwrap();
    });
}

#[test]
fn a_longer_silence_limit_is_not_a_recovery() {
    let rule = r#"{"silentFor": "PT100S", "alarm": {}}"#;
    let mut fridge = Fridge::with_rule(rule);
    fridge.wait(500);
    fridge.report(4);
    fridge.wait(500);
    fridge.define(DefinitionKind::Rule, "warm", &rule.replace("PT100S", "PT10H"));
    assert_eq!(endings(&fridge), [Some(Ending::Recovered), Some(Ending::Edited)]);
}

#[test]
fn the_cell_distinguishes_a_store_rules_recovery_from_its_edit() {
    let mut store = StoreBox::new(Fridge::with_rule(&warm("PT0S")));
    for temperature in [14, 4, 14] {
        store.hear(temperature);
        store.cell.report(temperature);
        store.wait(1);
        store.reconnect();
    }
    store.cell.define(DefinitionKind::Rule, "warm", &warm("PT0S").replace("> 8", "> 80"));
    store.sync();
    store.wait(1);
    store.reconnect();
    assert_eq!(endings(&store.cell), [Some(Ending::Recovered), Some(Ending::Edited)]);
}

#[test]
fn a_withdrawn_declaration_is_not_a_recovery() {
    let mut fridge = Fridge::new();
    for state in [Some(Polled), None] {
        for cause in ["", "bus"] {
            fridge.declare(DeviceAvailability::new(Some(Offline), cause, "no response"), 0, 0);
            fridge.wait(300);
            fridge.declare(DeviceAvailability::new(state, "", ""), 0, 0);
        }
    }
    let left = fridge.outages.iter().filter_map(|(_, change)| match change {
        OutageChange::Left { ending, .. } => Some(Some(*ending)),
        _ => None,
    });
    let expected = [Some(Ending::Recovered), Some(Ending::Deselected)];
    assert_eq!(left.collect::<Vec<_>>(), expected);
    assert_eq!(endings(&fridge), expected);
}

#[test]
fn a_sensor_fault_reopens_while_its_value_is_unknown() {
    let mut fridge = Fridge::new();
    let mut broken = DeviceAvailability::new(Some(Polled), "", "");
    broken.unknown.push(UnknownValue::new(Path::from_keys(["temperature"]), "open circuit", true));
    // Simulates a restore: the gateway declares the fault, but does not resend the alarm that it raised earlier.
    fridge.declare(broken, 0, 0);
    for _ in 0..2 {
        fridge.wait(299);
        assert!(fridge.open_alarms().is_empty());
        fridge.wait(1);
        assert_eq!(fridge.open_alarms(), ["sensor-fault"]);
        clear(&mut fridge, "sensor-fault");
    }
    fridge.wait(300);
    fridge.declare(DeviceAvailability::new(Some(Polled), "", ""), 0, 0);
    fridge.report(4);
    assert_eq!(endings(&fridge), [Ending::Manual, Ending::Manual, Ending::Recovered].map(Some));
}

#[test]
fn a_sensor_fault_outlasts_a_restart_of_its_gateway_and_recovers_only_by_a_value() {
    let mut fridge = Fridge::with_rule(RULE);
    let declaration = |state| DeviceAvailability::new(state, "", "");
    let mut broken = declaration(Some(Polled));
    broken.unknown.push(UnknownValue::new(Path::from_keys(["temperature"]), "open circuit", false));
    fridge.declare(broken.clone(), 0, 0);
    for (state, seconds) in [(None, 59), (Some(Polled), 59), (Some(Offline), 299)] {
        fridge.declare(declaration(state), 0, 0);
        fridge.wait(seconds);
        fridge.declare(broken.clone(), 0, 0);
    }
    assert_eq!(endings(&fridge), []);
    fridge.declare(declaration(Some(Polled)), 0, 0);
    fridge.wait(60);
    assert_eq!(endings(&fridge), [Some(Ending::Deselected)]);
}

#[test]
fn an_edit_of_both_severity_and_limit_is_not_a_recovery() {
    let mut fridge = Fridge::with_rule(RULE);
    set_limit(&mut fridge, 8);
    fridge.report(14);
    fridge.wait(300);
    fridge.define(
        DefinitionKind::Rule,
        "warm",
        &RULE.replace("tags.limit", "80").replace("{}", r#"{"severity": "critical"}"#),
    );
    fridge.wait(300);
    assert_eq!(endings(&fridge), [Ending::Superseded, Ending::Edited].map(Some));
}

#[test]
fn rule_flapping_reopens_while_the_rule_flaps() {
    let mut fridge = Fridge::with_rule(r#"{"when": "properties.reported.temperature > 8", "desired": {"fan": true}}"#);
    let flap = |fridge: &mut Fridge, seconds| {
        for second in 0..seconds {
            fridge.report(4 + 10 * (second % 2));
            fridge.wait(1);
        }
        fridge.open_alarms() == ["rule-flapping"]
    };
    assert!(flap(&mut fridge, 20));
    clear(&mut fridge, "rule-flapping");
    assert!(!flap(&mut fridge, 298));
    assert!(flap(&mut fridge, 4));
}
