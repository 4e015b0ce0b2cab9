//! Log messages that help operators find the cause of a failover: which nodes went silent, which came back, and which
//! node leads.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};
use twin_consensus::peers::ClusterMember;
use twin_core::numbers::CellId;
use twin_storage::consensus::ReplicaId;

use super::participant::Membership;
use crate::limits::{KEEPER_INTERVAL, SILENT_AFTER};
use crate::node::routing::{LeaderRoute, NodeRole};

/// The last logged state of the other nodes, so that only changes are logged.
#[derive(Debug, Default)]
struct LoggedPeerStates {
    /// The last known active node.
    active: Option<ClusterMember>,
    /// Nodes that were logged as silent.
    silent: BTreeSet<ReplicaId>,
    /// Members whose address was logged as being in use by a node of another cluster.
    displaced: BTreeSet<ReplicaId>,
    /// Whether connections from another cluster's nodes were logged.
    is_called: bool,
}

impl LoggedPeerStates {
    /// Logs the active node if it has changed. `silence` returns how long a replica has been silent.
    fn log_leader_change(&mut self, active: ClusterMember, silence: impl Fn(ReplicaId) -> Option<Duration>) {
        let Some(before) = self.active.replace(active.clone()) else { return };
        if before.replica == active.replica {
            return;
        }
        let silent_for_ms = silence(before.replica).map(|silence| silence.as_millis() as u64);
        tracing::warn!(active = active.name, before = before.name, silent_for_ms, "active node changed");
    }

    fn log_silence_change(&mut self, other: &ClusterMember, silence: Duration) {
        if silence < SILENT_AFTER {
            if self.silent.remove(&other.replica) {
                tracing::info!(node = other.name, "peer node is responding again");
            }
        } else if self.silent.insert(other.replica) {
            let silent_for_ms = silence.as_millis() as u64;
            tracing::warn!(node = other.name, peer = other.peer, silent_for_ms, "peer node stopped responding");
        }
    }

    fn log_foreign_nodes(&mut self, displaced: &[ClusterMember], callers: &BTreeSet<IpAddr>) {
        for member in displaced.iter().filter(|member| !self.displaced.contains(&member.replica)) {
            tracing::warn!(
                node = member.name,
                peer = member.peer,
                "a node of another cluster responds at this peer's address: the peer lost its disk and was started \
                 without --join. Run `twinctl doctor` for the remedy"
            );
        }
        self.displaced = displaced.iter().map(|member| member.replica).collect();
        if !std::mem::replace(&mut self.is_called, !callers.is_empty()) && self.is_called {
            let from: Vec<String> = callers.iter().map(ToString::to_string).collect();
            tracing::warn!(
                from = from.join(", "),
                "nodes of another cluster treat this node as their member, but it runs as a separate cluster. If it \
                 lost its disk, it must rejoin them (--join). Run `twinctl doctor` for the remedy"
            );
        }
    }
}

impl Membership {
    /// Returns a cell's leader, given this node's role in that cell.
    fn leader_by(&self, role: NodeRole) -> Option<ClusterMember> {
        match role {
            NodeRole::Active => Some(self.this_node()),
            NodeRole::Standby { active } => active,
            NodeRole::TakingOver => None,
        }
    }

    /// Logs each leader change of a further cell. The caller must cancel this task when the local replica stops.
    pub(crate) async fn log_cell_leader_changes(self: Arc<Self>, cell: CellId, route: Arc<LeaderRoute>) {
        let Some(peers) = self.own.peers.clone() else { return };
        let mut said = None::<ClusterMember>;
        let mut roles = route.roles();
        loop {
            if let Some(leader) = self.leader_by(route.role())
                && let Some(before) = said.replace(leader.clone())
                && before.replica != leader.replica
                && let Ok(Some(row)) = self.directory.cell_row(cell)
            {
                let silent_for_ms = peers.silences().get(&before.replica).map(|silence| silence.as_millis() as u64);
                tracing::warn!(
                    cell = row.name,
                    leader = leader.name,
                    before = before.name,
                    silent_for_ms,
                    "cell leader changed"
                );
            }
            if roles.changed().await.is_err() {
                return;
            }
        }
    }

    /// Logs changes of the active node, silent peers and address conflicts, until the node stops.
    pub(crate) async fn log_cluster_changes(self: Arc<Self>) {
        let Some(peers) = self.own.peers.clone() else { return };
        let mut said = LoggedPeerStates::default();
        let mut roles = self.route.roles();
        let mut checks = interval(KEEPER_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                _ = checks.tick() => {}
                changed = roles.changed() => if changed.is_err() { return },
            }
            said.log_foreign_nodes(&self.displaced(), &self.called_by_foreign_nodes());
            let silences = peers.silences();
            if let Some(active) = self.leader_by(self.route.role()) {
                said.log_leader_change(active, |replica| silences.get(&replica).copied());
            }
            for other in self.others() {
                if let Some(silence) = silences.get(&other.replica) {
                    said.log_silence_change(&other, *silence);
                }
            }
        }
    }
}
