//! The leader's decision on a join request, and the rows that record it.

use subtle::ConstantTimeEq as _;
use twin_consensus::peers::wire::ClusterIncarnation;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::consensus::NodeId;
use twin_storage::families::{Family, node as node_family};

use super::changes::NodeChangeError;
use super::invitations::hash;
use super::joining::{JoinRequest, RenewedIdentity};
use crate::limits::NODES_MAX;
use crate::node::bridge::is_recent;
use crate::registry::directory::{CellDirectory, NodeRow, NodeTable};
use crate::rows::encode;

/// The decision on a node that asked to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum JoinDecision {
    /// The node is a member from now on.
    New,
    /// The node was already a member.
    Member,
    /// The node is not a member, and has no invitation.
    NotMember {
        /// The cluster's incarnation: a random id that changes with each restore and recovery.
        life: ClusterIncarnation,
        /// The reason, which is sent to the node.
        why: String,
    },
}

impl NodeTable<'_> {
    /// Admits a new member, or updates an existing member's name and addresses. `check_lost` is called with a node that
    /// the request would replace, and returns an error if that node may not be replaced.
    ///
    /// **Invariant:** a request is refused only after this node's leadership is confirmed, because a deposed leader's
    /// rows may not list the requesting node.
    pub(super) async fn admit_node(
        self,
        key: [u8; 32],
        request: JoinRequest,
        now: WallTime,
        check_lost: impl Fn(&NodeRow) -> Result<(), NodeChangeError>,
    ) -> Result<JoinDecision, Refusal> {
        let writing = self.directory.writing().await?;
        let admission = self.admission(key, request, now, check_lost);
        match &admission {
            Ok((_, changes)) if !changes.is_empty() => writing.commit(changes.clone()).await?,
            _ => writing.confirm().await?,
        }
        admission.map(|(admitted, _)| admitted)
    }

    /// Decides on a join request, and returns the row changes that carry out the decision.
    fn admission(
        self,
        key: [u8; 32],
        request: JoinRequest,
        now: WallTime,
        check_lost: impl Fn(&NodeRow) -> Result<(), NodeChangeError>,
    ) -> Result<(JoinDecision, Vec<RowChange>), Refusal> {
        let refuse = |message: String| Err(Refusal::Invalid { message });
        let nodes = self.nodes()?;
        let JoinRequest { secret, name, replica, peer, http, quic, state_format, renewed, features, .. } = request;

        if state_format < self.version()? || !is_recent(&features) {
            return refuse(format!(
                "the node's release is too old for this cluster, which has version {}: install the cluster's release",
                self.version()?
            ));
        }

        if let Some(renewed) = renewed {
            return self.renewal(key, renewed, &nodes);
        }

        if let Some((id, row)) = nodes.iter().find(|(_, row)| row.key == key) {
            let name = row.name_when_given(&name, &nodes);
            let now = NodeRow { name, peer, http, quic, state_format, features, ..row.clone() };
            let changed = (now != *row).then(|| RowChange::put(Family::Node, node_family::key(*id), encode(&now)));
            return Ok((JoinDecision::Member, changed.into_iter().collect()));
        }

        let mut cluster = self.directory.cluster()?;
        let Some(secret) = secret else {
            let why = format!(
                "{name} is not a cluster member: remove its data directory and invite it again (`twinctl node invite`)"
            );
            return Ok((JoinDecision::NotMember { life: cluster.life, why }, Vec::new()));
        };

        let hash = hash(&secret);
        let found = cluster.invitations.iter_mut().find(|invitation| bool::from(invitation.hash.ct_eq(&hash)));
        let Some(invitation) = found.filter(|invitation| now < invitation.until) else {
            return refuse("the join token is unknown or has expired: create another (`twinctl node invite`)".into());
        };
        if invitation.used_by.is_some_and(|used_by| used_by != key) {
            return refuse(
                "the join token was used by another node: create one for each node (`twinctl node invite`)".into(),
            );
        }

        let replaced = invitation.replaces.as_ref().and_then(|old| nodes.iter().find(|(_, row)| row.name == *old));
        if nodes.iter().any(|(id, row)| row.name == name && replaced.is_none_or(|(replaced, _)| replaced != id)) {
            return refuse(format!(
                "node {name} already exists: choose another name, or replace that node if it is lost (`twinctl node \
                 invite --replace {name} --out FILE`)"
            ));
        }
        if let Some((_, row)) = replaced {
            check_lost(row)?;
        }
        if nodes.len() >= NODES_MAX {
            return refuse(format!("a cluster can have at most {NODES_MAX} nodes"));
        }
        if replica == 0 || nodes.iter().any(|(_, row)| row.replica == replica) {
            return refuse(
                "the node's random replica id is already in use: restart the node to generate another".into(),
            );
        }

        invitation.used_by = Some(key);
        let replaces = replaced.map(|(id, _)| id.get());
        cluster.last_node += 1;
        let node = NodeId::new(cluster.last_node);
        let zone = String::new();
        let row = NodeRow {
            name,
            role: "core".into(),
            replica,
            key,
            peer,
            http,
            quic,
            replaces,
            state_format,
            zone,
            features,
            is_leaving: false,
        };

        let member = RowChange::put(Family::Node, node_family::key(node), encode(&row));
        Ok((JoinDecision::New, vec![member, CellDirectory::cluster_change(&cluster)]))
    }

    /// Readmits a member whose disk was rolled back, under a new node identity. The new node takes over the old node's
    /// place and vote once it has caught up. Idempotent.
    fn renewal(
        self,
        key: [u8; 32],
        renewed: RenewedIdentity,
        nodes: &[(NodeId, NodeRow)],
    ) -> Result<(JoinDecision, Vec<RowChange>), Refusal> {
        if nodes.iter().any(|(_, row)| row.key == renewed.key) {
            return Ok((JoinDecision::Member, Vec::new()));
        }

        let mut cluster = self.directory.cluster()?;
        let Some((old, row)) = nodes.iter().find(|(_, row)| row.key == key) else {
            let why = "the node is not a cluster member: remove its data directory and invite it again (`twinctl node invite`)";
            return Ok((JoinDecision::NotMember { life: cluster.life, why: why.into() }, Vec::new()));
        };
        if nodes.iter().any(|(_, row)| row.replica == renewed.replica) {
            return Err(Refusal::Invalid {
                message: "the joining node's random replica id is already in use by another node".into(),
            });
        }

        // Delete the rows of earlier attempts to rejoin: their keys were lost, so those replicas will never connect.
        let earlier = nodes.iter().filter(|(_, row)| row.replaces == Some(old.get()));
        let mut changes: Vec<RowChange> =
            earlier.map(|(id, _)| RowChange::delete(Family::Node, node_family::key(*id))).collect();
        if nodes.len() - changes.len() >= NODES_MAX {
            return Err(Refusal::Invalid {
                message: format!(
                    "a cluster can have at most {NODES_MAX} nodes, and a rejoining node temporarily counts as two: remove a node"
                ),
            });
        }

        cluster.last_node += 1;
        let row = NodeRow { replica: renewed.replica, key: renewed.key, replaces: Some(old.get()), ..row.clone() };
        changes.push(RowChange::put(Family::Node, node_family::key(NodeId::new(cluster.last_node)), encode(&row)));
        changes.push(CellDirectory::cluster_change(&cluster));
        Ok((JoinDecision::New, changes))
    }
}
