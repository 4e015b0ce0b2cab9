//! Azure IoT Hub's topics and message bodies. Versions are reduced to fit 32 bits, because some SDKs parse them as
//! 32-bit integers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mqtt_proto::{QoS, TopicName};
use twin_core::command::DesiredDelta;
use twin_core::ids::TwinId;
use twin_core::json::{JsonText, to_compact};
use twin_core::limits::{CALL_BYTES_MAX, EVENT_BYTES_MAX, NESTING_MAX};
use twin_core::merge::merge_patch;
use twin_core::numbers::{CallNo, Version, WallTime};
use twin_core::op::Op;
use twin_core::payload::Payload;
use twin_core::recovery::short_version;
use twin_core::refusal::Refusal;
use twin_core::time_text::rfc3339;
use twin_core::value::{Members, Number, Value};
use twin_core::view::{TwinView, ViewError};

use crate::packet::MqttWill;
use crate::plain;
use crate::text::{field, url_decoded};

/// The prefix of the topic filters for responses to twin requests. Responses are sent even without a subscription.
pub(crate) const TWIN_ANSWERS: &str = "$iothub/twin/res/";
/// The topic filter for desired changes.
pub(crate) const DESIRED: &str = "$iothub/twin/PATCH/properties/desired/#";
/// The topic filters for method calls: the filter that Azure documents, and the filter that Adafruit's library uses.
pub(crate) const CALLS: [&str; 2] = ["$iothub/methods/POST/#", "$iothub/methods/#"];
/// The event name under which a twin emits telemetry.
pub(crate) const TELEMETRY: &str = "telemetry";

/// Whether this is the device's topic filter for cloud-to-device messages.
pub(crate) fn is_for_messages(filter: &str, device: &TwinId) -> bool {
    let rest = filter.strip_prefix("devices/").and_then(|rest| rest.strip_prefix(device.as_str()));
    rest == Some("/messages/devicebound/#")
}

/// The kinds of messages that a device publishes.
#[derive(Debug, PartialEq)]
pub(crate) enum AzureMessageKind<'a> {
    GetTwin { request: &'a str },
    Report { request: &'a str },
    Answer { status: i32, call: CallNo },
    Telemetry { properties: &'a str },
}

/// Parses a topic. Returns `None` if the device may not publish to that topic.
pub(crate) fn parse_topic<'a>(topic: &'a str, device: &TwinId) -> Option<AzureMessageKind<'a>> {
    let request = |fields| field(fields, "$rid");
    if let Some(fields) = topic.strip_prefix("$iothub/twin/GET/?") {
        return Some(AzureMessageKind::GetTwin { request: request(fields)? });
    }
    if let Some(fields) = topic.strip_prefix("$iothub/twin/PATCH/properties/reported/?") {
        return Some(AzureMessageKind::Report { request: request(fields)? });
    }
    if let Some(rest) = topic.strip_prefix("$iothub/methods/res/") {
        let (status, fields) = rest.split_once("/?")?;
        return Some(AzureMessageKind::Answer {
            status: status.parse().ok()?,
            call: CallNo::new(request(fields)?.parse().ok()?),
        });
    }
    let properties = topic.strip_prefix("devices/")?.strip_prefix(device.as_str())?.strip_prefix("/messages/events")?;
    if !properties.is_empty() && !properties.starts_with('/') {
        return None;
    }
    Some(AzureMessageKind::Telemetry { properties: properties.trim_start_matches(['/', '?']) })
}

/// The topic for the response to a request.
pub(crate) fn answer_topic(status: u16, request: &str) -> String {
    format!("$iothub/twin/res/{status}/?$rid={request}")
}

/// Renders `desired` and `reported` as a device sees them.
pub(crate) fn twin(view: &TwinView) -> Result<Vec<u8>, ViewError> {
    let mut out = b"{\"desired\":".to_vec();
    view.write_plain_desired_json(&mut out)?;
    add_version(&mut out, view.desired_version()?);
    out.extend(b",\"reported\":");
    view.write_plain_reported_json(&mut out)?;
    add_version(&mut out, view.reported_version()?);
    out.push(b'}');
    Ok(out)
}

/// Adds `$version` to the JSON object at the end of `out`.
fn add_version(out: &mut Vec<u8>, version: Version) {
    out.pop();
    let comma = if out.last() == Some(&b'{') { "" } else { "," };
    out.extend(format!("{comma}\"$version\":{}}}", short_version(version.get())).bytes());
}

/// Converts a change of `desired` into a merge patch, preceded by a patch of removals if needed.
///
/// If an object was replaced after the last version that the device received, the first patch removes the old object,
/// because a merge would keep its members. IoT Hub would also have sent two patches, one for each write.
pub(crate) fn desired_patches(delta: DesiredDelta) -> (Option<Vec<u8>>, Vec<u8>) {
    let DesiredDelta { to, ops, renewed, .. } = delta;
    let removals: Vec<Op> = renewed.into_iter().map(|path| Op::Remove { path }).collect();
    // A path in `renewed` was removed and then recreated, which takes two writes. So version `to - 1` is newer than the
    // last version that the device received, and the patch of removals can carry that version.
    let before = Version::new(to.get() - 1);
    ((!removals.is_empty()).then(|| desired_patch(removals, before)), desired_patch(ops, to))
}

fn desired_patch(ops: Vec<Op>, to: Version) -> Vec<u8> {
    let mut patch = Value::empty_object();
    for op in ops {
        match op {
            Op::Remove { path } => *member_at(&mut patch, path.keys()) = Value::Null,
            Op::Set { path, value } => *member_at(&mut patch, path.keys()) = value,
            // Merge, so that the `null`s of earlier removals below this path stay in the patch.
            Op::Replace { path, value } => merge_patch(member_at(&mut patch, path.keys()), value),
        }
    }
    *member_at(&mut patch, &["$version".into()]) = Value::Number(Number::Integer(short_version(to.get()).into()));
    to_compact(&patch).into_bytes()
}

fn member_at<'a>(mut at: &'a mut Value, keys: &[Box<str>]) -> &'a mut Value {
    for key in keys {
        if !matches!(at, Value::Object(_)) {
            *at = Value::empty_object();
        }
        let Value::Object(members) = at else { unreachable!("made an object just above") };
        at = members.entry(key.clone()).or_default();
    }
    at
}

/// Returns the status for a refused request, and an error body in the form that the SDKs expect.
pub(crate) fn refused(refusal: &Refusal, request: &str, now: WallTime) -> (u16, Vec<u8>) {
    let (status, code) = match refusal {
        Refusal::NotFound { .. } => (404, 404_001),
        Refusal::TooLarge { .. } => (413, 413_001),
        Refusal::Busy { .. } | Refusal::KeysUsedUp { .. } => (429, 429_001),
        Refusal::Unavailable { .. } | Refusal::OutcomeUnknown => (503, 503_001),
        _ => (400, 400_004),
    };
    let text = |text: &str| Value::String(text.into());
    let members: Members = [
        ("errorCode".into(), Value::Number(Number::Integer(code))),
        ("message".into(), text(&refusal.to_string())),
        ("trackingId".into(), text(request)),
        ("timestampUtc".into(), text(&rfc3339(now))),
    ]
    .into();
    (status, to_compact(&Value::Object(members)).into_bytes())
}

/// Parses a device's response to a method call, which may be empty, JSON or any text.
pub(crate) fn call_answer(body: &[u8]) -> Result<Payload, Refusal> {
    let text = |_| Payload::Value(String::from_utf8_lossy(body).as_ref().into());
    let payload = match body {
        [] => Payload::Empty,
        _ => JsonText::parse(body, "answer").map_or_else(text, Payload::Text),
    };
    payload.check_within("answer", CALL_BYTES_MAX).map(|()| payload)
}

/// Converts a telemetry message into an event's payload.
///
/// The body is stored as JSON if possible, else as text, else in base64. Properties whose names begin with `$.`, which
/// the SDK adds, go into `system`; all others go into `properties`.
///
/// No message is refused: IoT Hub accepts any bytes in both body and properties, and a device discards a message once
/// it has received the PUBACK.
pub(crate) fn telemetry(body: &[u8], properties: &str) -> Payload {
    let mut own = Members::new();
    let mut system = Members::new();
    for pair in properties.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        // Some SDKs URL-encode properties only if configured to.
        let [name, value] = [name, value].map(|text| url_decoded(text).unwrap_or_else(|| text.to_owned()));
        let value = Value::String(value.into());
        match name.strip_prefix("$.") {
            Some(name) => system.insert(name.into(), value),
            None => own.insert(name.into(), value),
        };
    }
    let own = [("properties", own), ("system", system)].into_iter().filter(|(_, members)| !members.is_empty());
    let own: Vec<_> = own.map(|(name, members)| (name, JsonText::from(&Value::Object(members)))).collect();
    message_event(body, &own)
}

/// Builds an event payload that holds arbitrary bytes as `body` or `bodyBase64`, followed by `members`.
pub(crate) fn message_event(body: &[u8], members: &[(&'static str, JsonText)]) -> Payload {
    let with = |name: &'static str, body| JsonText::object([(name, body)].into_iter().chain(members.iter().cloned()));
    // Reserve one nesting level for the event that wraps the payload for observers. Keep the body as JSON only up to
    // half the size limit, so that it also fits as a string, in which every character may need an escape.
    let is_fit = |whole: &JsonText| whole.levels() < NESTING_MAX && whole.as_str().len() <= EVENT_BYTES_MAX / 2;
    let json = JsonText::parse(body, "message").ok().map(|body| with("body", body)).filter(is_fit);
    Payload::Text(json.unwrap_or_else(|| match std::str::from_utf8(body) {
        Ok(text) => with("body", JsonText::from(&Value::from(text))),
        Err(_) => with("bodyBase64", JsonText::from(&Value::String(STANDARD.encode(body).into()))),
    }))
}

/// Converts a will for Azure's telemetry topic into a will for the plain `telemetry` event, and adds IoT Hub's marker
/// `iothub-MessageType=Will`. Returns `None` for any other topic.
///
/// The conversion lets the will carry a binary body.
pub(crate) fn telemetry_will(will: &MqttWill, device: &TwinId) -> Option<MqttWill> {
    let AzureMessageKind::Telemetry { properties } = parse_topic(&will.topic, device)? else { return None };
    let event = telemetry(&will.payload, &format!("{properties}&iothub-MessageType=Will"));
    let topic = TopicName::try_from(plain::topic(device, &format!("events/{TELEMETRY}")).as_str()).ok()?;
    Some(MqttWill { qos: QoS::Level1, topic, payload: event.to_text().into() })
}

#[cfg(test)]
mod tests {
    use twin_core::json::parse;
    use twin_core::path::Path;

    use super::*;

    fn lamp() -> TwinId {
        TwinId::new("lamp-7").unwrap()
    }

    #[test]
    fn a_device_publishes_to_its_own_topics_only() {
        let lamp = lamp();
        let parse_topic = |topic| parse_topic(topic, &lamp);
        assert_eq!(parse_topic("$iothub/twin/GET/?$rid=a-1"), Some(AzureMessageKind::GetTwin { request: "a-1" }));
        assert_eq!(
            parse_topic("$iothub/twin/PATCH/properties/reported/?$rid=2&x=1"),
            Some(AzureMessageKind::Report { request: "2" })
        );
        let answer = AzureMessageKind::Answer { status: 200, call: CallNo::new(5) };
        assert_eq!(parse_topic("$iothub/methods/res/200/?$rid=5"), Some(answer));
        // The C SDK responds with status -1 when a method is called that the device does not implement.
        let unknown = AzureMessageKind::Answer { status: -1, call: CallNo::new(5) };
        assert_eq!(parse_topic("$iothub/methods/res/-1/?$rid=5"), Some(unknown));
        assert_eq!(
            parse_topic("devices/lamp-7/messages/events/a=1"),
            Some(AzureMessageKind::Telemetry { properties: "a=1" })
        );
        assert_eq!(parse_topic("devices/lamp-7/messages/events"), Some(AzureMessageKind::Telemetry { properties: "" }));
        for foreign in ["devices/lamp-70/messages/events/", "devices/lamp-7/messages/eventsx", "$iothub/twin/GET/", "x"]
        {
            assert_eq!(parse_topic(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn a_removed_property_is_null_in_the_patch() {
        let path = |keys: &[&str]| Path::from_keys(keys.iter().copied());
        let ops = vec![
            Op::Remove { path: path(&["a"]) },
            Op::Set { path: path(&["b", "c"]), value: 1.into() },
            Op::Remove { path: path(&["b", "d"]) },
        ];
        let patch = desired_patch(ops, Version::new(9));
        assert_eq!(String::from_utf8(patch).unwrap(), r#"{"$version":9,"a":null,"b":{"c":1,"d":null}}"#);
        let whole = vec![Op::Replace { path: Path::root(), value: parse(br#"{"x":1}"#, "x").unwrap() }];
        assert_eq!(String::from_utf8(desired_patch(whole, Version::new(2))).unwrap(), r#"{"$version":2,"x":1}"#);
    }

    #[test]
    fn telemetry_becomes_an_event_with_decoded_properties() {
        let payload = |body: &[u8], bag| telemetry(body, bag).to_text();
        let bag = "%24.mid=7&my%20name=caf%C3%A9";
        assert_eq!(
            payload(b"{\"t\":1}", bag),
            r#"{"body":{"t":1},"properties":{"my name":"café"},"system":{"mid":"7"}}"#
        );
        assert_eq!(payload(b"hello", ""), r#"{"body":"hello"}"#);
        assert_eq!(payload(&[0xFF], ""), r#"{"bodyBase64":"/w=="}"#);
        assert_eq!(payload(b"1", "a=%zz&b"), r#"{"body":1,"properties":{"a":"%zz","b":""}}"#);
        for body in [r#"{"zone":1,"area":1.10}"#, r#"{"a":1,"a":2}"#, r#"{"ns":1766366109123456789}"#, r#""x""#] {
            assert_eq!(payload(body.as_bytes(), ""), format!(r#"{{"body":{body}}}"#), "as it was sent");
        }
        let deep = "[".repeat(64) + &"]".repeat(64);
        assert_eq!(payload(deep.as_bytes(), ""), format!(r#"{{"body":"{deep}"}}"#));
    }
}
