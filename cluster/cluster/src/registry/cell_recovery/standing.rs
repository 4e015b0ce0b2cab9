//! The real state of a further cell's replicas, as their nodes report it.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_core::refusal::Refusal;

use crate::limits::{CELL_HEALTH_TIMEOUT, VOTERS_MAX};
use crate::node::MemberRequest;
use crate::node::membership::ClusterMember;
use crate::registry::RegistryHandle;
use crate::registry::directory::CellRow;

/// The state of a node's replica of a further cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaStanding {
    /// The node has no rows of the group.
    NoCopy,
    /// The node has rows, and no vote.
    Copy,
    /// The node has rows and a vote.
    Votes,
    /// The node leads the group, with a majority.
    Leads,
}

/// The standing of each of a cell's nodes. `None`: the node does not respond.
pub(crate) struct CellStanding {
    pub(crate) replicas: Vec<(ClusterMember, Option<ReplicaStanding>)>,
    majority: usize,
}

impl CellStanding {
    fn nodes(&self, is_wanted: fn(ReplicaStanding) -> bool) -> Vec<&str> {
        let found = self.replicas.iter().filter(|(_, standing)| standing.is_some_and(is_wanted));
        found.map(|(member, _)| &*member.name).collect()
    }

    /// The responding nodes that have a vote.
    pub(crate) fn voting(&self) -> Vec<&str> {
        self.nodes(|standing| matches!(standing, ReplicaStanding::Votes | ReplicaStanding::Leads))
    }

    /// The responding nodes from which the cell could be recovered.
    pub(crate) fn copies(&self) -> Vec<&str> {
        self.nodes(|standing| standing != ReplicaStanding::NoCopy)
    }

    /// Does a node lead the cell?
    pub(crate) fn is_led(&self) -> bool {
        !self.nodes(|standing| standing == ReplicaStanding::Leads).is_empty()
    }

    /// Are the responding nodes unable to elect a leader?
    pub(crate) fn has_lost_majority(&self) -> bool {
        !self.is_led() && self.voting().len() < self.majority
    }
}

impl RegistryHandle {
    /// Asks a cell's nodes for their standing, except those that are known to be `offline`.
    pub(crate) async fn standing_of(&self, row: &CellRow, offline: &[String]) -> Result<CellStanding, Refusal> {
        let node = &self.node;
        let ask = async |member: ClusterMember| {
            let standing = if member.replica == node.membership.own.replica {
                Some(node.cell_recovery().standing(row.cell))
            } else if offline.contains(&member.name) {
                None
            } else {
                let request = MemberRequest::Standing(row.cell);
                timeout(CELL_HEALTH_TIMEOUT, node.ask_node(member.replica, &request)).await.ok().and_then(Result::ok)
            };
            (member, standing)
        };

        let members = node.registry.node_table().members()?;
        let replicas =
            join_all(members.into_iter().filter(|member| row.voters.contains(&member.replica)).map(ask)).await;
        Ok(CellStanding { replicas, majority: row.voters.len().min(VOTERS_MAX) / 2 + 1 })
    }
}
