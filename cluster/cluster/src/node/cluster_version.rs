//! Raises the cluster's version once all nodes run this release, and stops a node that cannot work beside its peers.
//!
//! **Invariant:** the version rises only after every node has raised its state file's format. A node's row is not
//! enough: the node may have been stopped for a downgrade, and would return with the previous release.

use futures_util::future::try_join_all;
use twin_consensus::refusals::owner_changed;
use twin_core::refusal::Refusal;
use twin_storage::{FORMAT_VERSION, Storage};

use super::handle::NodeHandle;
use super::membership::NodeStopReason;
use super::peer_requests::member_request;
use crate::limits::{CELLS_CHECK_INTERVAL, LEADERLESS_AFTER, OLD_PEER_CHECKS};

impl NodeHandle {
    /// Follows the cluster's version until the node stops.
    pub(crate) async fn follow_version(self) {
        let mut is_format_raised = false;
        let mut checks_beside_old_peer = 0;

        loop {
            let followed = match self.registry.node_table().version() {
                Ok(FORMAT_VERSION) if is_format_raised => Ok(()),
                // A node that has joined or was restored has new files.
                Ok(FORMAT_VERSION) => self.prepare_version(true).await.inspect(|()| is_format_raised = true),
                Ok(..FORMAT_VERSION) if self.first_cell().role().is_active() => self.raise_version().await,
                Ok(..FORMAT_VERSION) => self.check_peers(&mut checks_beside_old_peer).await,
                Ok(version) => return self.membership.give_up(NodeStopReason::NewerCluster { version }),
                Err(refusal) => Err(refusal),
            };
            if let Err(refusal) = followed {
                tracing::debug!(%refusal, "failed to raise the cluster's version; retrying");
            }

            if !self.first_cell().pause(CELLS_CHECK_INTERVAL).await {
                return;
            }
        }
    }

    /// Raises the version if all nodes support it. Runs on the first cell's leader.
    pub(super) async fn raise_version(&self) -> Result<(), Refusal> {
        let table = self.registry.node_table();
        let nodes = table.nodes()?;
        if table.version()? >= FORMAT_VERSION || nodes.iter().any(|(_, node)| node.state_format < FORMAT_VERSION) {
            return Ok(());
        }

        // The first round changes nothing, so that all nodes can still be downgraded while one is offline.
        let replicas: Vec<_> = nodes.iter().map(|(_, node)| node.replica).collect();
        for raises_format in [false, true] {
            let others = replicas.iter().filter(|replica| **replica != self.membership.own.replica);
            let asked = others.map(|other| self.ask_node(*other, member_request::PrepareVersion { raises_format }));
            try_join_all(asked.collect::<Vec<_>>()).await?;
            self.prepare_version(raises_format).await?;
        }
        table.commit_version(&replicas).await
    }

    /// Handles [`member_request::PrepareVersion`].
    pub(super) async fn prepare_version(&self, raises_format: bool) -> Result<(), Refusal> {
        if raises_format {
            let raised = self.storage.lock().as_ref().map(Storage::raise_format).ok_or_else(owner_changed)?;
            raised.await.map_err(|_| owner_changed())?;
        }
        Ok(())
    }

    /// Asks for the rows that the previous release needs, and stops this node if a peer's release is even older.
    async fn check_peers(&self, checks_beside_old_peer: &mut u32) -> Result<(), Refusal> {
        // A node's row is outdated until the node has announced itself to a leader, so one check proves nothing.
        let is_current = self.first_cell().staleness().is_some_and(|age| age < LEADERLESS_AFTER);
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
