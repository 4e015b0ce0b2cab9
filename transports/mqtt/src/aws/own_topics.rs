//! A device's subscriptions to custom topics (those without a leading `$`), and the method `publish`, with which a
//! caller sends the device a message on such a topic.
//!
//! **Invariant:** only method calls to the client's own thing reach these subscriptions, so clients never receive each
//! other's messages.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mqtt_proto::{Pid, QoS, QosPid, TopicName};
use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::ids::TwinId;
use twin_core::json::to_compact;
use twin_core::numbers::CallNo;
use twin_core::payload::Payload;
use twin_core::value::{Members, Value};
use twin_transports::frames::device::{Call, CallOutcome, CallResult};
use twin_transports::server::SessionBackend;

use super::session::AwsClientSession;
use super::topic;
use crate::ended::DisconnectReason;
use crate::limits::{CLIENT_TOPIC_BYTES_MAX, UNCONFIRMED_MAX};

const METHOD: &str = "publish";

/// A connection's subscriptions to custom topics.
#[derive(Default)]
pub(crate) struct OwnTopics {
    /// The topic filters, each with its granted QoS.
    pub(super) filters: BTreeMap<Box<str>, QoS>,
    last_packet: Pid,
    /// The method calls whose messages await a PUBACK.
    unacknowledged: Vec<(Pid, TwinId, CallNo)>,
}

/// Reads the topic and the message from the payload of a call.
fn message_of(payload: &Payload) -> Result<(Box<str>, Vec<u8>), String> {
    let usage = || format!("the payload of `{METHOD}` must have a `topic`, and either `body` or `bodyBase64`");
    let Value::Object(mut given) = payload.to_value().map_err(|error| error.to_string())? else { return Err(usage()) };
    let Some(Value::String(topic)) = given.remove("topic") else { return Err(usage()) };
    // Refuse topics that start with `$`, which could be used to forge a job or a shadow's delta.
    let is_valid = (1..=CLIENT_TOPIC_BYTES_MAX).contains(&topic.len()) && TopicName::try_from(&*topic).is_ok();
    if !is_valid || topic.starts_with('$') {
        return Err(format!("`topic` must have 1 to {CLIENT_TOPIC_BYTES_MAX} bytes, no wildcards and no leading `$`"));
    }
    let body = match (given.remove("body"), given.remove("bodyBase64")) {
        _ if !given.is_empty() => return Err(usage()),
        (Some(Value::String(text)), None) => text.into_boxed_bytes().into(),
        (Some(json), None) => to_compact(&json).into_bytes(),
        (None, Some(Value::String(text))) => {
            STANDARD.decode(&*text).map_err(|error| format!("`bodyBase64`: {error}"))?
        }
        _ => return Err(usage()),
    };
    Ok((topic, body))
}

fn answered(status: i32, message: &str) -> CallOutcome {
    let payload = Value::Object(Members::from([("message".into(), message.into())]));
    CallOutcome::Answered { status, payload: payload.into() }
}

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    /// Enables method calls if the client subscribes to a custom topic, and disables them otherwise. Must be called
    /// whenever the filters or the attachment change.
    pub(super) fn accept_calls(&self) {
        if let Some(attachment) = &self.attachment {
            attachment.commands.link.takes_calls(!self.own_topics.filters.is_empty());
        }
    }

    /// Publishes a method call's message to the client, without retries. With QoS 1, the call is answered when the
    /// device acknowledges the message.
    pub(super) async fn deliver(&mut self, call: Call) -> Result<(), DisconnectReason> {
        let outcome = match message_of(&call.payload) {
            _ if call.method != METHOD => Some(CallOutcome::NoSuchMethod),
            Ok((topic, body)) => self.publish_own(&call, &topic, body).await?,
            Err(message) => Some(answered(400, &message)),
        };
        if let Some(outcome) = outcome {
            self.backend.call_answered(self.site.gateway(), CallResult { twin: call.twin, call: call.call, outcome });
        }
        Ok(())
    }

    async fn publish_own(
        &mut self,
        call: &Call,
        topic: &str,
        body: Vec<u8>,
    ) -> Result<Option<CallOutcome>, DisconnectReason> {
        let own = &mut self.own_topics;
        let matching = own.filters.iter().filter(|(filter, _)| topic::matches(filter, topic));
        let qos_pid = match matching.map(|(_, qos)| *qos).max() {
            None => return Ok(Some(answered(404, "the device has no subscription that matches the topic"))),
            Some(QoS::Level0) => QosPid::Level0,
            Some(_)
                if own.unacknowledged.len() >= usize::from(self.wire.parameters().receive_max.min(UNCONFIRMED_MAX)) =>
            {
                return Ok(Some(answered(429, "the device has not acknowledged earlier messages")));
            }
            Some(_) => loop {
                own.last_packet += 1;
                if own.unacknowledged.iter().all(|(packet, ..)| *packet != own.last_packet) {
                    break QosPid::Level1(own.last_packet);
                }
            },
        };

        if !self.wire.publish(qos_pid, topic, body).await? {
            return Ok(Some(answered(413, "the message exceeds the device's maximum packet size")));
        }

        let Some(packet) = qos_pid.pid() else {
            return Ok(Some(answered(202, "sent with QoS 0, which the device does not acknowledge")));
        };
        self.own_topics.unacknowledged.push((packet, call.twin.clone(), call.call));
        Ok(None)
    }

    /// Answers the call whose message the device has acknowledged.
    pub(super) fn acknowledged(&mut self, packet: Pid) {
        for (_, twin, call) in self.own_topics.unacknowledged.extract_if(.., |(sent, ..)| *sent == packet) {
            let outcome = answered(200, "the device has acknowledged the message");
            self.backend.call_answered(self.site.gateway(), CallResult { twin, call, outcome });
        }
    }
}

#[cfg(test)]
mod tests {
    use twin_core::json::parse;

    use super::*;

    #[test]
    fn a_publish_call_needs_one_body_and_a_custom_topic_without_wildcards() {
        let read = |text: &str| message_of(&parse(text.as_bytes(), "test").unwrap().into());
        for (body, sent) in
            [(r#""body":"on""#, &b"on"[..]), (r#""body":{"a":1}"#, br#"{"a":1}"#), (r#""bodyBase64":"/w==""#, &[255])]
        {
            assert_eq!(read(&format!(r#"{{"topic":"cmd/a",{body}}}"#)), Ok(("cmd/a".into(), sent.to_vec())));
        }
        for refused in [
            r#"{"topic":"$aws/things/a/jobs/notify-next","body":{}}"#,
            r#"{"topic":"cmd/#","body":1}"#,
            r#"{"topic":"","body":1}"#,
            r#"{"topic":"a"}"#,
            r#"{"topic":"a","body":1,"bodyBase64":""}"#,
            r#"{"topic":"a","body":1,"retain":true}"#,
        ] {
            assert!(read(refused).is_err(), "{refused}");
        }
    }
}
