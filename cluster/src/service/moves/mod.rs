//! A site moves from one cell to another, with its twins, gateways and lists, and all that lets its MQTT devices in (`mqtt_rows`).
//!
//! The leader of the first cell drives it, by the [rules](crate::directory::moves) and the registry's row, which says how far a move is; a new
//! leader goes on from there. It asks the leaders of both cells for one thing after the other, each of which may be asked for twice:
//!
//! 1. The old cell answers `busy` for the site from now on, waits for what is under way, and commits a seal (`old_cell`).
//! 2. The new cell copies the rows, part by part, into rows that nobody reads, and raises its floors (`new_cell`).
//! 3. The registry gives the site to the new cell, at a higher epoch. Until then the move can be cancelled.
//! 4. The new cell puts the rows in their places, the site's own last, and serves it.
//! 5. The old cell sends the site's gateways on, and deletes its rows once all nodes of the new one have them. No observer hears of that: the twins live on.
//!
//! **Invariant:** what was acknowledged is in the copy. The seal stands behind all of it in the old cell's log, and the copy is read behind the
//! seal.

mod driver;
mod mqtt_rows;
mod new_cell;
mod old_cell;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;

use super::cluster::Cluster;
use super::questions::MemberRequest;
use crate::FIRST_CELL;
use crate::cell::HomeSlotRow;
use crate::directory::moves::StaleMoveRequest;
use crate::limits::MOVE_CATCH_UP_PATIENCE;

pub use driver::MoveBreakpoint;
pub(in crate::service) use driver::SiteMoves;

/// Work of a cell's leader for a move.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::service) enum MoveTask {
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
}

/// Outcome of a task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum MoveTaskOutcome {
    /// Done, now or before.
    Done,
    /// Sealed, with this epoch.
    Sealed(u64),
    /// Parts were copied. `true`: these were the last.
    Copied(bool),
    /// The part that was asked for.
    Part(SiteRowsPart),
}

/// The start of a site's next part: after this key among the rows of this kind.
pub(super) type SiteCopyCursor = (SiteRowKind, Bytes);

/// Rows of a site, in the order in which they are copied. They are put in their places in the opposite order, so that the site's own row, by
/// which the cell serves it, comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SiteRowKind {
    Gateways,
    Devices,
    /// Subscriptions of AWS's clients. A cell sweeps away those whose certificate it lacks, so they are put in their places after it.
    AwsSessions,
    AwsCertificates,
    /// Credentials of devices whose twins are deleted.
    Credentials,
    Twins,
    /// Rows that changes of many twins have of the site's twins.
    Changes,
}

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
pub(in crate::service) struct SiteMoveLocks([tokio::sync::Mutex<()>; MOVING_LOCKS]);

/// Sites share locks by their hash.
const MOVING_LOCKS: usize = 32;

impl Default for SiteMoveLocks {
    fn default() -> Self {
        Self(std::array::from_fn(|_| tokio::sync::Mutex::new(())))
    }
}

impl SiteMoveLocks {
    pub(in crate::service) async fn lock(&self, site: &SiteId) -> tokio::sync::MutexGuard<'_, ()> {
        use std::hash::{Hash, Hasher};
        let mut hasher = std::hash::DefaultHasher::new();
        site.hash(&mut hasher);
        self.0[hasher.finish() as usize % MOVING_LOCKS].lock().await
    }
}

impl Cluster {
    /// Has the leader of a cell do something for a move.
    async fn have_done(
        &self,
        cell: CellId,
        site: &SiteId,
        number: u64,
        task: MoveTask,
    ) -> Result<MoveTaskOutcome, Refusal> {
        if self.inner.node.registry.is_retired(cell)? {
            // The group that it was recovered as serves the sites that the registry had there, whole, and has nothing of others.
            return match task {
                MoveTask::Seal | MoveTask::Read(_) | MoveTask::Copy(_) => Err(outdated(site)(StaleMoveRequest)),
                MoveTask::Open(_)
                | MoveTask::SendOn(_)
                | MoveTask::Spread
                | MoveTask::Leave(..)
                | MoveTask::Reopen
                | MoveTask::StayAway => Ok(MoveTaskOutcome::Done),
            };
        }
        match self.part_of(cell).filter(|part| part.role().is_active()) {
            Some(part) => part.carry_out_task(site, number, task).await,
            None => self.ask_leader(cell, &MemberRequest::MoveTask(cell, site.clone(), number, task)).await,
        }
    }

    /// Does something for a move, as the leader of this cell.
    pub(super) async fn carry_out_task(
        &self,
        site: &SiteId,
        number: u64,
        task: MoveTask,
    ) -> Result<MoveTaskOutcome, Refusal> {
        if let MoveTask::Read(after) = task {
            return self.read_part(site, number, after).await.map(MoveTaskOutcome::Part);
        }
        let _one_at_a_time = self.inner.moving_sites.lock(site).await;
        match task {
            MoveTask::Seal => self.seal_site(site, number).await.map(MoveTaskOutcome::Sealed),
            MoveTask::Read(_) => Err(owner_changed()),
            MoveTask::Copy(from) => self.copy_site(site, number, from).await.map(MoveTaskOutcome::Copied),
            MoveTask::Open(epoch) => self.open_moved(site, number, epoch).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::SendOn(to) => self.send_site_on(site, number, to).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::Spread => self.has_spread().await.map(|()| MoveTaskOutcome::Done),
            MoveTask::Leave(epoch, to) => {
                self.leave_site(site, number, (epoch, to)).await.map(|()| MoveTaskOutcome::Done)
            }
            MoveTask::Reopen => self.reopen_site(site, number).await.map(|()| MoveTaskOutcome::Done),
            MoveTask::StayAway => self.stay_away(site, number).await.map(|()| MoveTaskOutcome::Done),
        }
    }

    /// Refuses for a moment while this node's copy of the registry does not know that the site belongs to its new cell. From then on nobody is
    /// told here that there are no twins of its ids.
    async fn knows_of_move(&self, site: &SiteId, number: u64) -> Result<(), Refusal> {
        let knows = || {
            let known = self.inner.directory.latest_move(site)?;
            Ok::<_, Refusal>(known.is_some_and(|row| row.number > number || row.number == number && row.epoch > 0))
        };
        if !knows()? {
            self.catch_up_with_registry().await;
        }
        if knows()? { Ok(()) } else { Err(crate::directory::in_another_cell(format_args!("site {site}"))) }
    }

    /// Waits until this node's copy of the registry has all that is committed there, or for a while where it cannot.
    async fn catch_up_with_registry(&self) {
        let Some(first) = self.part_of(FIRST_CELL) else { return };
        let Ok(raft) = first.raft() else { return };
        let _ = tokio::time::timeout(MOVE_CATCH_UP_PATIENCE, first.inner.route.catch_up(&raft)).await;
    }
}

/// The answer to a task of a move that is over, or was cancelled.
fn outdated(site: &SiteId) -> impl FnOnce(StaleMoveRequest) -> Refusal {
    let message = format!("this move of site {site} is over, or was cancelled");
    move |StaleMoveRequest| Refusal::Invalid { message }
}
