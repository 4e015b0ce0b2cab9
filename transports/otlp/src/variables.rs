//! Reads environment variables as the OpenTelemetry specification requires: an empty variable counts as unset, and an
//! invalid value is logged and ignored. The SDK reads some of them too, but with other rules and without logging.

use std::time::Duration;

use crate::limits::TIMEOUT_MAX;

/// Parses `OTEL_<NAME>`. `parse` returns `None` for an invalid value.
pub(crate) fn variable<T>(name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
    let name = format!("OTEL_{name}");
    let value = std::env::var_os(&name)?;
    let value = Some(value.to_string_lossy().trim().to_owned()).filter(|value| !value.is_empty())?;

    let parsed = parse(&value);
    if parsed.is_none() {
        let may_be_secret = name.ends_with("HEADERS") || name.ends_with("ENDPOINT");
        tracing::warn!(value = (!may_be_secret).then_some(value), "ignoring {name}: invalid or unsupported value");
    }
    parsed
}

/// Parses `OTEL_EXPORTER_OTLP_TRACES_<NAME>`, or else `OTEL_EXPORTER_OTLP_<NAME>`, which applies to all signals.
pub(crate) fn of_exporter<T>(name: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
    variable(&format!("EXPORTER_OTLP_TRACES_{name}"), &parse)
        .or_else(|| variable(&format!("EXPORTER_OTLP_{name}"), &parse))
}

/// Parses a value that needs no further checks.
pub(crate) fn plain<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

/// Returns a case-insensitive parser of an enumeration.
pub(crate) fn one_of(names: &[&'static str]) -> impl Fn(&str) -> Option<&'static str> {
    |text| names.iter().copied().find(|name| name.eq_ignore_ascii_case(text))
}

/// Parses a positive 32-bit size.
pub(crate) fn size(text: &str) -> Option<usize> {
    plain::<u32>(text).filter(|size| *size > 0)?.try_into().ok()
}

/// Parses a timeout in milliseconds, where 0 means no limit.
pub(crate) fn timeout(text: &str) -> Option<Duration> {
    plain(text).map(|ms| if ms == 0 { TIMEOUT_MAX } else { Duration::from_millis(ms).min(TIMEOUT_MAX) })
}

/// Parses `key=value,key=value`. The values remain percent-encoded.
pub(crate) fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let entries =
        text.split_terminator(',').map(|entry| entry.split_once('=').filter(|(key, _)| !key.trim().is_empty()));
    entries.map(|entry| entry.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()))).collect()
}
