//! The client's limits and default timeouts, each with its rationale.

use std::time::Duration;

/// Maximum number of URLs per client, equal to the maximum cluster size.
pub const NODES_MAX: usize = 16;
/// Default connect timeout. A node on the same continent responds much faster, so a longer wait means that it is down.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Default response timeout. If a request waits for its device, that waiting time is added.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Extra time added to the response timeout of slow requests, such as a query that scans millions of twins.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Default idle timeout of a stream. Nodes send keep-alive comments far more often, so an idle stream means a dead
/// link.
pub const STREAM_SILENCE_MAX: Duration = Duration::from_secs(60);
/// Default maximum size of a buffered response, in bytes: enough for a page of 1,000 maximum-size twins with metadata.
pub const ANSWER_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Maximum size of a server-sent event, in bytes: enough for a whole `reported` section encoded as operations, with
/// headroom.
pub const EVENT_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of characters that an error quotes from a response body that is not in the problem details format.
pub const EXCERPT_CHARS_MAX: usize = 400;

/// Default retry period, long enough for several elections or a restart.
pub const RETRY_FOR: Duration = Duration::from_secs(60);
/// Initial retry delay; doubles up to [`RETRY_DELAY_MAX`].
pub const RETRY_DELAY_FIRST: Duration = Duration::from_millis(250);
/// Maximum retry delay, unless the server asks for a longer one.
pub const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// Time after the first attempt during which an idempotency key makes a retry safe. Nodes remember keys for five
/// minutes; the margin covers the retry's transit time.
pub const KEY_LIFE: Duration = Duration::from_secs(240);

/// Maximum updates per batch request: half the number that a node accepts before the client must start reading results.
pub const BATCH_UPDATES_MAX: usize = 2_000;
/// Maximum reads per batch request. The ids fit in any socket buffer, so all are sent before the first result is read.
pub const BATCH_READS_MAX: usize = 100;
/// Maximum bytes per batch request: half the amount that a node accepts before the client must start reading results.
/// The request's last line may exceed this limit.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;
/// Maximum size of one batch result, in bytes: twice that of a maximum-size twin with every character escaped.
pub const BATCH_LINE_BYTES_MAX: u64 = 1024 * 1024;
/// The longest retry delay that a node requests during a site move or a leader change.
pub(crate) const HANDOVER_PAUSE_MAX: Duration = Duration::from_secs(1);
