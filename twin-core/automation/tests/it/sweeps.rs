//! Tests of which definition edits wake a twin.

use twin_automation::DefinitionKind::{Rule, Series};
use twin_automation::DefinitionSet;
use twin_core::recovery::CounterRaise;

use crate::fridge::Fridge;

const WARM: &str = r#"{"when": "properties.reported.temperature > 8", "alarm": {}}"#;
const OF_LABELS: &str =
    r#"{"where": "tags.kind = 'label'", "when": "properties.reported.temperature > 8", "alarm": {}}"#;

/// A twin with an active rule, a rule that watches for silence, and a series.
fn monitored() -> Fridge {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.define(Rule, "silent", r#"{"silentFor": "PT1H", "alarm": {}}"#);
    fridge.define(Series, "temperature", r#"{"path": "properties.reported.temperature"}"#);
    fridge.report(9);
    fridge.sweeps = 0;
    fridge
}

#[test]
fn edits_that_concern_other_twins_wake_no_twin() {
    let mut fridge = monitored();
    fridge.define(Rule, "labels", OF_LABELS);
    fridge.define(Series, "humidity", r#"{"path": "properties.reported.humidity"}"#);
    fridge.undefine(Rule, "labels");
    assert_eq!((fridge.sweeps, fridge.open_alarms()), (0, vec!["warm"]));
}

#[test]
fn each_edit_of_a_twins_own_definitions_wakes_it() {
    let edits: [fn(&mut Fridge); 5] = [
        |fridge| _ = fridge.define(Rule, "new", WARM),
        |fridge| _ = fridge.define(Rule, "warm", OF_LABELS),
        |fridge| fridge.undefine(Rule, "warm"),
        |fridge| fridge.undefine(Rule, "silent"),
        |fridge| fridge.undefine(Series, "temperature"),
    ];
    for (at, edit) in edits.into_iter().enumerate() {
        let mut fridge = monitored();
        edit(&mut fridge);
        assert_eq!(fridge.sweeps, 1, "edit {at}");
    }
}

#[test]
fn a_restore_wakes_twins_whose_rules_look_unchanged() {
    let mut fridge = monitored();
    let swept = fridge.set.revision;
    fridge.set = fridge.set.clone().restored(CounterRaise::past(1).unwrap());
    fridge.sweep(swept);
    assert_eq!(fridge.sweeps, 1);
}

#[test]
fn definitions_stored_without_coverage_get_it_once_with_a_sweep() {
    let sweeps = |stored: Vec<u8>| {
        let mut set: DefinitionSet = rmp_serde::from_slice(&stored).unwrap();
        let is_changed = set.enable_coverage();
        assert!(!set.enable_coverage());
        (is_changed, set.sweep_revision)
    };
    let no_definitions = [0_u8; 0];

    assert_eq!(sweeps(rmp_serde::to_vec(&(5, 1, no_definitions)).unwrap()), (true, 6));
    for (level, expected) in
        [("Off", (true, 6)), ("Automatic", (true, 6)), ("Explicit", (true, 6)), ("Limits", (false, 1))]
    {
        assert_eq!(sweeps(rmp_serde::to_vec(&(5, 1, no_definitions, 0, level)).unwrap()), expected, "{level}");
    }
}
