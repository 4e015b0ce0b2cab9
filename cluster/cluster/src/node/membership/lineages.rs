//! Decides which of two clusters with a common history continues.
//!
//! A cluster that lost its majority is recovered from one disk, as a new lineage. The old lineage's members may return,
//! and could form a majority. So before a node stands for election, it asks the other nodes for their lineages:
//!
//! | the node finds | result |
//! |---|---|
//! | a leader of its own lineage | the node participates in the cluster |
//! | a later lineage | the node stops: its cluster was abandoned |
//! | a leader of an older lineage (applies only to a newly recovered node) | the node stops: the old cluster is still running |
//! | two nodes of an older lineage (applies only to a newly recovered node) | the node stops: those nodes may be a majority that is electing a leader |
//!
//! **Invariant:** if the nodes of two lineages reach each other at their known addresses, only one lineage stands for
//! election.

use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use twin_consensus::peers::{ClusterMember, PeerLinks, PeerPresence};
use twin_storage::consensus::Raft;

use super::participant::Membership;
use crate::FIRST_CELL;
use crate::limits::{LINEAGE_ASK_INTERVAL, VOTERS_MAX};
use crate::registry::directory::CellDirectory;

/// A conflict with another lineage of the cluster, which forces this node to stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineageMismatch {
    /// This node's cluster was recovered without it.
    #[error(
        "the cluster was recovered without this node: the node at {peer} has lineage (restore count) {theirs}, \
         but this disk has lineage {own}. Move this data directory aside, and invite the node again with an empty \
         directory (`twinctl node invite`)"
    )]
    Later {
        /// The node that reported the later lineage.
        peer: String,
        /// The other node's lineage.
        theirs: u64,
        /// This node's lineage.
        own: u64,
    },
    /// This node was recovered from a cluster that is still running.
    #[error(
        "the cluster that this disk was recovered from is still running, led by the node at {peer}. Discard the \
         recovered directory, or stop the old nodes first if it is meant to replace that cluster"
    )]
    Earlier {
        /// The peer address of the old cluster's leader.
        peer: String,
    },
    /// This node was recovered from a cluster that still has enough running nodes to elect a leader.
    #[error(
        "the cluster that this disk was recovered from could still elect a leader: the nodes at {peers} are still \
         running. Discard the recovered directory, or stop those nodes first if it is meant to replace that cluster"
    )]
    EarlierMajority {
        /// The comma-separated addresses of the nodes that responded.
        peers: String,
    },
}

/// Decides from one peer's lineage whether this node may participate in the cluster; `None` if that response alone is
/// inconclusive. `own` is this node's lineage, and `is_recovered` is whether this node was just recovered.
fn judge(own: u64, is_recovered: bool, peer: &str, other: PeerPresence) -> Option<Result<(), LineageMismatch>> {
    let PeerPresence { lineage: theirs, leads } = other;
    if theirs > own {
        return Some(Err(LineageMismatch::Later { peer: peer.to_owned(), theirs, own }));
    }
    if theirs == own {
        return leads.then_some(Ok(()));
    }
    (is_recovered && leads).then(|| Err(LineageMismatch::Earlier { peer: peer.to_owned() }))
}

/// Collects the peer responses that are not decisive by themselves. They determine the lineage check's verdict once all
/// peers have been asked.
#[derive(Debug, Default)]
struct LineageAnswers {
    later: Option<LineageMismatch>,
    /// Addresses of the old cluster's nodes that are running but not leading. Filled only if this node was just
    /// recovered from that cluster.
    earlier: Vec<String>,
}

impl LineageAnswers {
    /// Records one node's response, and returns the verdict if no other response can change it.
    fn record(
        &mut self,
        own: u64,
        is_recovered: bool,
        peer: &str,
        other: PeerPresence,
    ) -> Option<Result<(), LineageMismatch>> {
        match judge(own, is_recovered, peer, other) {
            // The verdict is not final yet: the later lineage may be only a backup that was restored at one member's
            // address. A response from a leader of this node's lineage would override the verdict.
            Some(Err(why @ LineageMismatch::Later { .. })) => self.later = Some(why),
            Some(verdict) => return Some(verdict),
            None if is_recovered && other.lineage < own => self.earlier.push(peer.to_owned()),
            None => {}
        }
        None
    }

    /// The verdict if no leader responded. Neither the recovered rows nor the responses show which nodes of the old
    /// cluster are voters, so every node that responded counts as a voter.
    fn verdict(self) -> Result<(), LineageMismatch> {
        match self.later {
            Some(why) => Err(why),
            None if self.earlier.len() > VOTERS_MAX / 2 => {
                Err(LineageMismatch::EarlierMajority { peers: self.earlier.join(", ") })
            }
            None => Ok(()),
        }
    }
}

/// Checks this node's lineage against all nodes in the registry. If this node was just recovered, the registry still
/// lists the nodes of the old cluster. Returns `true` if the result is final, and `false` if a node that did not
/// respond must be asked again.
pub(crate) async fn check_lineage(peers: &PeerLinks, directory: &CellDirectory) -> Result<bool, LineageMismatch> {
    // A node without cluster metadata is not a voter yet, so it needs no check.
    let Ok(cell) = directory.cell() else { return Ok(true) };

    let is_recovered = directory.is_new_lineage();
    let others = directory.node_table().members().unwrap_or_default();
    let others = others.into_iter().filter(|member| {
        let is_me = !is_recovered && member.replica == peers.replica();
        !is_me && !member.peer.is_empty()
    });
    let ask = async |ClusterMember { peer, .. }: ClusterMember| (peers.ask_presence(&peer).await, peer);
    let mut answers: FuturesUnordered<_> = others.map(ask).collect();

    let mut all_said = true;
    let mut heard = LineageAnswers::default();
    while let Some((answer, peer)) = answers.next().await {
        match answer.map(|other| heard.record(cell.lineage, is_recovered, &peer, other)) {
            Ok(Some(verdict)) => return verdict.map(|()| true),
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(%error, peer, "failed to ask a peer node whether the cluster was restored or recovered");
                all_said = false;
            }
        }
    }

    heard.verdict().map(|()| all_said)
}

impl Membership {
    /// Enables this node's participation in Raft. The node acknowledges entries and votes once it has checked that no
    /// peer reports its disk as rolled back. It stands for election once the lineage check has also passed.
    /// Unresponsive peers are retried until they respond, since they may have continued without this node.
    pub(crate) async fn enable_voting(self: Arc<Self>, raft: Raft) {
        let mut asks = tokio::time::interval(LINEAGE_ASK_INTERVAL);
        let mut stands = false;

        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = asks.tick() => {}
            }

            let judged = async {
                match &self.own.peers {
                    Some(peers) => check_lineage(peers, &self.directory).await,
                    None => Ok(true),
                }
            };
            // Acknowledge entries and vote as soon as the rollback check passes, without waiting for the lineage check:
            // the other nodes may need this node for a majority.
            let acknowledged = async {
                let acknowledged = self.check_not_rolled_back(&raft).await;
                if let (Ok(_), Some(peers)) = (&acknowledged, &self.own.peers) {
                    peers.of_group(FIRST_CELL).serve_raft(raft.clone());
                }
                acknowledged
            };

            let (judged, acknowledged) = tokio::join!(judged, acknowledged);
            let all_said = match judged {
                Ok(all_said) => all_said,
                Err(why) => {
                    self.given_up.send_replace(Some(why.into()));
                    return;
                }
            };
            let acknowledged = match acknowledged {
                Ok(all_said) => all_said,
                Err(set_back) => {
                    self.stop_as_rolled_back(set_back).await;
                    return;
                }
            };

            if !std::mem::replace(&mut stands, true) {
                raft.runtime_config().elect(true);
            }
            if all_said && acknowledged {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_lineage_stops_any_node_and_an_older_leader_stops_only_a_recovered_node() {
        let judged = |is_recovered, lineage, leads| judge(5, is_recovered, "n2:9443", PeerPresence { lineage, leads });
        for is_recovered in [false, true] {
            assert!(matches!(
                judged(is_recovered, 6, false),
                Some(Err(LineageMismatch::Later { theirs: 6, own: 5, .. }))
            ));
            assert_eq!(judged(is_recovered, 5, true), Some(Ok(())));
            assert_eq!(judged(is_recovered, 5, false), None);
            assert_eq!(judged(is_recovered, 4, false), None);
        }
        assert!(matches!(judged(true, 4, true), Some(Err(LineageMismatch::Earlier { .. }))));
        assert_eq!(judged(false, 4, true), None);
    }

    #[test]
    fn recovered_node_starts_with_one_old_node_running_but_not_with_two() {
        let verdict = |is_recovered, lineages: &[u64]| {
            let mut heard = LineageAnswers::default();
            for (peer, lineage) in ["n1:9443", "n2:9443", "n3:9443"].into_iter().zip(lineages) {
                assert_eq!(heard.record(5, is_recovered, peer, PeerPresence { lineage: *lineage, leads: false }), None);
            }
            heard.verdict()
        };
        // The first response comes from this node itself, which answers at its former address.
        assert_eq!(verdict(true, &[5, 4]), Ok(()));
        let peers = "n2:9443, n3:9443".to_owned();
        assert_eq!(verdict(true, &[5, 4, 4]), Err(LineageMismatch::EarlierMajority { peers }));
        assert_eq!(verdict(false, &[5, 4, 4]), Ok(()), "old nodes that turn up later stop themselves");
        assert!(matches!(verdict(true, &[6, 4, 4]), Err(LineageMismatch::Later { .. })));
    }
}
