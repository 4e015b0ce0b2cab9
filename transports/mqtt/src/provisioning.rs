//! Azure's Device Provisioning Service (DPS), which assigns a device to a hub.
//!
//! A device that authenticates is already registered, so it is always assigned to this cluster and nothing is stored.
//! Firmware still expects DPS's two steps: a registration gets 202, and a poll gets the assignment.
//!
//! A provisioning connection does not attach the twin. It replaces the device's previous provisioning connection, but
//! not its hub connection.

use mqtt_proto::{QoS, QosPid};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until};
use twin_core::ids::TwinId;
use twin_core::json::{parse, to_compact};
use twin_core::value::Value;

use crate::ended::DisconnectReason;
use crate::limits::{FILTERS_MAX, PROVISIONING_TIMEOUT};
use crate::link::DeviceMailbox;
use crate::packet::{ClientPacket, PublishPacket, SessionState};
use crate::text::field;
use crate::wire::PacketStream;

const RESPONSES: &str = "$dps/registrations/res/";
const REGISTER: &str = "$dps/registrations/PUT/iotdps-register";
const POLL: &str = "$dps/registrations/GET/iotdps-get-operationstatus";
/// The operation id used in every response. It has the format and length of DPS's ids, because some firmware extracts
/// it by position.
const OPERATION_ID: &str = "4.0000000000000000.00000000-0000-0000-0000-000000000000";

/// Extracts the registration id from a DPS user name, `{scope}/registrations/{id}/api-version=...`. Any scope is
/// accepted, and the version may be missing.
pub(crate) fn registration_id(user: &str) -> Option<&str> {
    let is_version = |text: &str| text.starts_with('?') || text.starts_with("api-version=");
    let rest = user.split_once('/')?.1.strip_prefix("registrations/")?;
    let (id, version) = rest.split_once('/').unwrap_or((rest, ""));
    // A user name without an id is not for DPS: it is the hub user name of a device named `registrations`.
    (is_version(version) || version.is_empty() && !id.is_empty() && !is_version(id)).then_some(id)
}

/// Serves an authenticated device until it disconnects, closing the connection is requested through `link`, or
/// [`PROVISIONING_TIMEOUT`] has passed. `hub` is the host name to which the device is assigned, and `audit` records a
/// refused request.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut PacketStream<S>,
    link: &DeviceMailbox,
    device: &TwinId,
    hub: &str,
    audit: impl Fn(&str),
) -> DisconnectReason {
    let until = Instant::now() + PROVISIONING_TIMEOUT;
    let ended = tokio::select! {
        () = sleep_until(until) => DisconnectReason::Closed("the time for provisioning is over".to_owned()),
        why = link.ended() => DisconnectReason::Closed(why),
        Err(ended) = run(wire, device, hub, &audit) => ended,
    };
    if matches!(ended, DisconnectReason::Forbidden(_) | DisconnectReason::QoS2) {
        audit(&ended.to_string());
    }
    wire.end(&ended).await;
    ended
}

async fn run<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut PacketStream<S>,
    device: &TwinId,
    hub: &str,
    audit: &impl Fn(&str),
) -> Result<!, DisconnectReason> {
    wire.accept_connect(SessionState { is_resumed: false, kept_seconds: 0 }, device.as_str()).await?;
    loop {
        match wire.take()? {
            Some(packet) => handle(wire, packet, device, hub, audit).await?,
            None => wire.fill().await?,
        }
    }
}

async fn handle<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut PacketStream<S>,
    packet: ClientPacket,
    device: &TwinId,
    hub: &str,
    audit: &impl Fn(&str),
) -> Result<(), DisconnectReason> {
    match packet {
        ClientPacket::Publish(PublishPacket { qos_pid, .. }) if qos_pid.qos() == QoS::Level2 => {
            Err(DisconnectReason::QoS2)
        }
        ClientPacket::Publish(PublishPacket { qos_pid, topic, payload }) => {
            let Some(ProvisioningRequest { is_poll, id }) = parse_topic(&topic) else {
                return Err(DisconnectReason::Forbidden(format!("{:?} is not a provisioning topic", &*topic)));
            };

            let checked = match payload {
                Ok(payload) if !is_poll => check_registration(&payload, device),
                Ok(_) => Ok(()),
                Err(refusal) => Err(refusal.to_string()),
            };

            let (status, retry, body) = match checked {
                Ok(()) if is_poll => (200, "", assignment(device, hub)),
                // Some firmware takes all text after `retry-after=` as the number, so that field comes last.
                Ok(()) => (
                    202,
                    "&retry-after=1",
                    object([("operationId", OPERATION_ID.into()), ("status", "assigning".into())]),
                ),
                Err(message) => {
                    audit(&format!("provisioning refused: {message}"));
                    (400, "", object([("errorCode", 400_004.into()), ("message", message.as_str().into())]))
                }
            };

            // The SDK for C# needs the PUBACK before the response.
            if let Some(packet) = qos_pid.pid() {
                wire.puback(packet, None).await?;
            }
            let topic = format!("{RESPONSES}{status}/?$rid={id}{retry}");
            wire.publish(QosPid::Level0, &topic, to_compact(&body).into_bytes()).await.map(drop)
        }
        ClientPacket::Subscribe { packet, filters } if filters.len() <= FILTERS_MAX => {
            let granted =
                filters.iter().map(|wanted| wanted.filter.starts_with(RESPONSES).then(|| wanted.qos.min(QoS::Level1)));
            wire.suback(packet, &granted.collect::<Vec<_>>()).await
        }
        ClientPacket::Unsubscribe { packet, filters } => wire.unsuback(packet, filters.len()).await,
        // The SDK for C# acknowledges the response even at QoS 0.
        ClientPacket::Puback(_) => Ok(()),
        ClientPacket::Pingreq => wire.pingresp().await,
        ClientPacket::Disconnect | ClientPacket::DisconnectWithWill => Err(DisconnectReason::Left),
        ClientPacket::Connect(_) | ClientPacket::Subscribe { .. } => {
            Err(DisconnectReason::Forbidden("unexpected packet during provisioning".to_owned()))
        }
    }
}

/// A registration, or a poll for its result.
#[derive(Debug, PartialEq, Eq)]
struct ProvisioningRequest<'a> {
    is_poll: bool,
    /// The request id (`$rid`), which the response echoes.
    id: &'a str,
}

/// Parses a request's topic. A missing `$rid` is treated as empty, as Azure does, because Microchip's firmware
/// misspells it as `rid`.
fn parse_topic(topic: &str) -> Option<ProvisioningRequest<'_>> {
    let (path, fields) = topic.split_once('?').unwrap_or((topic, ""));
    let path = path.trim_end_matches('/');
    let id = field(fields, "$rid").unwrap_or_default();
    [REGISTER, POLL].contains(&path).then_some(ProvisioningRequest { is_poll: path == POLL, id })
}

/// Rewrites unquoted member names and single-quoted strings as JSON. Nordic's firmware sends `{registrationId:"id"}`.
fn with_json_quotes(text: &str) -> String {
    let mut json = String::with_capacity(text.len());
    let mut quote = None;
    let mut is_escaped = false;
    for character in text.chars() {
        let is_delimiter = !is_escaped && quote.map_or(matches!(character, '"' | '\''), |open| open == character);
        is_escaped = !is_escaped && character == '\\';
        if is_delimiter {
            quote = quote.xor(Some(character));
        } else if quote.is_none() && character == ':' && !json.ends_with('"') {
            let name = json.trim_end_matches(|letter: char| letter.is_ascii_alphanumeric() || letter == '_').len();
            json.insert(name, '"');
            json.push('"');
        } else if quote.is_none() && character.is_ascii_whitespace() {
            continue;
        }
        json.push(if is_delimiter { '"' } else { character });
    }
    json
}

/// Checks the body of a registration. Its `payload` is for custom allocation, and is ignored.
fn check_registration(body: &[u8], device: &TwinId) -> Result<(), String> {
    // Cut at the first NUL: firmware written in C may send the string's terminator, or its whole buffer.
    let body = with_json_quotes(String::from_utf8_lossy(body).split('\0').next().unwrap_or_default());
    if body.is_empty() {
        return Ok(());
    }

    let body = parse(body.as_bytes(), "the registration").map_err(|error| error.to_string())?;
    let members = body.as_object().ok_or("the registration must be a JSON object")?;
    let given = |name: &str| members.get(name).filter(|value| **value != Value::Null);
    if given("tpm").is_some() {
        return Err("TPM attestation is not supported: use a key or a certificate".to_owned());
    }
    if given("csr").is_some() {
        return Err("issuing certificates is not supported: register the device's certificate, or its CA".to_owned());
    }
    let is_own = |id: &str| id.is_empty() || id.eq_ignore_ascii_case(device.as_str());
    if given("registrationId").is_some_and(|id| !id.as_str().is_some_and(is_own)) {
        return Err("registrationId differs from the id that the device has authenticated with".to_owned());
    }
    Ok(())
}

/// The response to a poll. The Python SDK needs `substatus`, and the embedded C SDK needs `operationId`.
fn assignment(device: &TwinId, hub: &str) -> Value {
    let state = object([
        ("registrationId", device.as_str().into()),
        ("deviceId", device.as_str().into()),
        ("assignedHub", hub.into()),
        ("status", "assigned".into()),
        ("substatus", "initialAssignment".into()),
    ]);
    object([("operationId", OPERATION_ID.into()), ("status", "assigned".into()), ("registrationState", state)])
}

fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    Value::Object(members.into_iter().map(|(name, value)| (name.into(), value)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provisioning_user_name_differs_from_a_hub_user_name() {
        assert_eq!(
            registration_id("0ne0000/registrations/lamp-7/api-version=2019-03-31&ClientVersion=x"),
            Some("lamp-7")
        );
        assert_eq!(registration_id("0ne0000/registrations/lamp-7/?api-version=2019-03-31"), Some("lamp-7"));
        for without_version in ["0ne0000/registrations/lamp-7", "0ne0000/registrations/lamp-7/"] {
            assert_eq!(registration_id(without_version), Some("lamp-7"));
        }
        for of_hub in ["hub/registrations/?api-version=1", "hub/registrations/api-version=1", "hub/registrations/"] {
            assert_eq!(registration_id(of_hub), None, "a device may have that name");
        }
    }

    #[test]
    fn a_request_needs_no_request_id() {
        for (fields, id) in [("/?$rid=7", "7"), ("?$rid=7", "7"), ("/?rid=7", ""), ("/?$rid=", ""), ("/", "")] {
            assert_eq!(parse_topic(&format!("{REGISTER}{fields}")), Some(ProvisioningRequest { is_poll: false, id }));
        }
        let poll = format!("{POLL}/?operationId=1&$rid=2");
        assert_eq!(parse_topic(&poll), Some(ProvisioningRequest { is_poll: true, id: "2" }));
        assert_eq!(parse_topic(&format!("{REGISTER}s/?$rid=1")), None);
    }

    #[test]
    fn a_sloppy_registration_is_accepted_if_its_meaning_is_clear() {
        let check = |body: &str| check_registration(body.as_bytes(), &TwinId::new("a:lamp's").unwrap());
        for accepted in [
            r#"{registrationId:"a:lamp's"}"#,
            r#"{ registrationId : "A:Lamp's", 'payload': {model_1: 'm:1'} }"#,
            r#"{"registrationId":"","payload":"\\\":\\"}"#,
            "{}\0rest of the buffer",
            " \r\n",
        ] {
            assert_eq!(check(accepted), Ok(()), "{accepted}");
        }
        for refused in [r#"{registrationId:"other"}"#, "{'registrationId':'other'}", "{tpm:{}}", "{registrationId", "x"]
        {
            assert!(check(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn a_registration_for_another_id_or_an_unsupported_service_is_refused() {
        let check = |body: &str| check_registration(body.as_bytes(), &TwinId::new("lamp").unwrap());
        for accepted in ["", r#"{"registrationId":"lamp","payload":{"modelId":"m"}}"#, r#"{"payload":null}"#] {
            assert_eq!(check(accepted), Ok(()), "{accepted}");
        }
        for (body, reason) in [
            (r#"{"registrationId":"other"}"#, "differs"),
            (r#"{"tpm":{}}"#, "TPM"),
            (r#"{"csr":"x"}"#, "issuing"),
            ("[]", "object"),
        ] {
            assert!(check(body).unwrap_err().contains(reason), "{body}");
        }
    }
}
