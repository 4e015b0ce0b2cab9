//! The new cell's side of a site move: it copies the rows into hidden parts, and installs them once it owns the site.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;
use twin_consensus::LeaderHandle;
use twin_core::ids::{GatewayId, SiteId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::consensus::LogId;
use twin_storage::families::home_slot::HomeSlot;
use twin_storage::families::{Family, RowType, cluster as cluster_family};

use super::tasks::{MoveTask, SiteCopyCursor, SiteMoves, SiteRowsPart, move_task, outdated};
use crate::cell::events::EventId;
use crate::cell::store::HomeSlotRow;
use crate::feature::response_to;
use crate::limits::{MOVE_PART_ROWS, MOVE_PROGRESS_INTERVAL, MOVE_REPLICATION_TIMEOUT, MOVE_RETRY_PAUSE};
use crate::node::member_request;
use crate::node::membership::overview::answers;
use crate::refusals::unreadable;
use crate::registry::directory::moves::{MarkRow, MoveStep, SiteMoveMark};
use crate::registry::directory::{CellDirectory, twins_of_rows};
use crate::rows::{decode, encode};

impl SiteMoves {
    /// Sets the site's mark to `Coming`, and fails if the move is over. Returns the leadership under which the site's
    /// rows may be copied.
    pub(super) async fn expect_site(&self, site: &SiteId, number: u64) -> Result<LeaderHandle, Refusal> {
        let directory = &self.cell.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;
        let has_site = directory.placed(site)?.is_some_and(|row| row.cell == self.cell.id);
        if let Some(mark) = MarkRow::begin_copying(directory.mark(site)?, number, has_site).map_err(outdated(site))? {
            self.drop_parts(&lead, site).await?;
            lead.commit_rows(vec![CellDirectory::mark_change(site, &mark)]).await?;
        }
        Ok(lead)
    }

    /// Copies parts of a sealed site for a bounded time, resuming after the last stored part. Returns `true` once all
    /// parts are stored.
    pub(super) async fn copy_site(&self, site: &SiteId, number: u64, from: CellId) -> Result<bool, Refusal> {
        let lead = self.expect_site(site, number).await?;
        let (mut count, after) = match self.latest_part(site)? {
            None => (0, None),
            Some((_, SiteRowsPart { next: None, .. })) => return Ok(true),
            Some((count, SiteRowsPart { next, .. })) => (count, next),
        };

        let begun = Instant::now();
        let mut part = self.fetch(site, number, from, after).await?;
        loop {
            let after = part.next.clone();
            count += 1;
            let ahead = async {
                if after.is_none() || begun.elapsed() > MOVE_PROGRESS_INTERVAL {
                    return None;
                }
                Some(self.fetch(site, number, from, after.clone()).await)
            };

            let (kept, ahead) = tokio::join!(self.store_part(&lead, (site, number), count, part), ahead);
            kept?;
            match ahead {
                Some(next) => part = next?,
                None => return Ok(after.is_none()),
            }
        }
    }

    /// Fetches all rows of a site from its old cell, to recover a new cell that was lost after the move was committed
    /// but before it opened the site. Returns `None` if there is no such move, or if the old cell no longer has the
    /// rows.
    pub(crate) async fn fetch_rows_of_committed_move(
        &self,
        site: &SiteId,
        cell: CellId,
    ) -> Result<Option<Vec<RowChange>>, Refusal> {
        let registry = &self.cell.node.registry;
        let given = registry.latest_move(site)?.filter(|row| row.step == MoveStep::Opening && row.to == cell);
        let Some(given) = given else { return Ok(None) };
        if registry.cell_row(given.from)?.is_none_or(|from| from.recovery.is_some()) {
            return Ok(None);
        }

        let mut rows = match self.fetch_all_blocks(site, given.number, given.from).await {
            Err(Refusal::Invalid { .. }) => return Ok(None),
            blocks => blocks?,
        };

        let mut after = None;
        loop {
            let part = match self.fetch(site, given.number, given.from, after).await {
                Err(Refusal::Invalid { .. }) => return Ok(None),
                part => part?,
            };
            rows.extend(part.rows);
            if part.next.is_none() {
                return Ok(Some(rows));
            }
            after = part.next;
        }
    }

    /// Fetches a part from the old cell's leader.
    async fn fetch(
        &self,
        site: &SiteId,
        number: u64,
        from: CellId,
        after: Option<SiteCopyCursor>,
    ) -> Result<SiteRowsPart, Refusal> {
        if let Some(old) = self.cell.node().cell(from).filter(|old| old.role().is_active()) {
            return old.site_moves().read_part(site, number, after).await;
        }
        let request = member_request::MoveTask { cell: from, site: site.clone(), number, task: MoveTask::Read(after) };
        response_to::<move_task::Read>(self.cell.node().ask_leader(from, request).await?)
    }

    async fn store_part(
        &self,
        lead: &LeaderHandle,
        of: (&SiteId, u64),
        count: u64,
        mut part: SiteRowsPart,
    ) -> Result<(), Refusal> {
        let (site, number) = of;
        let slots = std::mem::take(&mut part.slots).into_iter();
        let slots: Vec<(HomeSlot, HomeSlotRow)> =
            slots.filter_map(|(slot, row)| Some((HomeSlot::new(slot)?, row))).collect();
        if !slots.is_empty() {
            self.cell.store.raise_slots(lead, &slots).await?;
        }
        let writing = self.cell.directory.writing_under(lead).await?;
        // The move may have been cancelled meanwhile.
        let comes = |mark: MarkRow| mark.number == number && mark.mark == SiteMoveMark::Coming;
        if !self.cell.directory.mark(site)?.is_some_and(comes) {
            return Err(outdated(site)(crate::registry::directory::moves::StaleMoveRequest));
        }
        // Keys count down, so that the latest part sorts first.
        let key = cluster_family::site_part(site, u64::MAX - count);
        writing.commit(vec![RowChange::put(Family::Cluster, key, encode(&part))]).await
    }

    /// The number of stored parts, and the latest part.
    fn latest_part(&self, site: &SiteId) -> Result<Option<(u64, SiteRowsPart)>, Refusal> {
        let broken = |error: &dyn std::fmt::Display| unreadable("a copy of a site", error);
        let scan = self.cell.store.reader().scan(Family::Cluster, &cluster_family::site_parts(site), None, 1);
        let Some((key, value)) = scan.map_err(|error| broken(&error))?.rows.into_iter().next() else {
            return Ok(None);
        };
        let cluster_family::ClusterRowKind::SitePart(_, at) =
            cluster_family::decode(&key).map_err(|error| broken(&error))?
        else {
            return Ok(None);
        };
        Ok(Some((u64::MAX - at, decode("part of a site", &value).map_err(|error| broken(&error))?)))
    }

    /// The cell from which a site was copied, and the id of that cell's newest event as of the seal.
    fn events_end(&self, site: &SiteId) -> Result<Option<(CellId, EventId)>, Refusal> {
        let broken = |error: &dyn std::fmt::Display| unreadable("a copy of a site", error);
        let first = self.cell.store.reader().get(Family::Cluster, &cluster_family::site_part(site, u64::MAX - 1));
        let Some(first) = first.map_err(|error| broken(&error))? else { return Ok(None) };
        let first: SiteRowsPart = decode("part of a site", &first).map_err(|error| broken(&error))?;
        Ok(first.events_end.and_then(|(cell, id)| Some((cell, id.parse().ok()?))))
    }

    async fn drop_parts(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        while let Some((last, _)) = self.latest_part(site)? {
            let all: Vec<u64> = (1..=last).collect();
            // Delete the oldest parts first, so that after an interruption the latest part's key still gives the number
            // of parts.
            for numbers in all.chunks(MOVE_PART_ROWS) {
                let delete = |count: &u64| {
                    RowChange::delete(Family::Cluster, cluster_family::site_part(site, u64::MAX - *count))
                };
                lead.commit_rows(numbers.iter().map(delete).collect()).await?;
            }
        }
        Ok(())
    }

    /// Installs all copied rows of a site that this cell now owns, and then serves the site.
    pub(super) async fn open_moved(&self, site: &SiteId, number: u64, epoch: u64) -> Result<(), Refusal> {
        let directory = &self.cell.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;
        self.check_move_is_committed(site, number).await?;

        if let Some(mark) = MarkRow::begin_opening(directory.mark(site)?, number).map_err(outdated(site))? {
            lead.commit_rows(vec![CellDirectory::mark_change(site, &mark)]).await?;
        }
        let Some(mark) = MarkRow::open(directory.mark(site)?, number).map_err(outdated(site))? else {
            return Ok(());
        };

        let hooks = self.cell.store.hooks();
        hooks.iter().try_for_each(|hook| hook.site_arriving(site))?;
        // Commit the arrival marker before any twin is installed, so that it precedes all of the site's events in this
        // cell.
        if let Some(events_end) = self.events_end(site)? {
            self.cell.store.mark_arrival(&lead, site, events_end).await?;
        }

        while let Some((count, part)) = self.latest_part(site)? {
            let gone = RowChange::delete(Family::Cluster, cluster_family::site_part(site, u64::MAX - count));
            if count == 1 {
                let of_site = self.cell.gateways.of_site(site)?.into_iter();
                self.cell.sessions.expect(of_site.map(|(name, _)| GatewayId { site: site.clone(), name }));
                let opened = directory.open_moved(&lead, site, (epoch, &mark), part.rows, gone).await;
                hooks.iter().for_each(|hook| hook.rows_installed());
                opened?;
                // If a removed gateway's twins were being deleted, resume that deletion in this cell.
                self.cell.sites().settle_mark(None);
                return Ok(());
            }

            let twins = twins_of_rows(&part.rows)?;
            let has_wills = part.rows.iter().any(|row| RowType::of(row.family, &row.key) == Ok(&RowType::WILL));
            let committed = lead.commit_rows(part.rows.into_iter().chain([gone]).collect()).await;
            self.cell.arrivals_of_wills.fetch_add(u64::from(has_wills), Ordering::Relaxed);
            committed?;
            // Evict the grains that were loaded before these rows arrived, since they found no twin.
            self.cell.store.passivate(&lead, &twins).await?;
        }

        Err(unreadable(format_args!("the copy of site {site}"), "no parts were copied"))
    }

    /// Waits, for a bounded time, until all online nodes of this cell have replicated the committed log entries. The
    /// old cell keeps the site's rows until then.
    pub(super) async fn wait_for_replication(&self) -> Result<(), Refusal> {
        let raft = self.cell.raft()?;
        let begun = Instant::now();
        // Returns the lowest matched index of the online nodes, and the commit index.
        let progress = || {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let index = |log_id: &Option<LogId>| log_id.as_ref().map(|log_id| log_id.index);
            // Do not wait for offline nodes.
            let present = metrics.replication.iter().flatten().filter(|(replica, _)| answers(&metrics, **replica));
            let matched = present.map(|(_, matched)| index(matched)).min();
            (matched, index(&metrics.cluster_committed))
        };
        let (_, wanted) = progress();
        while progress().0.is_some_and(|matched| matched < wanted) && begun.elapsed() < MOVE_REPLICATION_TIMEOUT {
            if !self.cell.pause(MOVE_RETRY_PAUSE).await {
                break;
            }
        }
        Ok(())
    }

    /// Deletes the copy of a site whose move is cancelled.
    pub(super) async fn abort_incoming_move(&self, site: &SiteId, number: u64) -> Result<(), Refusal> {
        let directory = &self.cell.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;
        if let Some(mark) = MarkRow::abort_incoming(directory.mark(site)?, number).map_err(outdated(site))? {
            if directory.placed(site)?.is_none_or(|row| row.cell != self.cell.id) {
                self.delete_blocks(&lead, site, (Bytes::new(), None), |_| false).await?;
            }
            self.drop_parts(&lead, site).await?;
            lead.commit_rows(vec![CellDirectory::mark_change(site, &mark)]).await?;
        }
        Ok(())
    }
}
