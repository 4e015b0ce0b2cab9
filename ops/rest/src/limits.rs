//! The limits and timeouts of the node's REST API, each with its reason.

use std::time::Duration;

use twin_core::limits::TWIN_ID_BYTES_MAX;

/// `Retry-After` of a request that found no active node: about the duration of an election.
pub const ELECTION_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Idle timeout of a content upload. The upload's total time is not limited.
pub const CONTENT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum concurrent content downloads with a token; downloads without a token have a separate limit of the same size.
/// Each download holds a chunk and an index in memory, at most 768 KiB.
pub const CONTENT_DOWNLOADS_MAX: usize = 128;

/// Timeout of the readiness check, in which a standby contacts the active node, and the active node contacts a
/// majority.
pub const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long startup may take before a temporary server answers requests with 503. A typical startup takes a tenth of
/// this.
pub const STARTUP_SERVER_DELAY: Duration = Duration::from_millis(300);

/// Maximum size of a request body, except for batches, lists and content files. The largest twin that a client may
/// send, with `tags` and `desired` at their limits, is 40 KiB; the rest allows for white space and escapes.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of bytes of a refused request body that are read and discarded, so that the client sees the response
/// rather than a connection reset.
pub const BODY_DISCARDED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of an NDJSON update of a site's device list: enough to add a million ids of maximum length, and to
/// remove as many.
pub const DEVICES_BODY_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Maximum number of concurrent NDJSON updates of device lists. Each update is held in memory until it is fully
/// validated; a million typical ids use about 100 MB.
pub const LONG_LISTS_MAX: usize = 1;
/// Maximum attempts to replace or move a device. A retry is needed only if a twin was written during the few
/// milliseconds of the previous attempt.
pub const SWAP_ATTEMPTS_MAX: usize = 8;
/// Size that admission control charges for a write that replaces or moves a device: the maximum sizes of `tags` and
/// `desired`.
pub const SWAP_WRITE_BYTES: usize = twin_core::limits::TAGS_BYTES_MAX + twin_core::limits::DESIRED_BYTES_MAX;
/// Timeout for receiving a request's body. For an upload of a list, it applies to each chunk instead.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for receiving a request's headers.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection stays open.
pub const KEEP_ALIVE: Duration = Duration::from_secs(75);
/// Maximum number of open connections; further connections wait to be accepted. Each costs at most about 100 KiB of
/// buffers. The margin of 64 lets new connections in even when the limits for unauthenticated and authenticated
/// connections are both reached.
pub const CONNECTIONS_MAX: usize = UNAUTHENTICATED_HTTP_MAX + AUTHENTICATED_MAX + 64;
/// Length of the listener's accept queue: enough for the connections that arrive in a tenth of a second during a
/// connection flood.
pub const BACKLOG: i32 = 1_024;
/// Maximum number of unauthenticated connections, including those in the TLS handshake. Beyond it, the oldest
/// connection of the source with the most connections is closed.
///
/// With a round-trip time of 100 ms, a client can present its token before it is evicted, even during a flood from its
/// own address. This holds up to 3,000 new connections a second with TLS, whose handshake adds two round trips, and up
/// to 10,000 without TLS.
pub const UNAUTHENTICATED_HTTP_MAX: usize = 1_024;
/// The reduced limit on unauthenticated connections, which applies when a new connection takes one of the process's
/// last file descriptors. Storage and the links to other nodes need the remaining descriptors.
pub const UNAUTHENTICATED_SHORT_OF_FILES_MAX: usize = 64;
/// Maximum number of authenticated connections that are exempt from eviction. Further connections can be evicted as if
/// unauthenticated, so a new connection can always be accepted, and one token's holder cannot lock all others out.
/// Sized for the maximum numbers of single-cell and all-cell observers, plus 960 other clients.
pub const AUTHENTICATED_MAX: usize = 2 * OBSERVERS_MAX + 960;
/// Timeout of the TLS handshake and, separately, of the wait for the connection's first byte.
pub const TLS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long requests in flight may take to finish when the node stops.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of threads that serve the REST API. Few are needed, since handlers only parse, wait and render, and a node
/// should use few resources.
pub const WORKERS: usize = 2;

/// Maximum number of streams from other nodes that are queued for the REST server: enough for a few milliseconds in
/// which the server is busy. When the queue is full, the nodes that open the streams get backpressure.
pub const FORWARDED_QUEUE_MAX: usize = 64;
/// Timeout for a standby to open a stream to the active node. Opening needs no round trip if the link is up and below
/// its stream limit.
pub const FORWARD_OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a request waits for a token, or a new site's assignment to a cell, to reach this node's replica of the
/// registry. A standby learns its replication lag about once a second.
pub const REPLICA_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
/// Interval at which a request polls this node's replica of the registry while it waits for a token, or for a new
/// site's assignment to a cell.
pub const COPY_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum size of one cell's response when the responses of several cells are merged. A cell returns at most about 16
/// MiB.
pub const CELL_ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Buffer size of the in-memory stream that carries a node's requests to its own cells.
pub const CELL_STREAM_BYTES: usize = 64 * 1024;
/// How many consecutive times a cell's export stream may break without delivering a line. One more break ends the
/// export with an error.
pub const CELL_STREAM_BREAKS_MAX: usize = 5;
/// `Retry-After` when the active node, or another node that a request needs, is lost or unreachable. Failover takes
/// about two seconds.
pub const FORWARD_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Maximum size of a request body that a standby buffers when it forwards a write with an idempotency key, so that it
/// can retry the write if the response is lost. A twin with `tags` and `desired` at their limits is 40 KiB.
pub const FORWARD_KEPT_BYTES_MAX: usize = 64 * 1024;
/// How long a forwarded request is retried after its response was lost, or while its cell has no leader or cannot be
/// reached: several times the duration of a failover.
pub const FORWARD_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between the retries of a forwarded request.
pub const FORWARD_REPEAT_INTERVAL: Duration = Duration::from_millis(100);

/// How long a request in flight on a node that lost leadership waits to learn the new leader: several times the
/// duration of an election.
pub const NEW_LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of each request to another node when a client's request fans out to all nodes. Comparable to the delay that
/// a slow disk can cause.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of another node's response to a request made on behalf of a client: twice the size of an audit log
/// page.
pub const ASK_BYTES_MAX: usize = 2 * AUDIT_PAGE_BYTES_MAX;

/// Maximum concurrent observers (open event streams). Each holds a connection, a broadcast receiver and at most one
/// chunk of events.
pub const OBSERVERS_MAX: usize = 2_000;
/// Site tokens may use only `1 / SITE_TOKENS_SHARE` of a resource. A site token gets an event stream, an export or
/// response memory only while total usage is below that fraction of the resource's limit. The rest is reserved for the
/// back office.
pub const SITE_TOKENS_SHARE: usize = 2;
/// Maximum concurrent event streams of one site's tokens: enough for a store's consoles and screens, and a twentieth of
/// what all site tokens together may open.
pub const SITE_OBSERVERS_MAX: usize = 50;
/// Maximum concurrent exports of one site's tokens: half of the limit for all site tokens together. A client can thus
/// retry while an export whose connection broke still holds its slot.
pub const SITE_EXPORTS_MAX: usize = 2;
/// Idle time after which an event stream sends a keep-alive comment. The comment keeps proxies from closing the stream.
/// It also frees the slot of a disconnected observer, since only a write detects the disconnection.
pub const EVENTS_KEEP_ALIVE: Duration = Duration::from_secs(2);
/// Time until the slot of a disconnected observer is free: the first keep-alive comment provokes a TCP reset, and
/// writing the second one fails.
pub const EVENTS_GONE_AFTER: Duration = EVENTS_KEEP_ALIVE.saturating_mul(2);
/// Interval at which an observer of all cells reconnects to a cell whose stream has ended. An election takes about two
/// seconds, and thousands of observers may be retrying.
pub const EVENTS_REJOIN_INTERVAL: Duration = Duration::from_millis(250);

/// Default timeout of a write that waits until its values are delivered or applied (the `wait` query parameter).
pub const WAIT_DEFAULT: Duration = Duration::from_secs(30);
/// Maximum timeout of a write that waits for its device, in seconds. Typical proxies close an idle request after a
/// minute or two.
pub const WAIT_SECONDS_MAX: u64 = 120;
/// `Retry-After` when too many requests are already waiting for their devices.
pub const WAIT_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Delay before retrying a read of the twin that was temporarily refused, for example by a busy node, while a request
/// waits for its device.
pub const WAIT_READ_RETRY: Duration = Duration::from_millis(100);

/// Default page size of twin lists, site lists and Azure's queries.
pub const PAGE_LIMIT_DEFAULT: u64 = 100;
/// Maximum page size of twin lists, site lists and queries.
pub const PAGE_LIMIT_MAX: u64 = 1_000;
/// Number of sites read at a time for a response that lists all sites. With ten gateways per site, these sites take
/// about 700 KB.
pub const SITES_PART: usize = 100;
/// Maximum length of a pagination cursor, in bytes.
pub const CURSOR_BYTES_MAX: usize = 512;

/// Lifetime of a console sign-in code: enough for the user to open the sign-in link right after it is printed.
pub const CONSOLE_CODE_LIFE: Duration = Duration::from_secs(60);
/// Maximum unused sign-in codes of one admin token; a new code replaces the oldest.
pub const CONSOLE_CODES_MAX: usize = 4;

/// Maximum age of the cached summary of all sites before a request recomputes it. The summary may be a few seconds old,
/// and is expensive to compute for 10,000 sites and a million twins.
pub const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);

/// Default timeout of a method call.
pub const METHOD_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Shortest timeout of a method call.
pub const METHOD_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Longest timeout of a method call.
pub const METHOD_TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// Longest timeout of a method call through Azure's API: Azure IoT Hub's limit.
pub const HUB_METHOD_TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// Interval at which a waiting method call checks whether its device has connected, unless a change of the twin wakes
/// it earlier.
pub const CONNECT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum attempts to delete a device whose twin keeps changing; each attempt reads the twin again.
pub const DELETE_ATTEMPTS_MAX: usize = 8;
/// Maximum devices in one bulk operation on Azure's registry: Azure IoT Hub's limit.
pub const BULK_DEVICES_MAX: usize = 100;
/// `Retry-After` of a `busy` refusal when no memory or slot is free for building a response, or when a twin kept
/// changing during its deletion.
pub const BUSY_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Overhead in bytes that admission control charges for a request, in addition to its body. Covers the request's queue
/// slot and the response's framing.
pub const REQUEST_BYTES: usize = 512;
/// Target size of an event stream's chunk, in bytes. Once it is reached, no further events from the cell are added to
/// the chunk.
pub const EVENTS_CHUNK_BYTES: usize = 32 * 1024;
/// How long an event stream pauses after its filter has dropped all available events, so that new events accumulate. At
/// full load a few hundred events arrive during the pause, and the stream's backlog can hold thousands.
pub const EVENTS_FILTERED_PAUSE: Duration = Duration::from_millis(1);
/// Maximum live events in one chunk of a cell's event stream, and maximum missed events that are read at a time.
pub const EVENTS_PER_CHUNK: usize = 64;

/// How long a client may leave sent data unread before its connection is closed.
pub const UNREAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of concurrent batches. Each holds one window of `BATCH_WINDOW_BYTES_MAX`, and 16 windows roughly
/// equal the core's admission budget. Batches that this node splits among several cells have a separate limit of the
/// same size.
pub const BATCHES_MAX: usize = 16;
/// `Retry-After` of a batch, export or NDJSON update of a device list that is temporarily refused, for example because
/// too many are in progress.
pub const BATCH_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Maximum length of a batch line. It fits the largest `tags` and `desired` (40 KiB) with every character escaped.
pub const BATCH_LINE_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of a batch's items that have been read but whose results have not been sent (the batch's window). A
/// client can send this many items before it must read results, provided that they fit in `BATCH_WINDOW_BYTES_MAX`.
pub const BATCH_WINDOW_ITEMS_MAX: usize = 4_096;
/// Maximum bytes in a batch's window: its lines, plus [`BATCH_ITEM_BYTES`] for each.
pub const BATCH_WINDOW_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Overhead in bytes that an item takes in its batch's window, in addition to its line. Covers the item's slot, id and
/// result.
pub const BATCH_ITEM_BYTES: usize = 512;
/// Capacity, in chunks, of the request and response channels between the connection and a batch's task. One chunk is
/// processed while the next arrives.
pub const BATCH_CHUNKS_MAX: usize = 2;
/// Flush threshold for a batch's results, in bytes. Results are also sent when no more are ready.
pub const BATCH_RESULT_BYTES: usize = 32 * 1024;
/// Maximum size of a result that a cell returns for its part of a batch: several times the largest twin with every
/// character escaped.
pub const BATCH_PART_RESULT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of batch items that are submitted to the core as one chunk. A chunk occupies a thread for at most a
/// millisecond, and is far cheaper than submitting the items individually.
pub const BATCH_CHUNK_ITEMS_MAX: usize = 64;
/// Minimum size of the concurrency window that all batches share, counted in items in flight. This many items are ten
/// milliseconds of work for two CPU cores, including gateway traffic. Even if a commit takes 50 ms, batches still
/// process 5,000 items a second.
pub const BATCH_SHARE_ITEMS_MIN: usize = 256;
/// Upper bound of the window that all batches share, reached while commit latency is low: enough for several hundred
/// thousand items a second.
pub const BATCH_SHARE_ITEMS_MAX: usize = 2_048;
/// Number of items by which the batches' shared window grows whenever a probe measures a commit latency within
/// `BATCH_LATENCY_TARGET`. Probes run up to a hundred times a second.
pub const BATCH_SHARE_STEP: usize = 16;
/// Interval at which commit latency is probed while batches are open.
pub const BATCH_PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Highest commit latency at which the batches' shared window still grows. Allows for a few log flushes on a fast disk.
pub const BATCH_LATENCY_TARGET: Duration = Duration::from_millis(8);
/// How long a batch or export keeps retrying without any success while the node is overloaded or there is no leader.
/// After this timeout, a batch reports the error for each item. A batch does not wait for space on a full disk.
pub const BATCH_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Idle timeout for receiving a batch's request body.
pub const BATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum length of the detail and of the pointer in an item's error, since both may echo the input.
pub const ITEM_TEXT_BYTES_MAX: usize = 512;

/// Maximum size of an audit log file, about 8,000 lines.
pub const AUDIT_FILE_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// Maximum size of an audit file that is read. A larger file cannot have been written by this node.
pub const AUDIT_FILE_READ_BYTES_MAX: u64 = 2 * AUDIT_FILE_BYTES_MAX;
/// Default size of the audit log: eight files for each of its three series.
pub const AUDIT_BYTES_DEFAULT: u64 = 48 * 1024 * 1024;
/// Allowed sizes of the audit log, in MiB, which correspond to between two and about 17,000 files per series. The size
/// is capped because reading a page lists all files.
pub const AUDIT_MIB: std::ops::RangeInclusive<u64> = 12..=102_400;
/// Longest text field of an audit line: enough for a twin's percent-encoded path, with a margin.
pub const AUDIT_TEXT_BYTES_MAX: usize = 512;
/// Maximum number of audit lines queued for writing. This usually exceeds the number of requests in flight. A full
/// queue takes 2 MB of memory.
pub const AUDIT_QUEUE_MAX: usize = 4_096;
/// Maximum audit lines that are written in one batch.
pub const AUDIT_WRITE_BATCH_MAX: usize = 256;
/// How long a request waits for its audit line to be written. After this timeout, the write is reported as failed.
pub const AUDIT_TIMEOUT: Duration = Duration::from_secs(5);
/// `Retry-After` of a request that was refused because its audit line could not be written.
pub const AUDIT_RETRY_AFTER: Duration = Duration::from_secs(2);
/// Interval at which the audit log's steering and security series are synced to disk.
pub const AUDIT_SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the number of lost audit lines is logged.
pub const AUDIT_LOSS_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of sources of security events that are tracked separately within one audit window (a minute).
pub const AUDIT_SOURCES_MAX: usize = 32;
/// Maximum gateways or devices that are tracked as separate sources of refused messages within an audit window, so that
/// a fleet-wide fault does not crowd out other security events.
pub const AUDIT_SENDERS_MAX: usize = 16;
/// Maximum number of distinct reasons per source that get their own line within an audit window. One source can be a
/// proxy for a whole retail chain.
pub const AUDIT_SOURCE_REASONS_MAX: usize = 32;
/// Maximum distinct reasons, across all sources, that get their own line within an audit window, so that a flood cannot
/// push many older lines out of the log. A tracked source's first reason gets a line even beyond this limit.
pub const AUDIT_REASONS_MAX: usize = 128;
/// Maximum distinct targets that an aggregated line of security events lists beside its count.
pub const AUDIT_TARGETS_MAX: usize = 8;
/// Maximum number of edits per gateway and hour that get their own audit line. This is enough for a box's backlog after
/// an outage. At this rate, a box that floods the log needs more than half a day to overwrite the steering series at
/// its default size.
pub const AUDIT_EDIT_LINES_MAX: u32 = 1_000;
/// Number of audit windows in one hour, which is the period for `AUDIT_EDIT_LINES_MAX` and for aggregating refusals.
pub const AUDIT_EDIT_WINDOWS: u32 = 60;
/// Maximum number of audit lines that one caller's refusals may produce in a burst, per series.
pub const AUDIT_REFUSAL_LINES_MAX: u32 = 100;
/// Number of audit windows after which a caller's refusal budget regains one line. Including the hourly summaries, a
/// week of refusals produces fewer than 1,000 lines, an eighth of one file.
pub const AUDIT_REFUSAL_WINDOWS: u32 = 15;
/// Default number of lines on a page of the audit log.
pub const AUDIT_PAGE_DEFAULT: u64 = 100;
/// Maximum number of lines on a page of the audit log.
pub const AUDIT_PAGE_MAX: u64 = 1_000;
/// Maximum bytes on a page of the audit log, since the pages of sixteen nodes may be merged at once. A typical line has
/// 250 bytes.
pub const AUDIT_PAGE_BYTES_MAX: usize = 1024 * 1024;
/// Interval at which the token of a long-running request or response is checked again.
pub const ADMISSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longest lifetime of a token that expires.
pub const TOKEN_LIFE_MAX: Duration = Duration::from_hours(10 * 366 * 24);

/// Default time for which a gateway's old credentials stay valid beside the new ones.
pub const KEY_OVERLAP_DEFAULT: Duration = Duration::from_hours(24);
/// Longest time for which a gateway's old credentials stay valid beside the new ones: a year.
pub const KEY_OVERLAP_MAX: Duration = Duration::from_hours(366 * 24);
/// Maximum number of boxes that one invitation may enrol: ten for each of 10,000 sites.
pub const BOX_INVITATION_COUNT_MAX: u32 = 100_000;
/// Default lifetime of an invitation for boxes: the time from building an image to its last installation.
pub const BOX_INVITATION_LIFE_DEFAULT: Duration = Duration::from_hours(90 * 24);
/// Longest lifetime of an invitation for boxes: ten years, the same as a token's.
pub const BOX_INVITATION_LIFE_MAX: Duration = Duration::from_hours(10 * 366 * 24);
/// Default number of ids on a page of a site's device list.
pub const DEVICES_PAGE_DEFAULT: u64 = 1_000;
/// Maximum number of ids on a page of a site's device list.
pub const DEVICES_PAGE_MAX: u64 = 4_096;

/// Maximum length of an import line. It fits an exported twin, whose sections take up to 72 KiB including `reported`,
/// with every character escaped.
pub const IMPORT_LINE_BYTES_MAX: usize = 512 * 1024;
/// Maximum length of a line in a `twins:batchGet` request. It fits an id with every character escaped, plus white
/// space.
pub const GET_LINE_BYTES_MAX: usize = 4 * 1024;
/// Bytes reserved in a batch's window for a twin that is being read. Covers the largest possible view: sections of
/// maximum size, with their metadata, removed keys and rejections. The actual size is charged once the view has been
/// read.
pub const GET_VIEW_BYTES_MAX: usize = 160 * 1024;

/// How long a query or other long request continues after its client has closed its sending side. Some clients
/// half-close and keep reading.
pub const HALF_CLOSE_GRACE: Duration = Duration::from_secs(5);

/// Maximum number of query and list responses that are built concurrently; further requests wait. Each response takes
/// up to 40 MiB. The limit applies separately to each cell and to requests that span all cells. Stale reads and site
/// tokens have separate slots, and scans of all twins have their own limit.
pub const ANSWERS_BUILT_MAX: usize = 8;
/// Maximum total size of the query and list responses that clients have not read yet. It fits eight responses of
/// maximum size.
pub const ANSWERS_UNSENT_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Size of the chunks in which a response to a query or list is sent. A response that fits in one chunk does not count
/// against [`ANSWERS_UNSENT_BYTES_MAX`], since it is treated as part of the connection's buffers.
pub const ANSWER_CHUNK_BYTES: usize = 64 * 1024;

/// Maximum concurrent exports. Each holds one page of twins and a few response chunks in memory.
pub const EXPORTS_MAX: usize = 8;
/// Number of twins that an export reads at a time. Their rows take 9 MiB at most, and typically 100 KiB.
pub const EXPORT_PAGE_TWINS: usize = 64;
/// Maximum length of a twin id prefix: one byte less than the longest id.
pub const PREFIX_BYTES_MAX: usize = TWIN_ID_BYTES_MAX - 1;

/// How long a request that deletes a site waits for the deletion to finish. Shorter than clients' timeouts.
pub const REMOVAL_WAIT: Duration = Duration::from_secs(20);

/// Capacity, in chunks, of the channel between a backup's reader and the connection. One chunk is read while the next
/// is sent.
pub const BACKUP_CHUNKS_MAX: usize = 2;
/// How long a client may leave a backup's data unread. Covers the longest pause while `twinctl` uploads one part to an
/// object store: five minutes for the first attempt, one more minute in which retries may start, and five minutes for
/// the last retry.
pub const BACKUP_UNREAD_TIMEOUT: Duration = Duration::from_secs(700);
/// How long a backup waits for transfers (moves of devices, and messages between sites) to finish, and then for each
/// cell to take its point-in-time view. A message's transfer waits up to 3 s for another cell.
pub const BACKUP_HOLD_WAIT: Duration = Duration::from_secs(10);
/// Longest time for which a backup pauses a cell's transfers of devices and messages, in case the coordinating node has
/// died. After this time, the transfers resume and the backup fails.
pub const BACKUP_HOLD_MAX: Duration = Duration::from_secs(20);
/// How long a cell keeps its point-in-time view for a backup of several cells. Meanwhile the state file grows by every
/// page that is replaced.
pub const BACKUP_POINT_KEPT_FOR: Duration = Duration::from_secs(120);
/// Interval at which a backup polls the already copied cells for changed rows. At full load, a cell reaches its limit
/// of tracked rows in ten seconds.
pub const BACKUP_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of keys in one request with which a backup rereads rows from a cell. They take at most 600 KB, which
/// is below [`BODY_BYTES_MAX`].
pub const BACKUP_REREAD_KEYS_MAX: usize = 4096;
/// `Retry-After` of a backup that is refused because another is in progress, or because none is possible at the moment.
pub const BACKUP_RETRY_AFTER: Duration = Duration::from_secs(10);

/// Maximum time that the devices in a change's wave are given to respond. A device that has been silent for a month is
/// not worth waiting for.
pub const CHANGE_SETTLE_MAX: Duration = Duration::from_hours(30 * 24);
/// Maximum length of a change's condition, in characters. The condition is embedded in a query, which is limited to
/// 8,192 characters.
pub const CHANGE_WHERE_CHARACTERS_MAX: usize = 8000;
/// Maximum number of waves in a change: enough for a few single-store waves, followed by ten waves of 10% of the fleet
/// each.
pub const CHANGE_WAVES_MAX: usize = 16;
/// Maximum sites that a wave names. Larger waves are given as a percentage.
pub const CHANGE_WAVE_SITES_MAX: usize = 1000;
/// Maximum length of a line in a change's list, in bytes. Leaves room for a patch of maximum size.
pub const CHANGE_LINE_BYTES_MAX: usize = 64 * 1024;
/// Number of lines of a change's list that are looked up and committed together.
pub const CHANGE_LINES_AT_ONCE: usize = 512;
/// Maximum list files that a node holds in memory at a time. The largest takes about 600 MB while it is parsed.
pub const LIST_FILES_MAX: usize = 2;
/// Timeout for uploading a list file: enough for the largest one at 2 Mbit/s.
pub const LIST_FILE_TIMEOUT: Duration = Duration::from_secs(600);
/// Longest `maxExecutionTimeInSeconds` of an Azure job. Larger values are clamped, since programs send huge numbers for
/// "no limit".
pub const JOB_EXECUTION_MAX: Duration = Duration::from_hours(365 * 24);
/// Maximum number of errors that are reported individually for a change's list. The total still counts every error.
pub const CHANGE_FAULTS_SHOWN_MAX: usize = 100;

/// Maximum characters in a site's or gateway's title: more than fit on a line of the console.
pub const TITLE_CHARS_MAX: usize = 100;
/// Maximum number of sites per cell that a search by gateway title returns. This exceeds the number of results that the
/// console's search field shows.
pub const SITES_FOUND_MAX: usize = 20;

/// Maximum pinned sites that a backup's manifest lists, so that the manifest fits into one frame.
pub const BACKUP_PINS_MAX: usize = 20_000;
/// Maximum sites that a partial response names for each missing cell.
pub const MISSING_SITES_NAMED_MAX: usize = 100;
/// How long a partial list of sites or twins waits for a cell, so that the console and `doctor` answer within 5 s of a
/// cell's failure.
pub const PARTIAL_LIST_WAIT: Duration = Duration::from_secs(3);

/// Default gap threshold of a report, in milliseconds: a longer time without readings counts as a gap. Many sensors
/// report every 15 minutes.
pub const REPORT_GAP_MS_DEFAULT: u64 = 30 * 60_000;

/// Maximum number of definitions in one request that tests a configuration. This exceeds the number that a cluster can
/// have.
pub const CONFIG_DEFINITIONS_MAX: usize = 512;

/// Time span, in milliseconds, of the readings that an alarm's page shows and that an alarm link grants access to.
pub(crate) const ALARM_READINGS_MS: u64 = 6 * 3_600_000;

/// Number of times that an edit of a definition is checked for losses, if other edits keep overtaking it.
pub(crate) const EDIT_ATTEMPTS_MAX: usize = 8;

/// The stored length of a configuration folder's name: the longest file name on Linux.
pub(crate) const FOLDER_NAME_BYTES_MAX: usize = 255;
