//! Limits and timeouts for storing and replicating contents, with their reasons.

use std::time::Duration;

/// Maximum number of contents in a cluster. Each node lists all of its files in memory when it looks for missing files.
pub const CONTENTS_MAX: u64 = 1_000_000;
/// Maximum length of a file name, as on common file systems.
pub const NAME_BYTES_MAX: usize = 255;
/// Disk space that contents must leave free: 1 GiB more than the reserve below which a node refuses reports.
pub const DISK_RESERVE_BYTES: u64 = twin_storage::limits::DISK_RESERVE_BYTES + 1024 * 1024 * 1024;
/// Maximum number of concurrent uploads to a node. Each holds a chunk and an index in memory.
pub const UPLOADS_MAX: usize = 16;
/// Maximum number of files that a node fetches from other nodes concurrently.
pub const FETCHES_MAX: usize = 4;
/// Number of chunks that a fetch requests ahead. Allows 20 MB/s between nodes that are 100 ms apart.
pub const FETCH_WINDOW_CHUNKS: usize = 8;
/// How long a node waits for its fetch of an uploaded file before it answers the leader with `Pending`. Well below the
/// timeout of requests between nodes.
pub const FETCH_WAIT: Duration = Duration::from_secs(4);
/// Base timeout for a majority to fetch an uploaded file; a term that grows with the file's size is added to it. Allows
/// for the fetch to queue behind other fetches.
pub const REPLICATION_WAIT: Duration = Duration::from_secs(300);
/// The minimum replication rate that an upload's timeout allows for, in bytes a second. Equals each upload's share of a
/// 32 Mbit/s link at `UPLOADS_MAX` concurrent uploads.
pub const REPLICATION_RATE_MIN: u64 = 250_000;
/// Timeout of a request between nodes. For a request to the leader, this includes the leader's own requests to the
/// other nodes.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Default retry delay suggested in a refusal, in milliseconds.
pub const RETRY_AFTER_MS: u64 = 1000;
/// Interval at which a node checks whether the registry's contents have changed, which takes one row read.
pub const REPAIR_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A node spends at most 1/N of its time comparing its files with the registry's rows, where N is this value.
pub const REPAIR_DUTY_PART: u32 = 20;
/// Pause before a node retries files that it could not fetch.
pub const REPAIR_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time between comparisons of a node's files with the rows. A comparison also finds files that were deleted
/// from the disk.
pub const REPAIR_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a file without a registry row is kept. Longer than the replication timeout of the largest upload, and short
/// enough to elapse on a node that restarts daily.
pub const ORPHAN_LIFE: Duration = Duration::from_hours(6);
/// Interval between scans for references to contents. Each scan reads all twins.
pub const SCAN_INTERVAL: Duration = Duration::from_hours(24);
/// Interval at which the leader commits the time since the last scan. A change of leader delays the scan by at most
/// this much.
pub const SCAN_TIMER_STEP: Duration = Duration::from_secs(600);
/// How long after a download a content still counts as used. Longer than [`SCAN_INTERVAL`], so that a scan sees the
/// download.
pub const WANTED_FOR: Duration = Duration::from_hours(36);
/// A content is hidden after this many consecutive scans have found it unused. This leaves a week to reference a new
/// upload.
pub const HIDDEN_AFTER_SCANS: u32 = 7;
/// A content is deleted after this many consecutive scans have found it unused.
pub const DELETED_AFTER_SCANS: u32 = HIDDEN_AFTER_SCANS + 2;
/// Maximum bytes of rows that one request searches for content names. Small enough that all names found fit into one
/// response frame.
pub const SCAN_PAGE_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of content rows in one page, and so in one log entry. Each row takes up to 1.5 KiB.
pub const PAGE_ROWS: usize = 128;
/// Maximum number of ids in one response between nodes: 1.7 MB.
pub const PAGE_IDS: usize = 50_000;
