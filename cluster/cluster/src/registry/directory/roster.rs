//! The roster of the cluster's nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use twin_consensus::peers::wire::ClusterIncarnation;
use twin_consensus::peers::{ClusterMember, MemberLookup};
use twin_storage::consensus::ReplicaId;

use super::directory::Directory;

/// The cluster as a node that joined knows it before it has any rows. Kept in the node's data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedCluster {
    /// The replica id that this node drew.
    pub replica: ReplicaId,
    /// The cluster's life.
    pub life: ClusterIncarnation,
    /// The cluster's nodes at the time of joining, this one among them.
    pub members: Vec<ClusterMember>,
}

/// The nodes by the directory's rows on this node; while those are older than what the active node said last, by that.
///
/// **Invariant:** a node that joined knows all that were there. The copy that it gets first may be older, from when a founder was alone and
/// had neither a key nor an address for others: by such rows it would refuse the leader that brings the newer ones. So would a member that
/// was away while the present leader joined.
pub(crate) struct MemberRoster {
    directory: Arc<Directory>,
    /// The active node's last answer to this one: when it joined, or said where it is reached.
    told: RwLock<Option<JoinedCluster>>,
    /// Members that were met elsewhere than the rows have them, by key.
    moved: RwLock<BTreeMap<[u8; 32], AddressChange>>,
}

/// A member's changed address, used until the rows have a new one.
#[derive(Clone, Debug)]
struct AddressChange {
    from: String,
    to: String,
}

impl MemberRoster {
    pub(crate) fn new(directory: Arc<Directory>, joined: Option<JoinedCluster>) -> Self {
        Self { directory, told: RwLock::new(joined), moved: RwLock::default() }
    }

    /// The active node says who the members are.
    pub(crate) fn hear(&self, told: JoinedCluster) {
        // A restored backup of this cluster may have come to a member's address.
        if told.life == self.life() {
            *self.told.write() = Some(told);
        }
    }

    /// The roster last sent by the active node, while this node's rows are older.
    fn newer_than_rows(&self) -> Option<JoinedCluster> {
        let told = self.told.read();
        let newest = told.as_ref()?.members.iter().map(|member| member.node).max()?;
        // Numbers of nodes only rise, also where one was removed since.
        let has_all = self.directory.cluster().is_ok_and(|row| row.last_node >= newest);
        if has_all { None } else { told.clone() }
    }

    fn members_of_record(&self) -> Vec<ClusterMember> {
        match self.newer_than_rows() {
            Some(told) => told.members,
            None => self.directory.node_table().members().unwrap_or_default(),
        }
    }

    /// The node with this key is reached there. Only a member that has proven its key is believed.
    pub(crate) fn hear_of_move(&self, key: [u8; 32], to: &str) {
        let Some(member) = self.members_of_record().into_iter().find(|member| member.key == key) else { return };
        let mut moved = self.moved.write();
        if member.peer == to || to.is_empty() {
            moved.remove(&key);
        } else {
            moved.insert(key, AddressChange { from: member.peer, to: to.to_owned() });
        }
    }

    /// All nodes, by number.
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
            None => self.directory.cluster().map(|row| row.life).unwrap_or_default(),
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
