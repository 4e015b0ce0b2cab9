//! String templates with placeholders, such as `doors/{name}/set` and `{site}-{/id}`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use twin_core::ids::TwinId;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Placeholder(String),
}

/// A string template with placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Vec<Part>);

impl Template {
    /// Parses a template, and fills in `{site}`.
    pub fn parse(text: &str, site: &str) -> Result<Self, String> {
        let text = text.replace("{site}", site);
        let mut pieces = text.split('{');
        let mut parts = Vec::from_iter(pieces.next().map(|text| Part::Text(text.to_owned())));
        for piece in pieces {
            let (name, rest) = piece
                .split_once('}')
                .filter(|(name, _)| !name.is_empty())
                .ok_or_else(|| format!("{text:?} has an empty or unclosed placeholder"))?;
            parts.extend([Part::Placeholder(name.to_owned()), Part::Text(rest.to_owned())]);
        }
        Ok(Self(parts))
    }

    /// The names of the placeholders.
    pub fn placeholders(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| if let Part::Placeholder(name) = part { Some(name.as_str()) } else { None })
    }

    /// The text before the first placeholder.
    pub fn prefix(&self) -> &str {
        if let Some(Part::Text(text)) = self.0.first() { text } else { "" }
    }

    /// Fills in the placeholders. The error is the name of a placeholder that has no value.
    pub fn render(&self, value_of: impl Fn(&str) -> Option<String>) -> Result<String, &str> {
        let parts = self.0.iter().map(|part| match part {
            Part::Text(text) => Ok(text.clone()),
            Part::Placeholder(name) => value_of(name).ok_or(name.as_str()),
        });
        parts.collect()
    }

    /// Fills in the placeholders of a twin id. In the values, a space becomes `_`. All other characters except ASCII
    /// letters, digits and `-_.:` are percent-encoded rather than dropped, so that names which differ in those
    /// characters stay distinct.
    pub fn twin_id(&self, value_of: impl Fn(&str) -> Option<String>) -> Result<TwinId, String> {
        const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');
        let encoded = |text: String| utf8_percent_encode(&text.replace(' ', "_"), ENCODED).to_string();
        let id = self.render(|name| value_of(name).filter(|text| !text.is_empty()).map(encoded));
        let id = id.map_err(|name| format!("the message has no value for {{{name}}}"))?;
        TwinId::new(&id).map_err(|error| error.to_string())
    }
}

/// Converts a payload's string or number to the text that fills a placeholder.
pub fn id_part(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}
