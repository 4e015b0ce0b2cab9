//! Two clusters that take one address for their own: a member lost its disk and was started as at its first start, and founded another one.

use std::collections::BTreeSet;
use std::net::IpAddr;

use twin_consensus::peers::{ClusterMember, PeerLinks};

use super::participant::Membership;

impl Membership {
    /// Members at whose addresses a node of another cluster answers.
    pub(crate) fn displaced(&self) -> Vec<ClusterMember> {
        let displaced = self.own.peers.as_ref().map(PeerLinks::displaced).unwrap_or_default();
        self.others().into_iter().filter(|other| displaced.contains(&other.replica)).collect()
    }

    /// Addresses of nodes of another cluster that take this one for a member of theirs. Empty where this node has a cluster with others.
    pub(crate) fn called_by_foreign_nodes(&self) -> BTreeSet<IpAddr> {
        // Callers prove nothing, so they count only where nobody else depends on this node.
        if !self.others().is_empty() {
            return BTreeSet::new();
        }
        self.own.peers.as_ref().map(PeerLinks::called_by_foreign_nodes).unwrap_or_default()
    }
}
