//! A template's `messages`: the map that turns a device's messages into reported values.

use twin_core::ids::{DefinitionName, TwinId};
use twin_core::refusal::Refusal;
use twin_mapping::{NetworkServer, Object, Template, ValueMap, id_part};

use super::{DefinitionKind, StoredDefinition};
use crate::body::Body;

/// The parsed `messages` of a template.
#[derive(Clone, Debug)]
pub struct MessageMap {
    /// The template's name.
    pub template: DefinitionName,
    /// Extracts reported values from a message.
    pub values: ValueMap,
    /// The pattern that yields the twin id of a message received over HTTP.
    twin: Option<Template>,
}

impl MessageMap {
    pub(super) fn parse(template: &DefinitionName, outer: &Body<'_>) -> Result<Option<Self>, Refusal> {
        let Some(value) = outer.get("messages") else { return Ok(None) };
        let known = [&ValueMap::MEMBERS[..], &["preset", "twin"]].concat();
        let body = Body::new(value, outer.path("messages"), "messages", &known)?;
        let invalid = |why: String| outer.invalid("messages", format!("messages: {why}"));
        let Ok(serde_json::Value::Object(mut members)) = serde_json::to_value(value) else {
            return Err(invalid("it is not JSON".to_owned()));
        };
        let server = preset(&members).map_err(|why| body.invalid("preset", why))?;
        if let Some(server) = server {
            server.fill(&mut members);
        }
        let values = ValueMap::take(&mut members).map_err(invalid)?;
        if values.reported.is_empty() || values.reported.contains_key("{property}") {
            return Err(body.invalid("reported", "reported must give a JSON pointer for each property, or for *"));
        }
        values.check_named(|name| values.reports(name)).map_err(invalid)?;
        let twin = body.text("twin")?.or(server.map(|server| server.twin));
        let twin = twin.map(twin_pattern).transpose().map_err(|why| body.invalid("twin", format!("twin: {why}")))?;
        Ok(Some(Self { template: template.clone(), values, twin }))
    }

    /// Returns true if the map has a `twin` pattern, which is needed to route messages received over HTTP to twins.
    pub const fn names_twins(&self) -> bool {
        self.twin.is_some()
    }

    /// The twin id of a message received over HTTP. Each JSON pointer is looked up in the message, and then in the
    /// whole request body.
    pub fn twin_of(&self, message: &serde_json::Value, whole: &serde_json::Value) -> Result<TwinId, String> {
        let pattern = self.twin.as_ref().ok_or("the template's messages have no `twin`")?;
        let whole = whole.as_array().filter(|list| list.len() == 1).map_or(whole, |list| &list[0]);
        pattern.twin_id(|pointer| id_part(message.pointer(pointer).or_else(|| whole.pointer(pointer))?))
    }
}

fn preset(members: &Object) -> Result<Option<NetworkServer>, String> {
    let unknown = || format!("preset must be {}", NetworkServer::ALL.map(|server| server.preset).join(" or "));
    members.get("preset").map(|name| NetworkServer::named(name).ok_or_else(unknown)).transpose()
}

/// Parses the `twin` pattern. One URL serves all sites, so `{site}` is not available.
fn twin_pattern(text: &str) -> Result<Template, String> {
    let pattern = Template::parse(text, "{site}")?;
    if let Some(name) = pattern.placeholders().find(|name| !name.starts_with('/')) {
        return Err(format!("{{{name}}} is no JSON pointer into the message, such as {{/sensorID}}"));
    }
    pattern.twin_id(|_| Some("x".to_owned()))?;
    Ok(pattern)
}

impl StoredDefinition {
    /// Returns true if this is a template with `messages`.
    pub fn has_messages(&self) -> bool {
        self.kind == DefinitionKind::Template
            && self.body.as_object().is_some_and(|members| members.contains_key("messages"))
    }
}
