//! The registry's handling of site moves that are requested by automatic placement or the controller.

use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family};

use super::directory::CellDirectory;
use super::moves::{MoveRow, PlacedBy};
use super::rows::ClusterRow;
use super::site_moves::move_change;
use crate::refusals::newest;
use crate::rows::encode;

impl CellDirectory {
    /// Begins to move a site from the cell `from` to the cell `to`, or marks the site as settled if they are equal.
    /// `seen` is the move row on which the decision was based.
    ///
    /// Returns `false`, and changes nothing, if that row has changed, or if the site is pinned, moving, being deleted
    /// or not in `from`. A move also does not begin if either cell is busy with another move, is being recovered, or
    /// was removed.
    ///
    /// **Invariant:** an automatic move never overrides an operator. An operator's decision changes the row, which is
    /// compared under the write lock.
    pub(crate) async fn begin_auto_move(
        &self,
        site: &SiteId,
        seen: Option<&MoveRow>,
        (from, to): (CellId, CellId),
        reason: String,
    ) -> Result<bool, Refusal> {
        let writing = self.writing().await?;
        let (placed, latest) = newest(&writing, self.site_and_latest_move(site)).await?;

        let is_free = |row: &MoveRow| row.by != PlacedBy::Pinned && !row.is_under_way();
        let is_as_seen = placed.cell == from && !placed.deleting && latest.as_ref() == seen && seen.is_none_or(is_free);
        if !is_as_seen || from != to && !self.are_ready_for_move([from, to])? {
            return writing.confirm().await.map(|()| false);
        }

        let latest = latest.unwrap_or_else(|| MoveRow::unmoved(from));
        let by = PlacedBy::Nearest;
        let rows = if from == to {
            vec![move_change(site, &MoveRow { by, ..latest })]
        } else {
            let cluster = self.cluster()?;
            let cluster = ClusterRow { last_move: cluster.last_move + 1, ..cluster };
            let row = MoveRow { by, ..MoveRow::begin(cluster.last_move, (from, to), latest.since, reason) };
            vec![move_change(site, &row), RowChange::put(Family::Cluster, cluster_family::key(), encode(&cluster))]
        };

        writing.commit(rows).await.map(|()| true)
    }

    /// Whether both cells accept moves, and no site is moving to or from either.
    fn are_ready_for_move(&self, cells: [CellId; 2]) -> Result<bool, Refusal> {
        for site in self.moves_under_way()? {
            if self.latest_move(&site)?.is_some_and(|row| row.involves(cells)) {
                return Ok(false);
            }
        }
        Ok(cells.into_iter().all(|cell| self.check_takes_sites(cell).is_ok()))
    }
}
