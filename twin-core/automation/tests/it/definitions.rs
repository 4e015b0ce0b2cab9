//! Mistakes in definitions.

use twin_automation::DefinitionKind::{Filter, Rule, Series, Sink};
use twin_automation::DefinitionSet;
use twin_core::refusal::Refusal;

use crate::fridge::{json, name};

#[test]
fn a_mistake_is_refused_with_its_place_and_changes_nothing() {
    let mut set = DefinitionSet::first();
    for (kind, body, pointer) in [
        (Rule, "[]", ""),
        (Rule, r#"{"alarm": {}}"#, "/when"),
        (Rule, r#"{"when": "properties.reported.t >", "alarm": {}}"#, "/when"),
        (Rule, r#"{"when": "properties.reported.t > 8"}"#, "/alarm"),
        (Rule, r#"{"when": "properties.reported.t > 8", "alarm": {}, "for": "5m"}"#, "/for"),
        (Rule, r#"{"when": "properties.reported.t > 8", "alarm": {"severity": "high"}}"#, "/alarm/severity"),
        (Rule, r#"{"when": "properties.reported.t > 8", "alarm": {}, "unitl": "true"}"#, "/unitl"),
        (Rule, r#"{"when": "properties.reported.t > 8", "desired": {"a": 1}, "otherwise": {"b": 1}}"#, "/otherwise"),
        (Rule, r#"{"where": "properties.reported.t > 8", "silentFor": "PT1H", "alarm": {}}"#, "/where"),
        (Filter, r#"{"desired": {"properties": {"sku": {"pattern": "x"}}}}"#, "/desired/properties/sku/pattern"),
        (Series, r#"{"path": "temperature"}"#, "/path"),
        (Series, r#"{"path": "properties.reported.t", "step": "PT1S"}"#, "/step"),
        (Sink, r#"{"format": "influx"}"#, "/readings"),
        (Sink, r#"{"format": "mqtt", "topic": "stores/#"}"#, "/topic"),
    ] {
        let refusal = set.put(kind, name("x"), json(body), None);
        assert!(
            matches!(&refusal, Err(Refusal::Rule(violation)) if violation.pointer == pointer),
            "{body}: {refusal:?}"
        );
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
fn definitions_are_bounded_and_the_same_one_again_is_no_edit() {
    let (mut set, rule) = (DefinitionSet::first(), json(r#"{"silentFor": "PT1H", "alarm": {}}"#));
    let accepted =
        (0..70).chain(0..1).filter(|number| set.put(Rule, name(&format!("r{number}")), rule.clone(), None).is_ok());
    assert_eq!(accepted.count(), 65);
    assert_eq!((set.all.len(), set.revision), (64, 65));
}
