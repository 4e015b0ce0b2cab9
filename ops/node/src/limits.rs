//! The node's limits, with their reasons. Also re-exports the limits of the REST API.

use std::time::Duration;

pub use twin_rest::limits::*;

/// Capacity of the log queue, in bytes: a few thousand lines, more than a failover under load produces. Further lines
/// are dropped.
pub const LOG_QUEUE_BYTES_MAX: usize = 1024 * 1024;
/// How long the process waits at exit for the log to be flushed. Bounded because the reader of stderr may be stalled
/// while a supervisor waits for the exit.
pub const LOG_EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before retrying a write to a non-blocking stderr that returned `WouldBlock`.
pub const LOG_RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The window in which repeated security events from one source are aggregated into one audit entry.
pub const AUDIT_WINDOW: Duration = Duration::from_secs(60);
/// Minimum interval between retries of the watchdog's progress check. The check is retried while the leader's chain of
/// proposed Raft entries is broken, as during a change of leader.
pub const PROGRESS_RETRY: Duration = Duration::from_millis(50);
/// Timeout of a graceful stop. No acknowledged write depends on the stop completing.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an empty node waits for another node's REST response while it looks for its cluster. A timeout only causes
/// a retry.
pub(crate) const BOOTSTRAP_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between an empty node's rounds of requests while it looks for its cluster.
pub(crate) const BOOTSTRAP_RETRY_PAUSE: Duration = Duration::from_millis(500);
