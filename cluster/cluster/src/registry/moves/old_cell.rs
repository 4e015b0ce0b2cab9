//! The old cell's side of a site move. It seals the site and serves its rows to the new cell. It then deletes the rows,
//! or reopens the site if the move is cancelled.

use bytes::Bytes;
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, RowOwner, RowType, site_twin};

use super::parts::{read_site_part, twin_of};
use super::tasks::{SiteCopyCursor, SiteMoves, SiteRowsPart, outdated};
use crate::FIRST_CELL;
use crate::limits::MOVE_PART_ROWS;
use crate::node::routing::NodeRole;
use crate::registry::directory::aws_certificates::AwsCertificateRow;
use crate::registry::directory::moves::{MarkRow, SiteMoveMark};
use crate::registry::directory::{CellDirectory, gateway_address, site_row_types, twin_row_types, twins_of_rows};
use crate::rows::encode;
use crate::run_blocking;

impl SiteMoves {
    /// Seals a site of this cell, and returns its epoch. Afterwards the site's requests are refused, and every
    /// acknowledged write can be read.
    pub(super) async fn seal_site(&self, site: &SiteId, number: u64) -> Result<u64, Refusal> {
        let directory = &self.cell.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;

        let known = || {
            let row = directory.placed(site)?.filter(|row| row.cell == self.cell.id);
            let row = row.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
            let mark = MarkRow::seal(directory.mark(site)?, number).map_err(outdated(site))?;
            if row.deleting { Err(Refusal::SiteDeleting { site: site.clone() }) } else { Ok((row, mark)) }
        };

        let (row, mark) = known()?;
        if mark.is_none() {
            return Ok(row.epoch);
        }

        let closed = self.cell.gates.close(site).await;
        directory.sealed.insert(site);
        drop(closed);
        self.settle_site(&lead, site).await?;

        let writing = directory.writing_under(&lead).await?;
        match known() {
            Ok((row, mark)) => {
                let change = mark.map(|mark| CellDirectory::mark_change(site, &mark));
                writing.commit(change.into_iter().collect()).await?;
                Ok(row.epoch)
            }
            Err(refusal) => {
                directory.sealed.remove(site);
                Err(refusal)
            }
        }
    }

    /// Resolves once all work that began in the site before it was sealed is applied.
    async fn settle_site(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        self.cell.gateways.settled().await;
        drop(self.cell.listing_devices.lock().await);
        self.cell.feature_context().settle_features(site).await;
        let mut after = None;
        loop {
            let (twins, next) = self.twins_after(site, after).await?;
            self.cell.store.passivate(lead, &twins).await?;
            if next.is_none() {
                return lead.confirmed().await;
            }
            after = next;
        }
    }

    /// Returns a page of a site's twins, and the key after which the next page begins.
    pub(super) async fn twins_after(
        &self,
        site: &SiteId,
        after: Option<Bytes>,
    ) -> Result<(Vec<TwinId>, Option<Bytes>), Refusal> {
        let page = self.cell.directory.read_site_rows(&RowType::SITE_TWIN, site, after, usize::MAX).await?;
        Ok((page.rows.iter().map(|(key, _)| twin_of(key)).collect::<Result<_, Refusal>>()?, page.next))
    }

    /// Reads a part of a sealed site. The site's rows cannot change while it is sealed.
    #[boxed_future]
    pub(super) async fn read_part(
        &self,
        site: &SiteId,
        number: u64,
        after: Option<SiteCopyCursor>,
    ) -> Result<SiteRowsPart, Refusal> {
        self.cell.directory.lead()?;
        let sealed = |mark: MarkRow| mark.number == number && mark.mark == SiteMoveMark::Sealed;
        if !self.cell.directory.mark(site)?.is_some_and(sealed) {
            return Err(outdated(site)(crate::registry::directory::moves::StaleMoveRequest));
        }
        let slots = match &after {
            None => self.cell.store.home_slots().into_iter().map(|(slot, row)| (slot.get(), row)).collect(),
            Some(_) => Vec::new(),
        };
        let events_end = after.is_none().then(|| (self.cell.id, self.cell.store.newest_event().to_string()));
        let directory = self.cell.directory.clone();
        let site = site.clone();
        let read =
            move || read_site_part(&directory, &site, after).map(|part| SiteRowsPart { slots, events_end, ..part });
        run_blocking(read).await
    }

    /// Redirects the gateways of a sealed site to the cell that serves it now.
    pub(super) async fn redirect_gateways(&self, site: &SiteId, number: u64, to: CellId) -> Result<(), Refusal> {
        self.cell.directory.lead()?;
        self.check_move_is_committed(site, number).await?;
        // Ignore a delayed task whose move no longer seals the site: the site has since left this cell, or has moved
        // back to it.
        if self
            .cell
            .directory
            .mark(site)?
            .is_some_and(|mark| mark.number == number && mark.mark == SiteMoveMark::Sealed)
        {
            self.redirect_sessions(site, to);
        }
        Ok(())
    }

    fn redirect_sessions(&self, site: &SiteId, to: CellId) {
        let next = match self.cell.node().role_in(to) {
            NodeRole::Active => Some(self.cell.node().this_node()),
            NodeRole::Standby { active } => active,
            NodeRole::TakingOver => None,
        };
        for gateway in self.cell.sessions.redirect_site(site, next.and_then(gateway_address).as_deref()) {
            self.cell.methods.link_lost(&gateway);
        }
        self.cell.uplinks.forget(site);
    }

    /// Deletes the rows of a site that another cell now serves, and redirects the site's gateways to that cell. `to`
    /// holds the site's new epoch and new cell.
    pub(super) async fn leave_site(&self, site: &SiteId, number: u64, to: (u64, CellId)) -> Result<(), Refusal> {
        let directory = &self.cell.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;
        self.check_move_is_committed(site, number).await?;
        let Some(gone) = MarkRow::leave(directory.mark(site)?, number, to.0).map_err(outdated(site))? else {
            return Ok(());
        };
        self.redirect_sessions(site, to.1);
        self.cell.block_watches.end(site);
        self.delete_twin_rows(&lead, site).await?;
        for row_type in site_row_types().filter(|row_type| row_type.owner != RowOwner::SiteIndex) {
            self.delete_site_rows(&lead, site, row_type).await?;
        }
        self.cell.observers.site_departed(site, false);
        directory.forget_site(&lead, site, &gone).await
    }

    /// Deletes the twins' rows of a site that has left, without any events for observers.
    async fn delete_twin_rows(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let row_types: Vec<_> = twin_row_types().collect();
        loop {
            let (twins, next) = self.twins_after(site, None).await?;
            for twins in twins.chunks(MOVE_PART_ROWS / (1 + row_types.len())) {
                let mut rows = Vec::new();
                for twin in twins {
                    rows.push(RowChange::delete(Family::SiteTwin, site_twin::key(site, twin)));
                    rows.extend(row_types.iter().map(|of| RowChange::delete(of.family, of.twin_key(twin))));
                }
                lead.commit_rows(rows).await?;
                // Evict the twins' grains, which were loaded from the deleted rows.
                self.cell.store.passivate(lead, twins).await?;
            }
            if next.is_none() {
                return Ok(());
            }
        }
    }

    /// Deletes the rows of type `row_type` that belong to a site that has left this cell.
    async fn delete_site_rows(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        row_type: &'static RowType,
    ) -> Result<(), Refusal> {
        // The registry keeps a stub of each AWS certificate, which nodes use to find the client's cell.
        let stub = (*row_type == RowType::AWS_CERTIFICATE && self.cell.id == FIRST_CELL)
            .then(|| encode(&AwsCertificateRow { site: site.clone(), all_things: false, things: Vec::new() }));
        let mut after = None;

        loop {
            // Hold the write lock, so that a certificate that is revoked concurrently does not come back as a stub.
            let writing = self.cell.directory.writing_under(lead).await?;
            let page = self.cell.directory.read_site_rows(row_type, site, after, MOVE_PART_ROWS).await?;

            let change = |(key, _)| RowChange { family: row_type.family, key, value: stub.clone() };
            let rows: Vec<RowChange> = page.rows.into_iter().map(change).collect();
            let devices = twins_of_rows(&rows)?;
            if !rows.is_empty() {
                writing.commit(rows).await?;
            }

            drop(writing);
            self.cell.store.passivate(lead, &devices).await?;

            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Reopens a site whose move is cancelled.
    pub(super) async fn reopen_site(&self, site: &SiteId, number: u64) -> Result<(), Refusal> {
        let directory = &self.cell.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;
        let writing = directory.writing_under(&lead).await?;
        if let Some(mark) = MarkRow::reopen(directory.mark(site)?, number).map_err(outdated(site))? {
            writing.commit(vec![CellDirectory::mark_change(site, &mark)]).await?;
        }
        directory.sealed.remove(site);
        self.cell.block_watches.end(site);
        Ok(())
    }
}
