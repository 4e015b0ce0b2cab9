//! Bounds and intervals, with their reasons.

use std::time::Duration;

/// The default of [`ContentOptions::cache_bytes_max`](crate::ContentOptions::cache_bytes_max): an eighth of a small
/// box's flash.
pub const CACHE_BYTES_DEFAULT: u64 = 1024 * 1024 * 1024;
/// Maximum number of contents in a cache. Each keeps about 500 bytes and its index in memory.
pub const CONTENTS_MAX: usize = 4096;
/// How many times the LRU order is saved during one full turnover of the cache. Each save lists all contents; a restart
/// loses the accesses since the last save.
pub(crate) const ORDER_SAVES: usize = 16;
/// Per-content overhead charged against the cache's size limit, in addition to the data and hashes: one partly used
/// disk block for each of the content's two files.
pub const OVERHEAD_BYTES: u64 = 8192;
/// Number of chunks written between two syncs of a growing file, and so the maximum number of chunks to verify after a
/// power cut.
pub const SYNC_EVERY_CHUNKS: u32 = 16;
/// Maximum number of bytes of a content file that a reader buffers in memory.
pub const READ_BYTES: usize = 32 * 1024;

/// Interval at which the background tasks look for work.
pub const TICK: Duration = Duration::from_secs(1);
/// Interval between polls of the node during transfers. The node stops using a gateway as a source after ten seconds
/// without a poll.
pub const POLL_BUSY: Duration = Duration::from_secs(2);
/// Interval between polls of the node while no transfer runs. These polls discover contents to prefetch. The node
/// forgets a gateway after three such intervals without a poll.
pub const POLL_IDLE: Duration = Duration::from_secs(10);
/// Maximum number of concurrent transfers. Each copy from a neighbour holds a chunk in memory, 2 MiB in total.
pub const TRANSFERS_MAX: usize = 8;
/// Delay before retrying a content after a non-transient failure, such as a denial or a lack of space.
pub const RETRY_DENIED: Duration = Duration::from_secs(10);
/// Delay before retrying a content after a transient failure, such as a lost session.
pub const RETRY_FAILED: Duration = Duration::from_secs(1);
/// Pause after a failed admission, so that cache misses on the LAN cause at most ten requests per second to the node.
pub const ADMISSION_PAUSE: Duration = Duration::from_millis(100);

/// Size of the smallest piece requested over the uplink, and of the smallest congestion window. Such a piece takes 22
/// ms at 3 Mbit/s.
pub const PIECE_BYTES_MIN: u64 = 8 * 1024;
/// Maximum number of pieces in flight: enough to saturate an uplink with a round-trip time of up to 120 ms.
pub const PIECES_MAX: u64 = 4;
/// The queueing delay that content downloads may cause on the uplink.
pub const QUEUE_DELAY_TARGET: Duration = Duration::from_millis(40);
/// Interval at which the congestion window is drained to measure the idle uplink's round-trip time.
pub const PROBE_EVERY: Duration = Duration::from_secs(60);
/// Number of recent probes whose minimum is the base round-trip time. A competing download must last this many minutes
/// before the delay that it causes is mistaken for the idle uplink's round-trip time.
pub const PROBES_KEPT: usize = 10;

/// Longest wait for a neighbour's response head, which a LAN delivers in milliseconds.
pub const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for a neighbour's next chunk, before the node is asked for a source again.
pub const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a neighbour is avoided after a failure, and how long it is remembered after the node last listed it.
pub const NEIGHBOUR_MEMORY: Duration = Duration::from_secs(60);

/// Maximum number of contents that are wanted only because a reader requested them, and that no twin of this gateway
/// references.
pub const REQUESTS_MAX: usize = 32;
/// How long a content that no twin references stays wanted after a reader last waited for it. Longer than
/// [`STALL_TIMEOUT`], so that a retry resumes the transfer.
pub const REQUEST_LASTS: Duration = Duration::from_secs(120);
/// How long a reader waits for the node to send a content's index. Equal to the timeout of one request to the node.
pub const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);
/// A response is aborted after this long without progress in either the download or the client's reading.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of connections to the HTTP server: enough for 200 screens and the neighbours. Further connections
/// wait in the listen queue.
pub const CONNECTIONS_MAX: usize = 256;
/// Maximum number of connections per IP address: a quarter of the total, and eight times as many as a neighbour opens.
/// Further connections are closed.
pub const HOST_CONNECTIONS_MAX: usize = CONNECTIONS_MAX / 4;
/// Timeout for receiving an HTTP request's head. Also applies to an idle connection.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a request head, and of a connection's write buffer, in bytes.
pub const HTTP_BUFFER_BYTES: usize = 16 * 1024;
