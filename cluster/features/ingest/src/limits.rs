//! Limits and intervals of HTTP ingestion, with their reasons.

use std::time::Duration;

/// Maximum time for which a request waits for a leader. Below the 10 s after which The Things Stack (a network server
/// that posts device messages) times out.
pub const HOLD: Duration = Duration::from_secs(8);
/// Pause before the messages without an outcome are retried.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Timeout for reporting problems to the first cell, and for checking that leaders respond. Short, so that an outage of
/// the first cell does not delay the messages of other cells.
pub(crate) const NOTE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of items in all `each` lists of a request, since every item becomes a command. Enough for a full body
/// of 100-byte items.
pub(crate) const ITEMS_MAX: usize = 10_000;
/// Maximum number of problems kept for one template, or listed in one response.
pub const PROBLEMS_MAX: usize = 20;
/// Maximum length of a problem's reason, in bytes.
pub(crate) const REASON_BYTES_MAX: usize = 200;

/// Time for which a device id that has no twin must keep posting messages before an alarm opens. Also the idle time
/// after which the id is forgotten. Longer than it takes to install a device.
pub(crate) const UNKNOWN_FOR: Duration = Duration::from_hours(2);

/// Maximum number of unknown device ids (ids that have no twin) that are tracked. A single id is enough to raise the
/// alarm.
pub(crate) const UNKNOWN_IDS_MAX: usize = 256;

/// Interval at which the alarm for ids without a twin is updated.
pub(crate) const UNKNOWN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Minimum time after a notification about unknown device ids before a further unknown id triggers another
/// notification. Equals the corresponding interval for lapses.
pub(crate) const UNKNOWN_RENEW_AFTER: Duration = Duration::from_mins(15);
