//! The limits and timeouts of changes, with their reasons.

use std::time::Duration;

use twin_cluster::limits::METHOD_CALLS_MAX;

/// Maximum number of open changes. Each has a task on the leader, and is checked once a second.
pub const CHANGES_OPEN_MAX: usize = 32;
/// When `CHANGES_OPEN_MAX` is reached, a change that has waited this long for a usable list is cancelled to make room.
/// Clients normally send the list at once.
pub const LIST_ABANDONED_AFTER_MS: i64 = 15 * 60 * 1000;
/// Number of ended changes that are retained regardless of age. Each takes one row, plus one row per site.
pub const CHANGES_ENDED_MAX: usize = 100;
/// How long the per-twin state of an ended change is retained, so that the change can be reverted. Long enough for a
/// mistake made on Friday night to be noticed after the weekend.
pub const CHANGE_WHOLE_FOR: Duration = Duration::from_hours(7 * 24);
/// Maximum number of ended changes that are retained while they are younger than [`CHANGE_WHOLE_FOR`]: enough for a
/// change every ten minutes. The leader reads all their rows for each new change.
pub const CHANGES_RECENT_MAX: usize = 1000;
/// Number of the newest ended changes whose per-twin state is retained regardless of age, so that a clock that jumps
/// ahead cannot delete it.
pub const CHANGES_WHOLE_MAX: usize = 16;
/// Maximum number of twins whose state is retained, summed over all ended changes. The newest change's state is
/// retained even if it exceeds this limit. Each twin takes about 100 bytes on every node.
pub const CHANGES_WHOLE_TWINS_MAX: u64 = 10_000_000;
/// Maximum number of twins in a change.
pub const CHANGE_TWINS_MAX: u64 = 10_000_000;
/// Page size of the search for a change's twins. The rows of one page fill a few log entries.
pub const CHANGE_GATHERED_TWINS: usize = 4096;
/// Maximum number of a change's twins that are in flight at a time: as many as a busy disk commits in a few rounds.
pub const CHANGE_TWINS_AT_ONCE_MAX: usize = 256;
/// Maximum number of sites in one step of a wave. A full step then takes 16 twins from each site, so one round over 500
/// sites stays within [`CHANGE_PASS_WINDOW_TWINS`].
pub const CHANGE_STEP_SITES_MAX: usize = 16;
/// Number of twins that a count reads in one round over all sites, before it returns to the first site. The database
/// pages of that many twins fit into the state file's cache.
pub const CHANGE_PASS_WINDOW_TWINS: usize = 8192;
/// Minimum number of twins that a count reads from a site at a time, so that seeking to the site's rows stays a small
/// part of the work.
pub const CHANGE_COUNT_PAGE_TWINS_MIN: usize = 16;
/// Maximum number of pages of already changed twins that one step skips. Enough for a new leader to find where to
/// resume in a large site within a few steps.
pub const CHANGE_PAGES_PASSED_MAX: usize = 16;
/// Timeout of a change's task on another cell's leader: counting ten million twins takes minutes on a small machine.
pub const CHANGE_TASK_TIMEOUT: Duration = Duration::from_secs(600);
/// Size at which a task's batch of list values is full, in bytes of JSON. Well below the size limit of a message
/// between nodes.
pub const CHANGE_TASK_BYTES: usize = 1024 * 1024;
/// How long the upload of a list's part waits for a moving site. Longer than it takes to cancel a stalled move.
pub const CHANGE_LIST_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of one change's method calls in flight, over all cells, so that a change that reboots all devices
/// takes down only some of them at a time.
pub const CHANGE_CALLS_MAX: usize = 1000;
/// Maximum number of method calls in flight in a cell, over all changes. The other half of [`METHOD_CALLS_MAX`] is left
/// for individual calls.
pub const CHANGE_CALLS_OF_CELL_MAX: usize = METHOD_CALLS_MAX / 2;
/// Maximum number of method calls in flight through one gateway, over all changes: half of the handlers that the SDK
/// runs at once.
pub const CHANGE_CALLS_OF_GATEWAY_MAX: usize = 128;
/// Maximum number of tasks sent to cells for one page of `devices.jobs`. A page with few matches ends early, and the
/// next page continues.
pub const DEVICE_JOBS_TASKS_MAX: usize = 64;
/// Clock offset from the other nodes at which a leader refuses to start scheduled changes. Far more than the drift of
/// synchronised clocks.
pub const CHANGE_CLOCK_OFFSET_MS_MAX: u64 = 60_000;
/// Interval at which a change's progress is checked.
pub const CHANGE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between counts of a change's twins, as a multiple of a count's duration.
pub const CHANGE_COUNT_PAUSE_TIMES: u32 = 4;
/// Maximum age of a change's cached counts.
pub const CHANGE_COUNTS_AGE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of samples kept for a change's progress chart. That is one sample for every few pixels, and about 10
/// KB in a response.
pub const CHANGE_SAMPLES_MAX: usize = 120;
/// Interval at which a wave's elapsed waiting time is saved: a new leader repeats at most this much of the wait.
pub const CHANGE_SETTLED_KEPT: Duration = Duration::from_secs(60);
/// Default settle time: how long the devices of a wave have to answer. Sleeping radio labels answer within minutes.
pub const CHANGE_SETTLE_DEFAULT: Duration = Duration::from_mins(30);
/// Maximum number of contents that one change prefetches: as many as a gateway fetches at a time.
pub const CHANGE_PREFETCH_CONTENTS_MAX: usize = 8;
/// Shortest interval at which the contents of open changes are pinned again in the gateways' caches.
pub const CHANGE_PIN_INTERVAL: Duration = Duration::from_secs(60);
/// The pause between pinning passes, as a multiple of a pass's duration. A pass reads the rows of all changed twins.
pub const CHANGE_PIN_PAUSE_TIMES: u32 = 100;
/// Maximum number of a change's late twins that are listed by name. A query finds all of them.
pub const CHANGE_LATE_SHOWN_MAX: usize = 100;

/// Maximum number of twins that a preview shows with their old and new values. Also the maximum number of refused twins
/// that it names.
pub const PREVIEW_EXAMPLES_MAX: usize = 5;

/// Number of twins that a preview loads at once: at most about 50 MiB of documents.
pub const PREVIEW_LOADED_TWINS: usize = 256;

/// Number of a list file's twins that are checked or stored at a time: at most 32 MiB of values.
pub const LIST_PART_TWINS: usize = 512;

/// Number of the newest changes for which the list of all changes includes counts.
pub const LISTED_COUNTS_MAX: usize = 20;
/// How long a change's counts are cached for the listing of all changes, as a multiple of the time that counting took,
/// so that polling is cheap.
pub const LISTED_COUNT_PAUSE_TIMES: u32 = 100;
/// Maximum wait for the counts in the list of changes. Slower counts appear in a later response.
pub const LISTED_COUNTS_WAIT: Duration = Duration::from_secs(2);
/// How long a new list upload waits for the cells to delete the rows of replaced lists. After that, the upload proceeds
/// even if the deletion is unfinished.
pub const LIST_SWEEP_WAIT: Duration = Duration::from_secs(2);

/// A change pauses if over half of its changed prices move by this factor. A misplaced decimal mark gives 10, and a
/// markdown of 80 % gives 5.
pub const PRICE_FACTOR: f64 = 8.0;
/// A change pauses if a single price moves by this factor, and nothing else in its twin changes. A price in cents gives
/// 100, or 50 if it is also halved.
pub const LONE_PRICE_FACTOR: f64 = 50.0;
/// The share of a wave that must apply a change without thresholds, in hundredths of a percent.
pub const NEXT_APPLIED_DEFAULT: u32 = 9_000;
/// How far a new change's start time may lie in the past: enough for a late nightly script, but not for a wrong date.
pub const START_AGE_MS_MAX: i64 = 24 * 60 * 60 * 1000;
/// How long after a change's completion the same request still counts as a retry.
pub const RETRY_AFTER_END_MS_MAX: i64 = 10 * 60 * 1000;
