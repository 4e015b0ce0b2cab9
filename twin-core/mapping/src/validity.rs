//! A map's `invalid` and `valid` settings, and the values that are invalid by default.

use std::ops::RangeInclusive;

use serde_json::Value;
use twin_core::path::Path;

use crate::patch::is_same;
use crate::patterns::Patterns;
use crate::payload::is_non_finite;
use crate::repeated_keys::is_conflict;

/// The reason for a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapKind {
    /// NaN, or a number that the map excludes.
    InvalidNumber,
    /// A non-numeric value that the map excludes.
    Invalid,
    /// A null. It is a fault only if the property was previously a number.
    Null,
    /// A payload that is not JSON, a key with different values, or a value that a twin cannot store. As with a null, it
    /// is a fault only if the property is numeric.
    Unreadable,
}

/// A property for which a message has no valid value.
#[derive(Debug)]
pub struct Gap {
    /// The property.
    pub path: Path,
    /// A human-readable reason.
    pub reason: String,
    /// The kind of reason.
    pub kind: GapKind,
}

/// A map's `invalid` and `valid` settings. Each entry applies to the properties that its pattern matches. `/` separates
/// the keys of a nested property.
#[derive(Clone, Debug)]
pub(crate) struct Validity {
    /// The raw values that count as invalid, by property pattern. `None` (written `"none"`) disables the default checks
    /// for the matching properties.
    invalid: Vec<(Patterns, Option<Vec<Value>>)>,
    valid: Vec<(Patterns, RangeInclusive<f64>)>,
}

impl Validity {
    pub(crate) fn parse(invalid: Option<Value>, valid: Option<Value>) -> Result<Self, String> {
        Ok(Self { invalid: by_property(invalid, raw_values)?, valid: by_property(valid, range)? })
    }

    /// The property patterns in `invalid` and `valid`.
    pub(crate) fn properties(&self) -> impl Iterator<Item = &str> {
        let patterns = self.invalid.iter().map(|entry| &entry.0).chain(self.valid.iter().map(|entry| &entry.0));
        patterns.flat_map(|patterns| &patterns.0).map(String::as_str)
    }

    /// Returns whether the default validity checks apply to the property. These checks make a numeric property unknown
    /// if its value is null, NaN or non-numeric text.
    pub(crate) fn has_defaults(&self, path: &Path) -> bool {
        matching(&self.invalid, path).all(Option::is_some)
    }

    /// Returns whether the property counts as numeric because `valid` has a range for it. A range whose pattern is `*`
    /// counts only if the map lists the property by name (`is_listed`).
    pub(crate) fn is_number(&self, path: &Path, is_listed: bool) -> bool {
        let text = path.keys().join("/");
        self.valid.iter().any(|(patterns, _)| patterns.matches_text(&text) && (is_listed || patterns.0 != ["*"]))
    }

    /// Checks a raw value. Returns the resulting gap, or `None` if the value is valid.
    pub(crate) fn check(&self, path: &Path, value: &Value) -> Option<Gap> {
        let gap = |kind, reason| Some(Gap { path: path.clone(), reason, kind });
        let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok()).filter(|number| number.is_finite());
        let is_listed = |raw: &Value| is_same(raw, value) || number.is_some() && raw.as_f64() == number;
        let is_left = |range: &&RangeInclusive<f64>| number.is_some_and(|number| !range.contains(&number));
        if is_conflict(value) {
            gap(GapKind::Unreadable, "the message has this key twice, with different values".to_owned())
        } else if matching(&self.invalid, path).flatten().flatten().any(is_listed) {
            let kind = if number.is_some() { GapKind::InvalidNumber } else { GapKind::Invalid };
            gap(kind, format!("the device reports {value}, which the map lists as invalid"))
        } else if let Some(range) = matching(&self.valid, path).find(is_left) {
            gap(
                GapKind::InvalidNumber,
                format!("{value} is outside the valid range {}..{}", range.start(), range.end()),
            )
        } else if value.is_null() && self.has_defaults(path) {
            gap(GapKind::Null, "the device reports null".to_owned())
        } else if value.as_str().is_some_and(is_non_finite) && self.has_defaults(path) {
            gap(GapKind::InvalidNumber, format!("the device reports {value}"))
        } else {
            None
        }
    }
}

fn matching<'a, T>(entries: &'a [(Patterns, T)], path: &'a Path) -> impl Iterator<Item = &'a T> {
    entries.iter().filter(|(patterns, _)| patterns.matches_text(&path.keys().join("/"))).map(|(_, entry)| entry)
}

/// Parses a setting that is either an object keyed by property pattern, or a single value for all properties.
pub(crate) fn by_property<T>(
    option: Option<Value>,
    parse: fn(Value) -> Result<T, String>,
) -> Result<Vec<(Patterns, T)>, String> {
    let entries = match option {
        None => Vec::new(),
        Some(Value::Object(members)) => members.into_iter().collect(),
        Some(value) => vec![("*".to_owned(), value)],
    };
    entries.into_iter().map(|(name, value)| Ok((Patterns(vec![name]), parse(value)?))).collect()
}

fn raw_values(value: Value) -> Result<Option<Vec<Value>>, String> {
    match value {
        Value::String(word) if word == "none" => Ok(None),
        Value::Number(_) => Ok(Some(vec![value])),
        Value::Array(values) if !values.iter().any(|value| value.is_object() || value.is_array()) => Ok(Some(values)),
        _ => Err(format!("invalid: {value} is neither a list of values nor \"none\"")),
    }
}

fn range(value: Value) -> Result<RangeInclusive<f64>, String> {
    let bound = |text: &str| text.trim().parse::<f64>().ok().filter(|bound| bound.is_finite());
    let bounds = value.as_str().and_then(|text| text.split_once(".."));
    let range = bounds.and_then(|(low, high)| Some(bound(low)?..=bound(high)?)).filter(|range| !range.is_empty());
    range.ok_or_else(|| format!("valid: {value} is not a range such as \"-40..60\""))
}
