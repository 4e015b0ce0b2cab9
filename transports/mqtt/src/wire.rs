//! Reads and writes MQTT packets on a connection.

use std::sync::Arc;
use std::time::Duration;

use mqtt_proto::{Error, Pid, QoS, QosPid, TopicName, VarBytes};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::timeout;
use twin_core::refusal::Refusal;

use crate::ended::DisconnectReason;
use crate::frame::{FrameError, PacketDecoder};
use crate::limits::{
    ANSWER_TIMEOUT, MESSAGE_PACKET_BYTES_MAX, PACKET_BYTES_MAX, PACKET_BYTES_MAX_UNAUTHENTICATED, UNREAD_BYTES_MAX,
};
use crate::packet::{ClientPacket, ConnackFailure, ConnectionParameters, MqttVersion, PublishFlags, SessionState};
use crate::{version3, version5};

/// A connection that reads and writes packets. Reading is cancel-safe: nothing is lost if a wait for a packet is
/// abandoned.
pub(crate) struct PacketStream<S> {
    stream: S,
    packets: PacketDecoder,
}

impl<S: AsyncRead + AsyncWrite + Unpin> PacketStream<S> {
    /// Wraps the stream of an unauthenticated client, whose packets must be small.
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, packets: PacketDecoder::new(PACKET_BYTES_MAX_UNAUTHENTICATED) }
    }

    /// Waits until the client's first packet is complete, without consuming it.
    pub(crate) async fn wait_for_first_packet(&mut self) -> Result<(), DisconnectReason> {
        while !self.packets.is_whole()? {
            self.fill().await?;
        }
        Ok(())
    }

    /// The bytes received but not yet consumed.
    pub(crate) fn unconsumed(&self) -> &[u8] {
        self.packets.unconsumed()
    }

    /// Returns the next packet without consuming it, if it is complete.
    pub(crate) fn peek(&self) -> Option<ClientPacket> {
        self.packets.peek()
    }

    /// The underlying stream.
    pub(crate) fn stream(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Raises the packet size limit to `PACKET_BYTES_MAX`, the limit for authenticated clients.
    pub(crate) fn signed_in(&mut self) {
        self.packets.set_max(PACKET_BYTES_MAX);
    }

    /// Raises the packet size limit to `MESSAGE_PACKET_BYTES_MAX`, the limit for devices. Large packets are charged to
    /// the given memory budget.
    pub(crate) fn takes_messages(&mut self, budget: Arc<Semaphore>) {
        self.packets.set_max(MESSAGE_PACKET_BYTES_MAX);
        self.packets.set_budget(budget);
    }

    /// Consumes and returns the next packet, if it is complete.
    pub(crate) fn take(&mut self) -> Result<Option<ClientPacket>, FrameError> {
        self.packets.take()
    }

    /// Reads more bytes from the stream.
    pub(crate) async fn fill(&mut self) -> Result<(), DisconnectReason> {
        match self.packets.fill(&mut self.stream).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(DisconnectReason::Lost),
        }
    }

    /// Discards the packets that have already arrived, and returns whether they end with a normal DISCONNECT. Does not
    /// wait for more data.
    pub(crate) async fn has_unread_disconnect(&mut self) -> bool {
        let mut read_bytes = 0;
        while read_bytes < UNREAD_BYTES_MAX {
            match self.take() {
                Ok(Some(ClientPacket::Disconnect)) => return true,
                Ok(Some(ClientPacket::DisconnectWithWill)) | Err(_) => return false,
                Ok(Some(_)) => continue,
                Ok(None) => {}
            }

            // Yield to renew tokio's cooperative scheduling budget. With the budget exhausted, a read returns `Pending`
            // even if bytes have arrived.
            yield_now().await;
            let before = self.unconsumed().len();
            let has_read = tokio::select! {
                biased;
                read = self.fill() => read.is_ok(),
                () = std::future::ready(()) => false,
            };
            if !has_read {
                break;
            }
            read_bytes += self.unconsumed().len() - before;
        }

        false
    }

    /// The connection's parameters, from the client's CONNECT.
    pub(crate) fn parameters(&self) -> &ConnectionParameters {
        self.packets.parameters()
    }

    fn is_version5(&self) -> bool {
        self.parameters().version == MqttVersion::Five
    }

    /// Sends a successful CONNACK. `name` is assigned as the client id if an MQTT 5 client sent none.
    pub(crate) async fn accept_connect(&mut self, state: SessionState, name: &str) -> Result<(), DisconnectReason> {
        let connack = match self.parameters().version {
            MqttVersion::Three => version3::connack(state.is_resumed),
            MqttVersion::Five => version5::connack(self.parameters(), state, name, self.packets.max()),
        };
        self.send(connack).await
    }

    /// Sends a refusing CONNACK, and closes the connection.
    pub(crate) async fn deny(&mut self, denial: ConnackFailure) {
        let connack = if self.is_version5() { version5::denied(denial) } else { version3::denied(denial) };
        // The client may already have disconnected.
        if self.send(connack).await.is_ok() {
            self.close().await;
        }
    }

    /// Sends a PUBLISH. Returns `false`, and sends nothing, if it exceeds the client's maximum packet size.
    pub(crate) async fn publish(&mut self, id: QosPid, topic: &str, body: Vec<u8>) -> Result<bool, DisconnectReason> {
        self.publish_with(id, PublishFlags::default(), topic, body).await
    }

    /// Like [`Self::publish`], with flags.
    pub(crate) async fn publish_with(
        &mut self,
        qos_pid: QosPid,
        flags: PublishFlags,
        topic: &str,
        payload: Vec<u8>,
    ) -> Result<bool, DisconnectReason> {
        let topic = TopicName::try_from(topic).map_err(FrameError::from)?;
        let write = if self.is_version5() { version5::publish } else { version3::publish };
        let publish = write(qos_pid, flags, topic, payload).map_err(FrameError::from)?;
        if publish.as_ref().len() > self.parameters().packet_bytes_max {
            return Ok(false);
        }
        self.write(publish.as_ref()).await.map(|()| true)
    }

    /// Sends the PUBACK for a message that was committed or permanently refused.
    pub(crate) async fn puback(&mut self, packet: Pid, refusal: Option<&Refusal>) -> Result<(), DisconnectReason> {
        let puback = match self.parameters().version {
            MqttVersion::Three => version3::puback(packet),
            MqttVersion::Five => version5::puback(self.parameters(), packet, refusal),
        };
        self.send(puback).await
    }

    /// Acknowledges a message whose topic is not allowed. Only an MQTT 5 PUBACK can report the refusal.
    pub(crate) async fn puback_forbidden(&mut self, packet: Pid, why: &str) -> Result<(), DisconnectReason> {
        let puback = match self.parameters().version {
            MqttVersion::Three => version3::puback(packet),
            MqttVersion::Five => version5::forbidding_puback(self.parameters(), packet, why),
        };
        self.send(puback).await
    }

    /// Sends a SUBACK with the QoS granted for each filter; `None` refuses a filter.
    pub(crate) async fn suback(&mut self, packet: Pid, granted: &[Option<QoS>]) -> Result<(), DisconnectReason> {
        match self.parameters().version {
            MqttVersion::Three => self.write(&version3::suback(packet, granted)).await,
            MqttVersion::Five => self.send(version5::suback(packet, granted)).await,
        }
    }

    /// Sends an UNSUBACK. `filters` is the number of filters in the UNSUBSCRIBE.
    pub(crate) async fn unsuback(&mut self, packet: Pid, filters: usize) -> Result<(), DisconnectReason> {
        let is_version5 = self.is_version5();
        self.send(if is_version5 { version5::unsuback(packet, filters) } else { version3::unsuback(packet) }).await
    }

    pub(crate) async fn pingresp(&mut self) -> Result<(), DisconnectReason> {
        self.write(&[0xD0, 0]).await
    }

    /// Closes the connection. An MQTT 5 client is first sent a DISCONNECT with the reason.
    pub(crate) async fn end(&mut self, why: &DisconnectReason) {
        if self.is_version5()
            && let Some(disconnect) = version5::disconnect(self.parameters(), why)
        {
            let _ = timeout(Duration::from_secs(1), self.write(disconnect.as_ref())).await;
        }
        self.close().await;
    }

    /// Shuts the stream down, with a short timeout in case the client has stopped reading.
    pub(crate) async fn close(&mut self) {
        let _ = timeout(Duration::from_secs(1), self.stream.shutdown()).await;
    }

    async fn send(&mut self, packet: Result<VarBytes, Error>) -> Result<(), DisconnectReason> {
        let packet = packet.map_err(FrameError::from)?;
        let bytes = packet.as_ref().len();
        let max = self.parameters().packet_bytes_max;
        if bytes > max {
            return Err(DisconnectReason::Forbidden(format!(
                "a response of {bytes} bytes exceeds the client's maximum packet size of {max}"
            )));
        }
        self.write(packet.as_ref()).await
    }

    /// Writes and flushes the bytes, with [`ANSWER_TIMEOUT`] as the timeout.
    async fn write(&mut self, bytes: &[u8]) -> Result<(), DisconnectReason> {
        let write = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        match timeout(ANSWER_TIMEOUT, write).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(DisconnectReason::Lost),
            Err(_) => Err(DisconnectReason::Slow),
        }
    }
}
