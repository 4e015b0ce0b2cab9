//! A device's will: the message that is published for it when its connection ends without a normal DISCONNECT.
//!
//! The cluster also stores the will, in case the node fails together with the device: see `kept_wills.rs`.

use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use twin_core::command::{StateBody, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::json::{JsonText, parse};
use twin_core::merge::ops_of_patch;
use twin_core::numbers::WallTime;
use twin_core::payload::Payload;
use twin_core::refusal::Refusal;
use twin_core::rules::{check_name, check_ops};
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_core::will::{Will as KeptWill, WillChange, WillMessage};
use twin_transports::server::SessionBackend;

use crate::commands::TwinCommandSender;
use crate::ended::{DisconnectReason, REPLACED};
use crate::kept_wills::{WillOutcome, retry_after};
use crate::link::DeviceMailbox;
use crate::packet::MqttWill;
use crate::plain::{self, PlainMessageKind};
use crate::session::DeviceSession;

/// Converts a will into a report, event or alarm for the device's twin.
pub(crate) fn will_message(
    topic: &str,
    payload: &[u8],
    device: &TwinId,
    now: WallTime,
) -> Result<WillMessage, Refusal> {
    let json = || parse(payload, "will").map_err(|error| Refusal::Invalid { message: error.to_string() });
    // Fall back to a string for a payload that is not JSON: a will is typically a single word such as `offline`.
    let string = || Value::String(String::from_utf8_lossy(payload).into());

    match plain::parse_topic(topic, device) {
        Some(PlainMessageKind::Report) => {
            let ops = ops_of_patch(json()?);
            check_ops(&ops, SectionKind::Reported)?;
            Ok(WillMessage::Report(ops))
        }
        Some(PlainMessageKind::Event(name)) => {
            check_name(name, "event")?;
            let payload = JsonText::parse(payload, "will").map_or_else(|_| string().into(), Payload::Text);
            Ok(WillMessage::Event { name: name.to_owned(), payload })
        }
        Some(PlainMessageKind::Alarm(name)) => {
            let message = json().unwrap_or_else(|_| Value::Object([("payload".into(), string())].into()));
            let alarm = plain::alarm(name, message, now)?;
            alarm.check()?;
            Ok(WillMessage::Alarm(Box::new(alarm)))
        }
        _ => Err(Refusal::Invalid { message: format!("the device may not publish to {topic:?}") }),
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> DeviceSession<S, B> {
    /// Stores the device's will in the cluster, so that it outlives this node. `had_will` is true if a will of an
    /// earlier connection is stored, which is then replaced or deleted.
    pub(crate) async fn store_will(&mut self, had_will: bool) -> Result<(), DisconnectReason> {
        let Some(attachment) = self.commands.link.attachment() else { return Ok(()) };
        let kept = self.login.will.as_ref().map(|MqttWill { topic, payload, .. }| {
            let payload = String::from_utf8_lossy(payload).into_owned();
            let silence_ms = self.login.silence_max.as_millis() as u64;
            KeptWill { attachment, silence_ms, topic: topic.to_string(), payload }
        });
        self.has_stored_will = kept.is_some();
        let change = match kept {
            Some(will) => WillChange::Keep(will),
            None if had_will => WillChange::Forget(attachment),
            None => return Ok(()),
        };
        change_will(&self.commands, change).await.map_err(DisconnectReason::NotTaken)
    }

    /// Deletes the stored will without publishing it, as after a normal DISCONNECT.
    pub(crate) async fn forget_will(&mut self) {
        if std::mem::take(&mut self.has_stored_will)
            && let Some(attachment) = self.commands.link.attachment()
            && let Err(refusal) = change_will(&self.commands, WillChange::Forget(attachment)).await
            && refusal != Refusal::Superseded
        {
            tracing::info!(device = %self.login.device, %refusal, "failed to remove the will message of a disconnected MQTT device");
            self.retry_will_later(&refusal, WillOutcome::Forget);
        }
    }

    /// Publishes the device's will, if it has one, as a message from the device. Does nothing if the node closed the
    /// connection of a healthy device.
    pub(crate) async fn publish_will(&mut self, ended: &DisconnectReason) {
        // The node also closes connections of healthy devices, for example when it stops. Their wills stay stored for
        // the next leader.
        let is_replaced = matches!(ended, DisconnectReason::Closed(why) if why == REPLACED);
        if matches!(ended, DisconnectReason::Closed(_)) && !is_replaced && !ended.is_login_ended() {
            return;
        }

        let Some(MqttWill { topic, payload, .. }) = self.login.will.take() else { return self.forget_will().await };
        // A replaced connection must not set the device's state, so its will is published only if it is an event. The
        // twin may not have attached the newer connection yet, and would then accept the old will's report or alarm as
        // the latest state.
        let is_event = matches!(plain::parse_topic(&topic, &self.login.device), Some(PlainMessageKind::Event(_)));
        if is_replaced && !is_event {
            return;
        }

        // Use a new mailbox: the old one may be closed, which would cancel the wait for the twin's response.
        let link = DeviceMailbox::new(self.commands.link.number, self.commands.link.peer);
        if let Some(attachment) = self.commands.link.attachment() {
            link.attached_as(attachment);
        }
        self.commands.link = Arc::new(link);

        if !is_replaced && self.has_stored_will {
            match publish_stored(&self.commands, &topic, &payload, self.clock.wall()).await {
                // A newer connection has attached the device. A will that is an event is still published, below.
                Err(Refusal::Superseded) if is_event => {}
                Ok(()) | Err(Refusal::Superseded) => return,
                Err(refusal) => {
                    self.retry_will_later(&refusal, WillOutcome::Publish);
                    return log_unpublished(&self.login.device, &refusal);
                }
            }
        }

        let published = match will_message(&topic, &payload, &self.login.device, self.clock.wall()) {
            Ok(WillMessage::Event { name, payload }) => self.event(&name, payload).await,
            Ok(WillMessage::Report(ops)) => self.commit_state(StateBody::Report(ops), payload.len()).await,
            Ok(WillMessage::Alarm(alarm)) => self.alarm(*alarm).await,
            Err(refusal) => Ok(Err(refusal)),
        };
        if let Err(why) = published.and_then(|taken| taken.map_err(DisconnectReason::NotTaken)) {
            log_unpublished(&self.login.device, &why);
        }
    }

    /// If the refusal is temporary, queues the stored will for a retry in `kept_wills.rs`. The cause of the refusal,
    /// such as a full disk, can outlast the session's own retries.
    fn retry_will_later(&self, refusal: &Refusal, outcome: WillOutcome) {
        if let Some(attachment) = self.commands.link.attachment().filter(|_| retry_after(refusal).is_some()) {
            self.refused_wills.add(self.login.device.clone(), attachment, outcome);
        }
    }
}

async fn change_will<B: SessionBackend>(commands: &TwinCommandSender<B>, change: WillChange) -> Result<(), Refusal> {
    let bytes = if let WillChange::Keep(will) = &change { will.topic.len() + will.payload.len() } else { 0 };
    match commands.ask(TwinCommand::Will(Box::new(change)), bytes).await {
        Ok(answer) => answer.map(drop),
        Err(DisconnectReason::NotTaken(refusal)) => Err(refusal),
        Err(ended) => Err(Refusal::Unavailable { message: ended.to_string(), retry_after_ms: 100 }),
    }
}

/// Publishes a stored will and removes it in the same commit, so that no other node publishes it again.
async fn publish_stored<B: SessionBackend>(
    commands: &TwinCommandSender<B>,
    topic: &str,
    payload: &[u8],
    now: WallTime,
) -> Result<(), Refusal> {
    let attachment = commands.link.attachment().ok_or(Refusal::NotAttached)?;
    let message = will_message(topic, payload, &commands.device, now)?;
    change_will(commands, WillChange::Publish(attachment, message)).await
}

fn log_unpublished(device: &TwinId, why: &dyn std::fmt::Display) {
    tracing::info!(%device, %why, "failed to publish the will message of an MQTT device");
}

#[cfg(test)]
mod tests {
    use mqtt_proto::{QoS, TopicName};
    use tokio::io::AsyncWriteExt as _;
    use tokio::sync::mpsc::unbounded_channel;
    use twin_core::command::{CommandAnswer, TwinCommand};

    use super::*;
    use crate::ended::{DISABLED, STOPPING, TOKEN_ENDED};
    use crate::scripted::session;

    /// Closes a session whose will has the topic `topic`, with the reason `why`. Returns the number of commands that
    /// the session submits for the will.
    async fn published(topic: &str, why: &str) -> usize {
        published_after(&[], topic, why).await
    }

    /// Like [`published`], but the device first sends the bytes `unread`, which the session has not read when it is
    /// closed.
    async fn published_after(unread: &[u8], topic: &str, why: &str) -> usize {
        let (asked, mut commands) = unbounded_channel();
        let will = MqttWill { qos: QoS::Level1, topic: TopicName::try_from(topic).unwrap(), payload: "{}".into() };
        let answer = move |command: TwinCommand| {
            asked.send(command).unwrap();
            Ok(CommandAnswer::Done)
        };
        let (session, mut device) = session(answer, Some(will));
        device.write_all(unread).await.unwrap();
        session.commands.link.end(why);
        session.run().await;
        std::iter::from_fn(|| commands.try_recv().ok()).count()
    }

    #[tokio::test(start_paused = true)]
    async fn replaced_connection_publishes_only_event_wills() {
        assert_eq!(published("twins/lamp/events/gone", REPLACED).await, 1);
        for topic in ["twins/lamp/reported", "twins/lamp/alarms/gone"] {
            assert_eq!(published(topic, REPLACED).await, 0, "{topic}");
        }
        assert_eq!(published("twins/lamp/events/gone", STOPPING).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disconnect_that_is_unread_when_the_device_reconnects_discards_the_will() {
        // Queue more bytes than a single read returns.
        let pings = [0xC0_u8, 0].repeat(1500);
        assert_eq!(published_after(&pings, "twins/lamp/events/gone", REPLACED).await, 1);
        let unread = [pings, vec![0xE0, 0]].concat();
        assert_eq!(published_after(&unread, "twins/lamp/events/gone", REPLACED).await, 0);
    }

    #[test]
    fn a_will_that_is_not_json_is_published_as_a_string() {
        let lamp = TwinId::new("lamp").unwrap();
        let offline = |topic: &str| will_message(topic, b"offline", &lamp, WallTime::new(0));
        let event = WillMessage::Event { name: "gone".to_owned(), payload: "offline".into() };
        assert_eq!(offline("twins/lamp/events/gone"), Ok(event));
        let Ok(WillMessage::Alarm(alarm)) = offline("twins/lamp/alarms/gone") else { panic!("no alarm") };
        assert_eq!(alarm.payload, Value::from("offline"));
        assert!(offline("twins/lamp/reported").is_err(), "a report is an object");
    }

    #[tokio::test(start_paused = true)]
    async fn the_will_of_a_device_whose_login_has_ended_is_published() {
        for why in [DISABLED, TOKEN_ENDED] {
            assert_eq!(published("twins/lamp/reported", why).await, 1, "{why}");
        }
    }
}
