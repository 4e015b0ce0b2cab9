//! Values as devices spell them in payloads.

use serde_json::Value;
use twin_core::numbers::WallTime;

/// Epoch times from here on are in milliseconds. As seconds, it would be the year 5138.
const EPOCH_MS_FROM: f64 = 1e11;

/// Parses JSON in which `nan` and `inf` may stand unquoted, as C and Python print them. They become strings.
pub fn parse_json(text: &str) -> Option<Value> {
    serde_json::from_str(text).or_else(|_| serde_json::from_str(&quote_non_finite(text))).ok()
}

fn quote_non_finite(text: &str) -> String {
    let mut quoted = String::new();
    let mut word = String::new();
    let mut is_in_string = false;
    let mut is_escaped = false;
    for c in text.chars().chain([' ']) {
        if !is_in_string && (c.is_ascii_alphabetic() || c == '-' || c == '+') {
            word.push(c);
            continue;
        }
        let quote = if is_non_finite(&word) { "\"" } else { "" };
        quoted.extend([quote, &word, quote]);
        quoted.push(c);
        word.clear();
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
    }
    quoted
}

/// Is the text NaN or an infinity?
pub(crate) fn is_non_finite(text: &str) -> bool {
    ["nan", "inf", "infinity"].iter().any(|word| text.trim_start_matches(['-', '+']).eq_ignore_ascii_case(word))
}

/// Reads an availability; `None`: the value is none.
pub fn is_online(value: &Value) -> Option<bool> {
    match value {
        Value::Bool(is_online) => Some(*is_online),
        Value::String(word) if word.eq_ignore_ascii_case("online") => Some(true),
        Value::String(word) if word.eq_ignore_ascii_case("offline") => Some(false),
        _ => None,
    }
}

/// Reads RFC 3339, or seconds or milliseconds since 1970. A time without a zone is ambiguous, and refused unless it `is_utc`.
pub(crate) fn parse_time(value: &Value, is_utc: bool) -> Result<WallTime, String> {
    let text = value.as_str().unwrap_or_default();
    let epoch = value.as_f64().or_else(|| text.parse().ok()).filter(|epoch| epoch.is_finite());
    let has_zone = text.get("2026-01-01T".len()..).is_some_and(|time| time.contains(['Z', 'z', '+', '-']));
    epoch
        .map(|epoch| WallTime::new(if epoch < EPOCH_MS_FROM { epoch * 1000.0 } else { epoch } as i64))
        .or_else(|| twin_core::time_text::parse_time(text).filter(|_| has_zone))
        .or_else(|| twin_core::time_text::parse_time(&format!("{}Z", text.replacen(' ', "T", 1))).filter(|_| is_utc))
        .ok_or_else(|| format!("the time {value} is ignored: it must be RFC 3339 with a zone, or seconds since 1970, unless the map has `zone`"))
}

/// Reads a decimal number in a text.
pub(crate) fn parse_number(text: &str) -> Option<Value> {
    let text = text.trim();
    text.parse().ok().or_else(|| serde_json::Number::from_f64(text.parse().ok()?)).map(Value::Number)
}
