//! The titles and units that templates give to properties, for tables.

use serde_json::Value;
use twin_client::{Alarm, ApiPath};

use crate::client::Client;

/// Fetches the descriptions of a twin's properties, keyed by property name. Returns null if the request fails, since a
/// table is still useful without them.
pub(super) fn of_twin(client: &Client, id: &str) -> Value {
    let read = || client.get(ApiPath::new("twins").segment(id)?.segment("description")?)?.read::<Value>();
    read().map_or_default(|description| description["properties"].clone())
}

/// Formats a value, followed by its unit if the property's description has a unit.
pub(super) fn with_unit(value: impl std::fmt::Display, description: &Value) -> String {
    description["unit"].as_str().map_or_else(|| value.to_string(), |unit| format!("{value} {unit}"))
}

/// Describes an alarm by its title and details, such as `Dairy is too warm: Temperature 9.5 °C`. `None` if the request
/// fails.
pub(super) fn of_alarm(client: &Client, alarm: &Alarm) -> Option<String> {
    let path = ApiPath::new("alarms:describe")
        .query("site", &alarm.site)
        .query_if("twin", alarm.device_id.as_deref())
        .query("name", &alarm.name)
        .query("number", &alarm.number.to_string());
    let described: Value = client.get(path).ok()?.read().ok()?;

    let device = described["deviceTitle"].as_str().or(alarm.device_id.as_deref()).unwrap_or(&alarm.site);
    let title = described["words"]["title"].as_str().map(|title| title.replace("{device}", device));
    let details = details(&alarm.details, &described["properties"]);
    Some(title.into_iter().chain(details).collect::<Vec<_>>().join(": "))
}

/// Formats an alarm's details with titles and units, or as JSON if no template describes any of these properties.
pub(super) fn details(details: &Value, properties: &Value) -> Option<String> {
    let Some(values) = details.as_object().filter(|values| values.keys().any(|name| properties[name].is_object()))
    else {
        return (!details.is_null()).then(|| details.to_string());
    };
    let described = values.iter().map(|(name, value)| {
        format!("{} {}", properties[name]["title"].as_str().unwrap_or(name), with_unit(value, &properties[name]))
    });
    Some(described.collect::<Vec<_>>().join(", "))
}
