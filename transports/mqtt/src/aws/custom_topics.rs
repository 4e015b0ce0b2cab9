//! Handles messages to custom topics, that is, topics other than those of shadows and jobs. Each message becomes an
//! event of a thing; the client's certificate must be authorized for exactly that one thing.

use bytes::Bytes;
use mqtt_proto::Pid;
use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::command::TwinCommand;
use twin_core::ids::TwinId;
use twin_core::json::JsonText;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_transports::server::SessionBackend;

use super::session::{AwsClientSession, unauthorized_thing};
use crate::azure::{TELEMETRY, message_event};
use crate::ended::DisconnectReason;

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    /// Commits a message as an event, or refuses it. A refusal leaves the connection open, so that the firmware can
    /// still use its shadow.
    pub(super) async fn publish_custom(
        &mut self,
        packet: Option<Pid>,
        topic: &str,
        payload: Result<Bytes, Refusal>,
    ) -> Result<(), DisconnectReason> {
        // Topics below `$aws/rules/` carry telemetry. Other reserved topics are requests to an AWS service, which
        // storing an event would not fulfil.
        if topic.starts_with('$') && !topic.starts_with("$aws/rules/") {
            return self.forbid(packet, topic, super::topic::unsupported(topic)).await;
        }

        let Some(thing) = self.only_thing().await? else {
            return self
                .forbid(
                    packet,
                    topic,
                    "publishing to a custom topic requires a certificate that is authorized for exactly one thing",
                )
                .await;
        };

        let refusal = match payload {
            Ok(body) => self.commit_event(&thing, topic, &body).await?.err(),
            Err(refusal) => Some(refusal),
        };
        if let Some(refusal) = &refusal {
            self.refused(&format!("message to {topic:?}: {refusal}"));
        }

        match packet {
            Some(packet) => self.wire.puback(packet, refusal.as_ref()).await,
            None => Ok(()),
        }
    }

    async fn commit_event(
        &mut self,
        thing: &TwinId,
        topic: &str,
        body: &[u8],
    ) -> Result<Result<(), Refusal>, DisconnectReason> {
        if !self.may_access_thing(thing).await? {
            return Err(unauthorized_thing(thing));
        }
        let payload = message_event(body, &[("topic", JsonText::from(&Value::from(topic)))]);
        let site = self.client.site.clone();
        let bytes = payload.len();
        let event = TwinCommand::UnnumberedEvent { site, name: TELEMETRY.to_owned(), payload };
        // The event has no sequence number, so it is retried only if it was certainly not committed.
        let is_busy = |refusal: &Refusal| matches!(refusal, Refusal::Busy { .. });
        match self.command_sender(thing).ask_while(event, bytes, is_busy).await? {
            // Disconnect without a PUBACK, so that the client resends the message on its next connection.
            Err(refusal) if refusal == Refusal::OutcomeUnknown || refusal.retry_after().is_some() => {
                Err(DisconnectReason::NotTaken(refusal))
            }
            Err(Refusal::NotFound { .. } | Refusal::OtherSite { .. }) => Err(unauthorized_thing(thing)),
            answer => Ok(answer.map(drop)),
        }
    }

    /// Refuses a message because of its topic. Only the first such refusal per connection is audited, to avoid flooding
    /// the audit log.
    async fn forbid(&mut self, packet: Option<Pid>, topic: &str, why: &str) -> Result<(), DisconnectReason> {
        if !std::mem::replace(&mut self.has_refused_topic, true) {
            self.refused(&format!("messages to topics such as {topic:?}: {why}"));
        }
        match packet {
            Some(packet) => self.wire.puback_forbidden(packet, why).await,
            None => Ok(()),
        }
    }
}
