//! Filters that refuse invalid writes to `desired` and `tags`.

use twin_automation::DefinitionKind;
use twin_core::command::{Precondition, TwinCommand};
use twin_core::ids::IdempotencyKey;
use twin_core::once::{IdempotentChange, RequestFingerprint};
use twin_core::refusal::Refusal;

use crate::fridge::{Fridge, json};

const LABEL: &str = r#"{"where": "tags.kind = 'label'", "desired": {"properties": {"price": {"type": "number", "minimum": 0}}, "additionalProperties": false}}"#;

/// The JSON pointer in a filter's refusal.
fn refused(result: Result<(), Refusal>) -> String {
    let Err(Refusal::Rule(violation)) = result else { panic!("{result:?}") };
    assert_eq!(violation.code, "filter:label");
    violation.pointer
}

#[test]
fn a_bad_write_is_refused_with_its_path_and_changes_nothing() {
    let mut twin = Fridge::new();
    twin.define(DefinitionKind::Filter, "label", LABEL);
    twin.patch("{}", r#"{"price": -1}"#).unwrap();
    assert_eq!(
        refused(twin.patch(r#"{"kind": "label"}"#, "{}")),
        "/desired/price",
        "a twin that comes under the filter is checked in full"
    );
    twin.patch(r#"{"kind": "label"}"#, r#"{"price": 2}"#).unwrap();
    for (patch, pointer) in [
        (r#"{"price": -1}"#, "/desired/price"),
        (r#"{"price": "2"}"#, "/desired/price"),
        (r#"{"prize": 2}"#, "/desired/prize"),
    ] {
        assert_eq!(refused(twin.patch("{}", patch)), pointer);
    }
    assert_eq!(
        refused(twin.patch(r#"{"kind": "other"}"#, r#"{"price": -1}"#)),
        "/desired/price",
        "a write that leaves the filter's selection is still checked"
    );
    assert_eq!(twin.desired(), r#"{"price":2}"#);
}

#[test]
fn a_write_with_an_idempotency_key_is_filtered_too() {
    let mut twin = Fridge::new();
    twin.define(DefinitionKind::Filter, "label", LABEL);
    let tags = json(r#"{"kind": "label"}"#);
    let change = TwinCommand::put(None, tags, json(r#"{"price": -1}"#));
    let once =
        IdempotentChange { key: IdempotencyKey::new("k").unwrap(), fingerprint: RequestFingerprint(1, 0), change };
    assert_eq!(refused(twin.turn(TwinCommand::Once(Box::new(once))).map(drop)), "/desired/price");
}

#[test]
fn a_value_from_before_the_filter_does_not_block_other_writes() {
    let mut twin = Fridge::new();
    twin.patch(r#"{"kind": "label"}"#, r#"{"old": 1}"#).unwrap();
    twin.define(DefinitionKind::Filter, "label", LABEL);
    twin.patch("{}", r#"{"price": 2}"#).unwrap();
    assert_eq!(refused(twin.patch("{}", r#"{"old": 2}"#)), "/desired/old");
}

#[test]
fn a_requirement_fails_closed_and_a_store_cannot_change_what_it_reads() {
    let mut twin = Fridge::new();
    twin.define(DefinitionKind::Filter, "label", r#"{"require": "properties.desired.price >= tags.lowest"}"#);
    assert_eq!(refused(twin.patch("{}", r#"{"price": 5}"#)), "/desired/price", "there is no lowest price");
    twin.patch(r#"{"lowest": 3}"#, r#"{"price": 5}"#).unwrap();
    twin.is_site_token = true;
    twin.patch("{}", r#"{"price": 3}"#).unwrap();
    assert_eq!(refused(twin.patch(r#"{"lowest": 0}"#, r#"{"price": 1}"#)), "/tags/lowest");
}

#[test]
fn a_store_can_neither_prepare_a_tag_nor_delete_a_twin_to_get_around_a_filter() {
    let mut twin = Fridge::new();
    twin.define(
        DefinitionKind::Filter,
        "label",
        r#"{"where": "tags.kind = 'label'", "require": "properties.desired.price >= tags.lowest"}"#,
    );
    let delete = || TwinCommand::Delete { precondition: Precondition::None };
    twin.is_site_token = true;
    assert_eq!(refused(twin.patch(r#"{"lowest": 0}"#, "{}")), "/tags/lowest");
    assert_eq!(refused(twin.turn(delete()).map(drop)), "/tags/kind");
    twin.is_site_token = false;
    twin.turn(delete()).unwrap();
}

#[test]
fn a_rule_whose_write_is_refused_raises_an_alarm_and_the_report_still_counts() {
    let mut twin = Fridge::with_rule(r#"{"when": "properties.reported.temperature > 8", "desired": {"fan": true}}"#);
    twin.define(DefinitionKind::Filter, "label", r#"{"desired": {"additionalProperties": false}}"#);
    twin.report(9);
    assert_eq!((twin.desired().as_str(), twin.open_alarms()), ("{}", vec!["rule-failed"]));
}

#[test]
fn a_schema_allows_each_listed_type_and_a_text_of_the_greatest_length() {
    let mut twin = Fridge::new();
    let filter = r#"{"desired": {"properties": {"name": {"type": ["string", "number"], "maxLength": 3}}}}"#;
    twin.define(DefinitionKind::Filter, "label", filter);
    for (value, is_allowed) in [(r#""Thé""#, true), ("7", true), (r#""Thés""#, false), ("true", false)] {
        assert_eq!(twin.patch("{}", &format!(r#"{{"name": {value}}}"#)).is_ok(), is_allowed, "{value}");
    }
}
