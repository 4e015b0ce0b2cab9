//! Detects two clusters that claim the same address. This happens if a member loses its disk and is restarted without
//! `--join`, so that it founds a new cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;

use twin_consensus::peers::{ClusterMember, PeerLinks};

use super::participant::Membership;

impl Membership {
    /// Members at whose addresses a node of another cluster answers.
    pub(crate) fn displaced(&self) -> Vec<ClusterMember> {
        let displaced = self.own.peers.as_ref().map_or_default(PeerLinks::displaced);
        self.others().into_iter().filter(|other| displaced.contains(&other.replica)).collect()
    }

    /// Addresses of another cluster's nodes that treat this node as a member of their cluster. Always empty if this
    /// node's cluster has other nodes.
    pub(crate) fn called_by_foreign_nodes(&self) -> BTreeSet<IpAddr> {
        // The foreign nodes are unauthenticated, so report their connections only if no other node depends on this
        // node.
        if !self.others().is_empty() {
            return BTreeSet::new();
        }
        self.own.peers.as_ref().map_or_default(PeerLinks::called_by_foreign_nodes)
    }
}
