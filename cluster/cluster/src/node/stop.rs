//! The orderly stop of a node's cells and storage.

use twin_consensus::boxed_future;

use super::handle::NodeHandle;

impl NodeHandle {
    /// Transfers leadership if another node can take it, lets entries in flight finish, stops the Raft groups, and
    /// writes a final checkpoint.
    #[boxed_future]
    pub async fn shutdown(&self) {
        self.hand_over_all().await;

        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;

        // Let writes that are waiting for disk space fail. Their callers were already told that the disk is full, and
        // no such write was acknowledged.
        if let Some(storage) = &*self.storage.lock() {
            storage.give_up_waiting();
        }

        let further_cells = std::mem::take(&mut *self.further_cells.lock());
        for cell in further_cells.values().chain([&self.first_cell()]) {
            let group = cell.group.lock().take();
            if let Some(group) = group {
                group.shutdown().await;
            }
        }

        if let Some(peers) = &self.peers {
            peers.shutdown().await;
        }

        let Some(storage) = self.storage.lock().take() else { return };
        match tokio::task::spawn_blocking(move || storage.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "failed to write the final checkpoint; no data is lost, since the log has every write");
            }
            Err(error) => tracing::error!(%error, "failed to shut down storage"),
        }
    }
}
