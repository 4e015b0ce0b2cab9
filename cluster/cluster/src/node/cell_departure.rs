//! Deletes this node's replica of a cell after the node has left the cell's membership.
//!
//! The node keeps its replica id, and may become a member again. Its new, empty replica then has no record of the old
//! replica's votes and acknowledgements. Together with a voter that missed both membership changes, the new replica
//! could elect a leader that lacks committed entries. The node therefore keeps a **fence**: the id of a committed entry
//! at which the node was not a member. It obtains the fence from the cell's leader after the old replica has stopped.
//!
//! The leader's response also proves that the old files may be deleted. The alternative, retaining the vote and last
//! log id, would need state inside Raft; a fence does not.
//!
//! **Invariant:** the new replica follows no leader whose term precedes the fence, and votes for no candidate,
//! including itself, whose log ends before the fence. Every entry that the old replica helped to commit precedes the
//! fence, and the old replica's votes cannot elect a candidate whose log contains the fence.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::timeout;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::consensus::{LogId, ReplicaId};

use super::handle::NodeHandle;
use super::peer_requests::member_request;
use crate::limits::{CELL_HEALTH_TIMEOUT, RETRY_RECOVERY_MS};
use crate::run_blocking;

impl NodeHandle {
    /// Deletes this node's replica of the cell, if the cell's leader confirms that this node is not a member.
    #[boxed_future]
    pub(super) async fn leave_cell(&self, cell: CellId) -> Result<(), Refusal> {
        let ask = || {
            timeout(
                CELL_HEALTH_TIMEOUT,
                self.ask_leader(cell, member_request::Fence { cell, replica: self.membership.own.replica }),
            )
        };
        // Ask twice. The replica keeps running until the first response, since it may still be a voter. The second
        // response gives the fence: only a fence obtained after the replica has stopped covers all its votes and
        // acknowledgements.
        ask().await.map_err(|_| owner_changed())??;
        self.stop_cell(cell).await;
        let fence = ask().await.map_err(|_| owner_changed())??;
        let path = self.fence_path(cell).ok_or_else(owner_changed)?;
        let failed =
            |error: io::Error| Refusal::Unavailable { message: error.to_string(), retry_after_ms: RETRY_RECOVERY_MS };
        run_blocking(move || write_fence(&path, fence).map_err(failed)).await?;
        self.drop_cell(cell).await
    }

    /// Returns the fence for a former member. Runs on the cell's leader, and is refused until the removal of `replica`
    /// from the membership has been applied.
    #[boxed_future]
    pub(super) async fn fence_for(&self, cell: CellId, replica: ReplicaId) -> Result<LogId, Refusal> {
        let raft = self.led_cell(cell)?.raft()?;
        let index = twin_consensus::read_index(&raft).await.map_err(|_| owner_changed())?;
        let wait = raft.wait(Some(CELL_HEALTH_TIMEOUT));
        wait.applied_index_at_least(Some(index), "the fence is applied").await.map_err(|_| owner_changed())?;
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let config = &metrics.membership_config;
        let has_left = config.membership().get_node(&replica).is_none() && *config.log_id() <= metrics.last_applied;
        metrics.last_applied.filter(|_| has_left).ok_or_else(owner_changed)
    }

    /// Reads the cell's fence from disk; `None` if this node has never left the cell.
    pub(super) fn read_fence(&self, cell: CellId) -> io::Result<Option<LogId>> {
        let Some(path) = self.fence_path(cell) else { return Ok(None) };
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        match rmp_serde::from_slice::<[(u64, u64); 2]>(&bytes) {
            Ok([fence, copy]) if fence == copy => Ok(Some(LogId::new_term_index(fence.0, fence.1))),
            _ => Err(io::Error::other(format!("{} is corrupt: replace this node", path.display()))),
        }
    }

    /// The path of a cell's fence file; `None` on a standalone node. The file name includes the replica id, because a
    /// node that rejoins the cluster is a new replica.
    fn fence_path(&self, cell: CellId) -> Option<PathBuf> {
        Some(self.options.peers.as_ref()?.data_dir.join(format!("cell-{cell}-{}.fence", self.membership.own.replica)))
    }
}

/// Writes a fence to its file. The term and index are stored twice, so that corruption can be detected.
fn write_fence(path: &Path, fence: LogId) -> io::Result<()> {
    let partial = path.with_extension("partial");
    let mut file = File::create(&partial)?;
    file.write_all(&rmp_serde::to_vec(&[(fence.leader_id.term, fence.index); 2]).map_err(io::Error::other)?)?;
    file.sync_all()?;
    std::fs::rename(partial, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}
