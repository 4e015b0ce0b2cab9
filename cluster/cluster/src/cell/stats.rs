//! The counters and gauges of this node's replica of a cell.

use std::sync::atomic::Ordering;

use super::handle::CellHandle;

/// Counters and gauges for `/metrics`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterStats {
    /// The number of grains currently in memory.
    pub grains_active: u64,
    /// Twins whose rows are in memory, with or without a grain.
    pub packed_twins: u64,
    /// Grains started.
    pub activations: u64,
    /// Grains evicted.
    pub passivations: u64,
    /// Commands submitted to grains.
    pub commands: u64,
    /// Commands refused because an admission budget was exhausted.
    pub commands_busy: u64,
    /// Submissions with alarms that were refused because the alarms' budget was exhausted.
    pub alarms_busy: u64,
    /// Log entries committed.
    pub entries: u64,
    /// Row changes in the committed entries.
    pub entry_changes: u64,
    /// Bytes in the committed entries.
    pub entry_bytes: u64,
    /// Log entries proposed and not yet applied.
    pub entries_in_flight: u64,
    /// Number of times that the commit chain broke.
    pub poisonings: u64,
    /// Bytes of commands admitted and not yet answered.
    pub admitted_bytes: u64,
    /// Open gateway sessions.
    pub sessions: u64,
    /// Method calls made.
    pub method_calls: u64,
    /// Bytes of events stored for observers; 0 unless this node leads.
    pub kept_event_bytes: u64,
    /// The number of leader changes that this node observed in the last five minutes, including planned handovers.
    pub recent_elections: u64,
}

impl CellHandle {
    /// The current counters and gauges.
    pub fn stats(&self) -> ClusterStats {
        let counters = &self.counters;
        let commits = &self.commits;
        let read = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        ClusterStats {
            grains_active: self.store.grains().active() as u64,
            packed_twins: self.store.reader().packed_count() as u64,
            activations: read(&counters.activations),
            passivations: read(&counters.passivations),
            commands: read(&counters.commands),
            commands_busy: read(&counters.commands_busy),
            alarms_busy: read(&counters.alarms_busy),
            entries: read(&commits.entries),
            entry_changes: read(&commits.entry_changes),
            entry_bytes: read(&commits.entry_bytes),
            entries_in_flight: read(&commits.entries_in_flight),
            poisonings: read(&commits.poisonings),
            admitted_bytes: self.store.admitted_bytes() as u64,
            sessions: self.sessions.count() as u64,
            method_calls: read(&counters.method_calls),
            kept_event_bytes: self.store.kept_event_bytes(),
            recent_elections: self.route.recent_elections(),
        }
    }
}
