//! Recognises prices among desired properties: numbers, or numbers as text, with `price` in their name or in the name
//! of an object that contains them.

use crate::value::Value;
use crate::view::Scalar;

/// Whether a property's name contains `price`, in any case.
pub fn is_price_name(name: &str) -> bool {
    name.as_bytes().windows("price".len()).any(|part| part.eq_ignore_ascii_case(b"price"))
}

/// Whether an object within `value` has a member whose name contains `price`.
pub fn names_price(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.iter().any(|(name, member)| is_price_name(name) || names_price(member)),
        Value::Array(items) => items.iter().any(names_price),
        _ => false,
    }
}

/// Whether the leaf with these keys is a price, or an array that contains one.
pub fn is_price(keys: &[Box<str>], leaf: &Value) -> bool {
    let is_named = keys.iter().any(|key| is_price_name(key));
    match leaf {
        Value::Array(_) => is_named || names_price(leaf),
        scalar => is_named && amount(scalar.into()).is_some(),
    }
}

/// The amount of a number, or of a text such as `1.99`, `1.299,50 €` or `EUR 2.49`. In a text, the last separator is
/// the decimal mark.
pub fn amount(value: Scalar<'_>) -> Option<f64> {
    let text = match value {
        Scalar::Integer(number) => return Some(number as f64),
        Scalar::Float(number) => return Some(number),
        Scalar::Text(text) => text,
        _ => return None,
    };

    let is_mark = |c: char| c == '.' || c == ',';
    let number = text.trim_matches(|c: char| !c.is_ascii_digit());
    // A name such as `v2` is no amount.
    if text.starts_with(char::is_lowercase) && !text.contains(' ') {
        return None;
    }

    let (whole, fraction) = number.split_at(number.rfind(is_mark).unwrap_or(number.len()));
    // Nor is a date such as `24.12.2026`.
    if fraction.chars().next().is_some_and(|mark| whole.contains(mark)) {
        return None;
    }
    let whole = whole.replace(|c: char| is_mark(c) || c.is_whitespace() || c == '\'', "");
    format!("{whole}{}", fraction.replace(',', ".")).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_from_text_but_names_and_dates_are_not() {
        for (text, expected) in [
            ("1.99", Some(1.99)),
            ("199", Some(199.0)),
            ("1.299,50 €", Some(1299.5)),
            ("EUR 2.49", Some(2.49)),
            ("kr 25", Some(25.0)),
            ("2,-", Some(2.0)),
            ("$1,299.50", Some(1299.5)),
            ("v2", None),
            ("24.12.2026", None),
            ("2026-12-24", None),
            ("red", None),
            ("", None),
        ] {
            assert_eq!(amount(Scalar::Text(text)), expected, "{text}");
        }
    }

    #[test]
    fn a_price_has_price_in_a_name_and_an_amount_as_its_value() {
        for (keys, value, expected) in [
            (&["unitPrice"][..], "1.99", true),
            (&["price", "net"], r#""1,99""#, true),
            (&["price", "currency"], r#""EUR""#, false),
            (&["tiers"], r#"[{"from": 3, "price": 1.5}]"#, true),
            (&["setpoint"], "4", false),
            (&["colours"], r#"["red"]"#, false),
        ] {
            let keys: Vec<Box<str>> = keys.iter().map(|key| (*key).into()).collect();
            assert_eq!(is_price(&keys, &crate::json::parse(value.as_bytes(), "test").unwrap()), expected, "{keys:?}");
        }
    }
}
