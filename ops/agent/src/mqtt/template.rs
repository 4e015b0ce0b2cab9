//! Texts with placeholders, such as `doors/{name}/state` and `{site}-{/id}`.

use crate::twins::Placeholders;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Placeholder(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template(Vec<Part>);

impl Template {
    /// Parses a text, and fills in `{site}`.
    pub(super) fn parse(text: &str, site: &str) -> Result<Self, String> {
        let (text, mut parts) = (text.replace("{site}", site), Vec::new());
        let mut pieces = text.split('{');
        parts.extend(pieces.next().map(|text| Part::Text(text.to_owned())));
        for piece in pieces {
            let (name, rest) = piece
                .split_once('}')
                .filter(|(name, _)| !name.is_empty())
                .ok_or_else(|| format!("{text:?} has an empty or unclosed placeholder"))?;
            parts.extend([Part::Placeholder(name.to_owned()), Part::Text(rest.to_owned())]);
        }
        Ok(Self(parts))
    }

    pub(super) fn placeholders(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| if let Part::Placeholder(name) = part { Some(name.as_str()) } else { None })
    }

    /// The text before the first placeholder.
    pub(super) fn prefix(&self) -> &str {
        if let Some(Part::Text(text)) = self.0.first() { text } else { "" }
    }

    /// Fills in the placeholders. The error is the name of one that has no value.
    pub(super) fn render(&self, value_of: impl Fn(&str) -> Option<String>) -> Result<String, &str> {
        let parts = self.0.iter().map(|part| match part {
            Part::Text(text) => Ok(text.clone()),
            Part::Placeholder(name) => value_of(name).ok_or(name.as_str()),
        });
        parts.collect()
    }
}

/// A topic in which whole levels may be placeholders.
#[derive(Clone, Debug)]
pub(super) struct TopicPattern(Vec<Part>);

impl TopicPattern {
    pub(super) fn parse(text: &str, site: &str) -> Result<Self, String> {
        let level = |level: &str| match level.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
            Some(name) if !name.is_empty() && !name.contains(['{', '}']) => Ok(Part::Placeholder(name.to_owned())),
            _ if text.is_empty() || level.contains(['{', '}', '+', '#', '\0']) => {
                Err(format!("topic {text:?}: write a placeholder such as {{name}} for a whole level, and no wildcards"))
            }
            _ => Ok(Part::Text(level.to_owned())),
        };
        text.replace("{site}", site).split('/').map(level).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn has(&self, placeholder: &str) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Placeholder(name) if name == placeholder))
    }

    /// The filter to subscribe to.
    pub(super) fn filter(&self) -> String {
        self.0.iter().map(|part| if let Part::Text(text) = part { text } else { "+" }).collect::<Vec<_>>().join("/")
    }

    pub(super) fn matches(&self, topic: &str) -> Option<Placeholders> {
        let (mut levels, mut found) = (topic.split('/'), Placeholders::new());
        for part in &self.0 {
            match (part, levels.next()?) {
                (Part::Text(text), level) if text == level => {}
                (Part::Text(_), _) => return None,
                (Part::Placeholder(name), level) => drop(found.insert(name.clone(), level.to_owned())),
            }
        }
        levels.next().is_none().then_some(found)
    }
}
