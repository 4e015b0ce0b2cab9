//! The nodes' rows in the directory.

use std::net::SocketAddr;

use bytes::Bytes;
use twin_consensus::FOUNDING_REPLICA;
use twin_consensus::peers::ClusterMember;
use twin_consensus::peers::wire::ClusterIncarnation;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{NodeId, ReplicaId};
use twin_storage::families::{Family, cell as cell_family, cluster as cluster_family, node as node_family};
use twin_storage::{FORMAT_VERSION, RowChange, Storage};

use super::directory::CellDirectory;
use super::directory::unreadable;
use super::rows::{CellRow, ClusterRow, NodeRow};
use super::views::NodeTable;
use crate::FIRST_CELL;
use crate::limits::NODES_MAX;
use crate::rows::{decode, encode};

impl NodeRow {
    /// The change that stores this row.
    pub(crate) fn change(&self, id: NodeId) -> RowChange {
        RowChange::put(Family::Node, node_family::key(id), encode(self))
    }

    /// The name that the node gets when started with the name `given`. The node keeps its current name if another of
    /// `nodes` already uses `given`.
    pub(crate) fn name_when_given(&self, given: &str, nodes: &[(NodeId, Self)]) -> String {
        let is_taken = nodes.iter().any(|(_, row)| row.replica != self.replica && row.name == given);
        if is_taken { self.name.clone() } else { given.to_owned() }
    }
}

impl NodeTable<'_> {
    /// All nodes, ordered by number, as applied locally.
    pub(crate) fn nodes(self) -> Result<Vec<(NodeId, NodeRow)>, Refusal> {
        let scan = self.directory.reader().scan(Family::Node, &[], None, NODES_MAX).map_err(unreadable)?;
        let decode_row = |(key, value): &(Bytes, Bytes)| {
            Ok((node_family::decode(key).map_err(unreadable)?, decode("node", value).map_err(unreadable)?))
        };
        let parts: Vec<_> = scan.rows.iter().flat_map(|(key, value)| [key, value]).collect();
        self.directory.node_rows.get(&parts, || scan.rows.iter().map(decode_row).collect())
    }

    /// All nodes as `ClusterMember`s, with the keys and addresses that other nodes need.
    pub(crate) fn members(self) -> Result<Vec<ClusterMember>, Refusal> {
        let member = |(id, row): (NodeId, NodeRow)| {
            let NodeRow { name, replica, key, peer, http, quic, .. } = row;
            ClusterMember { node: id.get(), name, replica, key, peer, http, quic }
        };
        Ok(self.nodes()?.into_iter().map(member).collect())
    }

    /// Whether this node's stored row matches its current addresses, version and name. The configured name is
    /// ignored if another node already uses it.
    pub(crate) fn knows(self, me: &ClusterMember) -> bool {
        let Ok(nodes) = self.nodes() else { return false };
        let is_named = |row: &NodeRow| row.name == row.name_when_given(&me.name, &nodes);
        let is_me = |row: &NodeRow| {
            let is_reached = row.peer == me.peer && row.http == me.http && row.quic == me.quic;
            is_reached && (row.replica, row.state_format) == (me.replica, FORMAT_VERSION) && is_named(row)
        };
        nodes.iter().any(|(_, row)| row.key == me.key && is_me(row))
    }

    /// The addresses at which gateways reach the nodes; empty in a one-node cluster. A node that knows only its
    /// wildcard address is left out. Voters come first, since one of them will be the next leader.
    pub(crate) fn gateway_addresses(self, is_voter: impl Fn(ReplicaId) -> bool) -> Vec<String> {
        let mut members = self.members().unwrap_or_default();
        if members.len() < 2 {
            return Vec::new();
        }
        members.sort_by_key(|member| !is_voter(member.replica));
        members.into_iter().filter_map(gateway_address).collect()
    }

    /// Records the zone of the node with this replica id.
    pub(crate) async fn set_zone(self, replica: ReplicaId, zone: String) -> Result<(), Refusal> {
        let writing = self.directory.writing().await?;
        match self.nodes()?.into_iter().find(|(_, row)| row.replica == replica && row.zone != zone) {
            Some((id, row)) => writing.commit(vec![NodeRow { zone, ..row }.change(id)]).await,
            None => writing.confirm().await,
        }
    }

    /// The row changes that delete a node's row. If another node is replacing it, that node's `replaces` is cleared.
    pub(crate) fn erasure(self, node: NodeId) -> Result<Vec<RowChange>, Refusal> {
        let replacements = self.nodes()?.into_iter().filter(|(_, row)| row.replaces == Some(node.get()));
        let replacements = replacements.map(|(id, row)| NodeRow { replaces: None, ..row }.change(id));
        Ok([RowChange::delete(Family::Node, node_family::key(node))].into_iter().chain(replacements).collect())
    }

    /// Updates the leader's own row with its name, key and addresses. After a restore or recovery (a new lineage), also
    /// gives the cluster a new incarnation, and removes all other nodes.
    ///
    /// **Invariants:** a restored or recovered cluster has a different incarnation from the original cluster before any
    /// other node can reach it. No two nodes share a name, except a node and its replacement.
    pub(crate) async fn settle(
        self,
        me: &ClusterMember,
        new_life: ClusterIncarnation,
        now: twin_core::numbers::WallTime,
    ) -> Result<(), Refusal> {
        let writing = self.directory.writing().await?;
        let mut cluster = self.directory.cluster()?;
        let lineage = self.directory.cell()?.lineage;
        let nodes = self.nodes()?;
        let mut changes = Vec::new();

        let needs_new_incarnation = cluster.life_lineage != lineage;
        if needs_new_incarnation {
            (cluster.life, cluster.life_lineage) = (new_life, lineage);
            cluster.invitations.clear();
            if let Some(restore) = cluster.backups.restores.last_mut().filter(|restore| restore.lineage == lineage) {
                restore.at = restore.at.max(now);
            }
            changes.push(CellDirectory::cluster_change(&cluster));
        }

        let own = nodes
            .iter()
            .find(|(_, row)| !needs_new_incarnation && row.replica == me.replica)
            .or(nodes.first().filter(|_| needs_new_incarnation));
        let Some((id, own)) = own else {
            // An operator has removed this node, which will learn of its removal shortly.
            return Ok(());
        };
        let id = *id;

        // The REST and gateway addresses are empty until the node is listening, so keep the stored addresses until
        // then.
        let or_before = |now: &String, before: &String| if now.is_empty() { before.clone() } else { now.clone() };
        let name = if needs_new_incarnation { me.name.clone() } else { own.name_when_given(&me.name, &nodes) };
        if name != me.name {
            tracing::warn!(
                given = me.name,
                name = own.name,
                "the requested node name is taken by another node; keeping the current name"
            );
        }
        let row = NodeRow {
            name,
            role: "core".into(),
            replica: me.replica,
            key: me.key,
            peer: me.peer.clone(),
            http: or_before(&me.http, &own.http),
            quic: or_before(&me.quic, &own.quic),
            // Keep `replaces`, because a replacement may become leader before the node that it replaces is removed.
            replaces: own.replaces.filter(|_| !needs_new_incarnation),
            state_format: FORMAT_VERSION,
            zone: own.zone.clone(),
            features: crate::announced_features(),
            is_leaving: own.is_leaving && !needs_new_incarnation,
        };
        if *own != row {
            changes.push(row.change(id));
        }

        if needs_new_incarnation {
            debug_assert_eq!(me.replica, FOUNDING_REPLICA, "a restored node begins as the founder did");
            let others = nodes.iter().filter(|(other, _)| *other != id);
            changes.extend(others.map(|(other, _)| RowChange::delete(Family::Node, node_family::key(*other))));
        }

        if changes.is_empty() { Ok(()) } else { writing.commit(changes).await }
    }

    /// Notes that other nodes may become leader, so that reads must confirm leadership with a quorum from now on.
    pub(crate) fn others_may_lead(self) -> Result<(), Refusal> {
        self.directory.lead()?.others_may_lead();
        Ok(())
    }
}

/// Whether a stopped node's storage holds a multi-node cluster whose founder has the key `key`.
///
/// **Invariant:** only the founder starts with the founder's replica id, even if another node has lost some of its
/// files. Otherwise two nodes would vote under one id.
pub async fn is_founder_of_others(storage: &Storage, key: &[u8; 32]) -> bool {
    let mut nodes = nodes_of(storage);
    // After a crash, the latest joins may exist only in the log. Read errors are ignored here, because an unreadable
    // log makes the node's startup fail later.
    if let Ok(mut tail) = storage.log_tail(FIRST_CELL).await {
        while !is_founder_among(&nodes, key)
            && let Ok(Some(rows)) = tail.next().await
        {
            let written = rows.into_iter().filter(|row| row.family == Family::Node).filter_map(|row| row.value);
            nodes.extend(written.filter_map(|row| decode::<NodeRow>("node", &row).ok()));
        }
    }
    is_founder_among(&nodes, key)
}

/// Whether `nodes` contains a founder with this key and at least one other node. `nodes` may contain several versions
/// of one row.
fn is_founder_among(nodes: &[NodeRow], key: &[u8; 32]) -> bool {
    nodes.iter().any(|row| row.replica != FOUNDING_REPLICA)
        && nodes.iter().any(|row| row.replica == FOUNDING_REPLICA && row.key == *key)
}

/// Whether a stopped node's storage holds a cluster whose founder is not the node with `key`: that node joined later,
/// or is not a member. Returns `false` for restored or recovered storage, from which any node may start.
pub fn is_storage_of_non_founder(storage: &Storage, key: &[u8; 32]) -> bool {
    let Ok(reader) = storage.reader().group(FIRST_CELL) else { return false };
    let cluster = reader.get(Family::Cluster, &cluster_family::key()).ok().flatten();
    let cell = reader.get(Family::Cell, &cell_family::key(FIRST_CELL)).ok().flatten();
    let life_lineage = cluster.and_then(|row| decode::<ClusterRow>("cluster", &row).ok()).map(|row| row.life_lineage);
    let lineage = cell.and_then(|row| decode::<CellRow>("cell", &row).ok()).map(|row| row.lineage);
    let nodes = nodes_of(storage);
    let joined = nodes.iter().any(|row| row.replica != FOUNDING_REPLICA && row.key == *key);
    lineage.is_some() && lineage == life_lineage && (joined || nodes.len() > 1 && !is_founder_among(&nodes, key))
}

fn nodes_of(storage: &Storage) -> Vec<NodeRow> {
    let nodes = storage.reader().group(FIRST_CELL).and_then(|reader| reader.scan(Family::Node, &[], None, NODES_MAX));
    nodes.map_or_else(
        |_| Vec::new(),
        |nodes| nodes.rows.iter().filter_map(|(_, row)| decode::<NodeRow>("node", row).ok()).collect(),
    )
}

/// The address at which gateways reach a node, unless it is empty or a wildcard.
pub(crate) fn gateway_address(member: ClusterMember) -> Option<String> {
    let is_everywhere = |addr: &str| addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_unspecified());
    Some(member.quic).filter(|quic| !quic.is_empty() && !is_everywhere(quic))
}
