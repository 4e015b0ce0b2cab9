//! Forwards a device's connection from a standby to the node that serves the device, and relays the bytes in both
//! directions.
//!
//! The standby terminates TLS, because the device verifies the name and certificate of the node that it reached, which
//! other nodes may not have. The results of the handshake ([`TlsClient`]) are forwarded with the stream, and the
//! serving node authenticates the device.
//!
//! **Invariant:** a connection is forwarded only after a complete CONNECT, and counts as unauthenticated until the
//! other node responds. So idle clients use no capacity of the links between nodes.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, split};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use twin_transports::server::SessionBackend;

use crate::limits::{ANSWER_TIMEOUT, READ_BYTES};
use crate::options::{DeviceRouting, ForwardingConnection, TlsClient};
use crate::packet::{ClientPacket, ConnackFailure};
use crate::serve::{MqttServerState, PreLoginConnection};
use crate::wire::PacketStream;

impl<B: SessionBackend> MqttServerState<B> {
    /// Forwards a client's connection to the node that serves the client. The client's first packet must already be
    /// buffered.
    pub(crate) async fn forward<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        connection: PreLoginConnection<PacketStream<S>>,
        nodes: &dyn DeviceRouting,
    ) {
        let PreLoginConnection { stream: mut wire, client, slot, until, .. } = connection;
        let peer = client.addr;
        let buffered = wire.unconsumed().to_vec();
        let Ok(Some(ClientPacket::Connect(_))) = wire.take() else {
            return tracing::debug!(%peer, "MQTT connection did not start with a CONNECT packet");
        };
        let Some(_slot) = self.slots.take() else { return wire.deny(ConnackFailure::Unavailable).await };

        let reached = tokio::select! {
            () = slot.evicted() => return self.record_eviction(peer),
            reached = timeout_at(until, open_upstream(nodes, client, &buffered)) => reached,
        };
        let (upstream, answer) = match reached.map_err(io::Error::from).flatten() {
            Ok(reached) => reached,
            Err(error) => {
                tracing::debug!(%peer, %error, "failed to forward MQTT connection to the active node");
                self.count(ConnackFailure::Unavailable);
                return wire.deny(ConnackFailure::Unavailable).await;
            }
        };

        drop(slot);
        tracing::debug!(%peer, "forwarding MQTT connection to the active node");
        let client = wire.stream();
        if client.write_all(&answer).await.is_ok() {
            relay_bytes(client, upstream).await;
        }

        wire.close().await;
    }
}

/// Opens a stream to the serving node and sends it the client's first bytes. Returns the stream and the start of the
/// response.
async fn open_upstream(
    nodes: &dyn DeviceRouting,
    client: TlsClient,
    buffered: &[u8],
) -> io::Result<(ForwardingConnection, Vec<u8>)> {
    let mut upstream = nodes.open(client).await?;
    upstream.stream.write_all(buffered).await?;
    let mut answer = Vec::with_capacity(READ_BYTES);
    match upstream.stream.read_buf(&mut answer).await? {
        0 => Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "the active node closed the forwarding stream without a response",
        )),
        _ => Ok((upstream, answer)),
    }
}

/// Relays bytes both ways until either side ends, or the other node no longer serves devices.
async fn relay_bytes(
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ForwardingConnection { stream, over }: ForwardingConnection,
) {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_node, mut to_node) = split(stream);
    let up = async {
        // An error needs no handling: the client's side has ended either way.
        let _ = copy(&mut from_client, &mut to_node).await;
        let _ = to_node.shutdown().await;
        // Give the node time to see the shutdown and close its side.
        sleep_until(Instant::now() + ANSWER_TIMEOUT).await;
    };
    tokio::select! {
        () = copy_to_client(&mut from_node, &mut to_client) => {}
        () = up => {}
        () = over => {}
    }
}

/// Copies the node's bytes to the client until the node closes the stream, or a write to the client fails or times out.
async fn copy_to_client(node: &mut (impl AsyncRead + Unpin), client: &mut (impl AsyncWrite + Unpin)) {
    let mut piece = vec![0; READ_BYTES];
    while let Ok(length @ 1..) = node.read(&mut piece).await {
        let write = async {
            client.write_all(&piece[..length]).await?;
            client.flush().await
        };
        if !matches!(timeout(ANSWER_TIMEOUT, write).await, Ok(Ok(()))) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::io::duplex;

    use super::*;

    /// Simulates a device that was switched off without a TCP reset.
    #[tokio::test(start_paused = true)]
    async fn relay_closes_both_sides_when_the_device_stops_reading() {
        let (mut client, _silent_device) = duplex(4 * READ_BYTES);
        let (stream, mut node) = duplex(READ_BYTES);
        let upstream = ForwardingConnection { stream: Box::new(stream), over: Box::pin(pending()) };
        let begun = Instant::now();
        let node_writes = async {
            while node.write_all(&[0; READ_BYTES]).await.is_ok() {}
            begun.elapsed()
        };
        let ((), node_heard) = tokio::join!(relay_bytes(&mut client, upstream), node_writes);
        assert_eq!(node_heard, ANSWER_TIMEOUT);
    }
}
