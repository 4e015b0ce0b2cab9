//! Routes a client to the leader of its cell, in a cluster with several cells.

use std::io;

use twin_cluster::{CellHandle, DeviceCells};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_mqtt::{BoxedFuture, DeviceRouting, ForwardingConnection, TlsClient};

use super::connection_info;

/// The routing for one client, whose site is in `cell`.
pub(super) struct CellMqttRouting {
    pub(super) cluster: CellHandle,
    pub(super) cells: DeviceCells,
    pub(super) cell: CellId,
    /// The SHA-256 of an AWS client's public key; `None` for a device.
    pub(super) certificate: Option<[u8; 32]>,
}

impl DeviceRouting for CellMqttRouting {
    fn serves(&self) -> bool {
        self.cluster.node().role_in(self.cell).is_active()
    }

    fn committed_before(&self) -> BoxedFuture<Result<(), Refusal>> {
        let cells = self.cells.clone();
        let cell = self.cell;
        let certificate = self.certificate;
        Box::pin(async move {
            cells.committed_before(cell).await?;
            certificate.map_or(Ok(()), |sha256| cells.check_client_is_in(cell, &sha256))
        })
    }

    fn open(&self, client: TlsClient) -> BoxedFuture<io::Result<ForwardingConnection>> {
        let cells = self.cells.clone();
        let cell = self.cell;
        Box::pin(async move {
            let (stream, over) = cells.open_device(cell, connection_info(client)).await?;
            Ok(ForwardingConnection { stream, over: Box::pin(over) })
        })
    }
}
