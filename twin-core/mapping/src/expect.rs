//! A map's `expect` setting: the timeouts for a device's messages, and for each of its numeric values.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::limits::{EXPECT_DEFAULT, EXPECT_HOURS_MAX};
use crate::patterns::Patterns;
use crate::validity::by_property;

/// A timeout: the maximum time allowed without a message or value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Within {
    ms: u64,
    text: String,
}

impl Within {
    fn parse(value: Value) -> Result<Self, String> {
        let text = if let Value::String(text) = value { text } else { value.to_string() };
        let ms = match text.as_str() {
            "none" => u64::MAX,
            text => duration_up_to(text, EXPECT_HOURS_MAX)
                .map_err(|error| format!("expect: {error}, or \"none\""))?
                .as_millis() as u64,
        };
        Ok(Self { ms, text })
    }

    /// The timeout in milliseconds, or `None` if it is disabled.
    pub fn ms(&self) -> Option<u64> {
        (self.ms != u64::MAX).then_some(self.ms)
    }

    /// The timeout as the user wrote it.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The offline reason for a device that still sends messages, but whose timestamps do not advance.
    pub fn stale_reason(&self) -> String {
        format!("the device's messages had no newer time within {}: check its clock", self.text)
    }

    /// The offline reason for a device that has sent no message within this timeout.
    pub fn offline_reason(&self) -> String {
        format!("no message from the device within {}", self.text)
    }
}

impl Default for Within {
    fn default() -> Self {
        Self::parse(EXPECT_DEFAULT.into()).unwrap_or_else(|error| unreachable!("the default is a duration: {error}"))
    }
}

/// The timeouts by property pattern. Empty by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation(Vec<(Patterns, Within)>);

impl Expectation {
    /// Parses either a single timeout for all properties, or an object that maps property patterns to timeouts.
    pub fn parse(value: Option<Value>) -> Result<Self, String> {
        by_property(value, Within::parse).map(Self)
    }

    /// The timeout for the device as a whole, or `None` if no timeout is configured, so that the default applies.
    ///
    /// Uses the shortest of all timeouts, including the default unless there is a `*` pattern. Thus no value needs its
    /// own timer: if nothing arrives, the device goes offline no later than its first value would expire.
    pub fn of_device(&self) -> Option<Within> {
        let shortest = self.0.iter().map(|(_, within)| within).min()?.clone();
        let covers_all = self.0.iter().any(|(patterns, _)| patterns.0 == ["*"]);
        Some(if covers_all { shortest } else { shortest.min(Within::default()) })
    }

    /// The timeout of the longest pattern that matches the property with these keys, or `None` if the default applies.
    pub fn of(&self, keys: &[Box<str>]) -> Option<&Within> {
        let matching = self.0.iter().filter(|(patterns, _)| patterns.matches_text(&keys.join("/")));
        matching.max_by_key(|(patterns, _)| patterns.0.concat().replace('*', "").len()).map(|(_, within)| within)
    }

    pub(crate) fn properties(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|(patterns, _)| &patterns.0).map(String::as_str)
    }
}

/// Parses a duration such as `500ms`, `5s`, `1m`, `2h` or `PT5M`.
pub fn duration_up_to(text: &str, hours_max: u64) -> Result<Duration, String> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit_ms = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000)].into_iter().find(|(name, _)| *name == unit);
    let ms = number.parse::<u32>().ok().zip(unit_ms).map(|(number, (_, unit_ms))| u64::from(number) * unit_ms);
    ms.or_else(|| twin_core::duration_text::parse(text))
        .filter(|ms| (1..=hours_max * 3_600_000).contains(ms))
        .map(Duration::from_millis)
        .ok_or_else(|| format!("{text:?} is not a duration from 1ms to {hours_max}h"))
}
