//! Finds the target twins of a change. The search runs once per change, one cell at a time.
//!
//! **Invariant:** no site is missed while it moves between cells. A pass over the cells is valid only if no site moved
//! meanwhile. Otherwise another pass follows, which adds the twins that have no row yet.

use std::collections::BTreeMap;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use twin_cluster::SiteHold;
use twin_cluster::rows::encode;
use twin_consensus::boxed_future;
use twin_core::ids::{ChangeId, SiteId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family};

use crate::driver::{ChangeDriver, ChangeDriverStep};
use crate::feature::Changes;
use crate::limits::CHANGE_TWINS_MAX;
use crate::model::{ChangeRow, ChangeStage, ChangeTargets, SiteChangeShare, TargetSearchCursor, assign};
use crate::tasks::change_task;

impl ChangeDriver {
    /// Asks a cell to find its next page of twins. After the last cell, assigns each site to its wave.
    #[boxed_future]
    pub(crate) async fn gather_twins(
        &self,
        id: &ChangeId,
        row: &ChangeRow,
        cursor: Option<TargetSearchCursor>,
        hold: &SiteHold,
    ) -> Result<ChangeDriverStep, Refusal> {
        let placement = hold.placement();
        let cells = self.changes.target_cells(&row.plan.targets)?;
        let cursor = cursor.filter(|cursor| cursor.placement == placement && cells.contains(&cursor.cell));
        let (cell, after) = cursor.map_or((cells[0], None), |cursor| (cursor.cell, cursor.after));
        // For a list with key tags, restart the count at zero: `row.twins` still holds the count from the list's
        // upload.
        let known = if row.stage == ChangeStage::Gathering(None) && row.list_keys.is_some() { 0 } else { row.twins };

        let (added, next) = if let Some(keys) = &row.list_keys {
            self.changes.find_listed_twins(row.number, keys, cell, after).await?
        } else if let Some(page) = self.find_page(row, cell, after).await? {
            page
        } else {
            return self.begin_waves(id, row, hold).await;
        };

        if known + added > CHANGE_TWINS_MAX {
            let why = format!(
                "the change exceeds the limit of {CHANGE_TWINS_MAX} twins: cancel it and split it into several changes"
            );
            return self.stop_by_rule(id, why, |row| row.hold.is_none()).await;
        }

        let next_cell = if next.is_some() { Some(cell) } else { cells.into_iter().find(|other| *other > cell) };
        let Some(cell) = next_cell else { return self.begin_waves(id, row, hold).await };
        let further = |now: &mut ChangeRow| {
            let goes = now.stage == row.stage;
            now.stage = ChangeStage::Gathering(Some(TargetSearchCursor { placement, cell, after: next }));
            now.twins = known + added;
            goes
        };
        self.changes.update_change(&self.lead, id, Vec::new(), further).await?;
        Ok(ChangeDriverStep::Next)
    }

    /// Asks a cell to find a page of a change's twins. Returns the number of newly found twins, and the cursor of the
    /// next page. Returns `None` if no search is needed.
    async fn find_page(
        &self,
        row: &ChangeRow,
        cell: CellId,
        after: Option<String>,
    ) -> Result<Option<(u64, Option<String>)>, Refusal> {
        let number = row.number;
        let context = &self.changes.cell;
        match &row.plan.targets {
            ChangeTargets::Where(condition) => context
                .ask::<Changes, _>(cell, change_task::Find { number, condition: condition.clone(), after })
                .await
                .map(Some),
            ChangeTargets::Revert(other) => {
                let Some(other) = self.changes.change_row(other)?.filter(|other| !other.is_archived) else {
                    return Ok(None);
                };
                context
                    .ask::<Changes, _>(cell, change_task::FindChanged { number, reverted: other.number, after })
                    .await
                    .map(Some)
            }
            // The twins of a list of ids were stored when it was uploaded.
            ChangeTargets::List => Ok(None),
        }
    }

    /// Counts the twins that the cells have found, by site. For a list of ids, only the cells that hold its twins need
    /// to respond.
    async fn found_twins_by_site(&self, row: &ChangeRow) -> Result<BTreeMap<SiteId, u64>, Refusal> {
        let ask = |cell| self.changes.cell.ask::<Changes, _>(cell, change_task::Sites { number: row.number });
        let mut answers: FuturesUnordered<_> =
            self.changes.target_cells(&row.plan.targets)?.into_iter().map(ask).collect();
        let is_list_of_ids = row.plan.targets == ChangeTargets::List && row.list_keys.is_none();
        let mut sites = BTreeMap::new();
        let mut failure = None;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(of_cell) => sites.extend(of_cell),
                Err(refusal) => failure = Some(refusal),
            }
            if is_list_of_ids && sites.values().sum::<u64>() == row.twins {
                return Ok(sites);
            }
        }
        failure.map_or(Ok(sites), Err)
    }

    /// Assigns each site to its wave, unless a site has moved since the pass began.
    #[boxed_future]
    async fn begin_waves(&self, id: &ChangeId, row: &ChangeRow, hold: &SiteHold) -> Result<ChangeDriverStep, Refusal> {
        let number = row.number;
        let sites = self.found_twins_by_site(row).await?;
        hold.check().await?;
        let twins: u64 = sites.values().sum();
        let shares = assign(&row.plan.waves, &sites).into_iter().map(|(site, wave)| {
            let share = SiteChangeShare { wave, twins: sites.get(&site).copied().unwrap_or_default(), last: None };
            RowChange::put(Family::Cluster, cluster_family::change_site(number, &site), encode(&share))
        });
        let begun_at = self.changes.cell.clock().wall();
        let begun = |now: &mut ChangeRow| {
            let goes = now.stage == row.stage && now.hold.is_none();
            (now.stage, now.twins, now.begun_at) = (row.first_stage_of_wave(), twins, begun_at);
            // Re-enable the rollout rule: overruling a pause before the first wave began must not waive the rule for
            // that wave.
            now.is_overruled = false;
            goes
        };
        if let Some(row) = self.changes.update_change(&self.lead, id, shares.collect(), begun).await? {
            self.changes.audit(id, &row, "begun");
        }
        Ok(ChangeDriverStep::Next)
    }
}
