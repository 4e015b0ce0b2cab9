//! Payloads of events and method calls, which pass between devices and back offices and are not part of a twin.

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use crate::json::{JsonError, JsonText, compact_len, compact_len_at_most, parse, to_compact};
use crate::refusal::Refusal;
use crate::rules::check_payload_within;
use crate::value::Value;

/// A payload. In frames and rows it is serialized as a [`Value`].
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Payload {
    /// No payload was given. Converts and serializes to `null`, so a round trip turns it into an explicit `null`.
    #[default]
    Empty,
    /// A parsed value, as gateway programs use it.
    Value(Value),
    /// JSON text as its author wrote it.
    Text(JsonText),
}

impl Payload {
    /// Converts the payload to a value.
    ///
    /// # Errors
    /// The text cannot be represented as a value: it has a duplicate member, or a number that would change.
    pub fn to_value(&self) -> Result<Value, JsonError> {
        match self {
            Self::Empty => Ok(Value::Null),
            Self::Value(value) => Ok(value.clone()),
            Self::Text(text) => parse(text.as_str().as_bytes(), "payload"),
        }
    }

    /// Renders the payload as one line of JSON.
    pub fn to_text(&self) -> String {
        match self {
            Self::Empty => "null".to_owned(),
            Self::Value(value) => to_compact(value),
            Self::Text(text) => text.as_str().to_owned(),
        }
    }

    /// Length of [`Self::to_text`] in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Empty => 4,
            Self::Value(value) => compact_len(value),
            Self::Text(text) => text.as_str().len(),
        }
    }

    /// Returns true if no payload was given.
    pub const fn is_empty(&self) -> bool {
        matches!(self, Self::Empty)
    }

    /// A cheap upper bound of [`Self::len`].
    pub fn len_at_most(&self) -> usize {
        match self {
            Self::Value(value) => compact_len_at_most(value),
            other => other.len(),
        }
    }

    /// Approximate heap bytes that the payload owns.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::Value(value) => value.heap_bytes(),
            Self::Text(text) => text.as_str().len(),
        }
    }

    /// Checks the payload's size, and for a parsed value also its nesting and numbers. `what` names the payload in the
    /// refusal.
    ///
    /// # Errors
    /// The payload is larger than `bytes_max`, or a parsed value breaks a rule for payloads.
    pub fn check_within(&self, what: &'static str, bytes_max: usize) -> Result<(), Refusal> {
        match self {
            Self::Value(value) => check_payload_within(value, what, bytes_max),
            Self::Text(text) if text.as_str().len() > bytes_max => Err(Refusal::TooLarge {
                what: format!("the {what}'s payload"),
                pointer: "/payload".to_owned(),
                size_bytes: text.as_str().len() as u64,
                limit_bytes: bytes_max as u64,
            }),
            Self::Empty | Self::Text(_) => Ok(()),
        }
    }
}

impl From<Value> for Payload {
    fn from(value: Value) -> Self {
        Self::Value(value)
    }
}

impl From<&str> for Payload {
    fn from(text: &str) -> Self {
        Self::Value(text.into())
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Empty => Value::Null.serialize(serializer),
            Self::Value(value) => value.serialize(serializer),
            Self::Text(_) => self.to_value().map_err(ser::Error::custom)?.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Self::Value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_payload_converts_to_a_value_only_if_lossless() {
        let text = |text: &str| Payload::Text(JsonText::parse(text.as_bytes(), "test").unwrap());
        assert_eq!(text(r#"{"b":1,"a":[true]}"#).to_value(), parse(br#"{"a":[true],"b":1}"#, "test"));
        for bad in [r#"{"a":1,"a":2}"#, "12345678901234567890"] {
            assert!(text(bad).to_value().is_err(), "{bad}");
        }
        let sent = rmp_serde::to_vec(&text("[1.50]")).unwrap();
        assert_eq!(rmp_serde::from_slice::<Payload>(&sent).unwrap(), Value::Array(vec![1.5.into()]).into());
        assert!(text("[1,2]").check_within("event", 5).is_ok() && text("[1,2]").check_within("event", 4).is_err());
    }
}
