//! Refusals of invalid definitions.

use std::assert_matches;

use twin_automation::DefinitionKind::{Filter, Rule, Series, Sink, Template};
use twin_automation::limits::READING_BYTES_MAX;
use twin_automation::{DefinitionSet, Definitions, SinkFormat};
use twin_core::refusal::Refusal;

use crate::fridge::{json, name};

#[test]
fn a_mistake_is_refused_with_its_pointer_and_changes_nothing() {
    let mut set = DefinitionSet::first();
    for (kind, body, pointer) in [
        (Rule, "[]", ""),
        (Rule, r#"{"alarm": {}}"#, "/when"),
        (Rule, r#"{"when": "properties.reported.t >", "alarm": {}}"#, "/when"),
        (Rule, r#"{"when": "properties.reported.t > 8"}"#, "/alarm"),
        (Rule, r#"{"when": "properties.reported.t > 8", "alarm": {}, "for": "5 min"}"#, "/for"),
        (Rule, r#"{"when": "properties.reported.t > 8", "alarm": {"severity": "high"}}"#, "/alarm/severity"),
        (Rule, r#"{"when": "properties.reported.t > 8", "alarm": {}, "unitl": "true"}"#, "/unitl"),
        (Rule, r#"{"when": "properties.reported.t > 8", "desired": {"a": 1}, "otherwise": {"b": 1}}"#, "/otherwise"),
        (Rule, r#"{"where": "properties.reported.t > 8", "silentFor": "PT1H", "alarm": {}}"#, "/where"),
        (Filter, r#"{"desired": {"properties": {"sku": {"pattern": "x"}}}}"#, "/desired/properties/sku/pattern"),
        (Rule, r#"{"when": "properties.desired.fan = false", "desired": {"fan": true}}"#, ""),
        (
            Rule,
            r#"{"when": "properties.reported.t > 8", "desired": {"aws:job": {"id": "a", "document": "{}"}}}"#,
            "/desired",
        ),
        (Template, r#"{"id": "f-*", "desired": {"aws:job": {"id": "a", "document": "{}"}}}"#, "/desired"),
        (Filter, r#"{"desired": {"type": []}}"#, "/desired/type"),
        (Series, r#"{"path": "temperature"}"#, "/path"),
        (Series, r#"{"path": "properties.reported.t", "step": "PT1S"}"#, "/step"),
        (Sink, r#"{"format": "influx"}"#, "/readings"),
        (Sink, r#"{"format": "alertmanager", "send": ["alarm", "event"]}"#, "/send"),
        (Sink, r#"{"format": "chat", "readings": ["properties.reported.t"]}"#, "/readings"),
        (Sink, r#"{"format": "mqtt", "topic": "stores/#"}"#, "/topic"),
    ] {
        let refusal = set.put(kind, name("x"), json(body), None);
        assert_matches!(&refusal, Err(Refusal::Rule(violation)) if violation.pointer == pointer, "{body}: {refusal:?}");
    }
    assert_eq!(set, DefinitionSet::first());
}

#[test]
fn a_destination_that_was_stored_without_a_client_key_is_read() {
    let released = rmp_serde::to_vec(&("https://a", "https://a/hook", "token", "whsec_")).unwrap();
    let target: twin_automation::SinkTarget = rmp_serde::from_slice(&released).unwrap();
    assert_eq!((target.secret.as_deref(), target.client_key), (Some("whsec_"), None));
}

#[test]
fn definitions_are_bounded_and_an_identical_put_is_not_an_edit() {
    let (mut set, rule) = (DefinitionSet::first(), json(r#"{"silentFor": "PT1H", "alarm": {}}"#));
    let accepted =
        (0..70).chain(0..1).filter(|number| set.put(Rule, name(&format!("r{number}")), rule.clone(), None).is_ok());
    assert_eq!(accepted.count(), 65);
    assert_eq!((set.all.len(), set.revision), (64, 65));
}

#[test]
fn each_format_of_a_sink_is_accepted() {
    use SinkFormat::{Alertmanager, Chat, Mqtt, Webhook};
    for (text, format) in [("webhook", Webhook), ("chat", Chat), ("alertmanager", Alertmanager), ("mqtt", Mqtt)] {
        let body = json(&format!(r#"{{"format": "{text}"}}"#));
        assert_eq!(SinkFormat::of(&body), Ok(format));
        assert_eq!(DefinitionSet::first().put(Sink, name("s"), body, None), Ok(()));
    }
}

#[test]
fn the_name_of_a_reading_is_bounded() {
    let is_accepted = |length: usize| {
        let body = format!(r#"{{"format": "influx", "readings": ["properties.reported.{}"]}}"#, "x".repeat(length));
        DefinitionSet::first().put(Sink, name("s"), json(&body), None).is_ok()
    };
    assert_eq!([0, 1, 2].map(|more| is_accepted(READING_BYTES_MAX + more)), [true, false, false]);
}

#[test]
fn a_series_keeps_its_number_unless_its_path_or_step_changes() {
    let mut set = DefinitionSet::first();
    assert!(!Definitions::compile(&set).unwrap().has_monitoring());
    let mut put = |members: &str| {
        set.put(Series, name("s"), json(&format!("{{{members}}}")), None).unwrap();
        let definitions = Definitions::compile(&set).unwrap();
        assert!(definitions.has_monitoring());
        assert_eq!((definitions.revision, definitions.sweep_revision), (set.revision, set.revision));
        definitions.series_numbers().collect::<Vec<_>>()
    };
    let first = put(r#""path": "properties.reported.t""#);
    assert_eq!(put(r#""path": "properties.reported.t", "where": "tags.kind = 'fridge'""#), first);
    let second = put(r#""path": "properties.reported.u""#);
    let third = put(r#""path": "properties.reported.u", "step": "PT1H""#);
    assert!(first < second && second < third);
}

#[test]
fn comparisons_of_versions_are_found_in_a_definition() {
    let stored = |when: &str| {
        let mut set = DefinitionSet::first();
        set.put(Rule, name("r"), json(&format!(r#"{{"when": "{when}", "alarm": {{}}}}"#)), None).unwrap();
        set.all[0].text_order_warnings().len()
    };
    assert_eq!(stored("properties.reported.firmware < '1.9.0'"), 1);
    assert_eq!(stored("VERSION(properties.reported.firmware) < '1.9.0'"), 0);
}

#[test]
fn boxes_get_a_filters_schema_of_desired_and_no_other_part() {
    let for_boxes = |filter: &str| {
        let mut set = DefinitionSet::first();
        set.put(Filter, name("f"), json(filter), None).unwrap();
        let definitions = Definitions::compile(&set).unwrap();
        definitions.store_definitions().map(|definition| definition.body.clone()).collect::<Vec<_>>()
    };
    assert_eq!(for_boxes(r#"{"require": "tags.lowest > 0", "desired": {}}"#), [json(r#"{"desired": {}}"#)]);
    assert_eq!(for_boxes(r#"{"require": "tags.lowest > 0"}"#), []);
}

#[test]
fn a_short_duration_is_stored_in_iso_8601() {
    let mut set = DefinitionSet::first();
    set.put(Rule, name("x"), json(r#"{"silentFor": "90m", "desired": {"for": "5m"}}"#), None).unwrap();
    assert_eq!(set.all[0].body, json(r#"{"silentFor": "PT1H30M", "desired": {"for": "5m"}}"#));
}

#[test]
fn boxes_get_a_store_rule_without_its_words() {
    let mut set = DefinitionSet::first();
    let rule = r#""run": "store", "when": "properties.reported.t > 8", "alarm": {"severity": "major""#;
    let body = json(&format!(r#"{{{rule}, "title": "Warm"}}, "translations": {{"es": {{"title": "Calor"}}}}}}"#));
    set.put(Rule, name("warm"), body, None).unwrap();
    let definitions = Definitions::compile(&set).unwrap();
    assert_eq!(definitions.store_definitions().next().unwrap().body, json(&format!("{{{rule}}}}}")));
}
