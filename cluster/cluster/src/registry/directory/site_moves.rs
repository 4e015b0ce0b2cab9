//! Reads and writes the rows that track site moves, both in the registry and in each cell.

use std::collections::HashSet;

use twin_consensus::LeaderHandle;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::cluster::ClusterRowKind;
use twin_storage::families::{Family, cluster as cluster_family, site as site_family};

use super::cells::{FIRST_CELL_NAME, in_another_cell};
use super::claim_rules;
use super::directory::{CellDirectory, unreadable};
use super::moves::{MarkRow, MoveRow, MoveStep, PlacedBy, SiteMoveMark};
use super::rows::{ClusterRow, SiteRow};
use super::sealed_sites::{moves, without_site_name};
use super::sites::EnrolmentPolicy;
use crate::limits::REASON_BYTES_MAX;
use crate::refusals::newest;
use crate::rows::{decode, encode};

/// The outcome of an operator's request to place a site in a cell.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum MoveRequestOutcome {
    /// The site is already in that cell, and stays.
    Stays,
    /// The site is moving to the requested cell, or its move away from that cell is being cancelled.
    UnderWay,
}

impl CellDirectory {
    /// The local registry, which is `self` in the first cell.
    pub(crate) fn registry(&self) -> &Self {
        self.registry.as_deref().unwrap_or(self)
    }

    /// A site's latest move, according to the local registry.
    pub(crate) fn latest_move(&self, site: &SiteId) -> Result<Option<MoveRow>, Refusal> {
        self.registry().get(Family::Cluster, &cluster_family::site_move(site), "move")
    }

    /// Lists the sites that are being moved.
    pub(crate) fn moves_under_way(&self) -> Result<Vec<SiteId>, Refusal> {
        self.sites_whose_move(MoveRow::is_under_way)
    }

    /// Lists the sites whose latest move meets a condition.
    pub(crate) fn sites_whose_move(&self, is_meant: fn(&MoveRow) -> bool) -> Result<Vec<SiteId>, Refusal> {
        let mut found = Vec::new();
        self.each_in_cluster(&cluster_family::site_moves(), |about, value| {
            let row: MoveRow = decode("move", value).map_err(unreadable)?;
            if let (ClusterRowKind::SiteMove(site), true) = (about, is_meant(&row)) {
                found.push(site);
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// The number of completed site moves in the local registry; `None` while a committed move is unfinished.
    ///
    /// **Invariant:** between two calls that return the same number, each site was in exactly one cell.
    pub(crate) fn placement(&self) -> Result<Option<u64>, Refusal> {
        let ClusterRow { sites_given, sites_arrived, .. } = self.registry().cluster()?;
        Ok((sites_given == sites_arrived).then_some(sites_given))
    }

    /// This cell's mark for the site's latest move to or from this cell.
    pub(crate) fn mark(&self, site: &SiteId) -> Result<Option<MarkRow>, Refusal> {
        self.get(Family::Cluster, &cluster_family::site_mark(site), "mark")
    }

    /// The row change that stores this cell's mark for a site.
    pub(crate) fn mark_change(site: &SiteId, row: &MarkRow) -> RowChange {
        RowChange::put(Family::Cluster, cluster_family::site_mark(site), encode(row))
    }

    /// Loads the sealed sites from their marks. A new leader must call this before it serves requests.
    pub(crate) fn load_sealed_sites(&self) -> Result<(), Refusal> {
        let mut sealed = HashSet::new();
        self.each_in_cluster(&cluster_family::site_marks(), |about, value| {
            let row: MarkRow = decode("mark", value).map_err(unreadable)?;
            if let (ClusterRowKind::SiteMark(site), SiteMoveMark::Sealed) = (about, row.mark) {
                sealed.insert(site);
            }
            Ok(())
        })?;
        self.sealed.load(sealed);
        Ok(())
    }

    fn each_in_cluster(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(ClusterRowKind, &[u8]) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.reader().rows(Family::Cluster, prefix).try_for_each(|row| {
            let (key, value) = row.map_err(unreadable)?;
            visit(cluster_family::decode(&key).map_err(unreadable)?, &value)
        })
    }

    /// Returns a retryable refusal if the site is or may be in another cell, or is still moving to this cell. `row` is
    /// this cell's own row of the site.
    ///
    /// The cell's own row takes precedence over the local registry, which may be stale.
    pub(super) fn check_here(&self, site: &SiteId, row: Option<&SiteRow>) -> Result<(), Refusal> {
        let elsewhere = || Err(in_another_cell(format_args!("site {site}")));
        if row.is_some_and(|row| row.cell != self.id) {
            return elsewhere();
        }
        if !self.registry().has_further_cells() {
            return Ok(());
        }

        let registered = match (&self.registry, row) {
            (Some(_), Some(_)) => return Ok(()),
            (Some(registry), None) => registry.placed(site)?,
            (None, _) => None,
        };
        let Some(placed) = registered.as_ref().or(row) else {
            // A site may be arriving in this cell even though this node's stale replica of the registry does not list
            // it yet.
            let is_arriving = self.mark(site)?.is_some_and(|mark| mark.mark == SiteMoveMark::Coming);
            return if is_arriving { Err(moves(site)) } else { Ok(()) };
        };
        if placed.cell != self.id {
            return elsewhere();
        }

        let comes = |row: &MoveRow| row.to == self.id && row.step == MoveStep::Opening && !self.has_opened(site, row);
        if let Some(row) = self.latest_move(site)?.filter(comes) {
            return Err(self.sealed.not_opened(site, row.number));
        }
        if self.registry.is_some() && self.mark(site)?.is_some_and(|mark| mark.gone_epoch >= placed.epoch) {
            return elsewhere();
        }
        Ok(())
    }

    /// Checks that this replica can serve a stale read of a site. Fails if the site is unknown or in another cell. A
    /// moving site is also readable: in the old cell while sealed, and in the new cell once the move is committed.
    pub(crate) fn check_readable(&self, site: &SiteId) -> Result<(), Refusal> {
        if self.latest_move(site)?.is_some_and(|row| row.to == self.id && row.step == MoveStep::Opening) {
            return Ok(());
        }
        self.site(site)?.map(drop).ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })
    }

    fn has_opened(&self, site: &SiteId, row: &MoveRow) -> bool {
        let mark = self.mark(site).ok().flatten();
        mark.is_some_and(|mark| {
            mark.number >= row.number && !matches!(mark.mark, SiteMoveMark::Coming | SiteMoveMark::Opening)
        })
    }

    /// Refuses an unclaimed twin id while any site is being copied to this further cell: the local registry may lack
    /// that site's claims until the cell opens the site.
    fn check_not_arriving(&self, twin: &TwinId) -> Result<(), Refusal> {
        let parts = || self.reader().scan(Family::Cluster, &cluster_family::all_site_parts(), None, 1);
        if self.registry.is_some() && !parts().map_err(unreadable)?.rows.is_empty() {
            return Err(in_another_cell(format_args!("twin {twin}")));
        }
        Ok(())
    }

    /// The reason why the cell must refuse commands for a twin now, if any. `site` is the twin's site, if the twin
    /// exists.
    ///
    /// **Invariant:** a cell never reports a twin as missing if another cell may have it, because a gateway would then
    /// permanently give up its message for that twin.
    pub(crate) fn closed_to(&self, twin: &TwinId, site: Option<&SiteId>) -> Option<Refusal> {
        if let Some(site) = site {
            return self.sealed.check(site).err().map(|refusal| without_site_name(refusal, site));
        }
        if !self.registry().has_further_cells() {
            return None;
        }
        let claim = match self.registry().claim(twin) {
            Ok(Some(claim)) => claim,
            Ok(None) => return self.check_not_arriving(twin).err(),
            Err(refusal) => return Some(refusal),
        };
        // The twin ids of a deleted site belong to the first cell, even if a later site with the same site id is in
        // another cell.
        let is_void = |row: SiteRow| claim_rules::is_of_earlier_site(&claim, &row);
        if self.registry.is_none() && self.placed(&claim.site).is_ok_and(|row| row.is_some_and(is_void)) {
            return None;
        }
        let refusal = self.sealed.check(&claim.site).and_then(|()| self.site(&claim.site)).err()?;
        Some(without_site_name(refusal, &claim.site))
    }
}

/// Operations on moves that the registry's leader carries out.
impl CellDirectory {
    /// Begins to move a site to the cell `to`. If the site is already there, only records the reason and who placed it.
    /// If the site is being copied away from `to`, cancels that move.
    ///
    /// # Errors
    /// - `reason` is too long, or the site is the default site, does not exist, or is being deleted.
    /// - Either cell was removed or is being recovered.
    /// - Another move of the site is in progress, and the request does not cancel that move or comes too late to cancel
    ///   it.
    pub(crate) async fn ask_move(
        &self,
        site: &SiteId,
        to: CellId,
        reason: String,
        by: PlacedBy,
    ) -> Result<MoveRequestOutcome, Refusal> {
        if reason.len() > REASON_BYTES_MAX {
            let message = format!(
                "the reason for the site move exceeds the limit of {REASON_BYTES_MAX} bytes: it has {}",
                reason.len()
            );
            return Err(Refusal::Invalid { message });
        }
        if *site == SiteId::default_site() {
            let message = format!(
                "site {site} cannot leave cell {FIRST_CELL_NAME}: twins created without a site are stored there"
            );
            return Err(Refusal::Invalid { message });
        }

        let writing = self.writing().await?;
        let known = self.site_and_latest_move(site);
        let (placed, latest) = newest(&writing, known).await?;
        if placed.deleting {
            return Err(Refusal::SiteDeleting { site: site.clone() });
        }

        let since = latest.as_ref().map_or_default(|row| row.since);
        if let Some(row) = latest.clone().filter(MoveRow::is_under_way) {
            if row.step != MoveStep::Cancelling && row.to == to {
                if row.by == by {
                    writing.confirm().await?;
                } else {
                    writing.commit(vec![move_change(site, &MoveRow { reason, by, ..row })]).await?;
                }
                return Ok(MoveRequestOutcome::UnderWay);
            }
            if row.step == MoveStep::Copying && row.from == to {
                let row = row.cancelled("an operator cancelled the move").unwrap_or(row);
                writing.commit(vec![move_change(site, &MoveRow { by, ..row })]).await?;
                return Ok(MoveRequestOutcome::UnderWay);
            }
            writing.confirm().await?;
            return Err(moves(site));
        }

        if placed.cell == to {
            let row = latest.unwrap_or_else(|| MoveRow::unmoved(to));
            writing.commit(vec![move_change(site, &MoveRow { reason, by, ..row })]).await?;
            return Ok(MoveRequestOutcome::Stays);
        }

        newest(&writing, self.check_takes_sites(to).and_then(|()| self.check_takes_sites(placed.cell))).await?;
        let cluster = self.cluster()?;
        let cluster = ClusterRow { last_move: cluster.last_move + 1, ..cluster };
        // A site that is moved out of a further cell must not count as new. Automatic placement would otherwise move it
        // straight back, and an operator could not empty that cell to remove it.
        let by = if by == PlacedBy::Default && placed.cell != crate::FIRST_CELL { PlacedBy::Nearest } else { by };
        let row = MoveRow { by, ..MoveRow::begin(cluster.last_move, (placed.cell, to), since, reason) };

        let own = RowChange::put(Family::Cluster, cluster_family::key(), encode(&cluster));
        writing.commit(vec![move_change(site, &row), own]).await?;
        Ok(MoveRequestOutcome::UnderWay)
    }

    /// Returns a retryable refusal while the site is moving. Always succeeds in a further cell. Must be called under
    /// the registry's write lock.
    pub(crate) fn check_not_moving(&self, site: &SiteId) -> Result<(), Refusal> {
        let is_registry = self.registry.is_none() && self.has_further_cells();
        if is_registry && self.latest_move(site)?.is_some_and(|row| row.is_under_way()) {
            return Err(moves(site));
        }
        Ok(())
    }

    pub(super) fn site_and_latest_move(&self, site: &SiteId) -> Result<(SiteRow, Option<MoveRow>), Refusal> {
        let placed = self.placed(site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
        Ok((placed, self.latest_move(site)?))
    }

    /// Replaces a move's row with `next`, if it still equals `before`.
    pub(crate) async fn step_move(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        before: &MoveRow,
        next: MoveRow,
    ) -> Result<(), Refusal> {
        let writing = self.writing_under(lead).await?;
        if self.latest_move(site)?.as_ref() != Some(before) {
            return writing.confirm().await;
        }
        let mut rows = vec![move_change(site, &next)];
        if before.step == MoveStep::Opening && next.step == MoveStep::Over {
            let cluster = self.cluster()?;
            let cluster = ClusterRow { sites_arrived: cluster.sites_arrived + 1, ..cluster };
            rows.push(RowChange::put(Family::Cluster, cluster_family::key(), encode(&cluster)));
        }
        writing.commit(rows).await
    }

    /// Gives the site to its new cell, if the move's row still equals `before` and is at the `Copying` step.
    ///
    /// **Invariant:** this log entry is the commit point of the move. Before it the old cell owns the site, and after
    /// it the move cannot be cancelled.
    pub(crate) async fn commit_move(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        before: &MoveRow,
        sealed_epoch: u64,
    ) -> Result<(), Refusal> {
        let writing = self.writing_under(lead).await?;
        let (placed, latest) = newest(&writing, self.site_and_latest_move(site)).await?;

        let committed = before.committed(sealed_epoch, placed.epoch, self.wall());
        let Some(row) = committed.filter(|_| latest.as_ref() == Some(before)) else {
            return writing.confirm().await;
        };
        newest(&writing, self.check_takes_sites(row.to).and_then(|()| self.check_takes_sites(row.from))).await?;

        let stub = SiteRow {
            cell: row.to,
            epoch: row.epoch,
            claims_from: placed.claims_from,
            incarnation: placed.incarnation,
            ..SiteRow::new(EnrolmentPolicy::default(), 0)
        };
        let placed = RowChange::put(Family::Site, site_family::key(site), encode(&stub));
        let cluster = self.cluster()?;
        let cluster = ClusterRow { sites_given: cluster.sites_given + 1, ..cluster };
        let own = RowChange::put(Family::Cluster, cluster_family::key(), encode(&cluster));

        writing.commit(vec![placed, move_change(site, &row), own]).await
    }
}

/// Operations that the source and target cells of a move carry out.
impl CellDirectory {
    /// Opens a site that has arrived from another cell, by committing its last batch of rows. `gone` is the row change
    /// that deletes the staged copy of that batch.
    pub(crate) async fn open_moved(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        (epoch, mark): (u64, &MarkRow),
        mut rows: Vec<RowChange>,
        gone: RowChange,
    ) -> Result<(), Refusal> {
        for row in rows.iter_mut().filter(|row| row.family == Family::Site) {
            let Some(value) = row.value.take() else { continue };
            let site_row: SiteRow = decode("site", &value).map_err(unreadable)?;
            row.value = Some(encode(&SiteRow { cell: self.id, epoch, ..site_row }));
        }
        rows.extend([Self::mark_change(site, mark), gone]);
        let writing = self.writing_under(lead).await?;
        let _counted_anew = self.site_count.take(lead);
        writing.commit(rows).await?;
        self.sealed.remove(site);
        Ok(())
    }

    /// Deletes a further cell's row for a site that the registry has deleted. Leaves a `Gone` mark, so that a stale
    /// replica of the registry cannot cause the site to be recreated.
    pub(crate) async fn erase_released_site(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let Some(row) = self.placed(site)? else { return Ok(()) };
        let number = self.mark(site)?.map_or(0, |mark| mark.number);
        self.forget_site(lead, site, &MarkRow { number, mark: SiteMoveMark::Gone, gone_epoch: row.epoch }).await
    }

    /// Deletes a site's row once its other rows are deleted, and stores `mark`. The first cell keeps the site's row,
    /// because that row records which cell has the site.
    pub(crate) async fn forget_site(&self, lead: &LeaderHandle, site: &SiteId, mark: &MarkRow) -> Result<(), Refusal> {
        let writing = self.writing_under(lead).await?;
        let mut rows = vec![Self::mark_change(site, mark)];
        if self.registry.is_some() {
            rows.push(RowChange::delete(Family::Site, site_family::key(site)));
        }
        let _counted_anew = self.site_count.take(lead);
        writing.commit(rows).await?;
        self.sealed.remove(site);
        Ok(())
    }
}

pub(super) fn move_change(site: &SiteId, row: &MoveRow) -> RowChange {
    RowChange::put(Family::Cluster, cluster_family::site_move(site), encode(row))
}
