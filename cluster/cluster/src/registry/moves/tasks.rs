//! The tasks that a move gives to the leaders of both cells.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;

use super::blocks::BlockCursor;
use crate::cell::CellHandle;
use crate::cell::store::HomeSlotRow;
use crate::node::MemberRequest;
use crate::registry::directory::moves::StaleMoveRequest;

/// Work of a cell's leader for a move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MoveTask {
    /// Old cell: seal the site.
    Seal,
    /// Old cell: read a part of the sealed site.
    Read(Option<SiteCopyCursor>),
    /// New cell: copy some parts from this cell.
    Copy(CellId),
    /// New cell: serve the site, at this epoch.
    Open(u64),
    /// Old cell: send the site's gateways on to this cell.
    SendOn(CellId),
    /// New cell: wait until all its nodes have the site.
    Spread,
    /// Old cell: forget the site, which has this epoch in that cell.
    Leave(u64, CellId),
    /// Old cell: serve the site again.
    Reopen,
    /// New cell: forget what was copied.
    StayAway,
    /// Old cell: read a page of the site's series blocks.
    ReadBlocks(BlockCursor),
    /// New cell: copy a page of the site's series blocks from this cell.
    CopyBlocks(CellId, BlockCursor),
}

/// Outcome of a task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MoveTaskOutcome {
    /// Done, now or before.
    Done,
    /// Sealed, with this epoch.
    Sealed(u64),
    /// Parts were copied. `true`: these were the last.
    Copied(bool),
    /// The part that was asked for.
    Part(SiteRowsPart),
    /// The series blocks that were asked for, or none if they were copied, and where the next page begins.
    Blocks(Vec<RowChange>, BlockCursor),
}

/// The start of a site's next part: the name of a [row type](twin_storage::families::RowType), and the key after which its rows continue.
pub(super) type SiteCopyCursor = (String, Bytes);

record! {
    /// Part of a site's rows. Those of a twin are in one part.
    #[derive(Clone, Debug)]
    pub struct SiteRowsPart {
        /// Rows as they are in the old cell.
        pub rows: Vec<RowChange>,
        /// The start of the next part; `None` for the last part.
        pub next: Option<SiteCopyCursor>,
        /// Home slots of the old cell, by number. With the first part only.
        pub slots: Vec<(u16, HomeSlotRow)> = Vec::new(),
        /// The old cell, and the id of its newest event behind the seal. With the first part only.
        pub events_end: Option<(CellId, String)> = None,
    }
}

/// **Invariant:** a cell does one thing at a time for a site, and looks at its mark first. What was asked for twice, and waits, finds that it is
/// done; and rows of a site that came back are not deleted by the one who began to delete them when it left.
#[derive(Debug)]
pub(crate) struct SiteMoveLocks([tokio::sync::Mutex<()>; MOVING_LOCKS]);

/// Sites share locks by their hash.
const MOVING_LOCKS: usize = 32;

impl Default for SiteMoveLocks {
    fn default() -> Self {
        Self(std::array::from_fn(|_| tokio::sync::Mutex::new(())))
    }
}

impl SiteMoveLocks {
    pub(crate) async fn lock(&self, site: &SiteId) -> tokio::sync::MutexGuard<'_, ()> {
        use std::hash::{Hash, Hasher};
        let mut hasher = std::hash::DefaultHasher::new();
        site.hash(&mut hasher);
        self.0[hasher.finish() as usize % MOVING_LOCKS].lock().await
    }
}

/// A cell's part in the moves of sites. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SiteMoves {
    pub(crate) cell: CellHandle,
}

impl CellHandle {
    /// The cell's part in the moves of sites.
    pub(crate) fn site_moves(&self) -> SiteMoves {
        SiteMoves { cell: self.clone() }
    }
}

impl SiteMoves {
    /// Has the leader of a cell do something for a move.
    #[boxed_future]
    pub(super) async fn run_task_in(
        &self,
        cell: CellId,
        site: &SiteId,
        number: u64,
        task: MoveTask,
    ) -> Result<MoveTaskOutcome, Refusal> {
        if self.cell.node.registry.is_retired(cell)? {
            // The group that it was recovered as serves the sites that the registry had there, whole, and has nothing of others.
            return match task {
                MoveTask::Seal
                | MoveTask::Read(_)
                | MoveTask::Copy(_)
                | MoveTask::ReadBlocks(_)
                | MoveTask::CopyBlocks(..) => Err(outdated(site)(StaleMoveRequest)),
                MoveTask::Open(_)
                | MoveTask::SendOn(_)
                | MoveTask::Spread
                | MoveTask::Leave(..)
                | MoveTask::Reopen
                | MoveTask::StayAway => Ok(MoveTaskOutcome::Done),
            };
        }
        match self.cell.node().cell(cell).filter(|part| part.role().is_active()) {
            Some(part) => part.site_moves().run_task(site, number, task).await,
            None => self.cell.node().ask_leader(cell, &MemberRequest::MoveTask(cell, site.clone(), number, task)).await,
        }
    }

    /// Does something for a move, as the leader of this cell.
    #[boxed_future]
    pub(crate) async fn run_task(
        &self,
        site: &SiteId,
        number: u64,
        task: MoveTask,
    ) -> Result<MoveTaskOutcome, Refusal> {
        if let MoveTask::Read(after) = task {
            return self.read_part(site, number, after).await.map(MoveTaskOutcome::Part);
        }
        if let MoveTask::ReadBlocks(cursor) = task {
            let (rows, next) = self.read_blocks(site, number, cursor).await?;
            return Ok(MoveTaskOutcome::Blocks(rows, next));
        }
        let _one_at_a_time = self.cell.moving_sites.lock(site).await;
        match task {
            MoveTask::Seal => self.seal_site(site, number).await.map(MoveTaskOutcome::Sealed),
            MoveTask::Read(_) | MoveTask::ReadBlocks(_) => Err(owner_changed()),
            MoveTask::CopyBlocks(from, cursor) => {
                Ok(MoveTaskOutcome::Blocks(Vec::new(), self.copy_blocks(site, number, from, cursor).await?))
            }
            MoveTask::Copy(from) => self.copy_site(site, number, from).await.map(MoveTaskOutcome::Copied),
            MoveTask::Open(epoch) => self.open_moved(site, number, epoch).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::SendOn(to) => self.redirect_gateways(site, number, to).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::Spread => self.wait_for_replication().await.map(|()| MoveTaskOutcome::Done),
            MoveTask::Leave(epoch, to) => {
                self.leave_site(site, number, (epoch, to)).await.map(|()| MoveTaskOutcome::Done)
            }
            MoveTask::Reopen => self.reopen_site(site, number).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::StayAway => self.abort_incoming_move(site, number).await.map(|()| MoveTaskOutcome::Done),
        }
    }

    /// Refuses for a moment while this node's copy of the registry does not know that the site belongs to its new cell. From then on nobody is
    /// told here that there are no twins of its ids.
    #[boxed_future]
    pub(super) async fn knows_of_move(&self, site: &SiteId, number: u64) -> Result<(), Refusal> {
        let knows = || {
            let known = self.cell.directory.latest_move(site)?;
            Ok::<_, Refusal>(known.is_some_and(|row| row.number > number || row.number == number && row.epoch > 0))
        };
        if !knows()? {
            self.cell.registry().catch_up().await;
        }
        if knows()? { Ok(()) } else { Err(crate::registry::directory::in_another_cell(format_args!("site {site}"))) }
    }
}

/// The answer to a task of a move that is over, or was cancelled.
pub(super) fn outdated(site: &SiteId) -> impl FnOnce(StaleMoveRequest) -> Refusal {
    let message = format!("the request belongs to a move of site {site} that has already finished, or was cancelled");
    move |StaleMoveRequest| Refusal::Invalid { message }
}
