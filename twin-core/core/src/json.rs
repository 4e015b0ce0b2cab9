//! Strict, bounded JSON parsing and serialisation that never silently changes an integer.

mod scan;
mod text;

use std::io;

use serde::de::DeserializeSeed as _;

use crate::limits::NESTING_MAX;
use crate::value::{DUPLICATE_MEMBER, Number, Value, ValueVisitor};

pub use scan::is_rounded;
pub use text::JsonText;

/// Why a text was refused as JSON.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The input is not UTF-8.
    #[error("{what} is not UTF-8: invalid byte at offset {at}")]
    Utf8 {
        /// Names the input being parsed.
        what: &'static str,
        /// Offset of the first invalid byte.
        at: usize,
    },
    /// The input is not JSON.
    #[error("{what} is not JSON: {message} at line {line}, column {column}")]
    Syntax {
        /// Names the input being parsed.
        what: &'static str,
        /// Description of the syntax error.
        message: String,
        /// Line, from 1.
        line: usize,
        /// Column in bytes, from 1.
        column: usize,
    },
    /// The input exceeds the nesting limit.
    #[error("{what} nests deeper than {NESTING_MAX} levels at byte {at}")]
    Nesting {
        /// Names the input being parsed.
        what: &'static str,
        /// The offset at which the nesting limit is exceeded.
        at: usize,
    },
    /// The input contains an integer beyond +-2^52, the range that is exact in a double and so in JavaScript, or an
    /// integer that is written with a fraction or exponent and that a double would round.
    #[error(
        "{what} contains the integer {literal} at {pointer:?}; integers must be within +-2^52 (4503599627370496): send it as a string"
    )]
    Integer {
        /// Names the input being parsed.
        what: &'static str,
        /// The integer, shortened if it is long.
        literal: String,
        /// JSON pointer to the integer within the text.
        pointer: String,
    },
    /// An object has a duplicate member name, which is ambiguous (RFC 8259, section 4).
    #[error("{what} has the member {pointer:?} twice: send it once")]
    Duplicate {
        /// Names the input being parsed.
        what: &'static str,
        /// JSON pointer to the member within the text.
        pointer: String,
    },
    /// A number outside the range of a double.
    #[error("{what} contains the number {literal} at {pointer:?}, which is out of range for a 64-bit float")]
    NotFinite {
        /// Names the input being parsed.
        what: &'static str,
        /// The number, shortened if it is long.
        literal: String,
        /// JSON pointer to the number within the text.
        pointer: String,
    },
}

impl JsonError {
    /// A stable, machine-readable error code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Utf8 { .. } => "utf-8",
            Self::Syntax { .. } => "malformed-json",
            Self::Nesting { .. } => "nesting",
            Self::Integer { .. } => "integer-range",
            Self::NotFinite { .. } => "number",
            Self::Duplicate { .. } => "duplicate-member",
        }
    }

    /// JSON pointer to the offending value within the text, if the error concerns a value.
    pub fn pointer(&self) -> Option<&str> {
        match self {
            Self::Integer { pointer, .. } | Self::NotFinite { pointer, .. } | Self::Duplicate { pointer, .. } => {
                Some(pointer)
            }
            _ => None,
        }
    }

    /// The numeric limit that was exceeded, if any.
    pub fn limit(&self) -> Option<u64> {
        match self {
            Self::Nesting { .. } => Some(NESTING_MAX as u64),
            Self::Integer { .. } => Some(crate::limits::INTEGER_MAX.unsigned_abs()),
            _ => None,
        }
    }
}

/// Parses one JSON text; `what` names it in errors. Duplicate member names are refused.
pub fn parse(bytes: &[u8], what: &'static str) -> Result<Value, JsonError> {
    let text = std::str::from_utf8(bytes).map_err(|error| JsonError::Utf8 { what, at: error.valid_up_to() })?;
    // Check the nesting iteratively, before the recursive parser runs.
    if let Some(at) = scan::nesting_beyond(text.as_bytes(), NESTING_MAX) {
        return Err(JsonError::Nesting { what, at });
    }

    let mut parser = serde_json::Deserializer::from_str(text);
    match ValueVisitor::STRICT.deserialize(&mut parser).and_then(|value| parser.end().map(|()| value)) {
        Ok(value) if scan::numbers_are_plain(text.as_bytes()) => Ok(value),
        Ok(value) => match scan::first_bad_number(text, None) {
            Some(bad) => Err(bad.into_error(what)),
            None => Ok(value),
        },
        Err(error) => {
            let message = strip_position(&error.to_string());
            let twice = if message == DUPLICATE_MEMBER { scan::first_duplicate(text) } else { None };
            let line = error.line();
            let column = error.column();
            Err(match (twice, scan::first_bad_number(text, Some(offset_of(text, line, column)))) {
                (Some(pointer), _) => JsonError::Duplicate { what, pointer },
                (None, Some(bad)) => bad.into_error(what),
                (None, None) => JsonError::Syntax { what, message, line, column },
            })
        }
    }
}

/// The byte offset of a line and column, both of which count from 1.
fn offset_of(text: &str, line: usize, column: usize) -> usize {
    let before: usize = text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
    before + column.saturating_sub(1)
}

fn strip_position(message: &str) -> String {
    message.split(" at line ").next().unwrap_or(message).to_owned()
}

/// Compact JSON text.
pub fn to_compact(value: &Value) -> String {
    let mut text = String::with_capacity(compact_len(value));
    write_compact(value, &mut text);
    text
}

fn write_compact(value: &Value, text: &mut String) {
    match serde_json::to_string(value) {
        Ok(json) => text.push_str(&json),
        // Serialization cannot fail: keys are strings, and the output goes to memory.
        Err(error) => unreachable!("a value always has a JSON form: {error}"),
    }
}

/// Length of [`to_compact`]'s text in bytes, computed without building the text.
pub fn compact_len(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(true) => 4,
        Value::Bool(false) => 5,
        Value::Number(Number::Integer(integer)) => integer_len(*integer),
        Value::Number(Number::Float(float)) => float_len(*float),
        Value::String(text) => quoted_len(text),
        Value::Array(items) => 2 + items.iter().map(compact_len).sum::<usize>() + items.len().saturating_sub(1),
        Value::Object(members) => {
            let all: usize = members.iter().map(|(key, value)| quoted_len(key) + 1 + compact_len(value)).sum();
            2 + all + members.len().saturating_sub(1)
        }
    }
}

/// A cheap upper bound of [`compact_len`]. It avoids formatting floats, which would dominate the cost.
pub fn compact_len_at_most(value: &Value) -> usize {
    match value {
        // A float's text has at most a sign, 17 digits, a decimal point, and an exponent of 5 characters.
        Value::Number(Number::Float(_)) => 24,
        Value::Array(items) => 2 + items.iter().map(|item| compact_len_at_most(item) + 1).sum::<usize>(),
        Value::Object(members) => {
            2 + members.iter().map(|(key, value)| quoted_len(key) + 2 + compact_len_at_most(value)).sum::<usize>()
        }
        other => compact_len(other),
    }
}

/// Size of a section's value as Azure IoT Hub counts it: the UTF-8 bytes of keys and strings, 8 bytes per number and 4
/// per boolean. JSON syntax (quotes, colons and escapes) is not counted.
pub fn hub_len(value: &Value) -> usize {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 4,
        Value::Number(_) => 8,
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(hub_len).sum(),
        Value::Object(members) => members.iter().map(|(key, value)| key.len() + hub_len(value)).sum(),
    }
}

/// Length of a text as a JSON string, quotes and escapes included.
pub fn quoted_len(text: &str) -> usize {
    let escapes: usize = text
        .bytes()
        .map(|byte| match byte {
            b'"' | b'\\' | 0x08 | 0x09 | 0x0A | 0x0C | 0x0D => 1,
            0x00..=0x1F => 5,
            _ => 0,
        })
        .sum();
    2 + text.len() + escapes
}

fn integer_len(integer: i64) -> usize {
    let digits = integer.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1;
    digits + usize::from(integer < 0)
}

fn float_len(float: f64) -> usize {
    struct ByteCounter(usize);
    impl io::Write for ByteCounter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut count = ByteCounter(0);
    match serde_json::to_writer(&mut count, &float) {
        Ok(()) => count.0,
        Err(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(text: &[u8]) -> &'static str {
        parse(text, "the body").unwrap_err().code()
    }

    #[test]
    fn utf8_and_syntax_errors_are_distinct_and_give_their_position() {
        assert_eq!(parse(b"{\"a\": \"\xff\"}", "the body"), Err(JsonError::Utf8 { what: "the body", at: 7 }));
        let error = parse(b"{\n  \"a\" 1}", "the body").unwrap_err();
        assert!(matches!(error, JsonError::Syntax { line: 2, column: 7, .. }), "{error:?}");
        for text in
            ["", "{", "{\"a\":1,}", "[1 2]", "nul", "01", "\"\u{1}\"", "{} {}", "-", "+1", "1.", ".5", "NaN", "{'a':1}"]
        {
            assert_eq!(code(text.as_bytes()), "malformed-json", "{text}");
        }
        assert_eq!(code(br#""\ud800""#), "malformed-json");
    }

    #[test]
    fn an_unquoted_string_is_a_syntax_error_not_a_number_error() {
        for (text, at) in [
            ("{\"since\": 2026-01-05}", (1, 15)),
            ("{\n  \"card\": 0089491000001234567893}", (2, 12)),
            ("{\"at\": 20260105123456789T01}", (1, 25)),
            ("{\"a\" 99999999999999999999}", (1, 6)),
            ("{\"a\": x,\n\"b\": 99999999999999999999}", (1, 7)),
        ] {
            match parse(text.as_bytes(), "the body") {
                Err(JsonError::Syntax { line, column, .. }) => assert_eq!((line, column), at, "{text}"),
                other => panic!("{text}: {other:?}"),
            }
        }
    }

    #[test]
    fn an_integer_beyond_the_bound_is_refused_and_never_becomes_a_float() {
        for literal in [
            "4503599627370497",
            "-4503599627370497",
            "9223372036854775808",
            "18446744073709551616",
            "99999999999999999999",
        ] {
            let error = parse(format!(r#"{{"a": [0, {{"x/y": {literal}}}]}}"#).as_bytes(), "the body").unwrap_err();
            assert_eq!(error.code(), "integer-range", "{literal}");
            assert_eq!(error.pointer(), Some("/a/1/x~1y"));
            assert!(error.to_string().contains(literal));
        }
        assert_eq!(parse(b"4503599627370496", "x").unwrap(), Value::from(1i64 << 52));
        assert_eq!(parse(b"-4503599627370496", "x").unwrap(), Value::from(-(1i64 << 52)));
        // An integer written with a zero fraction or an exponent is still an integer, and must not be rounded.
        for literal in [
            "89491000001234567893.0",
            "-9007199254740993.0",
            "8.9491000001234567893e19",
            "1234567890123456789.00e1",
            "90071992.54740993e8",
        ] {
            let error = parse(format!(r#"{{"a": {literal}}}"#).as_bytes(), "the body").unwrap_err();
            assert_eq!((error.code(), error.pointer()), ("integer-range", Some("/a")), "{literal}");
        }
        let long = "9".repeat(5000);
        assert!(parse(long.as_bytes(), "x").unwrap_err().to_string().len() < 300);
    }

    #[test]
    fn large_floats_are_accepted_unless_they_overflow_a_double() {
        assert_eq!(parse(b"1e300", "x").unwrap(), Value::from(1e300));
        assert_eq!(parse(b"-123456789012345e3", "x").unwrap(), Value::from(-1.234_567_890_123_45e17));
        // A float that was rendered in a twin's document must be accepted when a client sends it back.
        for float in [9_007_199_254_740_992.0, 1.234_567_890_123_456_8e17, -4_503_599_627_370_497.0, 1e23, 1e15 / 3.0] {
            for shown in [to_compact(&Value::from(float)), format!("{float:.3}")] {
                assert!(parse(shown.as_bytes(), "x").is_ok(), "{shown}");
            }
        }
        assert_eq!(parse(b"0.12345678901234567890", "x").unwrap(), Value::from(0.123_456_789_012_345_68));
        assert_eq!(code(b"[1, 1e400]"), "number");
        assert_eq!(code(b"{\"a\": -1e400}"), "number");
        assert_eq!(parse(br#""99999999999999999999""#, "x").unwrap(), Value::from("99999999999999999999"));
        assert_eq!(
            parse(br#"{"99999999999999999999": 1}"#, "x").unwrap().as_object().map(std::collections::BTreeMap::len),
            Some(1)
        );
    }

    #[test]
    fn a_duplicate_member_is_refused_with_its_pointer_however_it_is_escaped() {
        for (text, pointer) in [
            (r#"{"a": 1, "a": 1}"#, "/a"),
            (r#"{"x": [{"b": {"k": 1}}, {"b": {"k": 1, "m": {"k": 2}, "k": 3}}], "b": 1}"#, "/x/1/b/k"),
            (r#"{"a/b": 1, "a\/b": 2}"#, "/a~1b"),
            (r#"{"\u0061": 1, "b": "\"a\": 1", "a": 99999999999999999999}"#, "/a"),
            (r#"{"": {}, "": {}}"#, "/"),
        ] {
            let error = parse(text.as_bytes(), "the body").unwrap_err();
            assert_eq!((error.code(), error.pointer()), ("duplicate-member", Some(pointer)), "{text}");
        }
        assert!(parse(br#"{"a": {"a": {"a": 1}}, "b": [{"a": 1}, {"a": 1}]}"#, "x").is_ok());
    }

    #[test]
    fn nesting_is_bounded_before_anything_recurses() {
        let deep = "[".repeat(1_000_000);
        assert_eq!(code(deep.as_bytes()), "nesting");
        let fits = format!("{}{}", "[".repeat(NESTING_MAX), "]".repeat(NESTING_MAX));
        assert!(parse(fits.as_bytes(), "x").is_ok());
        assert!(parse(br#""[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[""#, "x").is_ok());
    }
}
