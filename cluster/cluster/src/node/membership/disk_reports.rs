//! Each node tells all others how its disk is: whichever leads next knows at once whom it can give the lead to, and on whom it can rely.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use twin_consensus::limits::PEER_HEADER_TIMEOUT;

use super::participant::Membership;
use crate::limits::CONDITION_INTERVAL;

impl Membership {
    /// Runs until the cluster stops.
    pub(crate) async fn tell_condition(self: Arc<Self>) {
        let Some(peers) = self.own.peers.clone() else { return };
        let mut turns = interval(CONDITION_INTERVAL);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // One that does not answer keeps nobody else waiting.
        let mut telling = JoinSet::new();
        let mut told = BTreeSet::new();
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = turns.tick() => {}
                Some(done) = telling.join_next() => {
                    if let Ok(replica) = done {
                        told.remove(&replica);
                    }
                    continue;
                }
            }
            let condition = self.condition.get();
            for replica in self.others().into_iter().map(|other| other.replica) {
                if told.insert(replica) {
                    let peers = peers.clone();
                    telling.spawn(async move {
                        // What it does not hear now it hears within a second.
                        let _heard = timeout(PEER_HEADER_TIMEOUT, peers.tell_condition(replica, condition)).await;
                        replica
                    });
                }
            }
        }
    }
}
