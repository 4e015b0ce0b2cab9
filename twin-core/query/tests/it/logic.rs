//! Tests of conditions and their three-valued logic.

use proptest::prelude::*;
use twin_core::value::Value;

use crate::fleet::{Twin, fleet, json, matching_ids};

const LABELS: &str = r#"
    {"id": "new", "tags": {"kind": "label"}}
    {"id": "cheap", "tags": {"kind": "label"}, "reported": {"price": 2.49, "on": true}}
    {"id": "dear", "tags": {"kind": "label", "row": 4}, "reported": {"price": 3, "on": false}}
    {"id": "odd", "tags": {"kind": "screen", "a-b": "x"}, "reported": {"price": "3", "size": {"w": 1}}}
"#;

#[test]
fn missing_or_differently_typed_values_are_neither_equal_nor_unequal() {
    let fleet = fleet(LABELS);
    for (condition, ids) in [
        ("properties.reported.price = 2.49", "cheap"),
        ("properties.reported.price != 2.49", "dear"),
        ("NOT properties.reported.price = 2.49", "dear"),
        ("properties.reported.price != 2.49 OR NOT IS_DEFINED(properties.reported.price)", "new dear"),
        ("properties.reported.price = 3.0", "dear"),
        ("properties.reported.price = '3'", "odd"),
        ("properties.reported.price >= 2.49", "cheap dear"),
        ("properties.reported.price IN [1, 3]", "dear"),
        ("properties.reported.price NIN [1, 3]", "cheap"),
        ("properties.reported.price NIN [1, 3, 'x']", "cheap odd"),
        ("properties.reported.size = properties.reported.size", ""),
        ("IS_DEFINED(properties.reported.size)", "odd"),
        ("is_defined(properties.reported.size.w)", "odd"),
        ("properties.reported.on = true", "cheap"),
        ("properties.reported.on != true", "dear"),
        ("3 > properties.reported.price", "cheap"),
        ("tags.kind = 'label' AND NOT (tags.row = 4)", ""),
        ("tags.kind = 'label' AND (tags.row = 4 OR properties.reported.on = true)", "cheap dear"),
        ("tags.[[a-b]] = 'x'", "odd"),
        ("STARTSWITH(deviceId, 'd')", "dear"),
        ("ENDS_WITH(DEVICEID, 'p') or Contains(devices.deviceId, 'dd')", "cheap odd"),
        ("CONTAINS(tags.row, '4')", ""),
        ("Tags.kind <> 'screen'", "new cheap dear"),
        ("tags.Kind = 'label'", ""),
        ("deviceScope = 'x' OR NOT deviceScope = 'x'", ""),
        ("1 = 1", "new cheap dear odd"),
        ("STARTSWITH(id, 'd')", "dear"),
        ("properties.reported.on", "cheap"),
        ("NOT (properties.reported.on) OR tags.kind", "dear"),
        ("IS_DEFINED(tags.row) = false AND IS_DEFINED(properties.reported.on) != false", "cheap"),
        ("properties.reported.price + 1 > 3.5", "dear"),
        ("1 + tags.row * 2 = 9 AND (1 + tags.row) * 2 = 10 AND (tags.row -1 -1 = 2)", "dear"),
        ("tags.row / 8 = 0.5 AND ((tags.row % 3)) IN [1]", "dear"),
        ("tags.row / 0 = 0 OR NOT tags.row % 0 = 0", ""),
        ("tags.row * 9223372036854775807 > 1", "dear"),
    ] {
        assert_eq!(matching_ids(&fleet, condition), ids, "{condition}");
    }
}

#[test]
fn precedence_is_not_then_and_then_or() {
    let fleet = fleet(r#"{"id": "x", "tags": {"a": 1}}"#);
    assert_eq!(matching_ids(&fleet, "tags.a = 1 OR tags.a = 2 AND tags.a = 3"), "x");
    assert_eq!(matching_ids(&fleet, "(tags.a = 1 OR tags.a = 2) AND tags.a = 3"), "");
    assert_eq!(matching_ids(&fleet, "NOT tags.a = 1 AND tags.a = 2 OR tags.a = 1"), "x");
    assert_eq!(matching_ids(&fleet, "NOT (tags.a = 2 AND tags.a = 1)"), "x");
}

#[test]
fn times_compare_as_instants_not_as_text() {
    let fleet = fleet(
        r#"
        {"id": "early", "heard": "2026-12-23T22:59:59.999Z"}
        {"id": "midnight", "heard": "2026-12-23T23:00:00.000Z"}
        {"id": "late", "heard": "2026-12-23T23:00:00.250Z"}
        {"id": "never"}
        "#,
    );
    for (condition, ids) in [
        ("lastActivityTime >= '2026-12-24T00:00:00+01:00'", "midnight late"),
        ("lastActivityTime > '2026-12-23T23:00:00Z'", "late"),
        ("'2026-12-23T23:00:00Z' > lastActivityTime", "early"),
        ("lastActivityTime < '2026-12-24'", "early midnight late"),
        ("lastActivityTime IN ['2026-12-23T23:00:00Z']", "midnight"),
    ] {
        assert_eq!(matching_ids(&fleet, condition), ids, "{condition}");
    }
}

/// A reference model of a condition. Provides the condition's query text, and its expected truth value for a twin.
#[derive(Clone, Debug)]
enum Model {
    Compare(&'static str, &'static str, i64),
    Defined(&'static str),
    Not(Box<Model>),
    Two(&'static str, Box<Model>, Box<Model>),
}

impl Model {
    fn text(&self) -> String {
        match self {
            Self::Compare(key, comparison, number) => format!("tags.{key} {comparison} {number}"),
            Self::Defined(key) => format!("IS_DEFINED(tags.{key})"),
            Self::Not(inner) => format!("NOT ({})", inner.text()),
            Self::Two(word, left, right) => format!("({}) {word} ({})", left.text(), right.text()),
        }
    }

    /// Evaluates the condition for a twin. Returns 0 for false, 1 for unknown, and 2 for true.
    fn truth(&self, twin: &Value) -> u8 {
        let tag = |key: &str| twin.as_object()?.get("tags")?.as_object()?.get(key).cloned();
        match self {
            Self::Defined(key) => 2 * u8::from(tag(key).is_some()),
            Self::Not(inner) => 2 - inner.truth(twin),
            Self::Two("AND", left, right) => left.truth(twin).min(right.truth(twin)),
            Self::Two(_, left, right) => left.truth(twin).max(right.truth(twin)),
            Self::Compare(key, comparison, number) => {
                let Some(found) = (0..3).find(|found| tag(key) == Some(Value::from(*found))) else { return 1 };
                2 * u8::from(match *comparison {
                    "=" => found == *number,
                    "!=" => found != *number,
                    _ => found < *number,
                })
            }
        }
    }
}

fn model() -> impl Strategy<Value = Model> {
    let key = || prop::sample::select(vec!["a", "b"]);
    let leaf = prop_oneof![
        4 => (key(), prop::sample::select(vec!["=", "!=", "<"]), 0_i64..3).prop_map(|(key, op, n)| Model::Compare(key, op, n)),
        1 => key().prop_map(Model::Defined),
    ];
    leaf.prop_recursive(5, 24, 2, |inner| {
        let two = (prop::sample::select(vec!["AND", "OR"]), inner.clone(), inner.clone());
        prop_oneof![
            1 => inner.prop_map(|inner| Model::Not(Box::new(inner))),
            2 => two.prop_map(|(word, left, right)| Model::Two(word, Box::new(left), Box::new(right))),
        ]
    })
}

proptest! {
    #[test]
    fn conditions_match_a_model_of_three_valued_logic(model in model(), a in prop::sample::select(vec!["", r#""a": 0"#, r#""a": 1"#, r#""a": "1""#]), b in prop::sample::select(vec!["", r#""b": 2"#])) {
        let comma = if a.is_empty() || b.is_empty() { "" } else { "," };
        let twin = json(&format!(r#"{{"id": "x", "tags": {{{a}{comma}{b}}}}}"#));
        let expected = if model.truth(&twin) == 2 { "x" } else { "" };
        prop_assert_eq!(matching_ids(&[Twin(twin)], &model.text()), expected, "{}", model.text());
    }

    #[test]
    fn arbitrary_text_never_panics_and_error_positions_are_in_range(text in "([ .,()\\[\\]'\"=<>!*/\\\\a1-]|SELECT |FROM |devices|WHERE |AND |NOT |IN |tags|TOP |GROUP BY |ORDER BY |COUNT\\(\\)|\\PC){0,40}") {
        for read in [twin_query::ParsedQuery::parse, twin_query::ParsedQuery::parse_condition] {
            if let Err(error) = read(&text) {
                prop_assert!((1..=text.chars().count() + 1).contains(&error.position), "{text:?}: {error}");
            }
        }
    }
}
