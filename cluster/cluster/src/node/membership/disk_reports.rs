//! Each node reports its disk's condition to all other nodes, so that a new leader knows immediately which nodes can
//! accept writes or take over as leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use twin_consensus::limits::PEER_HEADER_TIMEOUT;

use super::participant::Membership;
use crate::limits::CONDITION_INTERVAL;

impl Membership {
    /// Sends this node's disk condition to the other nodes periodically, until the node stops. The reports keep a
    /// connection open to every node, so the round-trip times are sampled here too.
    pub(crate) async fn report_disk_condition(self: Arc<Self>) {
        let Some(peers) = self.own.peers.clone() else { return };

        let mut turns = interval(CONDITION_INTERVAL);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // One task per peer, so that an unresponsive peer does not delay the others.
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

            self.sample_round_trips(&peers);
            let condition = self.condition.get();
            for replica in self.others().into_iter().map(|other| other.replica) {
                if told.insert(replica) {
                    let peers = peers.clone();
                    telling.spawn(async move {
                        // A failure is ignored: the next report follows within a second.
                        let _heard = timeout(PEER_HEADER_TIMEOUT, peers.tell_condition(replica, condition)).await;
                        replica
                    });
                }
            }
        }
    }
}
