//! Formats the JSON message that webhook and MQTT sinks send, and builds MQTT topics.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use twin_automation::{Alarm, AlarmChange, ItemContent, Stamp};
use twin_core::time_text::rfc3339;

use crate::client::Delivery;

/// The characters to percent-encode in a topic. Twin ids may contain MQTT's wildcards, and `*`, which is a wildcard in
/// NATS.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub(crate) fn json(delivery: &Delivery) -> String {
    let Delivery { site, sequence, item, .. } = delivery;
    let data = match &item.content {
        ItemContent::Alarm(change, alarm) => alarm_data(*change, alarm).to_string(),
        // Embed the device's payload verbatim.
        ItemContent::Event { name, payload: Some(payload) } => {
            format!(r#"{{"name":{},"payload":{payload}}}"#, json!(name))
        }
        ItemContent::Event { name, payload: None } => {
            json!({"name": name, "payload": null, "payloadCut": true}).to_string()
        }
        ItemContent::Reminder { name, payload, missed } => {
            json!({"name": name, "payload": payload, "missed": missed}).to_string()
        }
        ItemContent::Reading(values) => {
            serde_json::Value::Object(values.iter().map(|(name, value)| (name.clone(), json!(value))).collect())
                .to_string()
        }
        ItemContent::Gap { dropped, total } => json!({"dropped": dropped, "totalDropped": total}).to_string(),
        ItemContent::Test => "{}".to_owned(),
    };

    let id = delivery.id();
    let kind = item.content.type_name();
    let at = rfc3339(item.at);
    let twin = json!(item.twin);
    let sequence = json!((!matches!(item.content, ItemContent::Gap { .. })).then_some(sequence));
    let approximate = if item.is_approximate { r#","approximate":true"# } else { "" };

    let text = match &item.content {
        ItemContent::Gap { dropped, .. } => Some(format!("{dropped} messages about site {site} were dropped")),
        ItemContent::Test if item.text.is_none() => Some("Test message from Twinmesh".to_owned()),
        _ => item.text.clone(),
    };
    let text = text.map_or_default(|text| format!(r#","text":{}"#, json!(text)));

    format!(
        r#"{{"id":"{id}","type":"{kind}","timestamp":"{at}"{approximate},"site":"{site}","deviceId":{twin},"sequence":{sequence}{text},"data":{data}}}"#
    )
}

fn alarm_data(change: AlarmChange, alarm: &Alarm) -> serde_json::Value {
    let stamp = |stamp: &Stamp| json!({"at": rfc3339(stamp.at), "by": stamp.by});
    let mut data = json!({
        "change": change.name(),
        "name": alarm.name,
        "source": alarm.source.name(),
        "number": alarm.number,
        "severity": alarm.severity.name(),
        "state": if alarm.is_open() { "open" } else { "cleared" },
        "openedAt": rfc3339(alarm.opened_at),
        "late": alarm.is_late,
        "count": alarm.count,
        "details": alarm.details,
        "detailsCut": alarm.is_cut,
        "acknowledged": alarm.acknowledged.as_ref().map(stamp),
        "cleared": alarm.cleared.as_ref().map(stamp),
    });

    if !alarm.notes.is_empty() {
        data["notes"] =
            alarm.notes.iter().map(|note| json!({"at": rfc3339(note.at), "by": note.by, "text": note.text})).collect();
    }
    if let Some(ending) = alarm.ending {
        data["ending"] = ending.name().into();
    }
    if alarm.is_approximate {
        data["approximate"] = true.into();
    }

    data
}

/// Fills in a topic template. For a site-level item, `{twin}` becomes `~`, which is not a valid twin id.
pub(crate) fn topic(template: &str, Delivery { site, item, .. }: &Delivery) -> String {
    let twin =
        item.twin.as_ref().map_or("~".to_owned(), |twin| utf8_percent_encode(twin.as_str(), ENCODED).to_string());
    template.replace("{site}", site.as_str()).replace("{type}", item.content.type_name()).replace("{twin}", &twin)
}
