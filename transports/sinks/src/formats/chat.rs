//! Formats an item as a line of text, wrapped in the JSON body that the incoming webhooks of Slack and Mattermost
//! accept.

use serde_json::json;
use twin_automation::{Alarm, AlarmChange, Ending, ItemContent};
use twin_core::json::to_compact;
use twin_core::time_text::rfc3339;
use twin_core::value::Value;

use crate::client::Delivery;
use crate::limits::CHAT_DETAILS_CHARS_MAX;

pub(crate) fn chat(Delivery { site, item, .. }: &Delivery) -> String {
    let site = literal(site.as_str());
    let place =
        item.twin.as_ref().map_or(format!("site {site}"), |twin| format!("{} in {site}", literal(twin.as_str())));
    let text = match &item.content {
        ItemContent::Alarm(change, alarm) => alarm_line(*change, alarm, &place),
        ItemContent::Event { name, payload } => {
            format!("Event {} from {place}{}", literal(name), details(payload.as_deref()))
        }
        ItemContent::Reminder { name, payload, .. } => {
            format!("Reminder {} for {place}{}", literal(name), value_details(payload))
        }
        ItemContent::Reading(_) => format!("Reading from {place}"),
        ItemContent::Gap { dropped, .. } => format!("{dropped} messages about {place} were dropped"),
        ItemContent::Test => item.text.as_deref().map_or_else(|| "Test message from Twinmesh".to_owned(), literal),
    };
    // Include the item's time, since the message may have been queued for hours.
    let about = if item.is_approximate { "about " } else { "" };
    json!({ "text": format!("{text} ({about}{})", rfc3339(item.at)) }).to_string()
}

fn alarm_line(change: AlarmChange, alarm: &Alarm, place: &str) -> String {
    let name = literal(&alarm.name);
    let severity = alarm.severity.name().to_uppercase();
    let details = value_details(&alarm.details);
    let by = |stamp: Option<&twin_automation::Stamp>| {
        stamp.and_then(|stamp| stamp.by.as_deref()).map_or_default(|by| format!(" by {}", literal(by)))
    };
    let note = alarm.notes.last().map_or_default(|note| format!(": {}", literal(&note.text)));
    match change {
        AlarmChange::Opened => format!("{severity} alarm {name} on {place}{details}"),
        AlarmChange::Repeated => format!("{severity} alarm {name} on {place}, raised {} times{details}", alarm.count),
        AlarmChange::Acknowledged => {
            format!("Alarm {name} on {place} acknowledged{}{note}", by(alarm.acknowledged.as_ref()))
        }
        AlarmChange::Cleared => match Ending::caution(alarm.ending) {
            None => format!("Alarm {name} on {place} cleared{note}"),
            Some(caution) => format!("Alarm {name} on {place} ended{}{note}. {caution}", by(alarm.cleared.as_ref())),
        },
        AlarmChange::Notice => format!("Notice {name} from {place}{details}"),
    }
}

fn value_details(value: &Value) -> String {
    details(Some(&to_compact(value)))
}

fn details(json: Option<&str>) -> String {
    let Some(json) = json.filter(|json| !matches!(*json, "null" | "{}")) else { return String::new() };
    let mut shown: String = json.chars().take(CHAT_DETAILS_CHARS_MAX).collect();
    if shown.len() < json.len() {
        shown.push('…');
    }
    format!(": {}", literal(&shown))
}

/// Wraps text in a code span, so that it cannot add formatting, links, mentions or line breaks.
fn literal(text: &str) -> String {
    let mut span = String::from('`');
    for character in text.chars() {
        match character {
            '&' => span.push_str("&amp;"),
            '<' => span.push_str("&lt;"),
            '>' => span.push_str("&gt;"),
            '`' => span.push('\''),
            // A word joiner keeps `@channel` from being a mention.
            '@' => span.push_str("@\u{2060}"),
            '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => span.push(char::REPLACEMENT_CHARACTER),
            control if control.is_control() => span.push(char::REPLACEMENT_CHARACTER),
            other => span.push(other),
        }
    }
    span + "`"
}
