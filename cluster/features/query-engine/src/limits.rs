//! The limits of the query engine, each with its reason. The limits of the query language are in `twin_query::limits`.

use std::time::Duration;

/// A page of an answer ends once its rows reach this size, in bytes. The rows' JSON is several times larger.
pub const ANSWER_PAGE_BYTES: usize = 2 * 1024 * 1024;
/// Maximum number of sites that one export page visits when it selects ids by prefix. Each site costs two reads.
pub const EXPORT_PAGE_SITES_MAX: usize = 64;

/// Number of scanned twins after which a file scan starts a read-ahead thread. Most pages of an answer fill up earlier.
pub const READ_AHEAD_AFTER_TWINS: usize = 1024;
/// Maximum number of pages that the read-ahead thread buffers.
pub const READ_AHEAD_PAGES: usize = 4;

/// Maximum number of fields with a column. Beyond this, the least recently used column is evicted.
pub const COLUMNS_MAX: usize = 16;
/// Number of twins that a scan must read before it may build columns. Reading this many takes a few milliseconds, so
/// smaller cells need no columns.
pub const COLUMNS_AFTER_TWINS: usize = 1024;
/// A scan builds columns only if fewer than one in this many scanned twins have matched. With more matches, filling the
/// page is faster than building columns.
pub const COLUMNS_SELECTIVITY: usize = 32;
/// Columns that no query has used for this long are dropped.
pub const COLUMNS_IDLE_MAX: Duration = Duration::from_secs(600);
/// Interval at which columns are updated from changed twins between queries.
pub const COLUMNS_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of changed twins awaiting a column refresh. Covers two refresh intervals on a node at full load.
pub const COLUMNS_WATCHED_KEYS_MAX: usize = 256 * 1024;
/// Memory overhead of one twin in the set of ids, in bytes, excluding the id itself.
pub const COLUMN_ID_BYTES: usize = 56;
/// Limits the candidates to 1/N of all twins. Above that share, a scan is faster than looking up each candidate.
pub const CANDIDATES_PART: usize = 10;
/// Maximum number of candidates, since each page of an answer lists and sorts them again.
pub const CANDIDATES_MAX: usize = 20_000;

/// Maximum number of a site group's twins that a query looks up by id. Covers twenty large stores, in about 15 MB.
pub const GROUP_TWINS_MAX: usize = 200_000;

/// Number of twin ids read per page when listing a site group.
pub const GROUP_PAGE_TWINS: usize = 4096;
