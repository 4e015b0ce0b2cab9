//! Connections of devices that reached a standby, on their way to the active node.
//!
//! They have QUIC connections of their own, which run with the node's own work: thousands of devices that come again after a failover
//! delay no heartbeat. A node that does not know [`PeerRequest::Device`] ends the stream, and then the standby has no answer for the device.

use std::io;
use std::sync::Arc;

use twin_storage::consensus::ReplicaId;
use twin_transports::link::ByteStream;

use super::links::{PeerLinks, TrafficKind};
use super::wire::{DeviceConnectionInfo, PeerRequest};

/// Serves devices that standbys send on. Called on the node's runtime; must not block.
pub type OnForwardedDevice = Arc<dyn Fn(Box<dyn ByteStream>, DeviceConnectionInfo) + Send + Sync>;

impl PeerLinks {
    /// Sets the handler for devices that standbys forward to this node.
    pub fn on_device(&self, serve: OnForwardedDevice) {
        let _ = self.inner.on_device.set(serve);
    }

    /// A connection to what serves devices on a replica's node, on behalf of one.
    pub async fn open_device(&self, to: ReplicaId, client: DeviceConnectionInfo) -> io::Result<Box<dyn ByteStream>> {
        let (send, recv) = self.open_to_node(TrafficKind::Devices, to, PeerRequest::Device(client)).await?;
        Ok(Box::new(tokio::io::join(recv, send)))
    }
}
