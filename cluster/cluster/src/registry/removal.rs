//! Removes a node. An online node is first marked as *leaving*: the controller and the membership keeper then move its
//! replicas and its vote to other nodes, and its row is erased last.
//!
//! **Invariant:** a node's row is erased only if, in every cell, a majority of the voters are caught up and still have
//! node rows. That check and the erasure are one step under the registry's write lock.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use tokio::sync::MutexGuard;
use twin_consensus::boxed_future;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{NodeId, ReplicaId};

use super::controller::{CellReport, fetch_report};
use super::directory::{CellRow, NodeRow};
use super::handle::RegistryHandle;
use crate::FIRST_CELL;
use crate::limits::VOTERS_MAX;
use crate::node::membership::changes::NodeChangeError;
use crate::node::zones::is_within;
use crate::refusals::newest;

/// The progress of a node's removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The node is leaving. The string describes what the removal is waiting for.
    Waiting(String),
    /// The node has nothing left to hand over.
    Ready,
    /// The node is offline, and so hands nothing over.
    Offline,
}

/// A node to remove, and the cluster state that determines whether it may be removed.
struct Removal {
    id: NodeId,
    node: NodeRow,
    others: Vec<NodeRow>,
    /// All cells, beginning with the first cell, each with its leader's report; `None` if no leader responds.
    cells: Vec<(CellRow, Option<CellReport>)>,
}

impl Removal {
    /// The other nodes that are not leaving. A node and its replacement count as one node.
    fn staying(&self) -> impl Iterator<Item = &NodeRow> {
        self.others.iter().filter(|other| !other.is_leaving && other.replaces.is_none_or(|old| old == self.id.get()))
    }

    /// Fails if too few nodes would remain. Always succeeds for a node that is already leaving: it passed this check
    /// earlier, and later removals do not count it as remaining.
    fn check_enough_stay(&self, may_leave_two: bool) -> Result<(), String> {
        let name = &self.node.name;
        let staying = self.staying().count();
        let further = || self.cells.iter().skip(1).map(|(row, _)| row);
        let instead = match self.others.iter().find(|other| other.is_leaving) {
            Some(other) => format!("{0} is leaving too, which `twinctl node resume {0}` cancels", other.name),
            None => format!("If {name} is lost, replace it with `twinctl node invite --replace {name} --out FILE`"),
        };

        let is_short = |row: &&CellRow| {
            is_within(&self.node.zone, &row.within)
                && self.staying().filter(|other| is_within(&other.zone, &row.within)).count() < VOTERS_MAX
        };
        let short: Vec<&str> = further().filter(is_short).map(|row| row.name.as_str()).collect();

        if self.node.is_leaving {
            Ok(())
        } else if self.others.is_empty() {
            Err(format!("{name} is the only node"))
        } else if staying == 0 {
            Err(format!("{name} is the only node that is not leaving"))
        } else if !short.is_empty() {
            Err(format!(
                "without {name}, these cells would have fewer than {VOTERS_MAX} nodes to use: {}. Add a node first, within a \
                 cell's zone if it has one. Or run `twinctl cluster balance off`, and for each of them `twinctl site move \
                 --all-from CELL --cell first` and `twinctl cell delete CELL`. {instead}",
                short.join(", ")
            ))
        } else if staying == VOTERS_MAX - 1 && !may_leave_two {
            Err(format!(
                "without {name}, two nodes would stay: only one of them would vote, and writes would stop if it failed. \
                 {instead}. To remove it anyway, add --leave-two"
            ))
        } else {
            Ok(())
        }
    }

    /// Fails if a cell would lose its majority, now or once its membership change has ended.
    fn check_majorities(&self) -> Result<(), String> {
        let Self { node: NodeRow { name, replica, .. }, .. } = self;
        for (row, report) in &self.cells {
            let cell = row.display_name();
            let is_member = row.cell == FIRST_CELL || row.voters.contains(replica);
            if is_member && report.as_ref().is_some_and(|report| report.voters.is_empty()) {
                return Err(format!("cell {cell} is changing its voters: try again in a moment"));
            }

            let remains = |voter: &&ReplicaId| {
                self.others.iter().any(|other| other.replica == **voter)
                    && report.as_ref().is_none_or(|report| report.current.contains(voter))
            };
            let loses_majority = |voters: &BTreeSet<ReplicaId>| {
                voters.contains(replica) && 2 * voters.iter().filter(remains).count() <= voters.len()
            };
            if loses_majority(&row.wanted_voters()) || report.iter().any(|report| loses_majority(&report.voters)) {
                return Err(format!(
                    "without {name}, the nodes of cell {cell} that are online and caught up are not a majority, and writes \
                     would stop: restore the offline or lagging nodes first, or wait until they have caught up"
                ));
            }
        }
        Ok(())
    }

    /// The cells in which the node has yet to hand over its replica, vote or leadership. Its vote needs a handover only
    /// if at least three nodes remain, since otherwise no node can take the vote over.
    fn cells_to_hand_over(&self) -> Vec<&str> {
        let replica = self.node.replica;
        let has_successor = self.staying().count() >= VOTERS_MAX;
        let needs_node = |(row, report): &&(CellRow, Option<CellReport>)| {
            let is_needed = |report: &CellReport| {
                let may_vote = report.voters.contains(&replica) || report.voters.is_empty() && row.cell == FIRST_CELL;
                report.leader == replica || has_successor && may_vote
            };
            row.voters.contains(&replica) || report.as_ref().is_some_and(is_needed)
        };
        self.cells.iter().filter(needs_node).map(|(row, _)| row.display_name()).collect()
    }
}

impl RegistryHandle {
    /// Marks an online node as leaving, unless it has nothing to hand over. Call this repeatedly until it no longer
    /// returns `Departure::Waiting`, and then call [`Self::remove_node`].
    #[boxed_future]
    pub async fn begin_leaving(&self, name: &str, may_leave_two: bool) -> Result<Departure, NodeChangeError> {
        self.node.first_cell().committed_before().await?;
        let removal = self.removal(name, &self.reports().await?)?;
        removal.check_enough_stay(may_leave_two).map_err(NodeChangeError::Needed)?;

        let cells = removal.cells_to_hand_over();
        let mut offline = self.offline_nodes()?;
        if !removal.node.is_leaving && offline.contains(&removal.node.name) {
            self.node.membership.check_lost(&self.node.first_cell().raft()?, name, removal.node.replica)?;
            return Ok(Departure::Offline);
        } else if cells.is_empty() {
            return Ok(Departure::Ready);
        }

        offline.retain(|other| other != name);
        if !removal.node.is_leaving {
            let online = removal.staying().filter(|other| !offline.contains(&other.name)).count();
            if online < removal.staying().count().min(VOTERS_MAX) {
                return Err(NodeChangeError::Needed(format!(
                    "too few nodes are online to take over from {name}: first restore, replace or delete {}",
                    offline.join(", ")
                )));
            }

            self.set_leaving(name, true, |removal| removal.check_enough_stay(may_leave_two)).await?;
        }

        let detail = match self.balance_status().await?.activity {
            _ if !offline.is_empty() => format!(" (offline: {})", offline.join(", ")),
            Some(activity) if cells != [super::directory::FIRST_CELL_NAME] => format!(" ({activity})"),
            _ => String::new(),
        };
        Ok(Departure::Waiting(format!("{name} has yet to hand over these cells: {}{detail}", cells.join(", "))))
    }

    /// Cancels a node's leaving state, so that it stays in the cluster.
    pub async fn cancel_leaving(&self, name: &str) -> Result<(), NodeChangeError> {
        self.set_leaving(name, false, |_| Ok(())).await
    }

    /// Acquires the lock that serializes node removals. A caller that runs its own checks must hold the guard from
    /// those checks until the removal.
    pub async fn removal_turn(&self) -> MutexGuard<'_, ()> {
        self.node.controller.removals.lock().await
    }

    /// Removes a node at once. It can rejoin only with a new invitation and an empty data directory.
    #[boxed_future]
    pub async fn remove_node(&self, name: &str, may_leave_two: bool) -> Result<(), NodeChangeError> {
        let view = self.overview_of_all_cells().await?;
        let reports = self.reports().await?;
        let check = |removal: Removal| {
            let led = removal
                .cells
                .iter()
                .find(|(_, report)| report.as_ref().is_some_and(|report| report.leader == removal.node.replica));
            let drain = format!("transfer leadership first with `twinctl node drain {name}`");
            removal.check_enough_stay(may_leave_two)?;
            match led {
                Some((row, _)) if row.cell == FIRST_CELL => Err(format!("{name} is the active node: {drain}")),
                Some((row, _)) => Err(format!("{name} leads cell {}: {drain}", row.name)),
                // The `needed` flag also accounts for full disks, and for cells without a leader.
                None if view.nodes.iter().any(|node| node.name == name && node.needed == Some(true)) => Err(format!(
                    "without {name}, the nodes of a cell that are online and caught up are not a majority: restore the \
                     offline or lagging nodes first, or if they are lost, follow `twinctl doctor`"
                )),
                None => removal.check_majorities().map(|()| removal.id),
            }
        };

        let writing = self.node.registry.writing().await?;
        let checked = self.removal(name, &reports).and_then(|removal| check(removal).map_err(NodeChangeError::Needed));
        let id = newest(&writing, checked).await?;
        writing.commit(self.node.registry.node_table().erasure(id)?).await?;
        self.node.membership.changed.notify_one();
        Ok(())
    }

    async fn set_leaving(
        &self,
        name: &str,
        is_leaving: bool,
        check: impl Fn(&Removal) -> Result<(), String>,
    ) -> Result<(), NodeChangeError> {
        let writing = self.node.registry.writing().await?;
        let removal = newest(&writing, self.removal(name, &[])).await?;
        newest(&writing, check(&removal).map_err(NodeChangeError::Needed)).await?;

        if removal.node.is_leaving == is_leaving {
            return Ok(writing.confirm().await?);
        }
        writing.commit(vec![NodeRow { is_leaving, ..removal.node }.change(removal.id)]).await?;
        self.node.membership.changed.notify_one();
        Ok(())
    }

    /// Fetches each cell's report from its leader; `None` for a cell whose leader does not provide a report.
    async fn reports(&self) -> Result<Vec<(CellRow, Option<CellReport>)>, Refusal> {
        let cells = self.node.registry.cells()?;
        let reports = join_all(cells.iter().map(|row| fetch_report(&self.node, row.cell, false))).await;
        Ok(cells.into_iter().zip(reports).collect())
    }

    /// Builds a `Removal` from the current rows and previously fetched reports.
    fn removal(&self, name: &str, reports: &[(CellRow, Option<CellReport>)]) -> Result<Removal, NodeChangeError> {
        let mut nodes = self.node.registry.node_table().nodes()?;
        // Names are unique, except during a replacement. Then the first match is the node that is being replaced.
        let at = nodes.iter().position(|(_, row)| row.name == name);
        let (id, node) = nodes.remove(at.ok_or_else(|| NodeChangeError::NotFound { name: name.to_owned() })?);

        let with_report = |row: CellRow| {
            let report =
                reports.iter().find(|(asked, _)| asked.cell == row.cell).and_then(|(_, report)| report.clone());
            (row, report)
        };
        let cells = self.node.registry.cells()?.into_iter().map(with_report).collect();
        Ok(Removal { id, node, others: nodes.into_iter().map(|(_, row)| row).collect(), cells })
    }
}
