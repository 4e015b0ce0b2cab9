//! Tests of reading a value: its accessors, and decoding into an application's types.

use std::collections::BTreeMap;

use serde::Deserialize;
use twin_core::ids::TwinId;
use twin_core::json;
use twin_core::limits::{REASON_BYTES_MAX, STRING_BYTES_MAX};
use twin_core::value::{DecodeError, Value};

#[derive(Debug, Default, PartialEq, Deserialize)]
struct Label {
    price: f64,
    currency: Option<String>,
    layout: Option<Layout>,
    offer: Option<Offer>,
    shelf: Option<TwinId>,
    #[serde(default)]
    tiers: BTreeMap<u8, f64>,
    #[serde(default)]
    pages: Vec<u8>,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Layout {
    Plain,
    Columns(u8),
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Offer {
    percent: u8,
    title: String,
}

fn value(text: &str) -> Value {
    json::parse(text.as_bytes(), "the value").unwrap()
}

fn label(text: &str) -> Result<Label, DecodeError> {
    value(text).decode()
}

#[test]
fn accessors_return_only_values_of_their_type() {
    let document = value(r#"{"price": 2.49, "count": 3, "led": true, "pages": [1], "text": "4"}"#);
    let member = |key| document.get(key).unwrap();

    assert_eq!(["price", "count", "text"].map(|key| member(key).as_f64()), [Some(2.49), Some(3.0), None]);
    assert_eq!(["price", "count", "text"].map(|key| member(key).as_i64()), [None, Some(3), None]);
    assert_eq!(["led", "count"].map(|key| member(key).as_bool()), [Some(true), None]);
    assert_eq!(["pages", "text"].map(|key| member(key).as_array()), [Some(&[Value::from(1)][..]), None]);
    assert_eq!([document.get("missing"), member("pages").get("0")], [None, None]);
}

#[test]
fn whole_float_is_an_integer_only_within_the_range_of_documents() {
    let integers = ["3.0", "-4503599627370496.0", "1e16", "-1e300"].map(|text| value(text).as_i64());
    assert_eq!(integers, [Some(3), Some(-(1 << 52)), None, None]);
}

#[test]
fn integer_decodes_as_a_float_and_optional_and_unknown_members_are_skipped() {
    assert_eq!(label(r#"{"price": 3, "led": true}"#), Ok(Label { price: 3.0, ..Label::default() }));
}

#[test]
fn whole_floats_decode_as_integers_at_any_depth() {
    let label = label(r#"{"price": 2.0, "pages": [1.0], "offer": {"percent": 1e1, "title": "Sale"}}"#).unwrap();
    assert_eq!((label.pages, label.offer.unwrap().percent), (vec![1], 10));
}

#[test]
fn enums_and_maps_with_numeric_keys_decode() {
    assert_eq!(label(r#"{"price": 1, "layout": "plain"}"#).unwrap().layout, Some(Layout::Plain));
    assert_eq!(label(r#"{"price": 1, "layout": {"columns": 2}}"#).unwrap().layout, Some(Layout::Columns(2)));
    assert_eq!(label(r#"{"price": 1, "tiers": {"6": 0.89}}"#).unwrap().tiers, [(6, 0.89)].into());
}

#[test]
fn error_names_the_property_and_the_cause() {
    for (text, path, cause) in [
        (r#"{"price": "free"}"#, "/price", r#"invalid type: string "free", expected f64"#),
        (r#"{"price": {"net": 1}}"#, "/price", "invalid type: map, expected f64"),
        (r#"{"\"é": "€\n", "b": 2.0, "price": true, "z": 1}"#, "/price", "invalid type: boolean `true`, expected f64"),
        (r#"{"currency": 1, "price": 1}"#, "/currency", "invalid type: integer `1`, expected a string"),
        (r#"{"layout": "wide", "price": 1}"#, "/layout", "unknown variant `wide`, expected `plain` or `columns`"),
        (r#"{"pages": [1, 256], "price": 1}"#, "/pages", "invalid value: integer `256`, expected u8"),
        (r#"{"offer": {"percent": 2.5}}"#, "/offer/percent", "invalid type: floating point `2.5`, expected u8"),
        (r#"{"offer": {"percent": 5}, "price": 1}"#, "/offer", "missing field `title`"),
        (r#"{"offer": {"end": 5}}"#, "/offer/end", "unknown field `end`, expected `percent` or `title`"),
        (r#"{"currency": "EUR"}"#, "", "missing field `price`"),
        ("true", "", "invalid type: boolean `true`, expected struct Label"),
    ] {
        let error = label(text).unwrap_err();
        assert_eq!((error.path.to_string().as_str(), error.message.as_str()), (path, cause), "{text}");
    }

    let shown = |text| label(text).unwrap_err().to_string();
    assert_eq!(shown(r#"{"price": []}"#), "cannot decode the value at /price: invalid type: sequence, expected f64");
    assert_eq!(shown("{}"), "cannot decode the value: missing field `price`");
}

#[test]
fn error_of_a_validating_type_never_names_another_property() {
    let path = |text| label(text).unwrap_err().path.to_string();
    assert_eq!(path(r#"{"price": 1, "shelf": "no id", "z": 1}"#), "/shelf");
    assert!(["", "/shelf"].contains(&path(r#"{"price": 1, "shelf": "no id"}"#).as_str()));
}

#[test]
fn error_about_a_long_string_fits_the_reason_of_a_rejection() {
    let error = label(&format!(r#"{{"price": "{}"}}"#, "€".repeat(STRING_BYTES_MAX / 3))).unwrap_err();
    assert!(error.message.starts_with("invalid type: string"), "{error}");
    assert!(error.message.len() <= REASON_BYTES_MAX);
}
