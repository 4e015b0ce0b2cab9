//! Copies the surviving node's rows of a lost cell into a new group. No other node runs that group until the copy is
//! complete.
//!
//! **Invariant:** a group that may have served requests is never the target of another copy. The copy's last entry
//! writes the version floors, so a group that has floors is complete.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::numbers::CellId;
use twin_core::recovery::LINEAGE_SPAN;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, site as site_family};

use super::recovery::CellRecovery;
use super::rows::{SurvivingCopy, has_site};
use crate::FIRST_CELL;
use crate::cell::{CellHandle, OpenedCell, ReplicaOptions};
use crate::limits::{MOVE_RETRY_PAUSE, RETRY_RECOVERY_MS};
use crate::node::member_request;
use crate::node::stored::stored_copy::OfflineCellCopy;
use crate::refusals::unreadable;
use crate::registry::directory::{CellRow, SiteRow};
use crate::rows::encode;

fn failed(error: impl std::fmt::Display) -> Refusal {
    unreadable("the surviving replica of a lost cell", error)
}

impl CellRecovery {
    /// Builds the group `into` from this node's stopped replica of a cell, and tells the registry. After a failure, the
    /// reconciler calls this again.
    pub(super) async fn recover_here(self, old: CellRow, into: CellId) {
        match self.copy_and_commit(old.cell, into).await {
            Ok(()) => tracing::info!(cell = old.name, "recovered cell (Raft group) from this node's replica"),
            Err(refusal) => {
                tracing::warn!(cell = old.name, %refusal, "failed to recover cell (Raft group); retrying");
                self.node.first_cell().pause(Duration::from_millis(RETRY_RECOVERY_MS)).await;
            }
        }
    }

    async fn copy_and_commit(&self, old: CellId, into: CellId) -> Result<(), Refusal> {
        let node = &self.node;
        // Make the registry's record of the recovery durable first, so that a restart cannot run the old replica again
        // and change its rows.
        self.node.make_registry_durable().await?;
        let group = self.start_alone(into).await?;
        let span = node.stop.run_until_cancelled(self.fill(&group, old)).await;
        group.stop_replica().await;
        let span = span.ok_or_else(owner_changed)??;
        let tell = async {
            if self.node.first_cell().role().is_active() {
                return node.registry.replace_group(old, into, span).await;
            }
            self.node.ask_leader(FIRST_CELL, member_request::Recovered { old, into, span }).await
        };
        node.stop.run_until_cancelled(tell).await.ok_or_else(owner_changed)?
    }

    /// Starts a group in which this node is the only voter, and which serves no requests.
    async fn start_alone(&self, id: CellId) -> Result<CellHandle, Refusal> {
        let node = &self.node;
        let stored = {
            let storage = node.storage.lock();
            let storage = storage.as_ref().ok_or_else(owner_changed)?;
            OpenedCell::new(id, storage, &node.options, &node.clock, Some(node.registry.clone())).map_err(failed)?
        };
        let number = node.membership.own.replica;
        let replica = ReplicaOptions { number, founders: Some(BTreeSet::from([number])), peers: None };
        let replicated = stored.start(replica, (node.budgets.clone(), &node.options), node.membership.roster()).await;
        Ok(CellHandle::new(
            replicated.map_err(failed)?.on(node.first.node.clone(), self.node.first.route.for_another_cell(None)),
            self.node.clone(),
        ))
    }

    /// Commits the valid rows of `old` to `group`, unless an earlier attempt has completed. Returns the level of the
    /// group's version floors, in multiples of `LINEAGE_SPAN`.
    #[boxed_future]
    async fn fill(&self, group: &CellHandle, old: CellId) -> Result<u64, Refusal> {
        group.until_leading().await;
        let lead = group.store.lead()?;
        let cell = &group.store;
        if cell.home_slots().is_empty() {
            let surviving = self.surviving(old, group.id()).await?;
            let (entries, mut to_commit) = mpsc::channel::<Vec<RowChange>>(1);
            let reading = tokio::task::spawn_blocking(move || {
                surviving.write(|rows| entries.blocking_send(rows).map_err(|_| owner_changed()))
            });
            while let Some(rows) = to_commit.recv().await {
                // Retry while the cell is busy: checkpoints eventually free space in the storage budgets.
                while let Err(refusal) = lead.commit_rows(rows.clone()).await {
                    if !matches!(refusal, Refusal::Busy { .. }) || !self.node.first_cell().pause(MOVE_RETRY_PAUSE).await
                    {
                        return Err(refusal);
                    }
                }
            }
            cell.hooks().iter().for_each(|hook| hook.rows_installed());
            cell.raise_slots(&lead, &reading.await.map_err(failed)??).await?;
        }
        Ok(cell.home_slots().iter().map(|(_, row)| row.floor.get() / LINEAGE_SPAN).max().unwrap_or_default())
    }

    /// Opens this node's replica of a cell. If a site's move to the cell was committed but the replica lacks the site,
    /// adds the site from its previous cell, provided that cell still has it.
    #[boxed_future]
    async fn surviving(&self, old: CellId, into: CellId) -> Result<SurvivingCopy, Refusal> {
        let node = self.node.clone();
        let runtime = Handle::current();
        let open = move || {
            let storage = node.storage.lock();
            let copy = runtime.block_on(OfflineCellCopy::open(storage.as_ref().ok_or_else(owner_changed)?, old));
            drop(storage);
            Ok::<_, Refusal>((copy.map_err(failed)?, node.registry.sites_in(old)?))
        };
        let (mut copy, placed) = tokio::task::spawn_blocking(open).await.map_err(failed)??;

        for (site, stub) in &placed {
            if has_site(&copy, site, stub).map_err(failed)?.is_some() {
                continue;
            }
            let Some(rows) = self.node.first_cell().site_moves().fetch_rows_of_committed_move(site, old).await? else {
                continue;
            };
            copy.change(rows);
            let key = site_family::key(site);

            // Prefer the site row that the move copied: if the site came from the first cell, the row there is only a
            // stub by now.
            let own = copy
                .incoming_site_row(site)
                .map_err(failed)?
                .or(copy.get(Family::Site, &key, "site").map_err(failed)?);
            let row = SiteRow { cell: old, epoch: stub.epoch, ..own.unwrap_or_else(|| stub.clone()) };
            copy.change(vec![RowChange::put(Family::Site, key, encode(&row))]);
        }

        Ok(SurvivingCopy {
            copy,
            registry: self.node.registry.clone(),
            features: self.node.options.features.clone(),
            placed,
            into,
        })
    }
}
