//! Starts a cell's recovery, and runs each node's steps of that recovery.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use twin_consensus::refusals::owner_changed;
use twin_core::loss::{Consent, LossKind};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::ReplicaStanding;
use crate::limits::{CELL_HEALTH_TIMEOUT, VOTERS_MAX};
use crate::node::voter_rule::fill_voters;
use crate::node::{NodeHandle, member_request};
use crate::registry::directory::{CellChangeError, CellRow, FIRST_CELL_NAME};
use crate::registry::{CellView, RegistryHandle};

/// The state that a node's cell reconciler keeps about recoveries.
#[derive(Default)]
pub(crate) struct CellRecoveries {
    /// Tasks that copy a group on this node, keyed by the old and the new group.
    copying: BTreeMap<[CellId; 2], JoinHandle<()>>,
    /// Groups that another node has reported as abandoned.
    given_up: BTreeSet<CellId>,
}

impl CellRecoveries {
    /// Whether a copy task is using this group's files.
    pub(crate) fn uses(&mut self, group: CellId) -> bool {
        self.copying.retain(|_, task| !task.is_finished());
        self.copying.keys().any(|groups| groups.contains(&group))
    }
}

/// Runs this node's steps in the recovery of further cells.
#[derive(Clone)]
pub(crate) struct CellRecovery {
    pub(super) node: NodeHandle,
}

impl NodeHandle {
    pub(crate) fn cell_recovery(&self) -> CellRecovery {
        CellRecovery { node: self.clone() }
    }
}

impl CellRecovery {
    /// The state of this node's replica of a group.
    pub(crate) fn standing(&self, group: CellId) -> ReplicaStanding {
        let reader = self.node.storage.lock().as_ref().and_then(|storage| storage.reader().group(group).ok());
        match self.node.further_cell(group) {
            Some(part) if part.is_ready() => ReplicaStanding::Leads,
            _ if reader.is_none_or(|reader| reader.applied().is_none()) => ReplicaStanding::NoCopy,
            Some(part) if !part.votes() => ReplicaStanding::Copy,
            // A replica that has not started yet may be a voter.
            _ => ReplicaStanding::Votes,
        }
    }

    /// Whether a group was removed or abandoned, according to the local registry.
    pub(crate) fn is_given_up(&self, group: CellId) -> Result<bool, Refusal> {
        let registry = &self.node.registry;
        Ok(registry.cell_row(group)?.is_some_and(|row| row.recovery.is_some()) || registry.is_retired(group)?)
    }

    /// Whether this node may start its replica of a group, which it must not do if the group was abandoned. Until the
    /// local registry has caught up after the node's start, this also queries the other nodes.
    pub(crate) async fn may_start(&self, group: CellId, recoveries: &mut CellRecoveries) -> bool {
        if self.node.first_cell().staleness().is_none() && !recoveries.given_up.contains(&group) {
            let others = self.node.other_nodes();
            let asked = others.iter().map(|other| {
                timeout(CELL_HEALTH_TIMEOUT, self.node.ask_node(other.replica, member_request::GivenUp(group)))
            });
            if join_all(asked).await.iter().any(|answer| matches!(answer, Ok(Ok(true)))) {
                recoveries.given_up.insert(group);
            }
        }
        !recoveries.given_up.contains(&group) && self.is_given_up(group) == Ok(false)
    }

    /// Runs this node's part of a cell's recovery. Returns `true` if the reconciler must do nothing else for the cell
    /// in this round.
    pub(crate) async fn reconcile_recovery(&self, row: &CellRow, recoveries: &mut CellRecoveries) -> bool {
        if recoveries.uses(row.cell) {
            return true;
        }

        if let Some(recovery) = row.recovery {
            self.node.stop_cell(row.cell).await;
            if recovery.from == self.node.membership.own.replica {
                let task = self.node.tasks.spawn(self.clone().recover_here(row.clone(), recovery.into));
                recoveries.copying.insert([row.cell, recovery.into], task);
            }
            return true;
        }

        // A recovered group starts with one voter, whose reads need no quorum round. Once the cell's row lists more
        // voters, reads must confirm leadership with a quorum.
        if let Some(part) = self.node.further_cell(row.cell).filter(|_| row.voters.len() > 1) {
            let _where_it_leads = part.directory.node_table().others_may_lead();
        }

        if !self.node.first_cell().is_ready() {
            return false;
        }
        self.complete(row).await.unwrap_or_else(|refusal| {
            tracing::debug!(cell = row.name, %refusal, "cell recovery is incomplete: some of the sites or nodes of the cell (Raft group) are not \
                 restored yet");
            false
        })
    }

    /// Reassigns the old group's sites to a recovered cell, and then adds voters from the online nodes. Runs on the
    /// registry's leader. Returns `true` if the cell's row has changed.
    async fn complete(&self, row: &CellRow) -> Result<bool, Refusal> {
        let registry = &self.node.registry;
        if row.follows.is_some() {
            return registry.reassign_recovered_sites(row.cell).await.map(|()| true);
        }
        if row.voters.len() >= VOTERS_MAX {
            return Ok(false);
        }
        let away = self.node.registry().offline_nodes()?;
        let present =
            self.node.registry().candidates(&row.within).await?.into_iter().filter(|(name, _)| !away.contains(name));
        let present: Vec<_> = present.map(|(_, candidate)| candidate).collect();
        let voters = fill_voters(row.voters.clone(), &row.zone, &present);
        if voters == row.voters {
            return Ok(false);
        }
        registry.set_voters_of_cell(row, voters, None).await.map(|()| true)
    }
}

impl RegistryHandle {
    /// Begins to recover a further cell from the replica on the node `from`. Must be called on the first cell's leader.
    /// The recovery continues across restarts of any node.
    ///
    /// # Errors
    /// [`CellChangeError::NotLost`]: a majority of the cell's voters responds. [`CellChangeError::NoCopy`]: the node
    /// `from` does not respond, or has no rows of the cell. Without `consent`, also if that node lacks a site.
    pub async fn recover_cell(&self, name: &str, from: &str, consent: Consent) -> Result<CellView, CellChangeError> {
        self.node.first_cell().committed_before().await?;
        if name == FIRST_CELL_NAME {
            let message = format!(
                "cell {name} still has a majority, since it served this request. If it loses its majority, use `twind recover`"
            );
            return Err(CellChangeError::NotLost(message));
        }

        let registry = &self.node.registry;
        let row = registry.further_cell_named(name)?;
        let standing = self.standing_of(&row, &[]).await?;
        if row.recovery.is_none() && !standing.has_lost_majority() {
            return Err(CellChangeError::NotLost(format!(
                "cell {name} has not lost its majority (responding voters: {}). If it has no leader, check the \
                 network between them and their disks",
                standing.voting().join(", ")
            )));
        }

        let copies = standing.copies();
        let Some((survivor, _)) =
            standing.replicas.iter().find(|(member, _)| member.name == from && copies.contains(&from))
        else {
            let instead = if copies.is_empty() {
                "no other node has a replica either. Start one of the cell's nodes with its disk, or restore a backup"
                    .to_owned()
            } else {
                format!("use {}", copies.join(" or "))
            };
            return Err(CellChangeError::NoCopy(format!(
                "node {from:?} is not responding or has no replica of cell {name}: {instead}"
            )));
        };

        let has_begun = row.recovery.is_some_and(|recovery| recovery.from == survivor.replica);
        if !has_begun && !consent.allows(LossKind::Devices) {
            self.check_sites_of(survivor, row.cell).await?;
        }

        for hooks in self.node.options.features.iter() {
            (hooks.prepare_cell_recovery)(self.node.first_cell().feature_context()).await?;
        }
        registry.begin_recovery(row.cell, survivor.replica).await?;
        tracing::warn!(
            cell = name,
            from,
            "abandoning the cell's Raft group and recovering the cell from one node's replica"
        );

        Ok(self.cells().await?.into_iter().find(|cell| cell.name == name).ok_or_else(owner_changed)?)
    }
}
