//! Delivers desired changes to a device in order, starting after the last version that the device has received.
//!
//! A change counts as delivered once the device has acknowledged it. QoS 0 has no acknowledgement, so a QoS 0 change
//! counts as delivered once any packet arrives from the device at least `QOS0_CONFIRM_DELAY` after the change was sent.
//! Such a packet shows that the connection was still alive. A change that does not count as delivered is resent on the
//! next connection.

use mqtt_proto::{Pid, QoS, QosPid};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use twin_core::command::{CommandAnswer, DesiredDelta, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::numbers::Version;
use twin_core::op::Op;
use twin_core::recovery::short_version;
use twin_core::trace::delivery;
use twin_core::value::Value;
use twin_transports::server::SessionBackend;

use crate::commands::unexpected;
use crate::ended::DisconnectReason;
use crate::limits::QOS0_CONFIRM_DELAY;
use crate::login::TopicDialect;
use crate::packet::PublishFlags;
use crate::session::{DeviceSession, unreadable};
use crate::{azure, plain};

/// A desired change that was sent with QoS 0.
pub(crate) struct UnackedDesiredChange {
    version: Version,
    sent_at: Instant,
}

/// A desired change to be sent to a device.
struct DesiredNotification {
    topic: String,
    /// A patch of removals to send first, if one merge patch cannot express the change.
    removals: Option<Vec<u8>>,
    payload: Vec<u8>,
    version: Version,
}

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> DeviceSession<S, B> {
    /// Sends the next change of `desired`, if the device does not have the latest version yet.
    pub(crate) async fn send_desired(&mut self, qos: QoS) -> Result<(), DisconnectReason> {
        let is_first = self.known == Version::default();
        let change = match self.login.dialect {
            TopicDialect::Azure => self.next_azure_change(is_first).await?,
            TopicDialect::Plain => self.next_plain_change().await?,
        };
        let Some(DesiredNotification { topic, removals, payload, version }) = change else { return Ok(()) };

        let mut are_removals_sent = true;
        if let Some(removals) = removals {
            // QoS 0 suffices: a device that acknowledges the next message on this connection has also received the
            // removals.
            are_removals_sent = self.wire.publish(QosPid::Level0, &topic, removals).await?;
        }

        let qos_pid = if qos == QoS::Level0 { QosPid::Level0 } else { QosPid::Level1(self.unconfirmed.add(version)) };
        self.known = version;
        let retain = is_first && self.login.dialect == TopicDialect::Plain;
        let dup = self.redelivery.take() == Some(version) && qos != QoS::Level0;
        let bytes = payload.len();
        let is_sent = self.wire.publish_with(qos_pid, PublishFlags { retain, dup }, &topic, payload).await?;

        if self.login.dialect == TopicDialect::Azure && !(is_sent && are_removals_sent) {
            self.first_skipped_patch.get_or_insert(version);
        }
        if !is_sent {
            // The change exceeds the device's maximum packet size. The twin continues to show this version as
            // undelivered.
            if qos != QoS::Level0 {
                self.unconfirmed.take_back();
            }
            tracing::info!(device = %self.login.device, bytes, "desired state not sent: it exceeds the device's maximum packet size");
        } else if qos == QoS::Level0 {
            self.unacked_qos0 = Some(UnackedDesiredChange { version, sent_at: Instant::now() });
        } else {
            self.last_unacked.sent(&self.login.device, version);
        }
        Ok(())
    }

    async fn next_azure_change(&mut self, is_first: bool) -> Result<Option<DesiredNotification>, DisconnectReason> {
        let delta = match self.commands.link.next_update(self.known) {
            Some(ops) => {
                let from = self.known;
                let to = self.known.next();
                DesiredDelta { from, to, snapshot: false, ops, renewed: Vec::new() }
            }
            None => match self.commands.ask(TwinCommand::ReadDelta { since: self.known }, 0).await? {
                Ok(CommandAnswer::Delta(delta)) => delta,
                Ok(other) => return Err(DisconnectReason::NotTaken(unexpected(&other))),
                Err(refusal) => return Err(DisconnectReason::NotTaken(refusal)),
            },
        };

        let version = delta.to;
        if version == self.known {
            return Ok(None);
        }

        let is_nothing = |op: &Op| matches!(op, Op::Replace { value, .. } if *value == Value::empty_object());
        if is_first && delta.ops.iter().all(is_nothing) {
            self.known = version;
            self.delivered(version).await?;
            return Ok(None);
        }

        let topic = format!("$iothub/twin/PATCH/properties/desired/?$version={}", short_version(version.get()));
        let (removals, payload) = azure::desired_patches(delta);
        Ok(Some(DesiredNotification { topic, removals, payload, version }))
    }

    async fn next_plain_change(&mut self) -> Result<Option<DesiredNotification>, DisconnectReason> {
        let view = self.commands.view().await?;
        let version = view.desired_version().map_err(unreadable)?;
        if version == self.known {
            return Ok(None);
        }
        let mut payload = Vec::new();
        view.write_plain_desired_json(&mut payload).map_err(unreadable)?;
        let topic = plain::topic(&self.login.device, "desired");
        Ok(Some(DesiredNotification { topic, removals: None, payload, version }))
    }

    /// Treats any packet from the device as proof that the last QoS 0 change arrived, if that change was sent at least
    /// `QOS0_CONFIRM_DELAY` ago.
    pub(crate) async fn confirm_qos0_delivery(&mut self) -> Result<(), DisconnectReason> {
        match self.unacked_qos0.take_if(|unacked_qos0| unacked_qos0.sent_at.elapsed() >= QOS0_CONFIRM_DELAY) {
            Some(UnackedDesiredChange { version, .. }) => self.delivered(version).await,
            None => Ok(()),
        }
    }

    /// Handles a PUBACK.
    pub(crate) async fn confirmed(&mut self, packet: Pid) -> Result<(), DisconnectReason> {
        match self.unconfirmed.confirmed(packet, self.login.dialect) {
            Some(version) => self.delivered(version).await,
            None => Ok(()),
        }
    }

    /// Records that the device has received `desired` up to `version`, unless a patch at or before `version` was
    /// skipped as too large. Does not wait for the commit: if the record is lost, the change is merely resent.
    async fn delivered(&mut self, version: Version) -> Result<(), DisconnectReason> {
        self.last_unacked.acknowledged(&self.login.device, version);
        if self.first_skipped_patch.is_some_and(|skipped| skipped <= version) {
            return Ok(());
        }
        delivery::confirmed(&self.login.device, version);
        let updated = self.stored.after_delivery(self.login.dialect, self.delivered, version);
        let is_behind = updated != self.stored;
        if is_behind && self.login.dialect == TopicDialect::Plain {
            // Before recording the delivery, store the number of versions by which the device's Azure subscription
            // lags. Otherwise a version that was delivered only over the plain topics could count as delivered over
            // Azure's topics too.
            self.store_subscriptions(updated).await?;
        }
        let command = TwinCommand::DesiredDelivered { gateway: self.commands.sender.gateway.clone(), version };
        self.commands.backend.submit(&self.login.device, command, 0, ReplyHandle::once(|_| ()));
        self.delivered = self.delivered.max(version);
        if is_behind && self.login.dialect == TopicDialect::Azure {
            self.store_subscriptions(updated).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
    use tokio::time::sleep_until;
    use twin_core::ids::TwinId;
    use twin_core::numbers::{Floor, WallTime};
    use twin_core::twin::{StepContext, Twin};

    use super::*;
    use crate::limits::ANSWER_TIMEOUT;
    use crate::scripted::session;

    fn step(twin: &Mutex<Twin>, command: TwinCommand) -> Result<CommandAnswer, twin_core::refusal::Refusal> {
        let context = StepContext::new(WallTime::new(0), Floor::new(0));
        twin.lock().step(command, context).answer
    }

    fn desire(twin: &Mutex<Twin>, price: i64) {
        let desired = Value::Object([("price".into(), price.into())].into());
        let tags = Value::empty_object();
        step(twin, TwinCommand::put(None, tags, desired)).unwrap();
    }

    /// Reads the next PUBLISH, asserts that it has this payload, and returns its packet id.
    async fn expect_publish(device: &mut DuplexStream, payload: &[u8]) -> [u8; 2] {
        let mut head = [0; 2];
        device.read_exact(&mut head).await.unwrap();
        let mut body = vec![0; head[1].into()];
        device.read_exact(&mut body).await.unwrap();
        let topic = b"\x00\x12twins/lamp/desired";
        assert!(head[0] & 0xF6 == 0x32 && body.starts_with(topic) && body.ends_with(payload), "{head:?} {body:?}");
        body[topic.len()..][..2].try_into().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn unacknowledged_change_neither_disconnects_nor_blocks_newer_ones() {
        let twin = Arc::new(Mutex::new(Twin::absent(TwinId::new("lamp").unwrap())));
        desire(&twin, 3);
        let served = twin.clone();
        let answer = move |command: TwinCommand| match command {
            TwinCommand::View { .. } => step(&served, command),
            _ => Ok(CommandAnswer::Done),
        };
        let (session, mut device) = session(answer, None);
        let link = session.commands.link.clone();
        let running = tokio::spawn(session.run());
        device.write_all(&[&b"\x82\x17\x00\x05\x00\x12twins/lamp/desired"[..], &[1]].concat()).await.unwrap();
        let mut suback = [0; 5];
        device.read_exact(&mut suback).await.unwrap();
        assert_eq!(suback, [0x90, 3, 0, 5, 1]);
        let first = expect_publish(&mut device, br#"{"price":3}"#).await;
        for _ in 0..4 {
            sleep_until(Instant::now() + ANSWER_TIMEOUT / 2 + Duration::from_secs(1)).await;
            device.write_all(&[0xC0, 0]).await.unwrap();
            device.read_exact(&mut suback[..2]).await.unwrap();
        }
        desire(&twin, 4);
        link.desired_changed();
        assert_ne!(expect_publish(&mut device, br#"{"price":4}"#).await, first);
        device.write_all(&[0xE0, 0]).await.unwrap();
        assert!(matches!(running.await.unwrap(), DisconnectReason::Left));
    }
}
