//! Tracks how long each cell's leader has been silent, so that requests need not wait for a cell that is down.
//!
//! Silence is only a hint for routing. No response depends on it for correctness.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use twin_core::numbers::CellId;

use super::handle::NodeHandle;
use crate::limits::{CELL_DOWN_AFTER, CELL_DOWN_CHECK_INTERVAL, CELLS_CHECK_INTERVAL, LEADER_ANSWER_GAP_MAX};

impl NodeHandle {
    /// Records whether a cell's leader responded. Silence is measured in missed checks rather than elapsed time, so
    /// that a pause of this node does not count as silence of the leader.
    pub(super) fn note_leader_check(&self, cell: CellId, was_heard: bool) {
        let mut missed = self.missed_leader_checks.lock();
        if was_heard {
            missed.remove(&cell);
        } else {
            let count = missed.entry(cell).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// For each cell that has a usable replica on this node, records whether its leader was heard from recently.
    pub(super) fn check_leaders_of_replicas(&self) {
        for (_, replica) in self.replicas().into_iter().filter(|(_, replica)| self.has_replica_of(replica.id)) {
            let was_heard = replica.role().is_active() || replica.route.heard_leader_within(LEADER_ANSWER_GAP_MAX);
            self.note_leader_check(replica.id, was_heard);
        }
    }

    /// A lower bound on the time since this node last heard from a leader of the cell. Zero in a cluster of one cell.
    pub fn cell_silence(&self, cell: CellId) -> Duration {
        if self.role_in(cell).is_active() {
            return Duration::ZERO;
        }
        CELLS_CHECK_INTERVAL * self.missed_leader_checks.lock().get(&cell).copied().unwrap_or_default()
    }

    /// The longest time for which any cell's leader has been silent.
    pub fn longest_cell_silence(&self) -> Duration {
        let cells = self.registry.cells().unwrap_or_default();
        cells.iter().map(|row| self.cell_silence(row.cell)).max().unwrap_or_default()
    }

    /// Whether the cell's leader has been silent for `CELL_DOWN_AFTER`, which is longer than an election takes.
    pub fn is_cell_down(&self, cell: CellId) -> bool {
        self.cell_silence(cell) >= CELL_DOWN_AFTER
    }

    /// Awaits a request to a cell, without a timeout while the cell is up. Drops the request and returns `None` if the
    /// cell is down, or goes down meanwhile.
    pub async fn unless_cell_is_down<T>(&self, cell: CellId, request: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.until_cell_is_down(cell) => None,
            response = request => Some(response),
        }
    }

    async fn until_cell_is_down(&self, cell: CellId) {
        while !self.is_cell_down(cell) {
            sleep_until(Instant::now() + CELL_DOWN_CHECK_INTERVAL).await;
        }
    }
}
