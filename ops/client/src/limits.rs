//! Every bound of the client, with its reason.

use std::time::Duration;

/// Addresses of one client: as many as a cluster has nodes.
pub const NODES_MAX: usize = 16;
/// Default for the longest wait for a connection. A node on the same continent answers in far less; longer means that it isn't there.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Default for the longest wait for an answer, on top of what a request waits for its device.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Additional wait for the answer to a question, which may go through millions of twins.
pub const QUESTION_TIMEOUT: Duration = Duration::from_secs(120);
/// Default for the longest silence on a stream. Nodes send a comment far more often, so that silence means a dead link.
pub const STREAM_SILENCE_MAX: Duration = Duration::from_secs(60);
/// Default for the largest answer read into memory, in bytes: a page of 1,000 twins of the largest size with their metadata.
pub const ANSWER_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Largest server-sent event, in bytes: a whole `reported` section in operations, with room.
pub const EVENT_BYTES_MAX: usize = 1024 * 1024;
/// Longest piece of an answer that isn't a problem body shown in an error, in characters.
pub const EXCERPT_CHARS_MAX: usize = 400;

/// Default for how long a request is tried again: many elections, or a restart.
pub const RETRY_FOR: Duration = Duration::from_secs(60);
/// First pause before another try; doubles up to [`RETRY_DELAY_MAX`].
pub const RETRY_DELAY_FIRST: Duration = Duration::from_millis(250);
/// Longest pause before another try, unless the server asks for more.
pub const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// Time from the first try in which an idempotency key makes a repeat safe: nodes remember it for five minutes, and the repeat needs time to arrive.
pub const KEY_LIFE: Duration = Duration::from_secs(240);

/// Updates of one request of a batch: half of what a node takes before its results are read.
pub const BATCH_UPDATES_MAX: usize = 2_000;
/// Twins that one request of a batch reads: their ids fit into any socket's buffers, so that all are sent before the first answer is read.
pub const BATCH_READS_MAX: usize = 100;
/// Bytes of one request of a batch, of which the last line may be more: half of what a node takes before its results are read.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;
/// Longest result of a batch, in bytes: a twin with all sections at their bounds and every character escaped has half of this.
pub const BATCH_LINE_BYTES_MAX: u64 = 1024 * 1024;
