//! The values that the selected twins already hold in a column's property.

use serde::{Deserialize, Serialize};
use twin_core::value::Value;
use twin_core::view::Scalar;

use crate::columns::ListField;
use crate::dates::{is_date_or_time, is_short_date};
use crate::limits::DATE_BYTES_MAX;
use crate::magnitude::{Magnitude, numeric_value};
use crate::respelled::{NumericDate, is_iso_date, is_time, without_time};

/// Minimum name length for typo detection. Shorter names often differ by one letter legitimately.
const TYPO_NAME_BYTES_MIN: usize = 5;

/// The type of a value that a twin holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HeldType {
    Text,
    Number,
    Boolean,
    /// An object or an array, or a scalar where the column needs an object.
    Other,
}

impl HeldType {
    pub(crate) const fn plural(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Number => "numbers",
            Self::Boolean => "booleans",
            Self::Other => "objects or arrays",
        }
    }

    fn of(scalar: Scalar<'_>) -> Self {
        match scalar {
            Scalar::Text(_) | Scalar::Time(_) => Self::Text,
            Scalar::Integer(_) | Scalar::Float(_) => Self::Number,
            Scalar::Bool(_) => Self::Boolean,
            Scalar::Other => Self::Other,
        }
    }
}

/// A summary of the values that the selected twins hold in one property.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldValues {
    /// Each type that the property has in any twin, paired with the id of one such twin.
    stored: Vec<(HeldType, String)>,
    /// The types held in `reported`, for twins that lack the desired property.
    reported: Vec<(HeldType, String)>,
    /// The path of an existing property whose name differs from the column's only in case.
    pub(crate) other_case: Option<Vec<Box<str>>>,
    /// The path of an existing property whose name differs from the column's by a typo.
    pub(crate) similar: Option<Vec<Box<str>>>,
    /// The id of a twin that holds or reports a date or a time as text. If the value could be parsed, it follows in
    /// parentheses: `label-1 (2027-01-05)`. The value has no field of its own, because the summary is sent by position.
    pub(crate) dated_twin: Option<String>,
    /// The magnitude of the numbers, including numbers held as text.
    #[serde(default)]
    pub(crate) magnitude: Magnitude,
}

impl HeldValues {
    /// Adds one twin to the summary. `section` is the twin's whole section that contains `field`, and `reported` is the
    /// twin's reported value at the same path.
    pub fn add(&mut self, field: &ListField, twin: &str, section: &Value, reported: Option<Scalar<'_>>) {
        let keys = field.path.keys();
        let mut value = section;
        for (depth, key) in keys.iter().enumerate() {
            let Some(members) = value.as_object() else { return note(&mut self.stored, HeldType::Other, twin) };

            let is_other_case = |name: &str| {
                name != &**key && name.chars().flat_map(char::to_lowercase).eq(key.chars().flat_map(char::to_lowercase))
            };
            if self.other_case.is_none()
                && let Some(name) = members.keys().find(|name| is_other_case(name))
                // If a twin has both spellings, the lower-case spelling counts as correct.
                && (!members.contains_key(key) || key.chars().any(char::is_uppercase))
            {
                self.other_case = Some([&keys[..depth], std::slice::from_ref(name), &keys[depth + 1..]].concat());
            }

            let Some(member) = members.get(key) else {
                if self.similar.is_none()
                    && let Some(name) = members.keys().find(|name| is_typo(name.as_bytes(), key.as_bytes()))
                {
                    self.similar = Some([&keys[..depth], std::slice::from_ref(name), &keys[depth + 1..]].concat());
                }
                if let Some(reported) = reported.filter(|_| !field.is_tag) {
                    note(&mut self.reported, HeldType::of(reported), twin);
                    self.note_value(reported, twin);
                }
                return;
            };
            value = member;
        }

        note(&mut self.stored, HeldType::of(value.into()), twin);
        self.note_value(value.into(), twin);
    }

    /// Merges the summary of another set of twins into this summary.
    pub fn merge(&mut self, other: Self) {
        for (own, others) in [(&mut self.stored, other.stored), (&mut self.reported, other.reported)] {
            for (held_type, twin) in others {
                note(own, held_type, &twin);
            }
        }
        self.other_case = self.other_case.take().or(other.other_case);
        self.similar = self.similar.take().or(other.similar);
        other.dated_twin.into_iter().for_each(|twin| self.note_dated(twin));
        self.magnitude = self.magnitude.merged(other.magnitude);
    }

    /// Whether none of the twins has the property.
    pub fn is_empty(&self) -> bool {
        self.types().is_empty()
    }

    /// The held types that determine the column's type. Reported values count only if no twin has the desired property.
    pub(crate) fn types(&self) -> &[(HeldType, String)] {
        if self.stored.is_empty() { &self.reported } else { &self.stored }
    }

    /// A date or time that a twin holds, preferably one in ISO 8601.
    pub(crate) fn date(&self) -> Option<&str> {
        date_of(self.dated_twin.as_deref()?)
    }

    fn note_dated(&mut self, twin: String) {
        let rank = |twin: &str| date_of(twin).map(is_iso_date);
        if self.dated_twin.as_deref().is_none_or(|known| rank(known) < rank(&twin)) {
            self.dated_twin = Some(twin);
        }
    }

    fn note_value(&mut self, value: Scalar<'_>, twin: &str) {
        if let Some(number) = numeric_value(value) {
            self.magnitude = self.magnitude.with(number);
        }
        let Scalar::Text(text) = value else { return };
        if text.len() <= DATE_BYTES_MAX && (is_time(text) || NumericDate::parse(without_time(text)).is_some()) {
            self.note_dated(format!("{twin} ({text})"));
        } else if self.dated_twin.is_none() && (is_date_or_time(text) || is_short_date(text)) {
            self.note_dated(twin.to_owned());
        }
    }
}

fn date_of(dated_twin: &str) -> Option<&str> {
    dated_twin.rsplit_once(" (")?.1.strip_suffix(')')
}

/// Returns true if `name` differs from `known` only in case, or by a typo.
pub fn is_near_miss(known: &str, name: &str) -> bool {
    known != name && (known.to_lowercase() == name.to_lowercase() || is_typo(known.as_bytes(), name.as_bytes()))
}

/// Whether the names differ by one letter that is missing, added, swapped with the next, or replaced inside a word. A
/// differing digit, or a differing letter at a word's edge, usually means a distinct name: `price2`, `priceB`, `weight`
/// and `height`.
fn is_typo(name: &[u8], other: &[u8]) -> bool {
    let same = name.iter().zip(other).take_while(|(a, b)| a.eq_ignore_ascii_case(b)).count();
    let is_added = |longer: &[u8], shorter: &[u8]| {
        longer
            .split_first()
            .is_some_and(|(added, rest)| added.is_ascii_lowercase() && rest.eq_ignore_ascii_case(shorter))
    };
    let a = &name[same..];
    let b = &other[same..];
    let is_swapped = matches!((a, b), ([a0, a1, a @ ..], [b0, b1, b @ ..]) if a0 == b1 && a1 == b0 && a == b && a0.is_ascii_alphabetic());
    let is_inside_word = |name: &[u8]| {
        same > 0 && name.get(same - 1..=same + 1).is_some_and(|around| around.iter().all(u8::is_ascii_lowercase))
    };
    let is_replaced = is_inside_word(name) && is_inside_word(other) && a[1..] == b[1..];
    name.len() >= TYPO_NAME_BYTES_MIN && (is_replaced || is_swapped || is_added(a, b) || is_added(b, a))
}

fn note(types: &mut Vec<(HeldType, String)>, held_type: HeldType, twin: &str) {
    if types.iter().all(|(known, _)| *known != held_type) {
        types.push((held_type, twin.to_owned()));
    }
}
