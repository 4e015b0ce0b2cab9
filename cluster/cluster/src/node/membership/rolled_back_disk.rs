//! Detects a rolled-back disk: a virtual machine that was reverted to an older image, or a disk that lost writes which
//! it had reported as durable.
//!
//! Such a node lacks entries that it has acknowledged, so those entries may no longer be stored on a majority of nodes.
//!
//! **Invariant:** the node never acknowledges or votes under its old replica id again. It rejoins as a new replica.
//! Once that replica has caught up, it replaces the old replica as a voter in a single membership change.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use twin_consensus::boxed_future;
use twin_consensus::limits::PEER_CONNECT_TIMEOUT;
use twin_consensus::peers::{ClusterMember, GroupPeers};
use twin_storage::consensus::{Raft, ReplicaId};

use super::participant::Membership;
use super::stop_reason::NodeStopReason;
use crate::FIRST_CELL;
use crate::limits::LINEAGE_ASK_INTERVAL;

/// Timeout for a just-acknowledged entry to appear in this node's Raft metrics.
const LOG_METRICS_TIMEOUT: Duration = Duration::from_secs(1);

impl Membership {
    /// Asks the other nodes for the highest log index that this node has acknowledged in the first cell, and fails if
    /// this node's log ends before that index. Returns `true` if all nodes have responded.
    pub(super) async fn check_not_rolled_back(&self, raft: &Raft) -> Result<bool, NodeStopReason> {
        let Some(peers) = &self.own.peers else { return Ok(true) };
        self.check_not_rolled_back_in(&peers.of_group(FIRST_CELL), raft, self.others()).await
    }

    /// Runs the rollback check for the cell of `group`, by asking the nodes in `others`, which replicate that cell.
    /// Returns `true` if all have responded.
    async fn check_not_rolled_back_in(
        &self,
        group: &GroupPeers,
        raft: &Raft,
        others: Vec<ClusterMember>,
    ) -> Result<bool, NodeStopReason> {
        let asked = others.iter().map(|other| timeout(PEER_CONNECT_TIMEOUT, group.ask_acknowledged(other.replica)));
        let answers = join_all(asked).await;
        let upto = answers.iter().flatten().flatten().copied().max().unwrap_or_default();
        // Check the log only after the responses have arrived. By then the log must contain every entry that the
        // responses report as acknowledged, unless the disk lost entries.
        let wait = raft.wait(Some(LOG_METRICS_TIMEOUT));
        let has_all = wait.log_index_at_least(Some(upto), "the log has all acknowledged entries");
        if upto > group.fence().map_or(0, |fence| fence.index) && has_all.await.is_err() {
            let peers = self.others().into_iter().map(|other| other.peer).filter(|peer| !peer.is_empty()).collect();
            return Err(NodeStopReason::SetBack { peers });
        }
        Ok(answers.iter().all(|answer| matches!(answer, Ok(Ok(_)))))
    }

    /// Lets this node acknowledge entries, vote and stand for election in a further cell, once it has checked that no
    /// peer reports its disk as rolled back. The cell's unresponsive voters are retried until they respond.
    #[boxed_future]
    pub(crate) async fn enable_voting_in_further_cell(
        self: Arc<Self>,
        group: GroupPeers,
        raft: Raft,
        voters: Vec<ReplicaId>,
    ) {
        let mut asks = tokio::time::interval(LINEAGE_ASK_INTERVAL);
        let mut stands = false;

        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = asks.tick() => {}
            }

            let others = self.others().into_iter().filter(|other| voters.contains(&other.replica)).collect();
            let all_said = match self.check_not_rolled_back_in(&group, &raft, others).await {
                Ok(all_said) => all_said,
                Err(set_back) => {
                    self.stop_as_rolled_back(set_back).await;
                    return;
                }
            };

            if !std::mem::replace(&mut stands, true) {
                group.serve_raft(raft.clone());
                // Do not stand for election before the log reaches the fence (see `cell_departure`): earlier entries
                // contain memberships in which the deleted replica with this id was a voter.
                let fence = group.fence().map(|fence| fence.index);
                if raft
                    .wait(None)
                    .metrics(|metrics| metrics.last_log_index >= fence, "the log has reached the fence")
                    .await
                    .is_err()
                {
                    return;
                }
                raft.runtime_config().elect(true);
            }
            if all_said {
                return;
            }
        }
    }
}
