//! The cluster as its operators see it.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use serde::Serialize;
use twin_consensus::peers::PeerLinks;
use twin_consensus::peers::wire::DiskCondition;
use twin_core::numbers::{CellId, WallTime};
use twin_core::refusal::Refusal;
use twin_storage::consensus::{Raft, RaftMetrics, ReplicaId};

use super::lags::has_caught_up;
use super::participant::Membership;
use super::voters::VoterSets;
use crate::cell::gateways::GatewaysSummary;
use crate::limits::{CAUGHT_UP_ENTRIES, NODE_OFFLINE_AFTER};

/// A node's current state in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node leads: it serves gateways and answers requests.
    Active,
    /// The node votes, holds a replica, and can take over.
    Standby,
    /// The node holds a replica, and does not vote.
    Learner,
    /// The node does not vote and has not caught up, for example because it has just joined.
    Joining,
    /// The node is a drained follower, which avoids leadership.
    Draining,
    /// The node is offline.
    Away,
}

impl NodeState {
    /// The state's name in REST bodies.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Standby => "standby",
            Self::Learner => "learner",
            Self::Joining => "joining",
            Self::Draining => "draining",
            Self::Away => "away",
        }
    }
}

/// The current condition of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskView {
    /// The disk accepts writes.
    Well,
    /// The disk is full.
    Full,
    /// A write has been in progress for so long that it may never complete.
    Hangs,
}

impl DiskView {
    /// The condition's name in REST bodies.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Well => "ok",
            Self::Full => "full",
            Self::Hangs => "hangs",
        }
    }
}

impl From<DiskCondition> for DiskView {
    fn from(condition: DiskCondition) -> Self {
        match condition {
            DiskCondition { hangs: true, .. } => Self::Hangs,
            condition if condition.takes_writes() => Self::Well,
            _ => Self::Full,
        }
    }
}

/// One node in the cluster overview.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeView {
    /// The node's name.
    pub name: String,
    /// Always `core`.
    pub role: String,
    /// The node's zone, if it has one.
    pub zone: Option<String>,
    /// The address of the node's REST API.
    pub http: Option<String>,
    /// The address at which gateways reach the node.
    pub quic: Option<String>,
    /// The address at which other nodes reach the node.
    pub peer: Option<String>,
    /// When the node started. Known only for the local node.
    pub started_at: Option<WallTime>,
    /// The node's Raft groups. Empty for a remote node, unless the local node leads.
    pub groups: Vec<GroupView>,
    /// A summary of the node's gateway sessions; `None` if the local node has no information about these sessions.
    pub gateways: Option<GatewaysSummary>,
    /// The node's current state.
    pub state: NodeState,
    /// Whether a node of another cluster responds at this node's peer address.
    pub address_taken: bool,
    /// The disk's condition; `None` if the node has not reported it recently.
    pub disk: Option<DiskView>,
    /// Whether the node is a voter.
    pub voter: bool,
    /// Whether the node is drained. Known only to the node itself and to the active node.
    pub draining: Option<bool>,
    /// Whether the node is handing over its replicas, in order to be removed.
    pub is_leaving: bool,
    /// The newest cluster version that the node supports, as it last announced.
    pub version: Option<u32>,
    /// The number of log entries that the node lacks. Known only to the active node.
    pub lag_entries: Option<u64>,
    /// The replication lag in time: the node has every entry that was committed at least this long ago. `None` if
    /// unknown.
    pub lag: Option<Duration>,
    /// Whether the cluster needs this voter: without it, the voters that respond and have caught up are not a majority.
    /// Known only to the active node.
    pub needed: Option<bool>,
}

/// A Raft group on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// The group's number.
    pub group: u32,
    /// The group's name, `cell-N`.
    pub name: String,
    /// Whether the node leads the group, and has applied the barrier entry that opens its term.
    pub leader: bool,
    /// Raft term.
    pub term: u64,
    /// Index of the last log entry. For a remote node, the last index that it has acknowledged.
    pub last_log: u64,
    /// Index of the last applied entry. For a remote node, the last index that it has acknowledged.
    pub applied: u64,
}

/// All nodes, as the local node sees them. Only the active node's view is complete.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterView {
    /// The cluster's version.
    pub version: u32,
    /// The nodes, ordered by node number.
    pub nodes: Vec<NodeView>,
    /// The active node's name.
    pub active: Option<String>,
    /// The number of healthy voters that can fail without stopping writes. A healthy voter responds and has caught up.
    /// Known only to the active node.
    pub losses_survived: Option<usize>,
}

/// Whether the replica has recently acknowledged a heartbeat of this leader.
pub(crate) fn answers(metrics: &RaftMetrics, replica: ReplicaId) -> bool {
    let acked = metrics.heartbeat.as_ref().and_then(|heartbeat| heartbeat.get(&replica)).and_then(Option::as_ref);
    acked.is_some_and(|acked| acked.elapsed() < NODE_OFFLINE_AFTER)
}

impl Membership {
    /// Builds this node's view of the cluster. A leader knows every node's state; a follower knows only its own state
    /// and the list of nodes.
    ///
    /// `leads` is whether this node leads, and `gateways` summarizes its sessions. If `cell` is a further cell, the
    /// view uses that cell's voters.
    pub(crate) fn overview(
        &self,
        (cell, raft): (CellId, &Raft),
        leads: bool,
        gateways: GatewaysSummary,
    ) -> Result<ClusterView, Refusal> {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();

        let members = self.directory.node_table().members()?;
        let rows = self.directory.node_table().nodes()?;
        let config = metrics.membership_config.membership();
        let voters: Vec<ReplicaId> = config.voter_ids().collect();
        let last_log = metrics.last_log_index.unwrap_or_default();
        let now = self.clock.monotonic();
        let me = self.own_member();
        let drained = self.own.peers.as_ref().map_or_default(PeerLinks::drained);
        let mut conditions = self.own.peers.as_ref().map_or_default(PeerLinks::conditions);
        conditions.insert(metrics.id, self.condition.get());
        let displaced = self.own.peers.as_ref().map_or_default(PeerLinks::displaced);

        // `present` collects the voters that are able to take part in commits.
        let mut nodes = Vec::new();
        let mut present = BTreeSet::new();
        for member in members.iter().cloned() {
            let is_here = member.replica == metrics.id;
            let matched =
                metrics.replication.as_ref().and_then(|matched| matched.get(&member.replica).copied()).flatten();
            let applied = if is_here { metrics.last_applied } else { matched }.map_or(0, |log_id| log_id.index);
            let lag_entries = if is_here && leads { 0 } else { last_log.saturating_sub(applied) };
            let votes = voters.contains(&member.replica);
            let condition = conditions.get(&member.replica);
            let state = match (is_here, votes) {
                (true, _) if leads => NodeState::Active,
                // A node whose replica is blocked on its disk misses heartbeats, but still sends disk reports, and so
                // is online.
                (false, _) if leads && !answers(&metrics, member.replica) && condition.is_none() => NodeState::Away,
                (_, true) => NodeState::Standby,
                (_, false) if lag_entries > CAUGHT_UP_ENTRIES => NodeState::Joining,
                (_, false) => NodeState::Learner,
            };

            let lag = match (is_here, leads) {
                (true, true) => Some(Duration::ZERO),
                (true, false) => self.route.staleness(),
                (false, true) => self.lags.of(cell, member.replica, now),
                (false, false) => None,
            };
            let follows_closely = || answers(&metrics, member.replica) && has_caught_up(lag_entries, lag);
            if condition.is_none_or(DiskCondition::takes_writes)
                && (state == NodeState::Active || state == NodeState::Standby && follows_closely())
            {
                present.insert(member.replica);
            }

            let draining = if is_here { self.route.is_drained() } else { drained.contains(&member.replica) };
            let follows = matches!(state, NodeState::Standby | NodeState::Learner);
            let text = |text: String| (!text.is_empty()).then_some(text);
            let http = text(member.http);
            let quic = text(member.quic);
            let group = GroupView {
                group: crate::FIRST_CELL.get(),
                name: format!("cell-{}", crate::FIRST_CELL),
                leader: is_here && leads,
                term: metrics.current_term,
                last_log: if is_here { last_log } else { applied },
                applied,
            };

            let row = rows.iter().map(|(_, row)| row).find(|row| row.replica == member.replica);
            nodes.push(NodeView {
                name: member.name,
                role: "core".into(),
                zone: rows
                    .iter()
                    .find(|(_, row)| row.replica == member.replica)
                    .and_then(|(_, row)| text(row.zone.clone())),
                http: http.or_else(|| text(me.http.clone()).filter(|_| is_here)),
                quic: quic.or_else(|| text(me.quic.clone()).filter(|_| is_here)),
                peer: text(member.peer),
                started_at: is_here.then_some(self.own.started_at),
                groups: if leads || is_here { vec![group] } else { Vec::new() },
                // With only one cell, the active node has all gateway sessions, so it knows that the other nodes have
                // no sessions.
                gateways: if is_here {
                    Some(gateways)
                } else {
                    (leads && !self.directory.has_further_cells()).then(GatewaysSummary::default)
                },
                state: if draining && follows { NodeState::Draining } else { state },
                address_taken: displaced.contains(&member.replica),
                disk: condition.copied().map(DiskView::from),
                voter: votes,
                draining: (is_here || leads).then_some(draining),
                is_leaving: row.is_some_and(|row| row.is_leaving),
                version: row.map(|row| row.state_format),
                lag_entries: leads.then_some(lag_entries),
                lag,
                needed: None,
            });
        }

        let voters = VoterSets::of(&metrics);
        for (node, member) in nodes.iter_mut().zip(&members).filter(|_| leads) {
            let goes_on = |voter: &ReplicaId| *voter != member.replica && present.contains(voter);
            node.needed = Some(node.voter && !voters.have_majority(goes_on));
        }

        let active = nodes.iter().find(|node| node.state == NodeState::Active).map(|node| node.name.clone());
        let losses_survived = leads.then(|| voters.losses_survived(|voter| present.contains(voter)));
        Ok(ClusterView { version: self.directory.node_table().version()?, nodes, active, losses_survived })
    }
}
