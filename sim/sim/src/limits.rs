//! The simulator's limits, with their rationale.

use std::time::Duration;

/// Maximum size of a state file that the simulator will read. It allows a few hundred bytes per device for 100,000
/// devices.
pub const STATE_FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Maximum number of leading rows that are hashed to identify a recording. Different recordings often begin with the
/// same few values, but this many equal values at equal times imply the same recording.
pub const BEGINNING_ROWS_MAX: u64 = 16;
/// Maximum number of rows appended in one batch, with one outbox commit and one lock acquisition.
pub const ROWS_AT_ONCE_MAX: usize = 256;
/// Maximum numeric `--rate`, in rows per second. For a higher rate, use `max`.
pub const RATE_MAX: f64 = 1e9;
/// Maximum lag behind its rate that a paced replay catches up in one burst after a stall, such as a full outbox or a
/// suspended laptop.
pub const CATCH_UP_MAX: Duration = Duration::from_millis(100);
/// Interval at which a paced replay checks how many rows are due.
pub const PACE_TICK: Duration = Duration::from_millis(5);
/// Interval at which the replay updates its progress bar, checks its connection, and reattaches devices that another
/// gateway has taken over.
pub const WATCH_EVERY: Duration = Duration::from_millis(100);
/// Interval between progress lines when there is no terminal.
pub const REPORT_EVERY: Duration = Duration::from_secs(10);
/// Shortest interval between progress lines when the reason for a stall changes.
pub const REPORT_CHANGES_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of reasons listed when rows were permanently refused. Further reasons are only counted.
pub const REASONS_LISTED_MAX: usize = 10;
/// Approximate maximum size of a batch of appended rows. It is far below the smallest outbox cap.
pub const ROWS_AT_ONCE_BYTES: usize = 64 * 1024;
/// Bytes that each row counts toward `ROWS_AT_ONCE_BYTES` in addition to its JSON text.
pub const ROW_OVERHEAD_BYTES: usize = 128;
/// How long a stopped replay keeps draining its outbox. The next run sends the rest.
pub const STOP_DRAIN: Duration = Duration::from_millis(500);

/// Interval at which a simulated gateway advances the simulation of its devices.
pub const STORE_TICK: Duration = Duration::from_millis(100);
/// Interval at which a simulated gateway commits its devices' measurements to the outbox, as one batch. Batching
/// matters because the ten gateways of a simulated store share one disk, and each commit waits for the disk.
pub const MEASURE_EVERY: Duration = Duration::from_millis(500);
/// Maximum number of reports in one gateway's batch. Measurements beyond this limit are skipped.
pub const REPORTS_AT_ONCE_MAX: usize = 4096;
/// Maximum number of batches per gateway whose acks are awaited concurrently to measure latency.
pub const MEASURED_BATCHES_MAX: usize = 256;
/// Maximum number of handled dead letters that a replay's state folder records. That is four times as many as an outbox
/// keeps, and takes about a megabyte.
pub const HANDLED_MAX: usize = 4 * twin_gateway::limits::DEAD_LETTERS_MAX;
/// The rate at which each device emits events, per second.
pub const DEVICE_EVENTS_PER_S: f64 = 0.002;
/// Shortest time that a device takes to apply a desired change.
pub const APPLY_DELAY_MIN: Duration = Duration::from_millis(150);
/// Longest time that a device takes to apply a desired change, which is the duration of an e-paper refresh.
pub const APPLY_DELAY_MAX: Duration = Duration::from_millis(1200);
/// Longest latency that is recorded without clamping.
pub const LATENCY_MAX: Duration = Duration::from_secs(600);
