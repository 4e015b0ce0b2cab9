//! Drains: a node that is about to be restarted or serviced avoids leadership.
//!
//! A drain ends when the node's process exits. It also has an expiry, in case the node is never restarted.
//!
//! **Invariant:** a drain never leaves the cluster without a leader. A drained node that has no contact with a leader
//! for a while stands for election. If it wins, it leads until another node can take over.

use std::sync::Arc;

use tokio::time::{MissedTickBehavior, interval, timeout};
use twin_consensus::boxed_future;
use twin_storage::consensus::Raft;

use super::changes::NodeChangeError;
use super::handover::SuccessorRequirement;
use super::participant::Membership;
use crate::limits::{DRAIN_CHECK_INTERVAL, DRAIN_TELL_PAUSE, LEADERLESS_AFTER};
use crate::node::routing::LeaderRoute;

impl Membership {
    /// Marks this node as drained, and transfers leadership if it leads. Fails without effect if this is the only node,
    /// or if the leadership transfer fails.
    pub(crate) async fn drain(&self, raft: &Raft) -> Result<(), NodeChangeError> {
        if self.others().is_empty() {
            return Err(NodeChangeError::Needed(format!(
                "{} is the only node, so no other node can take over",
                self.this_node().name
            )));
        }
        self.route.set_drained(true);
        let left = if self.route.role().is_active() {
            self.hand_over_to(raft, SuccessorRequirement::NotDrained).await
        } else {
            Ok(())
        };
        if left.is_err() {
            self.route.set_drained(false);
        }
        self.report_drain_to_leader(raft, &self.route).await;
        Ok(left?)
    }

    /// Ends this node's drain, if one is in progress.
    pub(crate) async fn resume(&self, raft: &Raft) {
        self.route.set_drained(false);
        self.report_drain_to_leader(raft, &self.route).await;
    }

    /// Sends this node's drain state to a cell's leader, which shows the state to operators and prefers other nodes as
    /// successors. If sending fails because the leader was only just elected, the next periodic request delivers the
    /// state.
    pub(crate) async fn report_drain_to_leader(&self, raft: &Raft, route: &LeaderRoute) {
        let told = async { while route.catch_up(raft).await.is_err() && self.pause(DRAIN_TELL_PAUSE).await {} };
        let _heard = timeout(DRAIN_CHECK_INTERVAL, told).await;
    }

    /// Keeps this node from leading a cell while it is drained and another node can lead. Runs until the node stops.
    #[boxed_future]
    pub(crate) async fn enforce_drain(self: Arc<Self>, raft: Raft, route: Arc<LeaderRoute>) {
        let mut checks = interval(DRAIN_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_held_back = false;

        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = checks.tick() => {}
            }

            let is_drained = route.is_drained();
            // `has_leader` is also true if this node itself is the leader.
            let has_leader = route.staleness().is_some_and(|age| age < LEADERLESS_AFTER);
            if is_drained && has_leader {
                raft.runtime_config().elect(false);
            } else if is_held_back {
                // Re-enabling elections is safe: a leader has responded since this node started, which shows that this
                // node's lineage is still valid.
                raft.runtime_config().elect(true);
            }
            is_held_back = is_drained && has_leader;

            if !(is_drained && route.role().is_active()) {
                continue;
            }
            match self.hand_over_to(&raft, SuccessorRequirement::NotDrained).await {
                // Report the drain immediately: a successor that is also drained would otherwise hand leadership back.
                Ok(()) => self.report_drain_to_leader(&raft, &route).await,
                Err(refusal) => tracing::debug!(%refusal, "failed to transfer leadership away from this drained node"),
            }
        }
    }
}
