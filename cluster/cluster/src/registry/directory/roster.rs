//! The roster of the cluster's nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use twin_consensus::peers::wire::ClusterIncarnation;
use twin_consensus::peers::{ClusterMember, MemberLookup};
use twin_storage::consensus::ReplicaId;

use super::directory::CellDirectory;

/// The cluster information that a new node receives when it joins, before its replica has any rows. Stored in the
/// node's data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedCluster {
    /// This node's random replica id.
    pub replica: ReplicaId,
    /// The cluster's incarnation.
    pub life: ClusterIncarnation,
    /// The cluster's nodes at the time of joining, including this node.
    pub members: Vec<ClusterMember>,
}

/// The cluster's members, taken from the local registry, or from the active node's last response if that is newer.
///
/// **Invariant:** a node that has joined knows at least the nodes that were members when it joined. The first rows that
/// it receives may date from when the founder was alone and had no key or peer address. With only those rows, the node
/// would refuse connections from the leader, and never get the newer rows. The same problem would affect a member that
/// was offline while the current leader joined.
pub(crate) struct MemberRoster {
    directory: Arc<CellDirectory>,
    /// The active node's last response to this node's join request or announcement.
    told: RwLock<Option<JoinedCluster>>,
    /// The new addresses of members that were seen at an address other than the one in their stored row, indexed by
    /// member key.
    moved: RwLock<BTreeMap<[u8; 32], AddressChange>>,
}

/// A member's changed address, which overrides the stored address until that is updated.
#[derive(Clone, Debug)]
struct AddressChange {
    from: String,
    to: String,
}

impl MemberRoster {
    pub(crate) fn new(directory: Arc<CellDirectory>, joined: Option<JoinedCluster>) -> Self {
        Self { directory, told: RwLock::new(joined), moved: RwLock::default() }
    }

    /// Stores the member list that the active node has sent.
    pub(crate) fn update_from_leader(&self, told: JoinedCluster) {
        // Ignore a list from another cluster incarnation: a restored backup of this cluster may be running at a
        // member's address.
        if told.life == self.life() {
            *self.told.write() = Some(told);
        }
    }

    /// The roster last sent by the active node; `None` once the local registry has caught up with it.
    fn newer_than_rows(&self) -> Option<JoinedCluster> {
        let told = self.told.read();
        let newest = told.as_ref()?.members.iter().map(|member| member.node).max()?;
        // Node numbers only increase, so this comparison also works if the newest node has since been removed.
        let has_all = self.directory.cluster().is_ok_and(|row| row.last_node >= newest);
        if has_all { None } else { told.clone() }
    }

    fn members_of_record(&self) -> Vec<ClusterMember> {
        match self.newer_than_rows() {
            Some(told) => told.members,
            None => self.directory.node_table().members().unwrap_or_default(),
        }
    }

    /// Records a new peer address for the member with this key. The caller must have authenticated the key. Ignores
    /// keys of non-members.
    pub(crate) fn note_peer_address(&self, key: [u8; 32], to: &str) {
        let Some(member) = self.members_of_record().into_iter().find(|member| member.key == key) else { return };
        let mut moved = self.moved.write();
        if member.peer == to || to.is_empty() {
            moved.remove(&key);
        } else {
            moved.insert(key, AddressChange { from: member.peer, to: to.to_owned() });
        }
    }

    /// All nodes, ordered by number.
    pub(crate) fn members(&self) -> Vec<ClusterMember> {
        let mut members = self.members_of_record();
        let moved = self.moved.read();
        for member in &mut members {
            if let Some(AddressChange { to, .. }) = moved.get(&member.key).filter(|moved| moved.from == member.peer) {
                member.peer.clone_from(to);
            }
        }
        members
    }
}

impl MemberLookup for MemberRoster {
    fn life(&self) -> ClusterIncarnation {
        match self.newer_than_rows() {
            Some(told) => told.life,
            None => self.directory.cluster().map_or_default(|row| row.life),
        }
    }

    fn lineage(&self) -> u64 {
        self.directory.cell().map_or(0, |cell| cell.lineage)
    }

    fn by_replica(&self, replica: ReplicaId) -> Option<ClusterMember> {
        self.members().into_iter().find(|member| member.replica == replica)
    }

    fn by_key(&self, key: &[u8; 32]) -> Option<ClusterMember> {
        self.members().into_iter().find(|member| member.key == *key && *key != [0; 32])
    }
}
