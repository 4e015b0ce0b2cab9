//! JSON text that is forwarded verbatim.

use serde::de::IgnoredAny;

use super::{JsonError, scan, strip_position};
use crate::limits::NESTING_MAX;

/// A JSON text that preserves member order, duplicate members and number literals as written. Only the white space
/// between tokens is removed, so that it fits on one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(Box<str>);

impl JsonText {
    /// Parses a JSON text; `what` names it in errors. Accepts duplicate members, and numbers of any size.
    ///
    /// # Errors
    /// The text is not JSON, or nests deeper than [`NESTING_MAX`].
    pub fn parse(bytes: &[u8], what: &'static str) -> Result<Self, JsonError> {
        let text = std::str::from_utf8(bytes).map_err(|error| JsonError::Utf8 { what, at: error.valid_up_to() })?;
        if let Some(at) = scan::nesting_beyond(text.as_bytes(), NESTING_MAX) {
            return Err(JsonError::Nesting { what, at });
        }
        let _: IgnoredAny = serde_json::from_str(text).map_err(|error| JsonError::Syntax {
            what,
            message: strip_position(&error.to_string()),
            line: error.line(),
            column: error.column(),
        })?;
        Ok(Self(scan::without_white_space(text).into()))
    }

    /// The text, in one line.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The depth to which the text's arrays and objects nest.
    pub fn levels(&self) -> usize {
        scan::levels(self.0.as_bytes())
    }

    /// Builds an object from these members. Their names must be unique.
    pub fn object<'a>(members: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        let mut text = String::from("{");
        for (name, Self(member)) in members {
            if text.len() > 1 {
                text.push(',');
            }
            super::write_compact(&name.into(), &mut text);
            text.push(':');
            text.push_str(&member);
        }
        text.push('}');
        Self(text.into())
    }
}

impl From<&crate::value::Value> for JsonText {
    fn from(value: &crate::value::Value) -> Self {
        Self(super::to_compact(value).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_text_is_preserved_except_for_white_space() {
        for (sent, kept) in [
            (r#"{"zone": 1, "area": 1.10}"#, r#"{"zone":1,"area":1.10}"#),
            (r#"{"a":1, "a":2}"#, r#"{"a":1,"a":2}"#),
            (" [1e2,\n12345678901234567890, 1e999]\t", "[1e2,12345678901234567890,1e999]"),
            (r#"{"a b": " x\" ,\\", "c" : "\u00e9 ü"}"#, r#"{"a b":" x\" ,\\","c":"\u00e9 ü"}"#),
            ("42", "42"),
        ] {
            assert_eq!(JsonText::parse(sent.as_bytes(), "test").unwrap().as_str(), kept);
        }
    }

    #[test]
    fn invalid_json_is_refused() {
        for bad in [&b""[..], b"{", b"{} x", b"01", b"NaN", b"\xff", b"\"a\nb\"", b"21.5 C"] {
            assert!(JsonText::parse(bad, "test").is_err(), "{bad:?}");
        }
        assert!(matches!(JsonText::parse(&vec![b'['; 1_000_000], "test"), Err(JsonError::Nesting { .. })));
    }

    #[test]
    fn an_object_is_built_from_verbatim_members() {
        let text = |text: &str| JsonText::parse(text.as_bytes(), "test").unwrap();
        let object = JsonText::object([("body", text("1.10")), ("a\"b", text("{}"))]);
        assert_eq!(object.as_str(), r#"{"body":1.10,"a\"b":{}}"#);
        assert_eq!(JsonText::object([]).as_str(), "{}");
    }
}
