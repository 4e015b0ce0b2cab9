//! The plain dialect: Twinmesh's own topics below `twins/{id}/`, for any MQTT client.
//!
//! A device publishes to `reported`, `events/{name}`, `alarms/{name}`, `rejected` and `answers/{call}`, and subscribes
//! to `desired`, `methods/#` and `refused`.

use twin_core::alarm::{Alarm, Severity};
use twin_core::ids::TwinId;
use twin_core::json::to_compact;
use twin_core::numbers::CallNo;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};

/// The kinds of messages that a device publishes.
#[derive(Debug, PartialEq)]
pub(crate) enum PlainMessageKind<'a> {
    /// A merge patch of `reported`.
    Report,
    Event(&'a str),
    Alarm(&'a str),
    /// The rejection of a desired value.
    Rejection,
    /// The answer to a method call.
    Answer {
        call: CallNo,
        status: i32,
    },
}

impl PlainMessageKind<'_> {
    pub(crate) const fn can_be_will(&self) -> bool {
        matches!(self, Self::Report | Self::Event(_) | Self::Alarm(_))
    }
}

/// A device's rejection of a desired property.
#[derive(Debug, PartialEq)]
pub(crate) struct Rejection {
    pub(crate) path: Path,
    /// The rejected value. `None` means the value that was last sent to the device.
    pub(crate) value: Option<Value>,
    pub(crate) reason: String,
}

/// Reads a rejection: an object with `path`, and optionally `value` and `reason`.
pub(crate) fn rejection(message: Value) -> Result<Rejection, Refusal> {
    let invalid = || Refusal::Invalid {
        message:
            r#"a rejection looks like {"path": "/price", "value": -1, "reason": "negative"}; only path is required"#
                .to_owned(),
    };
    let Value::Object(mut members) = message else { return Err(invalid()) };
    let path = members.remove("path").and_then(|path| Path::from_pointer(path.as_str()?).ok()).ok_or_else(invalid)?;
    let reason = members
        .remove("reason")
        .map_or(Some(String::new()), |reason| reason.as_str().map(str::to_owned))
        .ok_or_else(invalid)?;
    let value = members.remove("value");
    if members.is_empty() { Ok(Rejection { path, value, reason }) } else { Err(invalid()) }
}

/// The part of a topic after `twins/{id}/`, if the id is this device's.
pub(crate) fn own<'a>(topic: &'a str, device: &TwinId) -> Option<&'a str> {
    topic.strip_prefix("twins/")?.strip_prefix(device.as_str())?.strip_prefix('/')
}

/// Parses a topic. Returns `None` if the device may not publish to that topic.
pub(crate) fn parse_topic<'a>(topic: &'a str, device: &TwinId) -> Option<PlainMessageKind<'a>> {
    let (what, name) = match own(topic, device)? {
        "reported" => return Some(PlainMessageKind::Report),
        "rejected" => return Some(PlainMessageKind::Rejection),
        other => other.split_once('/').filter(|(_, name)| !name.is_empty())?,
    };
    match what {
        "events" => Some(PlainMessageKind::Event(name)),
        "alarms" => Some(PlainMessageKind::Alarm(name)),
        "answers" => {
            let (call, status) = name.split_once('/').unwrap_or((name, "200"));
            Some(PlainMessageKind::Answer { call: CallNo::new(call.parse().ok()?), status: status.parse().ok()? })
        }
        _ => None,
    }
}

/// Parses an alarm: an object with the optional members `severity` and `payload`. The node sets the alarm's time, as a
/// gateway does for its devices.
pub(crate) fn alarm(name: &str, message: Value, now: WallTime) -> Result<Alarm, Refusal> {
    let invalid = |why: &str| Err(Refusal::Invalid { message: format!("alarm {name:?}: {why}") });
    let Value::Object(mut members) = message else { return invalid("must be an object with severity and payload") };
    let severity = match members.remove("severity") {
        None => Some(Severity::default()),
        Some(given) => Severity::ALL.into_iter().find(|severity| given.as_str() == Some(severity.name())),
    };
    let Some(severity) = severity else { return invalid("severity must be info, warning, major or critical") };
    let payload = members.remove("payload").unwrap_or_default();
    if !members.is_empty() {
        return invalid("an alarm may have only the JSON members `severity` and `payload`");
    }
    Ok(Alarm { name: name.to_owned(), severity, raised_at: now, payload })
}

/// Builds a device's full topic from the subtopic `what`.
pub(crate) fn topic(device: &TwinId, what: &str) -> String {
    format!("twins/{device}/{what}")
}

/// The payload for `twins/{id}/refused`.
pub(crate) fn refused(refusal: &Refusal, topic: &str) -> Vec<u8> {
    let text = |text: &str| Value::String(text.into());
    let members: Members = [
        ("code".into(), text(refusal.code())),
        ("message".into(), text(&refusal.to_string())),
        ("topic".into(), text(topic)),
    ]
    .into();
    to_compact(&Value::Object(members)).into_bytes()
}

#[cfg(test)]
mod tests {
    use twin_core::json::parse;

    use super::*;

    #[test]
    fn a_device_publishes_to_its_own_topics_only() {
        let lamp = TwinId::new("lamp-7").unwrap();
        assert_eq!(parse_topic("twins/lamp-7/reported", &lamp), Some(PlainMessageKind::Report));
        assert_eq!(parse_topic("twins/lamp-7/events/a/b", &lamp), Some(PlainMessageKind::Event("a/b")));
        assert_eq!(parse_topic("twins/lamp-7/alarms/door", &lamp), Some(PlainMessageKind::Alarm("door")));
        for foreign in
            ["twins/lamp-70/reported", "twins/lamp-7/events/", "twins/lamp-7/desired", "twins/lamp-7/x/y", "reported"]
        {
            assert_eq!(parse_topic(foreign, &lamp), None, "{foreign}");
        }
    }

    #[test]
    fn alarm_has_optional_severity_and_payload_and_no_other_members() {
        let read = |text: &str| alarm("door", parse(text.as_bytes(), "x").unwrap(), WallTime::new(7));
        let raised =
            |severity, payload| Ok(Alarm { name: "door".into(), severity, raised_at: WallTime::new(7), payload });
        assert_eq!(read(r#"{"severity":"critical","payload":60}"#), raised(Severity::Critical, 60.into()));
        assert_eq!(read("{}"), raised(Severity::Warning, Value::Null));
        for bad in ["3", r#"{"severity":"bad"}"#, r#"{"severity":null}"#, r#"{"name":"x"}"#] {
            assert!(matches!(read(bad), Err(Refusal::Invalid { .. })), "{bad}");
        }
    }
}
