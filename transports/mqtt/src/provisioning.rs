//! Azure's Device Provisioning Service (DPS), which assigns a device to a hub.
//!
//! A device that passes the login is already registered, so the response is always this cluster and nothing is stored.
//! The connection does not attach the twin, and does not replace the device's other connection.

use std::convert::Infallible;

use mqtt_proto::{QoS, QosPid};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until};
use twin_core::ids::TwinId;
use twin_core::json::{parse, to_compact};
use twin_core::value::Value;

use crate::ended::DisconnectReason;
use crate::limits::{FILTERS_MAX, PROVISIONING_TIMEOUT};
use crate::packet::{ClientPacket, PublishPacket, SessionState};
use crate::text::field;
use crate::wire::PacketStream;

const RESPONSES: &str = "$dps/registrations/res/#";
const REGISTER: &str = "$dps/registrations/PUT/iotdps-register/?";
const POLL: &str = "$dps/registrations/GET/iotdps-get-operationstatus/?";

/// The id in a DPS user name, `{scope}/registrations/{id}/api-version=...`. Any scope is accepted.
pub(crate) fn registration_id(user: &str) -> Option<&str> {
    let (_, rest) = user.split_once('/')?;
    let (id, rest) = rest.strip_prefix("registrations/")?.split_once('/')?;
    rest.trim_start_matches('?').starts_with("api-version=").then_some(id)
}

/// Serves an authenticated device until it leaves or [`PROVISIONING_TIMEOUT`] has passed. `hub` is the host name that it is assigned to, and
/// `audit` records a refused request.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut PacketStream<S>,
    device: &TwinId,
    hub: &str,
    audit: impl Fn(&str),
) -> DisconnectReason {
    let until = Instant::now() + PROVISIONING_TIMEOUT;
    let ended = tokio::select! {
        () = sleep_until(until) => DisconnectReason::Closed("the time for provisioning is over".to_owned()),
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
) -> Result<Infallible, DisconnectReason> {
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
            let fields = topic.strip_prefix(REGISTER).or_else(|| topic.strip_prefix(POLL));
            let Some(request) = fields.and_then(|fields| field(fields, "$rid")) else {
                return Err(DisconnectReason::Forbidden(format!("{:?} is not a provisioning topic", &*topic)));
            };
            let checked = match payload {
                Ok(payload) if topic.starts_with(REGISTER) => check_registration(&payload, device),
                Ok(_) => Ok(()),
                Err(refusal) => Err(refusal.to_string()),
            };
            let (status, body) = match checked {
                Ok(()) => (200, assignment(device, hub)),
                Err(message) => {
                    audit(&format!("provisioning refused: {message}"));
                    (400, object([("errorCode", 400_004.into()), ("message", message.as_str().into())]))
                }
            };
            // The SDK for C# needs the PUBACK before the response.
            if let Some(packet) = qos_pid.pid() {
                wire.puback(packet, None).await?;
            }
            let topic = format!("$dps/registrations/res/{status}/?$rid={request}");
            wire.publish(QosPid::Level0, false, &topic, to_compact(&body).into_bytes()).await.map(drop)
        }
        ClientPacket::Subscribe { packet, filters } if filters.len() <= FILTERS_MAX => {
            let granted =
                filters.iter().map(|wanted| (*wanted.filter == *RESPONSES).then(|| wanted.qos.min(QoS::Level1)));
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

/// Checks the body of a registration. Its `payload` is for custom allocation, and is ignored.
fn check_registration(body: &[u8], device: &TwinId) -> Result<(), String> {
    if body.is_empty() {
        return Ok(());
    }
    let body = parse(body, "the registration").map_err(|error| error.to_string())?;
    let members = body.as_object().ok_or("the registration must be a JSON object")?;
    let given = |name: &str| members.get(name).filter(|value| **value != Value::Null);
    if given("tpm").is_some() {
        return Err("TPM attestation is not supported: use a key or a certificate".to_owned());
    }
    if given("csr").is_some() {
        return Err("issuing certificates is not supported: register the device's certificate, or its CA".to_owned());
    }
    if given("registrationId").is_some_and(|id| id.as_str() != Some(device.as_str())) {
        return Err("registrationId differs from the id that the device has authenticated with".to_owned());
    }
    Ok(())
}

/// The response to a registration. The Python SDK needs `substatus`, and the embedded C SDK needs `operationId`.
fn assignment(device: &TwinId, hub: &str) -> Value {
    let state = object([
        ("registrationId", device.as_str().into()),
        ("deviceId", device.as_str().into()),
        ("assignedHub", hub.into()),
        ("status", "assigned".into()),
        ("substatus", "initialAssignment".into()),
    ]);
    object([("operationId", "1".into()), ("status", "assigned".into()), ("registrationState", state)])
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
        assert_eq!(registration_id("hub/registrations/?api-version=2021-04-12"), None, "a device may have that name");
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
