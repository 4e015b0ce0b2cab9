//! The rules and the series into which a template's watch is compiled.

use twin_automation::{
    AlarmAction, AlarmSelector, DefinitionKind, DefinitionSet, Definitions, ItemContent, TwinRequest, TwinResponse,
};
use twin_core::refusal::Refusal;

use crate::fridge::{Fridge, json, name};

const FRIDGE: &str = r#""unit": "°C", "decimals": 1, "min": 2, "max": 8, "maxTag": "limit", "watch": {"critical": 4}"#;
const KEPT: &str = r#"{"where": "tags.kind = 'oven'", "path": "properties.reported.temperature", "keep": "30d"}"#;

/// Drains the sink's items, and describes each alarm by the last part of its name, followed by its severity or ending.
fn told(fridge: &mut Fridge) -> Vec<String> {
    let alarms = fridge.items.drain(..).filter_map(|item| {
        let ItemContent::Alarm(_, alarm) = item.content else { return None };
        let state = alarm.ending.map_or_else(|| alarm.severity.name(), |ending| ending.name());
        Some(format!("{} {state}", alarm.name.trim_start_matches("fridge.temperature.")))
    });
    alarms.collect()
}

fn act(fridge: &mut Fridge, action: AlarmAction, level: &str) -> Result<TwinResponse, Refusal> {
    let selector = AlarmSelector { name: format!("fridge.temperature.{level}"), source: None, number: None };
    fridge.ask(TwinRequest::Alarm { action, selector, by: "admin".to_owned(), text: String::new() })
}

/// Drains the sink's items, and describes each by its alarm's level, and the hours for which it is acknowledged.
fn acknowledged_hours(fridge: &mut Fridge) -> Vec<String> {
    let alarms = fridge.items.drain(..).filter_map(|item| {
        let ItemContent::Alarm(_, alarm) = item.content else { return None };
        let hours = alarm.acknowledgement_ms().unwrap_or(0) / 3_600_000;
        Some(format!("{} {hours}", alarm.name.trim_start_matches("fridge.temperature.")))
    });
    alarms.collect()
}

fn series_names(set: &DefinitionSet) -> Vec<(&str, bool)> {
    let series = set.all.iter().filter(|stored| stored.kind == DefinitionKind::Series);
    series.map(|stored| (stored.name.as_str(), set.is_series_of_watch(stored))).collect()
}

#[test]
fn a_watch_alarms_beyond_either_limit_after_15_minutes() {
    for (reading, level) in [(9, "high"), (1, "low")] {
        let mut fridge = Fridge::with_limit(FRIDGE);
        fridge.report(reading);
        fridge.wait(899);
        assert_eq!(told(&mut fridge), [""; 0]);

        fridge.wait(1);
        fridge.report(8);
        fridge.wait(900);
        assert_eq!(told(&mut fridge), [format!("{level} major"), format!("{level} recovered")]);
    }
}

#[test]
fn the_critical_margin_alarms_at_once_and_until_the_value_is_within_its_limit() {
    let mut fridge = Fridge::with_limit(FRIDGE);
    fridge.report(12);
    assert_eq!(told(&mut fridge), [""; 0]);

    fridge.report(13);
    fridge.report(9);
    assert_eq!(told(&mut fridge), ["very-high critical"]);

    fridge.report(8);
    fridge.report(-3);
    assert_eq!(told(&mut fridge), ["very-high recovered", "very-low critical"]);
}

#[test]
fn the_critical_alarm_ends_together_with_the_other_alarm_of_its_side() {
    let mut fridge = Fridge::with_limit(FRIDGE);
    for (limit, ending) in [(8, "recovered"), (10, "edited")] {
        fridge.report(13);
        fridge.wait(900);
        assert_eq!(told(&mut fridge), ["very-high critical", "high major"]);

        fridge.report(9);
        fridge.retag(&format!(r#"{{"limit": {limit}}}"#));
        fridge.report(limit);
        fridge.wait(899);
        assert_eq!(told(&mut fridge), [""; 0]);
        fridge.wait(1);
        assert_eq!(told(&mut fridge), [format!("high {ending}"), format!("very-high {ending}")]);
    }
}

#[test]
fn an_acknowledgement_applies_to_both_alarms_but_not_to_a_later_critical_one() {
    let mut fridge = Fridge::with_limit(FRIDGE);
    fridge.report(9);
    fridge.wait(900);
    act(&mut fridge, AlarmAction::Acknowledge, "high").unwrap();
    fridge.report(13);
    assert_eq!(acknowledged_hours(&mut fridge), ["high 0", "high 4", "very-high 0"]);
    act(&mut fridge, AlarmAction::Acknowledge, "high").unwrap();
    assert_eq!(acknowledged_hours(&mut fridge), ["very-high 4"]);

    let mut fridge = Fridge::with_limit(FRIDGE);
    fridge.report(-3);
    act(&mut fridge, AlarmAction::Acknowledge, "very-low").unwrap();
    fridge.wait(900);
    assert_eq!(acknowledged_hours(&mut fridge), ["very-low 0", "very-low 4", "low 4"]);
}

#[test]
fn an_alarm_cannot_be_cleared_beyond_its_limit() {
    let mut fridge = Fridge::with_limit(FRIDGE);
    fridge.report(13);
    fridge.wait(900);
    fridge.report(11);
    for level in ["high", "very-high"] {
        assert!(act(&mut fridge, AlarmAction::Clear, level).unwrap_err().to_string().contains("beyond its limit"));
    }
    assert_eq!(told(&mut fridge), ["very-high critical", "high major"]);

    fridge.report(8);
    act(&mut fridge, AlarmAction::Clear, "high").unwrap();
    assert_eq!(told(&mut fridge), ["high manual", "very-high recovered"]);
}

#[test]
fn an_implausible_or_garbled_reading_neither_starts_nor_ends_an_alarm() {
    let mut fridge = Fridge::with_limit(FRIDGE);
    fridge.report(85);
    fridge.wait(3600);
    assert_eq!(fridge.open_alarms(), [""; 0]);

    fridge.report(20);
    fridge.report(-127);
    fridge.report_aged(r#"{"temperature": "4"}"#, 0);
    assert_eq!(fridge.open_alarms(), ["fridge.temperature.very-high"]);
}

#[test]
fn a_twins_own_limit_wins_and_raising_it_is_not_an_all_clear() {
    let mut fridge = Fridge::with_limit(FRIDGE);
    fridge.retag(r#"{"limit": 5}"#);
    fridge.report(6);
    fridge.wait(900);

    // If the limit's tag is not a number, the template's maximum applies.
    fridge.retag(r#"{"limit": "5"}"#);
    fridge.wait(900);
    assert_eq!(told(&mut fridge), ["high major", "high edited"]);
    fridge.report(13);
    assert_eq!(told(&mut fridge), ["very-high critical"]);
}

#[test]
fn an_edit_of_the_template_reaches_a_twin_that_does_not_report() {
    let mut fridge = Fridge::with_limit(r#""max": 20, "watch": {"for": "0s"}"#);
    fridge.report(12);
    fridge.describe(r#""max": 8, "watch": {"for": "0s"}"#);
    fridge.describe(r#""max": 15, "watch": {"for": "0s"}"#);
    fridge.describe(r#""max": 8, "watch": {"for": "0s", "severity": "critical"}"#);
    fridge.undefine(DefinitionKind::Template, "fridge");
    assert_eq!(told(&mut fridge), ["high major", "high edited", "high critical", "high deleted"]);
}

#[test]
fn of_two_templates_the_first_gives_the_watch_and_the_limit_as_on_screen() {
    let mut fridge = Fridge::with_limit(FRIDGE);
    fridge.define(DefinitionKind::Template, "dairy", r#"{"properties": {"temperature": {"max": 4}}}"#);
    fridge.report(5);
    fridge.wait(900);
    assert_eq!(fridge.open_alarms(), ["fridge.temperature.high"]);

    let own = r#"{"properties": {"temperature": {"max": 4, "watch": {"for": "0s"}}}}"#;
    fridge.define(DefinitionKind::Template, "dairy", own);
    assert_eq!(fridge.open_alarms(), ["dairy.temperature.high"]);
}

#[test]
fn an_alarm_that_ends_beyond_a_binding_limit_is_not_an_all_clear() {
    let mut fridge = Fridge::with_limit(r#""unit": "°C", "max": 8"#);
    let rule = r#"{"when": "properties.reported.temperature > 12", "alarm": {"severity": "major"}}"#;
    fridge.define(DefinitionKind::Rule, "warm", rule);
    for reading in [13, 10, 13, 8] {
        fridge.report(reading);
    }
    assert_eq!(told(&mut fridge), ["warm major", "warm outside", "warm major", "warm recovered"]);
}

#[test]
fn a_watch_stores_a_series_that_outlives_a_prune_and_goes_only_after_the_watch() {
    let mut fridge = Fridge::with_limit(FRIDGE);
    let number = fridge.set.get(DefinitionKind::Series, &name("temperature")).unwrap().number;
    fridge.report(4);
    fridge.report(-127);
    assert_eq!(fridge.series(number), [(0, 4.0, 4.0)]);
    assert!(fridge.set.check_removal(DefinitionKind::Series, &name("temperature")).is_err());

    fridge.define(DefinitionKind::Series, "a", KEPT);
    assert_eq!(series_names(&fridge.set), [("a", false), ("temperature", true)]);
    fridge.set.prune(|stored| stored.kind == DefinitionKind::Template);
    assert_eq!(series_names(&fridge.set), [("temperature", true)]);

    fridge.set.prune(|_| false);
    assert_eq!(series_names(&fridge.set), []);
}

#[test]
fn an_existing_record_continues_and_includes_the_watched_twins() {
    let mut fridge = Fridge::with_limit(r#""max": 8"#);
    let number = fridge.define(DefinitionKind::Series, "cold-chain", KEPT);
    fridge.report(3);
    assert_eq!(fridge.series(number), []);

    fridge.describe(FRIDGE);
    fridge.report(4);
    assert_eq!(series_names(&fridge.set), [("cold-chain", true)]);
    assert_eq!(fridge.series(number), [(0, 4.0, 4.0)]);
}

#[test]
fn a_watch_that_could_not_work_is_refused_and_changes_nothing() {
    let mut set = DefinitionSet::first();
    let taken = json(r#"{"when": "properties.reported.a > 1", "alarm": {}}"#);
    set.put(DefinitionKind::Rule, name("fridge.taken.high"), taken, None).unwrap();

    for (property, members, expected) in [
        ("t", r#""watch": true"#, "needs `min` or `max`"),
        ("t", r#""max": 8, "watch": "yes""#, "true, false or a table"),
        ("t", r#""max": 8, "watch": {"for": "3h"}"#, "for"),
        ("t", r#""max": 8, "watch": {"severity": "warning"}"#, "major or critical"),
        ("t", r#""max": 8, "watch": {"critical": -4}"#, "positive margin"),
        ("t", r#""max": 8, "watch": {"critical": 4, "valid": [-10, 12]}"#, "must reach beyond"),
        ("t", r#""max": 8, "watch": {"delay": "5m"}"#, "delay"),
        ("t", r#""max": 8, "maxAge": "never""#, "maxAge"),
        ("t", r#""max": 18, "maxTag": "limit", "limitRange": [-25, -12], "watch": true"#, "looser than limitRange"),
        ("taken", r#""max": 8, "watch": true"#, "would both be named"),
        ("a b", r#""max": 8, "watch": true"#, "a b"),
    ] {
        let body = json(&format!(r#"{{"properties": {{"{property}": {{{members}}}}}}}"#));
        let refusal = set.put(DefinitionKind::Template, name("fridge"), body, None).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{members}: {refusal}");
        assert_eq!(set.all.len(), 1);
    }
}

#[test]
fn the_bound_on_rules_counts_those_of_one_twin() {
    let mut set = DefinitionSet::first();
    for kind in 0..30 {
        let body = format!(r#"{{"id": "kind{kind}-*", "properties": {{"temperature": {{{FRIDGE}}}}}}}"#);
        set.put(DefinitionKind::Template, name(&format!("kind{kind}")), json(&body), None).unwrap();
    }
    assert_eq!(Definitions::compile(&set).unwrap().rules.len(), 120);

    let rule = json(r#"{"when": "properties.reported.a > 1", "alarm": {}}"#);
    let mut put = |at| set.put(DefinitionKind::Rule, name(&format!("r{at}")), rule.clone(), None).is_ok();
    assert_eq!((0..64).filter(|at| put(*at)).count(), 60);
}
