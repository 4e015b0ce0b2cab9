//! A node whose disk was set back: a virtual machine that was put back to an older image, or a disk that lost what it had called durable.
//!
//! It lacks entries that it has acknowledged, which may be on no majority of the disks without it. **Invariant:** it acknowledges and votes no more
//! under its number. It joins as a new replica, which gets the old one's vote in one change once it has caught up.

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

/// How long this node's log may take to show what was just acknowledged.
const LOG_SHOWN_WITHIN: Duration = Duration::from_secs(1);

impl Membership {
    /// Asks the other nodes what this one has acknowledged. `true`: all have said so.
    pub(super) async fn check_not_set_back(&self, raft: &Raft) -> Result<bool, NodeStopReason> {
        let Some(peers) = &self.own.peers else { return Ok(true) };
        self.check_not_set_back_in(&peers.of_group(FIRST_CELL), raft, self.others()).await
    }

    /// Asks `others`, which replicate the cell of `group`, what this node has acknowledged there. Returns `true` if all have answered.
    async fn check_not_set_back_in(
        &self,
        group: &GroupPeers,
        raft: &Raft,
        others: Vec<ClusterMember>,
    ) -> Result<bool, NodeStopReason> {
        let asked = others.iter().map(|other| timeout(PEER_CONNECT_TIMEOUT, group.ask_acknowledged(other.replica)));
        let answers = join_all(asked).await;
        let upto = answers.iter().flatten().flatten().copied().max().unwrap_or_default();
        // Behind the answers: what was acknowledged by then is here, unless it is lost.
        let wait = raft.wait(Some(LOG_SHOWN_WITHIN));
        let has_all = wait.log_index_at_least(Some(upto), "the log has all acknowledged entries");
        if upto > group.fence().map_or(0, |fence| fence.index) && has_all.await.is_err() {
            let peers = self.others().into_iter().map(|other| other.peer).filter(|peer| !peer.is_empty()).collect();
            return Err(NodeStopReason::SetBack { peers });
        }
        Ok(answers.iter().all(|answer| matches!(answer, Ok(Ok(_)))))
    }

    /// Lets this node acknowledge entries, vote and stand for election in a further cell once nobody knows that its disk was set back. Those of the cell's
    /// voters that do not answer are asked until they do.
    #[boxed_future]
    pub(crate) async fn stand_in_further_cell(self: Arc<Self>, group: GroupPeers, raft: Raft, voters: Vec<ReplicaId>) {
        let mut asks = tokio::time::interval(LINEAGE_ASK_INTERVAL);
        let mut stands = false;
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = asks.tick() => {}
            }
            let others = self.others().into_iter().filter(|other| voters.contains(&other.replica)).collect();
            let all_said = match self.check_not_set_back_in(&group, &raft, others).await {
                Ok(all_said) => all_said,
                Err(set_back) => {
                    self.stop_as_set_back(set_back).await;
                    return;
                }
            };
            if !std::mem::replace(&mut stands, true) {
                group.serve_raft(raft.clone());
                // The log before the fence has memberships in which this replica's former self voted.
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
