//! Forwards the connections of devices from a standby to the active node.
//!
//! Device traffic has its own QUIC connections, which run on the node's main runtime, so that thousands of devices
//! reconnecting after a failover delay no heartbeat. An active node of a release without [`PeerRequest::Device`] closes
//! the stream, so the device gets no response.

use std::io;
use std::sync::Arc;

use twin_storage::consensus::ReplicaId;
use twin_transports::link::ByteStream;

use super::links::{PeerLinks, TrafficKind};
use super::wire::{DeviceConnectionInfo, PeerRequest};

/// Serves the device connections that standbys forward. Called on the node's runtime; must not block.
pub type OnForwardedDevice = Arc<dyn Fn(Box<dyn ByteStream>, DeviceConnectionInfo) + Send + Sync>;

impl PeerLinks {
    /// Sets the handler for devices that standbys forward to this node.
    pub fn on_device(&self, serve: OnForwardedDevice) {
        let _ = self.inner.on_device.set(serve);
    }

    /// Opens a stream that forwards a device's connection to the node of replica `to`.
    pub async fn open_device(&self, to: ReplicaId, client: DeviceConnectionInfo) -> io::Result<Box<dyn ByteStream>> {
        let (send, recv) = self.open_to_node(TrafficKind::Devices, to, PeerRequest::Device(client)).await?;
        Ok(Box::new(tokio::io::join(recv, send)))
    }
}
