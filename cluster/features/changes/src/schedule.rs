//! Waits for the start time of a scheduled change. The start depends on the wall clock, so the leader first compares
//! its clock with the other nodes' clocks.

use std::time::Duration;

use twin_cluster::feature::Nodes;
use twin_core::ids::ChangeId;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use crate::driver::{ChangeDriver, ChangeDriverStep};
use crate::limits::{CHANGE_CHECK_INTERVAL, CHANGE_CLOCK_OFFSET_MS_MAX};
use crate::model::{ChangeRow, ChangeStage};

impl ChangeDriver {
    /// Waits for a change's `start_at`. Returns `None` if the change may start. If this node's clock is skewed, pauses
    /// the change as soon as either this clock or the other nodes' clocks reach the start time.
    pub(crate) async fn wait_for_start(
        &self,
        id: &ChangeId,
        row: &ChangeRow,
    ) -> Result<Option<ChangeDriverStep>, Refusal> {
        let Some(start) = row.plan.start_at else { return Ok(None) };

        let clock = self.changes.cell.clock();
        let asked = clock.wall();
        let others = Nodes(&self.changes.cell).other_wall_clocks().await?;
        let now = clock.wall();
        if let Some(ahead_ms) = ahead_of_most(asked, now, &others)
            && !row.is_overruled
            && now.get().max(now.get().saturating_sub(ahead_ms)) >= start.get()
        {
            let why = format!(
                "the active node's clock is {} s {} the other nodes' clocks: synchronize the clocks, then resume the change",
                ahead_ms.unsigned_abs() / 1000,
                if ahead_ms > 0 { "ahead of" } else { "behind" }
            );
            let is_same = |row: &ChangeRow| row.hold.is_none() && row.stage == ChangeStage::Gathering(None);
            return self.stop_by_rule(id, why, is_same).await.map(Some);
        }

        if now >= start {
            return Ok(None);
        }
        // Clear the override, so that a change that was resumed before its start is paused again if the clocks still
        // differ.
        if row.is_overruled {
            let watched = |row: &mut ChangeRow| std::mem::take(&mut row.is_overruled);
            self.changes.update_change(&self.lead, id, Vec::new(), watched).await?;
        }
        let left = Duration::from_millis(start.get().abs_diff(now.get()));
        Ok(Some(ChangeDriverStep::After(left.min(CHANGE_CHECK_INTERVAL))))
    }
}

/// Returns how many milliseconds this node's clock is ahead (negative if behind), if it differs too much from a
/// majority of the clocks in `others`. Those clocks were read between `asked` and `answered` on this node's clock. Any
/// time in that range counts as zero skew, so a slow response is not mistaken for skew.
fn ahead_of_most(asked: WallTime, answered: WallTime, others: &[WallTime]) -> Option<i64> {
    let ahead = |other: &WallTime| other.get().max(asked.get()).min(answered.get()).saturating_sub(other.get());
    let mut far: Vec<i64> =
        others.iter().map(ahead).filter(|ms| ms.unsigned_abs() >= CHANGE_CLOCK_OFFSET_MS_MAX).collect();
    far.sort_unstable();
    (far.len() > others.len() / 2).then(|| far[far.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_off_only_against_most_of_those_that_answered() {
        let at = |seconds: i64| WallTime::new(seconds * 1000);
        let ahead =
            |others: &[i64]| ahead_of_most(at(1000), at(1002), &others.iter().copied().map(at).collect::<Vec<_>>());
        assert_eq!(ahead(&[]), None, "all other nodes are offline");
        assert_eq!(ahead(&[941, 1061]), None);
        assert_eq!(ahead(&[1001, 5000]), None, "another node's clock is the wrong one");
        assert_eq!(ahead(&[940, 940]), Some(60_000));
        assert_eq!(ahead(&[1062]), Some(-60_000));
    }
}
