//! Detects cells with frequent elections, which the other checks miss because they all pass between two elections.

use std::collections::BTreeMap;

use super::finding::{DoctorFindings, FindingSeverity};
use crate::failure::CommandError;
use crate::limits::RECENT_ELECTIONS_MAX;

/// The highest number of elections that any node saw in the last five minutes, by cell. The key is `None` in a
/// single-cell cluster.
#[derive(Debug, Default)]
pub(super) struct ElectionCounts(BTreeMap<Option<String>, u64>);

impl ElectionCounts {
    /// Adds the election counts from a node's `/metrics`.
    pub(super) fn read(&mut self, metrics: &str) {
        for sample in metrics.lines().filter_map(|line| line.strip_prefix("twinmesh_recent_elections")) {
            let Some((labels, Ok(count))) = sample.rsplit_once(' ').map(|(labels, count)| (labels, count.parse()))
            else {
                continue;
            };
            let cell = labels.strip_prefix("{cell=\"").and_then(|rest| rest.strip_suffix("\"}"));
            let most = self.0.entry(cell.map(str::to_owned)).or_default();
            *most = u64::max(*most, count);
        }
    }

    /// Adds a finding for each cell with too many elections.
    pub(super) fn check(&self, findings: &mut DoctorFindings) -> Result<(), CommandError> {
        let remedy = "gateways reconnect after each election. Unless leadership was transferred or nodes were restarted, heartbeats are \
                      arriving late: check the nodes' CPU, disks, network and logs";
        for found in self.too_many() {
            findings.add(FindingSeverity::Warning, "elections", &found, remedy)?;
        }
        Ok(())
    }

    fn too_many(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter(|(_, count)| **count > RECENT_ELECTIONS_MAX).map(|(cell, count)| {
            let who = cell.as_ref().map_or_else(|| "the cluster".to_owned(), |cell| format!("cell {cell}"));
            format!("{who} elected a leader {count} times in the last five minutes")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cell_is_reported_once_with_highest_election_count() {
        let mut counts = ElectionCounts::default();
        counts.read("twinmesh_recent_elections{cell=\"first\"} 5\ntwinmesh_recent_elections{cell=\"east\"} 9\n");
        counts.read("# TYPE twinmesh_recent_elections gauge\ntwinmesh_recent_elections{cell=\"east\"} 6\n");
        counts.read("twinmesh_recent_elections\ntwinmesh_recent_elections many\ntwinmesh_active 7\n");
        let found: Vec<String> = counts.too_many().collect();
        assert_eq!(found, ["cell east elected a leader 9 times in the last five minutes"]);
    }
}
