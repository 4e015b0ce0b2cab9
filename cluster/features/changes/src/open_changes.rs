//! Gives each change an *order*, a sequence number that increases with each change that starts, and publishes the range
//! of the open changes' orders. See [`twin_core::later_writes`].
//!
//! **Invariant:** a change gets its order in the log entry that publishes the order. So every write to a twin after
//! that entry is recorded with this order or a higher one. In a cell other than the first, this holds once its leader's
//! copy of the registry has the entry.

use twin_cluster::feature::OpenChangeRange;
use twin_cluster::rows::encode;
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_core::ids::ChangeId;
use twin_core::later_writes::OpenChanges;
use twin_core::numbers::ChangeOrder;
use twin_core::refusal::Refusal;
use twin_storage::families::cluster as cluster_family;
use twin_storage::{Family, RowChange};

use crate::Changes;
use crate::model::ChangeRow;

impl Changes {
    /// Returns the order for a change that starts now. The caller must hold the lock on the changes' rows.
    pub(crate) fn next_order(&self) -> Result<ChangeOrder, Refusal> {
        // The wall clock is only a fallback that keeps orders increasing if the counter was lost, as after a recovery.
        let now = ChangeOrder::new(self.cell.clock().wall().get().max(0).cast_unsigned());
        Ok(OpenChangeRange(&self.cell).get()?.latest.next().max(now))
    }

    /// Gives a change its order, if it is ready to start.
    pub(crate) fn start_if_due(&self, row: &mut ChangeRow) -> Result<(), Refusal> {
        if row.needs_order() && row.plan.start_at.is_none() {
            row.order = Some(self.next_order()?);
        }
        Ok(())
    }

    /// Commits the rows of changes, together with the range of open changes if that range has changed. Call it under
    /// the lock of the changes' rows.
    #[boxed_future]
    pub(crate) async fn commit_change_rows(
        &self,
        lead: &LeaderHandle,
        changed: &[(&ChangeId, &ChangeRow)],
    ) -> Result<(), Refusal> {
        // Take a transfer permit: a backup must not show a stage as finished if it finished after another cell's backup
        // point.
        let _transfer = self.cell.begin_transfer().await;
        let put = |(id, row): &(&ChangeId, &ChangeRow)| {
            RowChange::put(Family::Cluster, cluster_family::change(id), encode(row))
        };
        let rows = changed.iter().map(put).collect();
        let before = OpenChangeRange(&self.cell).get()?;
        let starts_or_ends = |row: &ChangeRow| row.order.is_some_and(|order| order > before.latest || row.is_over());
        if !changed.iter().any(|(_, row)| starts_or_ends(row)) {
            return lead.commit_rows(rows).await;
        }
        let stored = self.change_rows()?;
        let others = stored.iter().filter(|(id, _)| changed.iter().all(|(other, _)| *other != id)).map(|(_, row)| row);
        let all = others.chain(changed.iter().map(|(_, row)| *row));
        let oldest = all.clone().filter(|row| !row.is_over()).filter_map(|row| row.order).min();
        let latest = all.filter_map(|row| row.order).fold(before.latest, ChangeOrder::max);
        OpenChangeRange(&self.cell).commit(lead, OpenChanges { oldest, latest }, rows).await
    }
}
