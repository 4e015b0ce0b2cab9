//! Checks `/metrics` for a recent restart, low disk space, a memory shortage and nearly exhausted budgets.

use std::collections::BTreeMap;

use super::finding::{DoctorFindings, FindingSeverity};
use crate::failure::CommandError;
use crate::limits::{BUDGET_SHARE_MAX, BUSY_SHARE_MAX, DISK_FREE_BYTES_MIN, EVICTED_SHARE_MAX, UPTIME_S_MIN};

/// The sum of each metric's samples across all labels, by metric name.
#[derive(Debug, Default)]
pub(super) struct MetricSums(BTreeMap<String, f64>);

impl MetricSums {
    pub(super) fn read(text: &str) -> Self {
        let mut sums = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let name = line.split(['{', ' ']).next().unwrap_or_default();
            // A node's samples have no timestamp after the value.
            if let Some(value) = line.rsplit(' ').next().and_then(|value| value.parse::<f64>().ok()) {
                *sums.entry(name.to_owned()).or_insert(0.0) += value;
            }
        }
        Self(sums)
    }

    pub(super) fn get(&self, name: &str) -> Option<f64> {
        self.0.get(name).copied()
    }
}

pub(super) fn check(findings: &mut DoctorFindings, metrics: &MetricSums) -> Result<(), CommandError> {
    let Some(uptime_s) = metrics.get("twinmesh_uptime_seconds") else {
        return findings.add(
            FindingSeverity::Warning,
            "metrics",
            "the node returned no metrics",
            "if there is a proxy, make sure that it forwards /metrics to the node",
        );
    };
    if uptime_s < UPTIME_S_MIN {
        let remedy = "if the restart was unexpected, `journalctl -u twind` shows why the node stopped";
        findings.add(FindingSeverity::Warning, "uptime", &format!("started {uptime_s:.0} s ago"), remedy)?;
    } else {
        findings.fine("uptime", &format!("{:.1} h", uptime_s / 3600.0))?;
    }

    disk(findings, metrics)?;
    if let Some(found) = memory_shortage(metrics) {
        findings.add(
            FindingSeverity::Warning,
            "memory",
            &found,
            "restart twind with a larger --memory, or add cells",
        )?;
    }

    let mut pressed = false;
    for (what, used, budget, remedy) in [
        (
            "pending commands",
            "twinmesh_admitted_bytes",
            "twinmesh_admitted_bytes_max",
            "commands arrive faster than they are committed",
        ),
        (
            "Raft log awaiting purge",
            "twinmesh_log_bytes",
            "twinmesh_log_bytes_max",
            "the log is kept until a checkpoint covers it and the replicas have received it; check whether this disk is slow, \
             and whether `twinctl node list` shows a lagging node",
        ),
        (
            "writes awaiting a checkpoint",
            "twinmesh_dirty_bytes",
            "twinmesh_dirty_bytes_max",
            "checkpoints are falling behind; check whether the disk is slow",
        ),
    ] {
        let (Some(used), Some(budget)) = (metrics.get(used), metrics.get(budget)) else { continue };
        if budget > 0.0 && used > BUDGET_SHARE_MAX * budget {
            pressed = true;
            let found = format!("{what}: {used:.0} of {budget:.0} budgeted bytes in use");
            findings.add(FindingSeverity::Warning, "pressure", &found, remedy)?;
        }
    }

    let busy = metrics.get("twinmesh_commands_busy_total").unwrap_or(0.0);
    let taken = metrics.get("twinmesh_commands_total").unwrap_or(0.0);
    if busy > BUSY_SHARE_MAX * (busy + taken) {
        pressed = true;
        let found = format!(
            "{busy:.0} of {:.0} commands since startup were refused because the node was overloaded",
            busy + taken
        );
        findings.add(
            FindingSeverity::Warning,
            "pressure",
            &found,
            "senders retry automatically; spread the load, or give the node a faster disk",
        )?;
    }
    if !pressed {
        findings.fine("pressure", "none")?;
    }

    match metrics.get("twinmesh_chain_poisonings_total") {
        Some(times) if times > 0.0 => {
            let found =
                format!("uncommitted Raft entries were discarded after a failed entry {times:.0} times since startup");
            findings.add(
                FindingSeverity::Warning,
                "chain",
                &found,
                "no acknowledged write was lost; the node's log shows the entry and the cause",
            )
        }
        _ => Ok(()),
    }
}

/// Describes a memory shortage, if any: the memory budget is full, and many commands had to reload their twin.
fn memory_shortage(metrics: &MetricSums) -> Option<String> {
    let get = |name| metrics.get(name).unwrap_or(0.0);
    let budget = get("twinmesh_grain_bytes_max");
    let resident = get("twinmesh_grains_active").max(get("twinmesh_packed_twins"));
    // An evicted twin that is still cached in packed form is cheap to reload.
    let reread = get("twinmesh_packed_twin_misses_total") - resident;
    let evicted = get("twinmesh_grain_passivations_total").min(reread);
    let used = get("twinmesh_grain_bytes") + get("twinmesh_packed_twin_bytes") + get("twinmesh_dirty_bytes");
    let is_full = budget > 0.0 && used > BUDGET_SHARE_MAX * budget;
    if !is_full || evicted <= EVICTED_SHARE_MAX * get("twinmesh_commands_total") {
        return None;
    }
    Some(format!("only {resident:.0} twins fit into memory, and {evicted:.0} were evicted since startup"))
}

fn disk(findings: &mut DoctorFindings, metrics: &MetricSums) -> Result<(), CommandError> {
    let free = metrics.get("twinmesh_disk_free_bytes");
    if metrics.get("twinmesh_disk_full") == Some(1.0) {
        let found = format!("the disk is full, so writes are refused ({:.0} bytes free)", free.unwrap_or(0.0));
        return findings.add(FindingSeverity::Wrong, "disk", &found, super::MAKE_ROOM);
    }
    match free {
        Some(free) if free < DISK_FREE_BYTES_MIN => {
            let remedy = "free up space on the data directory's disk before writes are refused";
            findings.add(FindingSeverity::Warning, "disk", &format!("{free:.0} bytes free"), remedy)
        }
        Some(free) => findings.fine("disk", &format!("{:.1} GB free", free / 1e9)),
        // The node does not report its free space.
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_short_only_if_evicted_twins_are_read_from_disk_again() {
        let shortage = |packed: &str| {
            memory_shortage(&MetricSums::read(&format!(
                "twinmesh_grain_bytes_max 100\ntwinmesh_grain_bytes 90\ntwinmesh_grains_active 5\n\
                 twinmesh_commands_total 1000\ntwinmesh_grain_passivations_total 900\n{packed}"
            )))
        };
        assert!(shortage("twinmesh_packed_twin_misses_total 900").unwrap().contains("only 5 twins"));
        assert_eq!(shortage("twinmesh_packed_twins 200\ntwinmesh_packed_twin_misses_total 200"), None);
        let found = shortage("twinmesh_packed_twins 200\ntwinmesh_packed_twin_misses_total 700").unwrap();
        assert!(found.contains("only 200 twins") && found.contains("500 were evicted"), "{found}");
    }
}
