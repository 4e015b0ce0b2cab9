//! The shared parser for all device messages. Also accepts the malformed JSON that firmware prints, and JSON that a
//! webhook has wrapped in a string or a form field.
//!
//! **Invariant:** valid JSON keeps its meaning, except that a string that holds a whole message is unwrapped, and a key
//! with different values becomes unreadable. No repair changes a number.

use std::borrow::Cow;
use std::fmt::Write as _;

use percent_encoding::percent_decode_str;
use serde_json::Value;
use twin_text::decode_text;

use crate::payload::{is_non_finite, parse_number};
use crate::repeated_keys::Combined;

/// Parses a message. Returns `None` if it is not JSON and cannot be repaired.
pub fn parse_message(bytes: &[u8]) -> Option<Value> {
    let text = message_text(bytes);
    // C programs often send a terminating NUL.
    let text = text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\0' | '\u{feff}'));

    match parse(text).or_else(|| parse_form(text))? {
        Value::String(inner) => Some(parse(&inner).filter(is_container).unwrap_or(Value::String(inner))),
        value => Some(value),
    }
}

/// Decodes a message. If it is not UTF-8, the guessed encoding applies only to the invalid runs of non-ASCII bytes, so
/// that a wrong guess changes neither the message's syntax nor its other values.
pub fn message_text(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes) {
        return text.into();
    }
    let whole = decode_text(bytes, None);
    if !whole.encoding.is_ascii_compatible() {
        return whole.text;
    }
    let decode = |run| str::from_utf8(run).map_or_else(|_| decode_text(run, Some(whole.encoding)).text, Cow::Borrowed);
    Cow::Owned(bytes.chunk_by(|left, right| left.is_ascii() == right.is_ascii()).map(decode).collect())
}

fn is_container(value: &Value) -> bool {
    value.is_object() || value.is_array()
}

/// Parses JSON, repairing it if necessary. Several concatenated objects become an array.
fn parse(text: &str) -> Option<Value> {
    serde_json::from_str(text).ok().map(|Combined(value)| value).or_else(|| {
        let repaired = repair(text);
        let values = serde_json::Deserializer::from_str(&repaired).into_iter();
        let mut values: Vec<Value> =
            values.map(|value| value.ok().map(|Combined(value)| value)).collect::<Option<_>>()?;
        if values.len() > 1 { values.iter().all(Value::is_object).then(|| values.into()) } else { values.pop() }
    })
}

/// Parses a URL-encoded form in which exactly one field holds JSON, such as `payload=%7B…%7D`.
fn parse_form(text: &str) -> Option<Value> {
    let mut messages = text.split('&').filter_map(|field| {
        let encoded = field.split_once('=')?.1;
        // A `+` stands for a space only if the field is URL-encoded, in which case it has no literal quotes.
        let encoded = if encoded.contains('"') { encoded.to_owned() } else { encoded.replace('+', " ") };
        parse(&message_text(&Cow::from(percent_decode_str(&encoded)))).filter(is_container)
    });
    messages.next().filter(|_| messages.next().is_none())
}

/// Rewrites tokens that are not valid JSON. Outside of objects, the only bare words that are rewritten are NaN and
/// infinities, since a map may read a payload of other words as plain text.
fn repair(text: &str) -> String {
    let mut json = String::with_capacity(text.len());
    let mut open_objects = 0_usize;
    let mut rest = text.trim_start();

    while let Some(first) = rest.chars().next() {
        let mut length = 1;
        match first {
            '"' | '\'' if first == '"' || open_objects > 0 => length = copy_string(rest, first, &mut json),
            '{' | '}' | '[' | ']' | ',' | ':' => {
                if matches!(first, '}' | ',') && json.ends_with(':') {
                    json.push_str("null");
                } else if matches!(first, '}' | ']') && json.ends_with(',') {
                    json.pop();
                }
                open_objects = (open_objects + usize::from(first == '{')).saturating_sub(usize::from(first == '}'));
                json.push(first);
            }
            _ => {
                length = rest.find(['{', '}', '[', ']', ',', ':', '"']).unwrap_or(rest.len());
                let word = rest[..length].trim_end();
                json.push_str(&if open_objects > 0 || is_non_finite(word) { scalar(word) } else { word.to_owned() });
            }
        }
        rest = rest[length..].trim_start();
    }
    json
}

/// Copies the string literal at the start of `text`, in double quotes and with its control characters escaped. Returns
/// the literal's length in `text`.
fn copy_string(text: &str, quote: char, json: &mut String) -> usize {
    json.push('"');
    let mut is_escaped = false;
    let mut valid_until = 0;

    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if c == quote && !is_escaped => {
                json.push('"');
                return at + 1;
            }
            '"' if !is_escaped => json.push_str("\\\""),
            '\'' if is_escaped => json.replace_range(json.len() - 1.., "'"),
            ..' ' => _ = write!(json, "\\u{:04x}", u32::from(c)),
            'u' if is_escaped && at < valid_until => json.push(c),
            'u' if is_escaped && let Some(length) = unicode_escape_length(&text[at - 1..]) => {
                valid_until = at - 1 + length;
                json.push(c);
            }
            // Treat the backslash of an invalid escape, as in a Windows path or half a surrogate pair, as a literal
            // backslash.
            _ if is_escaped && !"\"\\/bfnrt".contains(c) => json.extend(['\\', c]),
            _ => json.push(c),
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    text.len()
}

/// The length of the `\u` escape, or pair of escapes, at the start of `text`; `None` if it encodes no character.
fn unicode_escape_length(text: &str) -> Option<usize> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
    };
    let character = char::decode_utf16([0, 6].into_iter().map_while(unit)).next()?.ok()?;
    Some(6 * character.len_utf16())
}

/// Converts an unquoted word to JSON: a number such as `+5` or `05.`, a JSON or Python constant, or otherwise a string
/// such as `nan` or `ovf`.
fn scalar(word: &str) -> String {
    match word {
        "true" | "false" | "True" | "False" => word.to_lowercase(),
        "null" | "None" => "null".to_owned(),
        _ => {
            word.parse::<i64>().ok().map(Value::from).or_else(|| parse_number(word)).unwrap_or(word.into()).to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn odd_tokens_become_values_of_their_own() {
        for (text, expected) in [
            (r#"{"a": -nan(ind), "b": 1e999, "c": ovf,}"#, json!({"a": "-nan(ind)", "b": "1e999", "c": "ovf"})),
            (
                r#"{"a": +5, "b": 05.5, "c": -.5, "d": , "e": }"#,
                json!({"a": 5, "b": 5.5, "c": -0.5, "d": null, "e": null}),
            ),
            (r#"{'a': 'it\'s "x"', b: [True, None,]}"#, json!({"a": "it's \"x\"", "b": [true, null]})),
            ("{\"a\": \"x\ty\\d, nan\", \"b\": nan}", json!({"a": "x\ty\\d, nan", "b": "nan"})),
            ("{\"a\": 1}\n{\"a\": 2}", json!([{"a": 1}, {"a": 2}])),
            ("-inf", json!("-inf")),
            (r#""5""#, json!("5")),
        ] {
            assert_eq!(parse_message(text.as_bytes()), Some(expected), "{text}");
        }
    }

    #[test]
    fn an_invalid_escape_stays_text_beside_the_other_values() {
        for (literal, expected) in [
            (r"Dairy \ud83e", r"Dairy \ud83e"),
            (r"\udcb0C \u00b0C", r"\udcb0C °C"),
            (r"\ud83e\ud83e\udd5b\udd5b", r"\ud83e🥛\udd5b"),
            (r"C:\users\u+123\u12", r"C:\users\u+123\u12"),
            (r"\\ud83e\udd5b", r"\ud83e\udd5b"),
        ] {
            let text = format!(r#"{{"name": "{literal}", "t": 13.5}}"#);
            assert_eq!(parse_message(text.as_bytes()), Some(json!({"name": expected, "t": 13.5})), "{text}");
        }
    }

    #[test]
    fn a_repeated_key_keeps_only_the_values_that_agree() {
        for end in ["}", ",}"] {
            let text =
                format!(r#"{{"t": 15, "t": 4, "t": 15, "b": 9, "b": 9.0, "a": {{"x": 1}}, "a": {{"y": 2}}{end}"#);
            let expected = json!({"t": {"$conflictingValues": [15, 4]}, "b": 9, "a": {"x": 1, "y": 2}});
            assert_eq!(parse_message(text.as_bytes()), Some(expected), "{text}");
        }
    }

    #[test]
    fn latin_1_is_decoded() {
        for (bytes, expected) in [
            (&b"{\"room\": \"K\xfcche\", \"t\": 4}"[..], json!({"room": "Küche", "t": 4})),
            (b"{\"unit\": \"\xb0C\"}", json!({"unit": "°C"})),
            (b"payload=%7B%22room%22%3A%22K%FCche%22%7D", json!({"room": "Küche"})),
        ] {
            assert_eq!(parse_message(bytes), Some(expected));
        }
    }

    #[test]
    fn a_wrong_guess_leaves_the_other_values_unchanged() {
        // In Shift_JIS, the last byte of the first name would consume the backslash.
        for name in [&b"\x82\xb1\x82\xf1\x82\xc9\x82\xbf\x82\xcd\x95"[..], b"\xff\xfe\xfd", b"K\xc3", b"\xb0"] {
            for room in ["Cellar", "Küche"] {
                let bytes = [b"{\"name\": \"", name, br#"\"", "t": 4, "room": ""#, room.as_bytes(), b"\"}"].concat();
                let message = parse_message(&bytes).unwrap();
                assert_eq!((&message["t"], &message["room"]), (&json!(4), &json!(room)), "{message}");
            }
        }
    }

    #[test]
    fn a_message_that_could_give_another_number_is_unreadable() {
        for text in
            [r#"{"a": 1,5}"#, r#"{"a": 1,5, "b": 2}"#, r#"{"a": 1"#, r#"{"a": "1"#, "4 5", "ON", "a={}&b={}", ""]
        {
            assert_eq!(parse_message(text.as_bytes()), None, "{text}");
        }
    }
}
