//! The tasks that a move sends to the leaders of its source and target cells.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::request::TypedRequest;
use twin_storage::RowChange;

use super::blocks::BlockCursor;
use crate::cell::CellHandle;
use crate::cell::store::HomeSlotRow;
use crate::feature::response_to;
use crate::node::member_request;
use crate::registry::directory::moves::StaleMoveRequest;

twin_core::requests! {
    /// A task that a cell's leader runs for a move.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    pub(crate) enum MoveTask -> MoveTaskOutcome, mod move_task {
        /// Old cell: seal the site.
        Seal -> u64 { Sealed(epoch) => epoch },
        /// Old cell: read the part of the sealed site at this cursor.
        Read(Option<SiteCopyCursor>) -> SiteRowsPart { Part(part) => part },
        /// New cell: copy the site's next few parts from the given old cell.
        Copy(CellId) -> bool { Copied(is_complete) => is_complete },
        /// New cell: serve the site, at this epoch.
        Open(u64) -> () { Done => () },
        /// Old cell: redirect the site's gateways to the given new cell.
        SendOn(CellId) -> () { Done => () },
        /// New cell: wait until its online nodes have replicated the site.
        Spread -> () { Done => () },
        /// Old cell: delete the site's rows. The site has this epoch in its new cell.
        Leave { epoch: u64, to: CellId } -> () { Done => () },
        /// Old cell: serve the site again.
        Reopen -> () { Done => () },
        /// New cell: delete the site's copied rows, because the move is cancelled.
        StayAway -> () { Done => () },
        /// Old cell: read a page of the site's series blocks.
        ReadBlocks(BlockCursor) -> (Vec<RowChange>, BlockCursor) { Blocks { rows, next } => (rows, next) },
        /// New cell: copy a page of the site's series blocks from the given old cell.
        CopyBlocks { from: CellId, cursor: BlockCursor } -> BlockCursor { Blocks { next, .. } => next },
    }
}

/// Outcome of a task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MoveTaskOutcome {
    /// The task is done, now or by an earlier attempt.
    Done,
    /// The site is sealed, and has this epoch.
    Sealed(u64),
    /// Parts were copied. `true` if the copy is complete.
    Copied(bool),
    /// The requested part.
    Part(SiteRowsPart),
    /// The series blocks that were read (empty for `CopyBlocks`), and the cursor of the next page.
    Blocks { rows: Vec<RowChange>, next: BlockCursor },
}

/// The position at which the next part of a site's rows begins: the name of a [row
/// type](twin_storage::families::RowType), and the key after which to continue reading.
pub(super) type SiteCopyCursor = (String, Bytes);

record! {
    /// One part of a site's rows. A twin's rows are never split across parts.
    #[derive(Clone, Debug)]
    pub struct SiteRowsPart {
        /// Rows as they are in the old cell.
        pub rows: Vec<RowChange>,
        /// The start of the next part; `None` for the last part.
        pub next: Option<SiteCopyCursor>,
        /// The old cell's home slots, by number. Only in the first part.
        pub slots: Vec<(u16, HomeSlotRow)> = Vec::new(),
        /// The old cell, and the id of its newest event as of the seal. Only in the first part.
        pub events_end: Option<(CellId, String)> = None,
    }
}

/// Locks that serialize a cell's move tasks for each site.
///
/// **Invariant:** for each site, a cell runs at most one writing task at a time, and each task first checks the site's
/// mark. So a duplicate task that waited for the lock finds its work already done. Also, a task that is deleting a
/// departed site's rows ends before the site can move back, so it cannot delete the new rows.
#[derive(Debug)]
pub(crate) struct SiteMoveLocks([tokio::sync::Mutex<()>; SITE_MOVE_LOCKS]);

/// The number of locks. Sites are mapped to them by hash.
const SITE_MOVE_LOCKS: usize = 32;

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
        self.0[hasher.finish() as usize % SITE_MOVE_LOCKS].lock().await
    }
}

/// Runs one cell's side of site moves. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SiteMoves {
    pub(crate) cell: CellHandle,
}

impl CellHandle {
    /// Returns the handle that runs this cell's side of site moves.
    pub(crate) fn site_moves(&self) -> SiteMoves {
        SiteMoves { cell: self.clone() }
    }
}

impl SiteMoves {
    /// Runs a move task on the leader of `cell`, locally or remotely.
    pub(super) async fn run_task_in<R>(
        &self,
        cell: CellId,
        site: &SiteId,
        number: u64,
        task: R,
    ) -> Result<R::Response, Refusal>
    where
        R: TypedRequest<Wire = MoveTask, WireResponse = MoveTaskOutcome>,
    {
        response_to::<R>(self.route_task(cell, site, number, task.into_wire()).await?)
    }

    #[boxed_future]
    async fn route_task(
        &self,
        cell: CellId,
        site: &SiteId,
        number: u64,
        task: MoveTask,
    ) -> Result<MoveTaskOutcome, Refusal> {
        if self.cell.node.registry.is_retired(cell)? {
            // The cell's Raft group no longer exists. If it was recovered, the new group already serves all sites that
            // the registry placed in the cell, and has no rows of other sites.
            return match task {
                MoveTask::Seal
                | MoveTask::Read(_)
                | MoveTask::Copy(_)
                | MoveTask::ReadBlocks(_)
                | MoveTask::CopyBlocks { .. } => Err(outdated(site)(StaleMoveRequest)),
                MoveTask::Open(_)
                | MoveTask::SendOn(_)
                | MoveTask::Spread
                | MoveTask::Leave { .. }
                | MoveTask::Reopen
                | MoveTask::StayAway => Ok(MoveTaskOutcome::Done),
            };
        }

        match self.cell.node().cell(cell).filter(|part| part.role().is_active()) {
            Some(part) => part.site_moves().run_task(site, number, task).await,
            None => {
                self.cell
                    .node()
                    .ask_leader(cell, member_request::MoveTask { cell, site: site.clone(), number, task })
                    .await
            }
        }
    }

    /// Runs a move task as the leader of this cell.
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
            return Ok(MoveTaskOutcome::Blocks { rows, next });
        }

        let _one_at_a_time = self.cell.moving_sites.lock(site).await;
        match task {
            MoveTask::Seal => self.seal_site(site, number).await.map(MoveTaskOutcome::Sealed),
            MoveTask::Read(_) | MoveTask::ReadBlocks(_) => Err(owner_changed()),
            MoveTask::CopyBlocks { from, cursor } => Ok(MoveTaskOutcome::Blocks {
                rows: Vec::new(),
                next: self.copy_blocks(site, number, from, cursor).await?,
            }),
            MoveTask::Copy(from) => self.copy_site(site, number, from).await.map(MoveTaskOutcome::Copied),
            MoveTask::Open(epoch) => self.open_moved(site, number, epoch).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::SendOn(to) => self.redirect_gateways(site, number, to).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::Spread => self.wait_for_replication().await.map(|()| MoveTaskOutcome::Done),
            MoveTask::Leave { epoch, to } => {
                self.leave_site(site, number, (epoch, to)).await.map(|()| MoveTaskOutcome::Done)
            }
            MoveTask::Reopen => self.reopen_site(site, number).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::StayAway => self.abort_incoming_move(site, number).await.map(|()| MoveTaskOutcome::Done),
        }
    }

    /// Returns a retryable refusal until the local registry shows the move as committed. From then on, this node never
    /// reports the site's twins as missing.
    #[boxed_future]
    pub(super) async fn check_move_is_committed(&self, site: &SiteId, number: u64) -> Result<(), Refusal> {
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

/// The refusal for a task whose move has finished, or was cancelled.
pub(super) fn outdated(site: &SiteId) -> impl FnOnce(StaleMoveRequest) -> Refusal {
    let message = format!("the request belongs to a move of site {site} that has already finished, or was cancelled");
    move |StaleMoveRequest| Refusal::Invalid { message }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        twin_core::assert_encoded_as_tuples! {
            MoveTask::Leave { epoch: 7, to: CellId::new(3) },
            MoveTask::CopyBlocks { from: CellId::new(3), cursor: BlockCursor::Start },
            MoveTaskOutcome::Blocks { rows: Vec::new(), next: BlockCursor::Done },
        }
    }
}
