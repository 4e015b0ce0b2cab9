//! Drives site moves through their steps, on the registry's leader.

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use super::blocks::BlockCursor;
use super::holds::{MovePermit, SiteHolds};
use super::tasks::move_task;
use crate::FIRST_CELL;
use crate::cell::CellHandle;
use crate::feature::{Driver, async_trait, supervise};
use crate::limits::{MOVE_PART_ROWS, MOVE_RETRY_PAUSE, MOVE_STALL_TIMEOUT};
use crate::registry::directory::moves::{MoveRow, MoveStep};
use crate::registry::directory::{ClaimRow, claim_rules};
use crate::run_blocking;

/// The state that controls this node's site move drivers: a wake-up notification, holds, and test breakpoints.
#[derive(Debug, Default)]
pub(crate) struct MoveSignals {
    /// Notified when a move has begun.
    pub(crate) wake: Notify,
    pub(crate) holds: SiteHolds,
    /// The breakpoint that [`RegistryHandle::hold_moves`] has set.
    pub(super) hold: watch::Sender<Option<MoveBreakpoint>>,
    pub(super) held: watch::Sender<Option<MoveBreakpoint>>,
}

/// A point at which tests can pause a move.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveBreakpoint {
    Begun,
    BlocksCopied,
    Sealed,
    Copied,
    Committed,
    Opened,
    Left,
    Cancelled,
}

/// Drives all moves, including those that an earlier leader began, while this node leads the first cell.
#[boxed_future]
pub(crate) async fn drive_moves(first: CellHandle, lead: LeaderHandle) {
    let last_inherited = first.directory.cluster().map_or(u64::MAX, |cluster| cluster.last_move);
    supervise(MoveDriver { cell: first.clone(), lead, last_inherited }, &first.node.moves.wake, &first.node.tasks)
        .await;
}

/// Drives moves under one leadership of the first cell.
#[derive(Clone)]
struct MoveDriver {
    cell: CellHandle,
    lead: LeaderHandle,
    /// The number of the last move that began under an earlier leader.
    last_inherited: u64,
}

#[async_trait]
impl Driver for MoveDriver {
    type Job = SiteId;
    const KIND: &'static str = "site move";

    async fn pending(&self) -> Result<Vec<SiteId>, Refusal> {
        let registry = self.cell.directory.clone();
        run_blocking(move || registry.moves_under_way()).await
    }

    async fn drive(&self, site: &SiteId) {
        let directory = &self.cell.directory;
        let lead = &self.lead;
        let mut drive = MoveDriverState {
            progressed_at: Instant::now(),
            claimed: 0,
            blocks: (0, BlockCursor::Start),
            permit: None,
        };
        let mut refused_before = false;

        loop {
            let row = match directory.latest_move(site) {
                Ok(Some(row)) if row.is_under_way() => row,
                // After a read error, the supervisor lists the moves again, and pauses if that fails too.
                Ok(_) | Err(_) => return,
            };
            drive.permit.take_if(|(number, _)| *number != row.number || row.step == MoveStep::Cancelling);

            let stepped = match row.step {
                MoveStep::Copying => self.copy(lead, site, &row, &mut drive).await,
                MoveStep::Opening => self.hand_over_site(lead, site, &row, &mut drive).await,
                MoveStep::Cancelling => self.roll_back(lead, site, &row).await,
                MoveStep::Over => Ok(()),
            };
            let Err(refusal) = stepped else {
                (drive.progressed_at, refused_before) = (Instant::now(), false);
                continue;
            };

            let is_hopeless = refusal.retry_after().is_none() || drive.progressed_at.elapsed() >= MOVE_STALL_TIMEOUT;
            if !std::mem::replace(&mut refused_before, true) {
                tracing::info!(%site, number = row.number, step = ?row.step, %refusal, "the move of a site to another cell (Raft group) is stalled");
            }
            if let Some(cancelled) = row.cancelled(&refusal.to_string()).filter(|_| is_hopeless)
                && directory.step_move(lead, site, &row, cancelled).await.is_ok()
            {
                tracing::warn!(%site, number = row.number, %refusal, "site move cancelled");
                self.breakpoint(MoveBreakpoint::Cancelled, &mut drive).await;
            }

            sleep_until(Instant::now() + MOVE_RETRY_PAUSE).await;
        }
    }
}

impl MoveDriver {
    /// Seals the site, copies the next few parts of its rows, and commits the move once all parts are copied.
    async fn copy(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        row: &MoveRow,
        drive: &mut MoveDriverState,
    ) -> Result<(), Refusal> {
        self.breakpoint(MoveBreakpoint::Begun, drive).await;
        self.copy_blocks(site, row, drive, false).await?;
        self.breakpoint(MoveBreakpoint::BlocksCopied, drive).await;

        if drive.permit.is_none() {
            let Some(permit) = self.cell.node.moves.holds.permit(row.number <= self.last_inherited) else {
                sleep_until(Instant::now() + MOVE_RETRY_PAUSE).await;
                return Ok(());
            };
            drive.permit = Some((row.number, permit));
        }

        let sealed = timeout(
            MOVE_STALL_TIMEOUT,
            self.cell.site_moves().run_task_in(row.from, site, row.number, move_task::Seal),
        )
        .await;
        let epoch = sealed.unwrap_or_else(|_| Err(owner_changed()))?;
        self.breakpoint(MoveBreakpoint::Sealed, drive).await;

        self.copy_blocks(site, row, drive, true).await?;
        if row.from == FIRST_CELL && drive.claimed != row.number {
            self.claim_twins(lead, site).await?;
            drive.claimed = row.number;
        }

        if !self.cell.site_moves().run_task_in(row.to, site, row.number, move_task::Copy(row.from)).await? {
            return Ok(());
        }
        self.breakpoint(MoveBreakpoint::Copied, drive).await;

        self.cell.directory.commit_move(lead, site, row, epoch).await?;
        self.breakpoint(MoveBreakpoint::Committed, drive).await;
        Ok(())
    }

    /// Copies the site's series blocks. The first pass, before the seal, copies all blocks. If `is_sealed`, also copies
    /// the blocks that have changed since.
    async fn copy_blocks(
        &self,
        site: &SiteId,
        row: &MoveRow,
        drive: &mut MoveDriverState,
        is_sealed: bool,
    ) -> Result<(), Refusal> {
        if drive.blocks.0 != row.number {
            drive.blocks = (row.number, BlockCursor::Start);
        }

        loop {
            let task = match &drive.blocks.1 {
                BlockCursor::Done => return Ok(()),
                BlockCursor::Changed { .. } if !is_sealed => return Ok(()),
                cursor => move_task::CopyBlocks { from: row.from, cursor: cursor.clone() },
            };
            drive.blocks.1 = self.cell.site_moves().run_task_in(row.to, site, row.number, task).await?;
            drive.progressed_at = Instant::now();
        }
    }

    /// Commits claims for a sealed site's twin ids, which the site needs in a further cell.
    async fn claim_twins(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let mut after = None;
        loop {
            let (twins, next) = self.cell.site_moves().twins_after(site, after).await?;
            for twins in twins.chunks(MOVE_PART_ROWS) {
                let mut claims = Vec::new();
                for twin in twins {
                    if claim_rules::needs_claim_to_leave(site, self.cell.directory.claim(twin)?.as_ref()) {
                        let site = site.clone();
                        let floor = self.cell.store.floor(twin);
                        let number = self.cell.directory.next_claim(lead);
                        claims.push((twin.clone(), ClaimRow { site, floor, number }));
                    }
                }
                if !claims.is_empty() {
                    self.cell.directory.commit_claims(lead, &claims).await?;
                }
            }
            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }

    /// Finishes a committed move: the new cell opens the site, and then the old cell deletes its rows.
    async fn hand_over_site(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        row: &MoveRow,
        drive: &mut MoveDriverState,
    ) -> Result<(), Refusal> {
        self.cell.site_moves().run_task_in(row.to, site, row.number, move_task::Open(row.epoch)).await?;
        self.breakpoint(MoveBreakpoint::Opened, drive).await;
        self.cell.site_moves().run_task_in(row.from, site, row.number, move_task::SendOn(row.to)).await?;
        self.cell.site_moves().run_task_in(row.to, site, row.number, move_task::Spread).await?;
        self.cell
            .site_moves()
            .run_task_in(row.from, site, row.number, move_task::Leave { epoch: row.epoch, to: row.to })
            .await?;
        self.breakpoint(MoveBreakpoint::Left, drive).await;
        self.cell.directory.step_move(lead, site, row, row.over()).await?;
        tracing::info!(%site, from = %row.from, to = %row.to, epoch = row.epoch, "site move completed");
        Ok(())
    }

    /// Undoes a cancelled move: the old cell reopens the site, and then the new cell deletes its copy.
    async fn roll_back(&self, lead: &LeaderHandle, site: &SiteId, row: &MoveRow) -> Result<(), Refusal> {
        // Ignore a permanent refusal: if the site was deleted meanwhile, there is nothing to reopen.
        if let Err(refusal) = self.cell.site_moves().run_task_in(row.from, site, row.number, move_task::Reopen).await
            && refusal.retry_after().is_some()
        {
            return Err(refusal);
        }
        if let Err(refusal) = self.cell.site_moves().run_task_in(row.to, site, row.number, move_task::StayAway).await {
            // Only warn: a leftover copy is never served, and the site's next move to that cell deletes it.
            tracing::warn!(%site, cell = %row.to, %refusal, "failed to delete the partial copy of a site after its move was cancelled");
        }
        self.cell.directory.step_move(lead, site, row, row.over()).await
    }

    async fn breakpoint(&self, point: MoveBreakpoint, drive: &mut MoveDriverState) {
        tracing::debug!(?point, "site move entered its next phase");
        let mut hold = self.cell.node.moves.hold.subscribe();
        if *hold.borrow_and_update() != Some(point) {
            return;
        }
        self.cell.node.moves.held.send_replace(Some(point));
        // `wait_for` cannot fail, because the channel's sender lives as long as the node.
        let _ = hold.wait_for(|hold| *hold != Some(point)).await;
        drive.progressed_at = Instant::now();
    }
}

/// The in-memory state of one site's move driver.
struct MoveDriverState {
    /// When a step last succeeded.
    progressed_at: Instant,
    /// The number of the move for which the twins' ids have been claimed.
    claimed: u64,
    /// A move's number, and the progress of copying its series blocks.
    blocks: (u64, BlockCursor),
    /// The number of a move, and its permit to close the site to requests.
    permit: Option<(u64, MovePermit)>,
}
