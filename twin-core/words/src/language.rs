//! Looks up translations, and fills in their placeholders.

use std::sync::LazyLock;

use serde_json::Value;

const SOURCES: [(&str, &str); 4] = [
    ("en", include_str!("../catalogues/en.json")),
    ("de", include_str!("../catalogues/de.json")),
    ("es", include_str!("../catalogues/es.json")),
    ("zh", include_str!("../catalogues/zh.json")),
];

static CATALOGUES: LazyLock<[Value; 4]> = LazyLock::new(|| {
    SOURCES.map(|(code, json)| {
        serde_json::from_str(json).unwrap_or_else(|error| unreachable!("catalogue {code}: {error}"))
    })
});

/// A language that has a translation catalogue. The default is English.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Language(usize);

impl Language {
    /// All languages, English first.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..SOURCES.len()).map(Self)
    }

    /// The language of a locale such as `de` or `de-AT`, or `None` if that language has no catalogue.
    pub fn of(locale: &str) -> Option<Self> {
        let code = locale.split(['-', '_']).next()?;
        Self::all().find(|language| language.code().eq_ignore_ascii_case(code))
    }

    /// The language's ISO 639-1 code.
    pub const fn code(self) -> &'static str {
        SOURCES[self.0].0
    }

    /// The catalogue as JSON.
    pub const fn catalogue(self) -> &'static str {
        SOURCES[self.0].1
    }

    /// Returns the catalogue entry with this id.
    pub fn get(self, id: &str) -> Option<&'static str> {
        CATALOGUES[self.0][id].as_str()
    }

    /// Translates a sentence, and fills its placeholders from `values`. The value named `count` selects the plural
    /// form. Placeholders inside the values are not expanded.
    pub fn say(self, english: &str, values: &[(&str, &str)]) -> String {
        let entry = &CATALOGUES[self.0][english];
        let singular = entry["one"].as_str().filter(|_| values.contains(&("count", "1")));
        let mut rest = entry.as_str().or(singular).or(entry["other"].as_str()).unwrap_or(english);
        let mut text = String::new();
        while let Some((before, after)) = rest.split_once('{')
            && let Some((name, after)) = after.split_once('}')
        {
            text.push_str(before);
            text.extend(values.iter().find(|(own, _)| *own == name).map(|(_, value)| *value));
            rest = after;
        }
        text + rest
    }

    /// Formats a number without thousands separators. If `decimals` is `None`, uses up to six decimals.
    pub fn number(self, number: f64, decimals: Option<u8>) -> String {
        let digits = decimals.unwrap_or(6);
        // Round half away from zero, as browsers do. Adding zero removes the sign of -0.
        let scale = 10_f64.powi(digits.into());
        let text = format!("{:.*}", usize::from(digits), (number * scale).round() / scale + 0.0);
        let text = if decimals.is_some() { &text } else { text.trim_end_matches('0').trim_end_matches('.') };
        text.replace('.', self.decimal_mark())
    }

    /// The language's decimal separator.
    pub fn decimal_mark(self) -> &'static str {
        self.get("format.decimal").unwrap_or(".")
    }

    /// The `strftime` pattern for a date and time.
    pub fn time_pattern(self) -> &'static str {
        self.get("format.time").unwrap_or("%F %R")
    }
}
