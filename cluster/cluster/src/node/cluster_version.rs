//! Raises the cluster's version once all nodes run this release, and stops a node that cannot work beside its peers.

use twin_core::refusal::Refusal;
use twin_storage::{FORMAT_VERSION, Storage};

use super::handle::NodeHandle;
use super::membership::NodeStopReason;
use crate::limits::{CELLS_CHECK_INTERVAL, LEADERLESS_AFTER, OLD_PEER_CHECKS};

impl NodeHandle {
    /// Follows the cluster's version until the node stops.
    pub(crate) async fn follow_version(self) {
        let mut is_format_raised = false;
        let mut checks_beside_old_peer = 0;

        loop {
            let followed = match self.registry.node_table().version() {
                Ok(FORMAT_VERSION) if is_format_raised => Ok(()),
                Ok(FORMAT_VERSION) => {
                    let raise = self.storage.lock().as_ref().map(Storage::raise_format);
                    is_format_raised = async { raise?.await.ok() }.await.is_some();
                    Ok(())
                }
                Ok(..FORMAT_VERSION) => self.prepare_version(&mut checks_beside_old_peer).await,
                Ok(version) => return self.membership.give_up(NodeStopReason::NewerCluster { version }),
                Err(refusal) => Err(refusal),
            };
            if let Err(refusal) = followed {
                tracing::debug!(%refusal, "failed to raise the cluster's version; retrying");
            }

            tokio::time::sleep(CELLS_CHECK_INTERVAL).await;
        }
    }

    /// Takes one step while the cluster has the previous version.
    async fn prepare_version(&self, checks_beside_old_peer: &mut u32) -> Result<(), Refusal> {
        let first = self.first_cell();
        if first.role().is_active() {
            return self.registry.node_table().raise_version().await;
        }

        // A node's row is outdated until the node has announced itself to a leader, so one check proves nothing.
        let is_current = first.staleness().is_some_and(|age| age < LEADERLESS_AFTER);
        match self.request_missing_features().await?.filter(|_| is_current) {
            Some(peer) if *checks_beside_old_peer >= OLD_PEER_CHECKS => {
                self.membership.give_up(NodeStopReason::OlderPeer { name: peer.name });
            }
            Some(_) => *checks_beside_old_peer += 1,
            None => *checks_beside_old_peer = 0,
        }
        Ok(())
    }
}
