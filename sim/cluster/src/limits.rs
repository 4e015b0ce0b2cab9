//! The limits of a run, with their rationale. All times are simulated.

use std::time::Duration;

/// Timeout for building a world, and for settling after the last fault. It is twice a gateway's maximum backoff.
pub(crate) const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts of a request or a probe.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The interval at which exited programs are restarted, as systemd would restart them.
pub(crate) const RESTART_INTERVAL: Duration = Duration::from_secs(1);

/// The default length of the fault injection phase. With [`FAULT_PAUSE_MAX`], it yields about 30 faults.
pub(crate) const FAULT_SECONDS: u64 = 40;
/// The longest pause between the starts of two faults.
pub(crate) const FAULT_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The usual maximum duration of a fault. It outlasts an election, and the 5 s after which a store's gateways choose
/// another proxy.
pub(crate) const FAULT_DURATION_MAX: Duration = Duration::from_secs(6);
/// One fault in this many may last up to four times `FAULT_DURATION_MAX`, which outlasts the timeouts for sessions,
/// site moves and hanging disks.
pub(crate) const LONG_FAULT_ONE_IN: u32 = 15;
/// One fault in this many is timed to follow a rare event, such as an election. It waits at most `AIM_TIMEOUT` for the
/// event.
pub(crate) const AIMED_ONE_IN: u32 = 3;
pub(crate) const AIM_TIMEOUT: Duration = Duration::from_secs(2);
/// Speedup factor for the controller's delays. At this factor the controller replaces a node that has been offline for
/// two seconds, so the longer faults trigger repairs.
pub(crate) const CONTROLLER_SPEEDUP: u32 = 150;
/// Minimum duration of the balancing fault. The controller adds all cells before it moves a site, so a fault of the
/// usual length would end before any move.
pub(crate) const BALANCE_DURATION_MIN: Duration = Duration::from_secs(12);
/// One random plan in this many has an impatient operator.
pub(crate) const IMPATIENT_ONE_IN: u32 = 4;
/// Maximum number of nodes that an impatient operator runs at once, in addition to the plan's nodes.
pub(crate) const FURTHER_NODES_MAX: usize = 5;
/// How long to wait for the cluster to consider a lost node offline, including a margin.
pub(crate) const NOTICE_TIME: Duration = Duration::from_secs(6);
/// How long the cluster gets to heal before the operator runs `doctor`. It exceeds the 30 s for which `doctor`
/// tolerates a leaderless cell.
pub(crate) const SELF_HEALING_TIME: Duration = Duration::from_secs(40);
/// Maximum rounds of following `doctor`'s advice: one to repair the first cell, one for the other cells, and one for a
/// site move between cells.
pub(crate) const ADVICE_ROUNDS_MAX: usize = 3;
/// Maximum number of processes that faults may kill in one run, because killed processes leak their memory.
pub(crate) const KILLS_MAX: u32 = 15;
/// How long a sick node stays sick: long enough to exceed [`WRITE_GAP_MAX`] after the log has filled.
pub(crate) const SICKNESS_TIME: Duration = Duration::from_secs(50);
/// How long a node is cut off, so that it needs a snapshot if the log's budget is small.
pub(crate) const LAG_TIME: Duration = Duration::from_secs(8);
/// The number and size of the twins that are rewritten while a node is sick, and the pause between two writes. Their
/// snapshot exceeds a small flow-control window, and the writes fill a small log within seconds.
pub(crate) const BULK_TWINS: usize = 40;
pub(crate) const BULK_TWIN_BYTES: usize = 12 * 1024;
pub(crate) const BULK_PAUSE: Duration = Duration::from_millis(75);
/// Longest time without an acknowledged write while one node is sick. A leader needs 10 s to notice that its disk
/// hangs, and a client waits up to 10 s for the response to a request that is stuck there.
pub(crate) const WRITE_GAP_MAX: Duration = Duration::from_secs(25);
/// Bytes by which the used part of a healthy node's state file may grow. They hold the pages that are replaced during
/// the 10 s until a stalled snapshot or backup is given up. A transfer that stalls for all of [`SICKNESS_TIME`] pins
/// about 8 MB.
pub(crate) const STATE_GROWTH_BYTES_MAX: u64 = 6 << 20;
/// The same in a world with workloads, which replace nearly 1 MB a second.
pub(crate) const BUSY_STATE_GROWTH_BYTES_MAX: u64 = 12 << 20;
/// Maximum number of backups that a run restores. Each needs its own node.
pub(crate) const BACKUPS_MAX: usize = 2;

/// Minimum number of seeds for the coverage check, which fails a search with all workloads and faults if one of the
/// counted rare events never occurred.
pub(crate) const COVERAGE_SEEDS: u64 = 100;
