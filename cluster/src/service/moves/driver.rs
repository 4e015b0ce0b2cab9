//! The leader of the registry drives moves from step to step.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use twin_consensus::refusals::owner_changed;
use twin_consensus::{LeaderEpoch, LeaderHandle};
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::{MoveTask, MoveTaskOutcome};
use crate::FIRST_CELL;
use crate::directory::moves::{MoveRow, MoveStep, PlacedBy};
use crate::directory::{ClaimRow, MoveRequestOutcome, claim_rules};
use crate::limits::{MOVE_PART_ROWS, MOVE_PATIENCE, MOVE_RETRY_PAUSE};
use crate::service::cluster::Cluster;
use crate::service::questions::MemberRequest;

/// Moves that this node drives, each under one lead.
#[derive(Debug, Default)]
pub(in crate::service) struct SiteMoves {
    driven: Mutex<HashMap<SiteId, LeaderEpoch>>,
    /// See [`Cluster::hold_moves`].
    hold: watch::Sender<Option<MoveBreakpoint>>,
    held: watch::Sender<Option<MoveBreakpoint>>,
}

/// Point at which a move is held, for tests.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveBreakpoint {
    Begun,
    Sealed,
    Copied,
    Committed,
    Opened,
    Left,
    Cancelled,
}

impl Cluster {
    /// Has a site of this cell move to another one, or stay, through whichever node leads the first one. It goes on whether anybody waits or not.
    pub async fn move_site(&self, site: &SiteId, to: CellId, reason: String) -> Result<(), Refusal> {
        self.move_site_by(PlacedBy::Pinned, site, to, reason).await
    }

    /// Moves a site as [`Self::move_site`] does, which pins it. With [`PlacedBy::Default`] the rule of nearness judges it there as a new one.
    pub async fn move_site_by(&self, by: PlacedBy, site: &SiteId, to: CellId, reason: String) -> Result<(), Refusal> {
        if let Some(first) = self.part_of(FIRST_CELL).filter(|first| first.role().is_active()) {
            return first.begin_move(site, to, reason, by).await;
        }
        self.ask_leader::<()>(FIRST_CELL, &MemberRequest::Move(site.clone(), to, reason, by)).await?;
        // Otherwise the site's `place` could say here that the move is over.
        self.catch_up_with_registry().await;
        Ok(())
    }

    /// Begins to move a site; runs on the leader of the first cell.
    pub(in crate::service) async fn begin_move(
        &self,
        site: &SiteId,
        to: CellId,
        reason: String,
        by: PlacedBy,
    ) -> Result<(), Refusal> {
        let lead = self.inner.directory.lead()?;
        match self.inner.directory.ask_move(site, to, reason, by).await? {
            MoveRequestOutcome::UnderWay => self.drive(&lead, site),
            MoveRequestOutcome::Stays => {}
        }
        Ok(())
    }

    /// Resumes the moves of the previous leader each time that this node begins to lead the registry.
    pub(in crate::service) async fn keep_moves(self) {
        let mut leads = self.inner.directory.readiness();
        loop {
            while *leads.borrow_and_update() {
                let Ok(lead) = self.inner.directory.lead() else { break };
                match self.inner.directory.moves_under_way() {
                    Ok(sites) => {
                        for site in &sites {
                            self.drive(&lead, site);
                        }
                        break;
                    }
                    Err(refusal) => tracing::warn!(%refusal, "moves of sites cannot be read; trying again"),
                }
                if !self.pause(MOVE_RETRY_PAUSE).await {
                    return;
                }
            }
            tokio::select! {
                () = self.inner.node.stop.cancelled() => return,
                changed = leads.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Has a task drive the move of a site, if none does under this lead.
    pub(in crate::service) fn drive(&self, lead: &LeaderHandle, site: &SiteId) {
        let before = self.inner.node.moves.driven.lock().insert(site.clone(), lead.epoch);
        if before == Some(lead.epoch) {
            return;
        }
        let (cluster, lead, site) = (self.clone(), lead.clone(), site.clone());
        self.inner.node.tasks.spawn(async move {
            tokio::select! {
                () = cluster.inner.node.stop.cancelled() => {}
                () = cluster.inner.directory.is_over(&lead) => {}
                () = cluster.drive_to_end(&lead, &site) => return,
            }
            forget(&mut cluster.inner.node.moves.driven.lock(), &site, lead.epoch);
        });
    }

    /// Returns when the site moves no more, and is not in the table.
    async fn drive_to_end(&self, lead: &LeaderHandle, site: &SiteId) {
        let directory = &self.inner.directory;
        let mut drive = MoveDriverState { progressed_at: Instant::now(), claimed: 0 };
        let mut refused_before = false;
        loop {
            let row = {
                let mut driven = self.inner.node.moves.driven.lock();
                // Under the lock: another move may have begun that found this task in the table.
                match directory.latest_move(site) {
                    Ok(Some(row)) if row.is_under_way() => row,
                    Ok(_) => return forget(&mut driven, site, lead.epoch),
                    Err(refusal) => {
                        tracing::error!(%site, %refusal, "the move of a site cannot be read; the next leader goes on");
                        return forget(&mut driven, site, lead.epoch);
                    }
                }
            };
            let stepped = match row.step {
                MoveStep::Copying => self.copy(lead, site, &row, &mut drive).await,
                MoveStep::Opening => self.hand_over_site(lead, site, &row, &mut drive).await,
                MoveStep::Cancelling => self.stay(lead, site, &row).await,
                MoveStep::Over => Ok(()),
            };
            let Err(refusal) = stepped else {
                (drive.progressed_at, refused_before) = (Instant::now(), false);
                continue;
            };
            let is_hopeless = refusal.retry_after().is_none() || drive.progressed_at.elapsed() >= MOVE_PATIENCE;
            if !std::mem::replace(&mut refused_before, true) {
                tracing::info!(%site, number = row.number, step = ?row.step, %refusal, "the move of a site waits");
            }
            if let Some(cancelled) = row.cancelled(&refusal.to_string()).filter(|_| is_hopeless)
                && directory.step_move(lead, site, &row, cancelled).await.is_ok()
            {
                tracing::warn!(%site, number = row.number, %refusal, "the move of a site is cancelled");
                self.at(MoveBreakpoint::Cancelled, &mut drive).await;
            }
            if !self.pause(MOVE_RETRY_PAUSE).await {
                return;
            }
        }
    }

    /// Seals the site, has some of it copied, and commits the move once all is copied.
    async fn copy(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        row: &MoveRow,
        drive: &mut MoveDriverState,
    ) -> Result<(), Refusal> {
        self.at(MoveBreakpoint::Begun, drive).await;
        let sealed = timeout(MOVE_PATIENCE, self.have_done(row.from, site, row.number, MoveTask::Seal)).await;
        let MoveTaskOutcome::Sealed(epoch) = sealed.unwrap_or_else(|_| Err(owner_changed()))? else {
            return Err(owner_changed());
        };
        self.at(MoveBreakpoint::Sealed, drive).await;
        if row.from == FIRST_CELL && drive.claimed != row.number {
            self.claim_twins(lead, site).await?;
            drive.claimed = row.number;
        }
        match self.have_done(row.to, site, row.number, MoveTask::Copy(row.from)).await? {
            MoveTaskOutcome::Copied(true) => {}
            MoveTaskOutcome::Copied(false) => return Ok(()),
            _ => return Err(owner_changed()),
        }
        self.at(MoveBreakpoint::Copied, drive).await;
        self.inner.directory.commit_move(lead, site, row, epoch).await?;
        self.at(MoveBreakpoint::Committed, drive).await;
        Ok(())
    }

    /// Claims the ids of a sealed site's twins for it, which it needs in a further cell.
    async fn claim_twins(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let mut after = None;
        loop {
            let (twins, next) = self.twins_behind(site, after).await?;
            for twins in twins.chunks(MOVE_PART_ROWS) {
                let mut claims = Vec::new();
                for twin in twins {
                    if claim_rules::needs_claim_to_leave(site, self.inner.directory.claim(twin)?.as_ref()) {
                        let (site, floor) = (site.clone(), self.inner.cell.floor(twin));
                        let number = self.inner.directory.next_claim(lead);
                        claims.push((twin.clone(), ClaimRow { site, floor, number }));
                    }
                }
                if !claims.is_empty() {
                    self.inner.directory.commit_claims(lead, &claims).await?;
                }
            }
            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }

    /// Has the new cell serve the site, and then the old one forget it.
    async fn hand_over_site(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        row: &MoveRow,
        drive: &mut MoveDriverState,
    ) -> Result<(), Refusal> {
        self.have_done(row.to, site, row.number, MoveTask::Open(row.epoch)).await?;
        self.at(MoveBreakpoint::Opened, drive).await;
        self.have_done(row.from, site, row.number, MoveTask::SendOn(row.to)).await?;
        self.have_done(row.to, site, row.number, MoveTask::Spread).await?;
        self.have_done(row.from, site, row.number, MoveTask::Leave(row.epoch, row.to)).await?;
        self.at(MoveBreakpoint::Left, drive).await;
        self.inner.directory.step_move(lead, site, row, row.over()).await?;
        tracing::info!(%site, from = %row.from, to = %row.to, epoch = row.epoch, "a site has moved");
        Ok(())
    }

    /// Has the old cell serve the site again, and then the new one forget its copy.
    async fn stay(&self, lead: &LeaderHandle, site: &SiteId, row: &MoveRow) -> Result<(), Refusal> {
        // Where the site was deleted meanwhile, there is nothing to open.
        if let Err(refusal) = self.have_done(row.from, site, row.number, MoveTask::Reopen).await
            && refusal.retry_after().is_some()
        {
            return Err(refusal);
        }
        if let Err(refusal) = self.have_done(row.to, site, row.number, MoveTask::StayAway).await {
            // A copy that is left is hidden, and goes with the next one.
            tracing::warn!(%site, cell = %row.to, %refusal, "a cell keeps the copy of a site that stayed where it was");
        }
        self.inner.directory.step_move(lead, site, row, row.over()).await
    }

    /// Has moves that this node drives stop at a point, as if it were slow there, until it is told otherwise. For tests that kill nodes at it.
    #[doc(hidden)]
    pub fn hold_moves(&self, at: Option<MoveBreakpoint>) {
        self.inner.node.moves.held.send_replace(None);
        self.inner.node.moves.hold.send_replace(at);
    }

    /// Is a move stopped at the point given to `hold_moves`?
    #[doc(hidden)]
    pub fn holds_move(&self) -> bool {
        self.inner.node.moves.held.borrow().is_some()
    }

    async fn at(&self, point: MoveBreakpoint, drive: &mut MoveDriverState) {
        tracing::debug!(?point, "a move goes on");
        let mut hold = self.inner.node.moves.hold.subscribe();
        if *hold.borrow_and_update() != Some(point) {
            return;
        }
        self.inner.node.moves.held.send_replace(Some(point));
        // The sender lives as long as the node.
        let _ = hold.wait_for(|hold| *hold != Some(point)).await;
        drive.progressed_at = Instant::now();
    }
}

/// Memory of the driver of a move.
struct MoveDriverState {
    /// When a step succeeded last.
    progressed_at: Instant,
    /// Number of the move for which the twins' ids are claimed.
    claimed: u64,
}

/// Takes the task of this lead out of the table, and none of a later one.
fn forget(driven: &mut HashMap<SiteId, LeaderEpoch>, site: &SiteId, epoch: LeaderEpoch) {
    if driven.get(site) == Some(&epoch) {
        driven.remove(site);
    }
}
