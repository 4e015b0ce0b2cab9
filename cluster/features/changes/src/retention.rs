//! Retention of ended changes: they are first archived, which keeps only their counts, and finally deleted.
//!
//! A change keeps its per-twin state for a week, within limits on the number of changes and of their twins. The newest
//! changes keep their per-twin state regardless of age.

use std::collections::BTreeSet;

use twin_cluster::rows::{encode, next_row_number};
use twin_consensus::LeaderHandle;
use twin_core::ids::ChangeId;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, RowType, cluster as cluster_family};

use crate::driver::ChangeDriverStep;
use crate::feature::Changes;
use crate::limits::{
    CHANGE_WHOLE_FOR, CHANGES_ENDED_MAX, CHANGES_RECENT_MAX, CHANGES_WHOLE_MAX, CHANGES_WHOLE_TWINS_MAX,
};
use crate::model::{ChangeRow, ChangeTargets, SiteChangeShare};
use crate::stored::{commit_in_parts, next_number};
use crate::tasks::change_task;

/// Returns true if the change ended less than [`CHANGE_WHOLE_FOR`] ago.
fn is_recent(row: &ChangeRow, now: WallTime) -> bool {
    now.get().saturating_sub(row.ended_at.get()) < (CHANGE_WHOLE_FOR.as_millis() as u64).cast_signed()
}

/// Returns true if an ended change is due for deletion. `newer` is the number of ended changes that are newer.
fn is_forgotten(row: &ChangeRow, newer: usize, now: WallTime) -> bool {
    newer >= if is_recent(row, now) { CHANGES_RECENT_MAX } else { CHANGES_ENDED_MAX }
}

/// The changes to archive or to delete.
pub(crate) fn due(rows: &[(ChangeId, ChangeRow)], now: WallTime) -> BTreeSet<ChangeId> {
    let mut ended: Vec<_> = rows.iter().filter(|(_, row)| row.is_over()).collect();
    ended.sort_by_key(|(_, row)| std::cmp::Reverse(row.number));
    // An open revert may still need the change's rows.
    let is_read = |id: &ChangeId| {
        rows.iter()
            .any(|(_, row)| !row.is_over() && matches!(&row.plan.targets, ChangeTargets::Revert(other) if other == id))
    };
    let mut due = BTreeSet::new();
    let mut twins = 0;
    for (place, (id, row)) in ended.into_iter().enumerate() {
        twins += row.twins;
        let is_whole =
            (place < CHANGES_WHOLE_MAX || is_recent(row, now)) && (place == 0 || twins <= CHANGES_WHOLE_TWINS_MAX);
        if (is_forgotten(row, place, now) || !is_whole && !row.is_archived) && !is_read(id) {
            due.insert(id.clone());
        }
    }
    due
}

impl Changes {
    /// Archives or deletes an ended change, if that is due.
    pub(crate) async fn archive(
        &self,
        lead: &LeaderHandle,
        id: &ChangeId,
        row: &ChangeRow,
    ) -> Result<ChangeDriverStep, Refusal> {
        let rows = self.read_blocking(Self::change_rows).await?;
        let number = row.number;
        let now = self.cell.clock().wall();
        if !due(&rows, now).contains(id) {
            return Ok(ChangeDriverStep::Over);
        }

        if !row.is_archived {
            let counts = self.count_change(id, row, None).await?;
            let shares = counts.sites.into_iter().map(|(site, share, tally)| {
                let share = SiteChangeShare { last: Some(tally), ..share };
                RowChange::put(Family::Cluster, cluster_family::change_site(number, &site), encode(&share))
            });
            let archive = |row: &mut ChangeRow| {
                row.is_archived = true;
                true
            };
            self.update_change(lead, id, shares.collect(), archive).await?;
        }

        self.state.prefetched.lock().remove(id);
        self.sweep_cells(lead).await?;

        let ended = rows.iter().filter(|(_, other)| other.is_over() && other.number > number).count();
        if is_forgotten(row, ended, now) {
            self.delete_change_rows(lead, cluster_family::change_sites(number).to_vec()).await?;
            // Delete the change's own row last, since its number must not be reused while its other rows exist.
            lead.commit_rows(vec![RowChange::delete(Family::Cluster, cluster_family::change(id))]).await?;
            self.state.counted.lock().remove(id);
        }
        Ok(ChangeDriverStep::Over)
    }

    /// Asks all cells to delete the twin rows of archived changes, and of replaced lists.
    pub(crate) async fn sweep_cells(&self, lead: &LeaderHandle) -> Result<(), Refusal> {
        lead.confirmed().await?;
        let rows = self.read_blocking(Self::change_rows).await?;
        let kept = || rows.iter().filter(|(_, row)| !row.is_archived).map(|(_, row)| row.number).collect();
        let sweep = || change_task::Sweep { up_to: next_number(&rows) - 1, kept: kept() };
        let swept = self.cell.cell_ids()?.into_iter().map(|cell| self.cell.ask::<Self, _>(cell, sweep()));
        futures_util::future::join_all(swept.collect::<Vec<_>>()).await.into_iter().collect()
    }

    /// Deletes this cell's twin rows and list lines of all changes up to a number, except the `kept` changes. Numbers
    /// are never reused, so a delayed sweep is safe.
    pub(crate) async fn sweep(&self, lead: &LeaderHandle, up_to: u64, kept: &BTreeSet<u64>) -> Result<(), Refusal> {
        let mut from = 0;
        while let Some(number) =
            self.read_blocking(move |this| this.next_listed_number(from)).await?.filter(|number| *number <= up_to)
        {
            if !kept.contains(&number) {
                self.delete_list_lines(lead, number).await?;
            }
            from = number + 1;
        }
        let mut from = 0;
        loop {
            let next = self
                .read_blocking(move |this| next_row_number(this.cell.reader(), &RowType::CHANGE_TWIN, from))
                .await?;
            let Some(number) = next.filter(|number| *number <= up_to) else { return Ok(()) };
            if !kept.contains(&number) {
                self.delete_change_rows(lead, cluster_family::change_twins(number).to_vec()).await?;
            }
            from = number + 1;
        }
    }

    async fn delete_change_rows(&self, lead: &LeaderHandle, prefix: Vec<u8>) -> Result<(), Refusal> {
        loop {
            let prefix = prefix.clone();
            let scan = self.read_blocking(move |this| this.scan_change_rows(&prefix, None, usize::MAX)).await?;
            if scan.rows.is_empty() {
                return Ok(());
            }
            commit_in_parts(lead, scan.rows.into_iter().map(|(key, _)| RowChange::delete(Family::Cluster, key)))
                .await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ChangeStage;

    const DAY_MS: i64 = 24 * 60 * 60 * 1000;

    /// Counts the changes that are due for archiving or deletion, `days` days after all of them ended.
    fn due_of(changes: usize, twins: u64, days: i64) -> usize {
        let change = |number: u64| {
            let row = ChangeRow { number, twins, ..ChangeRow::for_tests(ChangeStage::Completed) };
            (ChangeId::new(&format!("c-{number}")).unwrap(), row)
        };
        let rows: Vec<_> = (0..changes as u64).map(change).collect();
        due(&rows, WallTime::new(days * DAY_MS)).len()
    }

    #[test]
    fn a_change_stays_whole_for_a_week_within_bounds() {
        assert_eq!(due_of(CHANGES_RECENT_MAX, 1, 6), 0);
        assert_eq!(due_of(CHANGES_RECENT_MAX + 2, 1, 6), 2);
        assert_eq!(due_of(CHANGES_WHOLE_MAX + 3, 1, 7), 3);
        assert_eq!(due_of(3, CHANGES_WHOLE_TWINS_MAX / 2, 0), 1);
    }
}
