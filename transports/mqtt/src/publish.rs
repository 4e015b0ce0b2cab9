//! Handles the messages that a device publishes: twin reads, reports, events, alarms, rejections of desired values, and
//! responses to method calls.

use bytes::Bytes;
use mqtt_proto::{Pid, QoS};
use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::alarm::Alarm;
use twin_core::command::{StateBody, TwinCommand};
use twin_core::ids::GatewayId;
use twin_core::json::{compact_len, parse};
use twin_core::limits::EVENT_BYTES_MAX;
use twin_core::merge::ops_of_patch;
use twin_core::numbers::{CallNo, Version};
use twin_core::payload::Payload;
use twin_core::recovery::short_version;
use twin_core::refusal::Refusal;
use twin_core::rules::check_ops;
use twin_core::section::SectionKind;
use twin_core::trace::{Span, SpanKind};
use twin_core::value::Value;
use twin_transports::frames::device::{CallOutcome, CallResult};
use twin_transports::server::SessionBackend;

use crate::ended::DisconnectReason;
use crate::login::TopicDialect;
use crate::packet::PublishPacket;
use crate::session::{DeviceSession, unreadable};
use crate::{azure, plain};

/// The status that a caller gets if the device's response to a method call is refused.
const ANSWER_REFUSED: i32 = 500;

/// Starts the tracing span of a PUBLISH, if it is sampled. The span omits the topic, which may contain the device's
/// data.
pub(crate) fn publish_span(gateway: &GatewayId) -> Span {
    let span = Span::start("mqtt publish", SpanKind::Consumer, None);
    span.set("messaging.system", "mqtt");
    span.set_gateway(gateway);
    span
}

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> DeviceSession<S, B> {
    pub(crate) async fn publish(&mut self, publish: PublishPacket) -> Result<(), DisconnectReason> {
        let PublishPacket { qos_pid, topic, payload } = publish;
        if qos_pid.qos() == QoS::Level2 {
            return Err(DisconnectReason::QoS2);
        }

        let device = self.login.device.clone();
        let packet = qos_pid.pid();
        match self.login.dialect {
            TopicDialect::Azure => match azure::parse_topic(&topic, &device) {
                Some(azure::AzureMessageKind::GetTwin { request }) => {
                    self.acknowledge(packet, None).await?;
                    let twin = azure::twin(&self.commands.view().await?).map_err(unreadable)?;
                    self.send_publish(&azure::answer_topic(200, request), twin).await
                }
                Some(azure::AzureMessageKind::Report { request }) => {
                    let reported = self.report(payload).await?;
                    if let Err(refusal) = &reported {
                        self.audit_refusal(&topic, refusal);
                    }
                    self.acknowledge(packet, reported.as_ref().err()).await?;

                    match reported {
                        Ok(()) => {
                            let version = self.commands.view().await?.reported_version().map_err(unreadable)?;
                            let version = short_version(version.get());
                            let topic = format!("{}&$version={version}", azure::answer_topic(204, request));
                            self.send_publish(&topic, Vec::new()).await
                        }
                        Err(refusal) => {
                            let (status, body) = azure::refused(&refusal, request, self.clock.wall());
                            self.send_publish(&azure::answer_topic(status, request), body).await
                        }
                    }
                }
                Some(azure::AzureMessageKind::Answer { status, call }) => {
                    self.answer_call(call, status, payload);
                    self.acknowledge(packet, None).await
                }
                Some(azure::AzureMessageKind::Telemetry { properties }) => {
                    let taken = match payload {
                        Ok(payload) => self.event(azure::TELEMETRY, azure::telemetry(&payload, properties)).await?,
                        Err(refusal) => Err(refusal),
                    };
                    self.settle(packet, &topic, taken).await
                }
                None => Err(foreign(&topic)),
            },
            TopicDialect::Plain => {
                let taken = match plain::parse_topic(&topic, &device) {
                    Some(plain::PlainMessageKind::Report) => self.report(payload).await?,
                    Some(plain::PlainMessageKind::Event(name)) => {
                        match payload.and_then(|body| plain_event(name, &body)) {
                            Ok(payload) => self.event(name, payload).await?,
                            Err(refusal) => Err(refusal),
                        }
                    }
                    Some(plain::PlainMessageKind::Alarm(name)) => {
                        let now = self.clock.wall();
                        match payload.and_then(|payload| plain::alarm(name, json(&payload)?, now)) {
                            Ok(alarm) => self.alarm(alarm).await?,
                            Err(refusal) => Err(refusal),
                        }
                    }
                    Some(plain::PlainMessageKind::Rejection) => {
                        match payload.and_then(|payload| plain::rejection(json(&payload)?)) {
                            Ok(rejection) => self.reject(rejection).await?,
                            Err(refusal) => Err(refusal),
                        }
                    }
                    Some(plain::PlainMessageKind::Answer { call, status }) => {
                        self.answer_call(call, status, payload);
                        Ok(())
                    }
                    None => return Err(foreign(&topic)),
                };
                self.settle(packet, &topic, taken).await
            }
        }
    }

    /// Acknowledges a message, even a permanently refused one, which the device would otherwise resend forever. A
    /// refusal is also audited, and sent to the device if it subscribes to refusals.
    async fn settle(
        &mut self,
        packet: Option<Pid>,
        topic: &str,
        taken: Result<(), Refusal>,
    ) -> Result<(), DisconnectReason> {
        if let Err(refusal) = &taken {
            self.audit_refusal(topic, refusal);
            if self.listening.refusals {
                let payload = plain::refused(refusal, topic);
                self.send_publish(&plain::topic(&self.login.device, "refused"), payload).await?;
            }
        }
        self.acknowledge(packet, taken.err().as_ref()).await
    }

    /// Reports a refused publish to the audit log.
    fn audit_refusal(&self, topic: &str, refusal: &Refusal) {
        self.commands.audit_refusal(&format!("publish to {topic:?} refused: {refusal}"));
    }

    /// Merges a patch into `reported`, and waits for the commit.
    async fn report(&mut self, patch: Result<Bytes, Refusal>) -> Result<Result<(), Refusal>, DisconnectReason> {
        let bytes = patch.as_ref().map_or(0, Bytes::len);
        let ops = match patch.and_then(|patch| json(&patch)).map(ops_of_patch) {
            Ok(ops) => ops,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if let Err(broken) = check_ops(&ops, SectionKind::Reported) {
            return Ok(Err(broken.into()));
        }
        self.commit_state(StateBody::Report(ops), bytes).await
    }

    /// Records the device's rejection of a desired property, unless the rejected value is no longer the desired value.
    async fn reject(
        &mut self,
        plain::Rejection { path, value, reason }: plain::Rejection,
    ) -> Result<Result<(), Refusal>, DisconnectReason> {
        let view = self.commands.view().await?;
        let current = view.desired_version().map_err(unreadable)?;
        let Some(desired) = view.desired_value(&path).map_err(unreadable)? else {
            return Ok(Err(Refusal::PathNotFound { pointer: format!("/desired{path}") }));
        };
        let version = match value {
            Some(value) if value != desired => return Ok(Ok(())),
            None if self.known != Version::default() && self.listening.desired.is_some() => self.known,
            _ => current,
        };
        let bytes = reason.len();
        self.commit_state(StateBody::DesiredRejected { path, version, reason }, bytes).await
    }

    pub(crate) async fn commit_state(
        &mut self,
        body: StateBody,
        bytes: usize,
    ) -> Result<Result<(), Refusal>, DisconnectReason> {
        let sender = self.commands.sender.clone();
        let number = self.reports.next();
        let taken =
            self.submit_numbered(TwinCommand::State { sender, first: number, last: number, body }, bytes).await?;
        if taken.is_ok() {
            self.reports = number;
        }
        Ok(taken)
    }

    fn answer_call(&self, call: CallNo, status: i32, payload: Result<Bytes, Refusal>) {
        let outcome = match payload.and_then(|payload| azure::call_answer(&payload)) {
            Ok(payload) => CallOutcome::Answered { status, payload },
            // Report an invalid response as status 500 with the reason as the payload, as a gateway does.
            Err(refusal) => {
                CallOutcome::Answered { status: ANSWER_REFUSED, payload: refusal.to_string().as_str().into() }
            }
        };
        let result = CallResult { twin: self.login.device.clone(), call, outcome };
        self.commands.backend.call_answered(&self.commands.sender.gateway, result);
    }

    /// Commits an event.
    pub(crate) async fn event(
        &mut self,
        name: &str,
        payload: Payload,
    ) -> Result<Result<(), Refusal>, DisconnectReason> {
        let sender = self.commands.sender.clone();
        let seq = self.events.next();
        let boot = sender.stay.boot;
        let bytes = payload.len();
        let taken = self
            .submit_numbered(
                TwinCommand::Event { sender, boot, seq, name: name.to_owned(), payload, provenance: <_>::default() },
                bytes,
            )
            .await?;
        if taken.is_ok() {
            self.events = seq;
        }
        Ok(taken)
    }

    /// Commits an alarm.
    pub(crate) async fn alarm(&mut self, alarm: Alarm) -> Result<Result<(), Refusal>, DisconnectReason> {
        let sender = self.commands.sender.clone();
        let number = self.alarms.next();
        let bytes = compact_len(&alarm.payload);
        let alarm = Some(Box::new(alarm));
        let taken = self
            .submit_numbered(
                TwinCommand::Alarm { sender, first: number, last: number, alarm, provenance: <_>::default() },
                bytes,
            )
            .await?;
        if taken.is_ok() {
            self.alarms = number;
        }
        Ok(taken)
    }

    /// Submits a command with a sequence number. An inner error refuses only this message, and the next message reuses
    /// its sequence number.
    async fn submit_numbered(
        &mut self,
        command: TwinCommand,
        bytes: usize,
    ) -> Result<Result<(), Refusal>, DisconnectReason> {
        match self.commands.ask(command, bytes).await? {
            Ok(_) => Ok(Ok(())),
            // These refusals concern the connection, not the message. Close the connection without a PUBACK, so that
            // the next connection can deliver the message. After `NotFound`, the device can reconnect only once its
            // twin is recreated, possibly in another site.
            Err(
                refusal @ (Refusal::Superseded
                | Refusal::NotAttached
                | Refusal::NotFound { .. }
                | Refusal::OtherSite { .. }
                | Refusal::Gap { .. }
                | Refusal::OutcomeUnknown),
            ) => Err(DisconnectReason::NotTaken(refusal)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    async fn acknowledge(&mut self, packet: Option<Pid>, refusal: Option<&Refusal>) -> Result<(), DisconnectReason> {
        match packet {
            Some(packet) => self.wire.puback(packet, refusal).await,
            None => Ok(()),
        }
    }
}

fn json(payload: &[u8]) -> Result<Value, Refusal> {
    parse(payload, "message").map_err(|error| Refusal::Invalid { message: error.to_string() })
}

/// Builds the payload of a plain client's event. Telemetry is never refused for its content, because a template that
/// maps telemetry to reports may still be able to use part of the message.
fn plain_event(name: &str, body: &[u8]) -> Result<Payload, Refusal> {
    let payload = json(body).map(Payload::Value);
    let is_valid = payload.as_ref().is_ok_and(|payload| payload.check_within("event", EVENT_BYTES_MAX).is_ok());
    if name == azure::TELEMETRY && !is_valid { Ok(azure::message_event(body, &[])) } else { payload }
}

fn foreign(topic: &str) -> DisconnectReason {
    DisconnectReason::Forbidden(format!("the device may not publish to {topic:?}"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use twin_core::ids::SiteId;

    use super::*;
    use crate::scripted::session;

    /// Returns the bytes sent to a device that publishes an event with QoS 1 and then disconnects, if the twin responds
    /// with `answer`.
    async fn sent_after(answer: Refusal) -> Vec<u8> {
        let (session, mut device) = session(move |_| Err(answer.clone()), None);
        let topic = "twins/lamp/events/door";
        let body = [&[0, topic.len() as u8], topic.as_bytes(), &[0, 9], b"{}"].concat();
        device.write_all(&[&[0x32, body.len() as u8], &body[..], &[0xE0, 0]].concat()).await.unwrap();
        session.run().await;
        let mut sent = Vec::new();
        device.read_to_end(&mut sent).await.unwrap();
        sent
    }

    #[tokio::test(start_paused = true)]
    async fn event_for_a_deleted_twin_gets_no_puback() {
        assert_eq!(sent_after(Refusal::Invalid { message: "no".to_owned() }).await, [0x40, 2, 0, 9]);
        assert_eq!(sent_after(Refusal::NotFound { twin: "lamp".to_owned() }).await, [0; 0]);
        let made_anew = Refusal::OtherSite { site: SiteId::new("other").unwrap() };
        assert_eq!(sent_after(made_anew).await, [0; 0]);
    }
}
