//! Removal of a further cell. Each node stops its replica and deletes its files once its replica of the registry shows
//! the removal, even if the node was offline at the time.

use twin_consensus::refusals::owner_changed;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::{Storage, StorageFailure};

use super::handle::NodeHandle;

impl NodeHandle {
    /// The Raft groups that have files on this node, whether running or not.
    pub fn stored_groups(&self) -> Vec<CellId> {
        self.storage.lock().as_ref().map_or_default(Storage::groups)
    }

    /// Stops this node's replica of a group, and deletes its rows and its log.
    pub(crate) async fn drop_cell(&self, cell: CellId) -> Result<(), Refusal> {
        self.stop_cell(cell).await;
        // Make the registry durable first. Otherwise the cell could reappear in the local registry after a crash, and
        // the node would restart the replica with no memory of its votes.
        self.make_registry_durable().await?;
        let node = self.clone();
        let drop_group = move || node.storage.lock().as_ref().map(|storage| storage.drop_group(cell));
        let dropped = tokio::task::spawn_blocking(drop_group).await.ok().flatten();
        dropped.ok_or_else(owner_changed)?.map_err(|failure| failed(&failure))?;
        tracing::info!(%cell, "deleted this node's replica of a cell (Raft group)");
        Ok(())
    }

    /// Writes a checkpoint, so that a restart cannot roll the local registry back to an earlier state.
    pub(crate) async fn make_registry_durable(&self) -> Result<(), Refusal> {
        let checkpoint = self.storage.lock().as_ref().map(Storage::checkpoint).ok_or_else(owner_changed)?;
        let written = self.stop.run_until_cancelled(checkpoint).await;
        written.ok_or_else(owner_changed)?.map_err(|failure| failed(&failure))
    }

    /// Stops this node's replica of a further cell, if it is running, along with its sessions, observers and tasks. The
    /// replica's files are kept.
    pub(crate) async fn stop_cell(&self, cell: CellId) {
        let node = &self;
        if !node.registry.cell_row(cell).is_ok_and(|row| row.is_some_and(|row| row.recovery.is_none())) {
            node.leaders.lock().remove(&cell);
        }
        let Some(part) = node.further_cells.lock().remove(&cell) else { return };
        if let Some(peers) = &node.peers {
            peers.forget_group(cell);
        }
        part.stop_replica().await;
        self.update_leads_further_cell();
    }
}

fn failed(failure: &StorageFailure) -> Refusal {
    Refusal::Unavailable { message: failure.to_string(), retry_after_ms: 10_000 }
}
