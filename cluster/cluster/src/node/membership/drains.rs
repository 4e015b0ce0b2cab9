//! Drains: a node that is about to be restarted, or looked after, leaves the lead to the others.
//!
//! A drain belongs to one run of the node's process, and has an end for the case that nobody starts the node again.
//!
//! **Invariant:** a drain leaves no cluster without a leader. A drained node that hears of no leader for a while stands for election; if
//! it wins, it leads until another node can.

use std::sync::Arc;

use tokio::time::{MissedTickBehavior, interval, timeout};
use twin_consensus::boxed_future;
use twin_storage::consensus::Raft;

use super::changes::NodeChangeError;
use super::handover::SuccessorRequirement;
use super::participant::Membership;
use crate::limits::{DRAIN_LOOK_INTERVAL, DRAIN_TELL_PAUSE, LEADERLESS_AFTER};
use crate::node::routing::LeaderRoute;

impl Membership {
    /// Has this node leave the lead to the others, and gives it away if it is here. Refused, and nothing changed, where no other node can
    /// lead.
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
        self.tell_of_drain(raft).await;
        Ok(left?)
    }

    /// Ends the drain of this node, if it has one.
    pub(crate) async fn resume(&self, raft: &Raft) {
        self.route.set_drained(false);
        self.tell_of_drain(raft).await;
    }

    /// The active node shows it, and gives the lead to others first. What it does not hear now, as the next one has only just been elected, it hears
    /// within a second.
    async fn tell_of_drain(&self, raft: &Raft) {
        let told = async { while self.route.catch_up(raft).await.is_err() && self.pause(DRAIN_TELL_PAUSE).await {} };
        let _heard = timeout(DRAIN_LOOK_INTERVAL, told).await;
    }

    /// Keeps this node from the lead of a cell while it is drained and others can have it. Runs until the cluster stops.
    #[boxed_future]
    pub(crate) async fn keep_drain(self: Arc<Self>, raft: Raft, route: Arc<LeaderRoute>) {
        let mut looks = interval(DRAIN_LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_held_back = false;
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = looks.tick() => {}
            }
            let is_drained = route.is_drained();
            // A node that leads hears of itself.
            let has_leader = route.staleness().is_some_and(|age| age < LEADERLESS_AFTER);
            if is_drained && has_leader {
                raft.runtime_config().elect(false);
            } else if is_held_back {
                // A leader answered since the start: no other lineage speaks against this node.
                raft.runtime_config().elect(true);
            }
            is_held_back = is_drained && has_leader;
            if is_drained
                && route.role().is_active()
                && let Err(refusal) = self.hand_over_to(&raft, SuccessorRequirement::NotDrained).await
            {
                tracing::debug!(%refusal, "failed to transfer leadership away from this drained node");
            }
        }
    }
}
