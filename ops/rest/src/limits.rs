//! Every bound of the node's REST, with its reason.

use std::time::Duration;

use twin_core::limits::TWIN_ID_BYTES_MAX;

/// When a request that found no active node should come again: an election takes about that long.
pub const ELECTION_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Longest pause within an upload of a content, which has no limit on its total time.
pub const CONTENT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Concurrent downloads of contents with a token, and as many again without one. Each holds a chunk and an index, at most 768 KiB.
pub const CONTENT_DOWNLOADS_MAX: usize = 128;

/// How long it may take to find out that a request would be answered. A standby asks the active node, which asks a majority.
pub const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a start may take before a stand-in answers in the REST's place: usual ones take a tenth of that.
pub const STARTING_QUIETLY: Duration = Duration::from_millis(300);

/// Largest request body. The largest twin that may be sent, with every section at its bound, has 40 KiB; the rest is room for
/// white space and escapes.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;
/// A refused body is read to its end up to this size, so that the client sees the answer rather than a reset.
pub const BODY_DISCARDED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Largest change of a site's list that comes in lines: a million of the longest ids to add, and as many to remove.
pub const DEVICES_BODY_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Such changes under way. Each is held in memory until it is checked whole: some 100 MB for a million usual ids.
pub const LONG_LISTS_MAX: usize = 1;
/// Attempts to replace or move a device. Another one is needed only if a twin was written within the milliseconds of the last.
pub const SWAP_ATTEMPTS_MAX: usize = 8;
/// Weight of such an attempt's write for admission: both sections at their largest.
pub const SWAP_WRITE_BYTES: usize = twin_core::limits::TAGS_BYTES_MAX + twin_core::limits::DESIRED_BYTES_MAX;
/// How long a body may take to arrive.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request's head may take to arrive.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection is kept.
pub const KEEP_ALIVE: Duration = Duration::from_secs(75);
/// Open connections; more wait to be accepted. Each costs at most about 100 KiB of buffers. With both bounds below reached there is room for more.
pub const CONNECTIONS_MAX: usize = STRANGERS_MAX + ACQUAINTED_MAX + 64;
/// Connections that may wait to be accepted: what arrives in a tenth of a second of a siege.
pub const BACKLOG: i32 = 1_024;
/// Most connections that have shown no token, or are not through TLS yet: past it the oldest of the source that has most is
/// closed. So many that with round trips of 100 ms a token is shown in
/// time against three thousand new connections a second from behind the same address over TLS, which takes two of them first, and ten
/// thousand without.
pub const STRANGERS_MAX: usize = 1_024;
/// Connections without a token from which on one that takes one of the process's last open files closes another: the disk and the other nodes
/// need the rest of these.
pub const STRANGERS_SHORT_OF_FILES_MAX: usize = 64;
/// Connections that are kept apart from those since they showed a token; more of them are closed as strangers are. With both at their bound
/// there is room for the next one: one token alone must not lock all others out. Enough for all observers, those of all cells too, and 960 other clients.
pub const ACQUAINTED_MAX: usize = 2 * OBSERVERS_MAX + 960;
/// How long TLS may take to be agreed on, and before it, how long a connection may say nothing.
pub const TLS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long requests in flight may take to finish when the node stops.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Threads that serve REST: its handlers only parse, wait and render, and a node must stay lean.
pub const WORKERS: usize = 2;

/// Streams of other nodes that wait until the REST looks at them: what arrives while it is busy for some milliseconds. More wait at the
/// nodes that open them.
pub const FORWARDED_QUEUE_MAX: usize = 64;
/// How long a standby waits for a stream to the active node: opening one needs no round trip where the link is up and not used up.
pub const FORWARD_OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node that is not active looks for a token that its copy lacks: it learns about each second what it may lack.
pub const COPY_PATIENCE: Duration = Duration::from_secs(4);
/// Interval at which a node that is not active checks its copy again for a token that it lacks.
pub const COPY_LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Largest answer of a cell that is merged with those of others. A cell gives about 16 MiB at most; one of an earlier release, several times that.
pub const CELL_ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes on their way between a node and itself, where it merges answers of cells that it leads.
pub const CELL_STREAM_BYTES: usize = 64 * 1024;
/// Number of consecutive times that a cell's stream may break before its first line, after which an export ends without that cell.
pub const CELL_STREAM_BREAKS_MAX: usize = 5;
/// When to ask again after the active node was lost: another one takes over within about two seconds.
pub const FORWARD_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Largest body of a change with an idempotency key that a standby keeps, to send it again if the answer is lost: a whole twin with all
/// sections at their bounds has 40 KiB.
pub const FORWARD_KEPT_BYTES_MAX: usize = 64 * 1024;
/// How long a request whose answer was lost waits to be sent again: several times what another node takes to take over.
pub const FORWARD_REPEAT_PATIENCE: Duration = Duration::from_secs(10);
/// Interval at which a request whose answer was lost checks whether a node can take it again.
pub const FORWARD_REPEAT_INTERVAL: Duration = Duration::from_millis(100);

/// How long what is under way at a node that lost the lead waits to learn which node has it: several times what an election takes.
pub const LEAD_PATIENCE: Duration = Duration::from_secs(5);

/// How long a node may take to say what is asked of it for a client, who waits for all of them: as long as a client waits for a slow disk.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest such answer: a page of the audit log, and as much again.
pub const ASK_BYTES_MAX: usize = 2 * AUDIT_PAGE_BYTES_MAX;

/// Observers (open event streams) at a time. Each holds a connection and a place in the broadcast, and no events but a chunk.
pub const OBSERVERS_MAX: usize = 2_000;
/// Tokens of sites get an event stream, an export or memory for an answer while less than one in so many places is taken: the rest is the back office's.
pub const SITE_TOKENS_SHARE: usize = 2;
/// Event streams of one site's tokens at a time: enough for a store's consoles and screens, and a twentieth of all stores' share.
pub const SITE_OBSERVERS_MAX: usize = 50;
/// Exports of one site's tokens at a time: half of all stores' share, and room for a retry beside an export whose connection broke.
pub const SITE_EXPORTS_MAX: usize = 2;
/// Silence after which an event stream carries a comment, so that proxies keep it open, and so that an observer that closed its
/// connection does not keep its place: only what is sent to it shows that it is gone.
pub const EVENTS_KEEP_ALIVE: Duration = Duration::from_secs(2);
/// Time after which the place of an observer that closed its connection is free: the first comment is answered with a
/// reset, and the second one finds the connection reset.
pub const EVENTS_GONE_AFTER: Duration = EVENTS_KEEP_ALIVE.saturating_mul(2);
/// Interval at which an observer of all cells asks for a cell whose stream has ended: a new leader takes about two seconds, and thousands may ask.
pub const EVENTS_REJOIN_INTERVAL: Duration = Duration::from_millis(250);

/// How long a change waits for the device unless asked otherwise.
pub const WAIT_DEFAULT: Duration = Duration::from_secs(30);
/// Longest wait for the device, in seconds: proxies of a usual kind close a silent request after a minute or two.
pub const WAIT_SECONDS_MAX: u64 = 120;
/// When a client that found no place among those that wait should ask again.
pub const WAIT_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Pause before a waiting request retries a read that the node had no room for.
pub const WAIT_READ_RETRY: Duration = Duration::from_millis(100);

/// Twins of a page unless asked otherwise.
pub const PAGE_LIMIT_DEFAULT: u64 = 100;
/// Most twins of a page.
pub const PAGE_LIMIT_MAX: u64 = 1_000;
/// Sites that are read at a time for an answer with all of them: with ten gateways each some 700 KB.
pub const SITES_PART: usize = 100;
/// Longest cursor.
pub const CURSOR_BYTES_MAX: usize = 512;

/// Life of a code for the console: enough to open a link that was just printed.
pub const CONSOLE_CODE_LIFE: Duration = Duration::from_secs(60);
/// Codes of one admin token that wait to be used; a newer one takes the place of the oldest.
pub const CONSOLE_CODES_MAX: usize = 4;

/// The summary of all sites is this old at most before it is computed anew for who asks: nobody acts on seconds there, and with 10,000 sites
/// and a million twins it costs something.
pub const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);

/// How long a method call waits unless asked otherwise.
pub const METHOD_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Shortest wait for a method call.
pub const METHOD_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Longest wait for a method call.
pub const METHOD_TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// Longest wait for a method call of back offices that use Azure's SDKs: Azure IoT Hub's limit.
pub const HUB_METHOD_TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// Interval at which a waiting call checks whether its device has connected, while nothing happens to the twin.
pub const CONNECT_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Attempts to delete a device whose twin keeps changing; each reads it again.
pub const DELETE_ATTEMPTS_MAX: usize = 8;
/// Devices of one bulk operation on Azure's registry: Azure IoT Hub's limit.
pub const BULK_DEVICES_MAX: usize = 100;
/// When a caller that was refused for that should ask again.
pub const BUSY_RETRY_AFTER: Duration = Duration::from_secs(1);

/// A request's weight for admission besides its body: its queue slot, and the answer's frame.
pub const REQUEST_BYTES: usize = 512;
/// Approximate size of the chunks in which an observer is sent the events that it missed.
pub const EVENTS_CHUNK_BYTES: usize = 32 * 1024;
/// How long an observer lets events gather after some of which it wanted none: some hundred at full load, of a backlog of thousands.
pub const EVENTS_FILTERED_PAUSE: Duration = Duration::from_millis(1);
/// Most events of one chunk of an event stream.
pub const EVENTS_PER_CHUNK: usize = 64;

/// How long what was sent may wait for a client to take it before its connection is closed.
pub const UNREAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Batches under way at a time. Each holds its window below; 16 of them hold about as much as the core admits.
pub const BATCHES_MAX: usize = 16;
/// When a client beyond that should ask again.
pub const BATCH_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Longest line of a batch: the largest steering part, 40 KiB, with every character escaped.
pub const BATCH_LINE_BYTES_MAX: usize = 256 * 1024;
/// Items of a batch that are read and whose results are not sent: what a client may send before it reads.
pub const BATCH_WINDOW_ITEMS_MAX: usize = 4_096;
/// Most bytes of the lines in a batch's window, each with [`BATCH_ITEM_BYTES`].
pub const BATCH_WINDOW_BYTES_MAX: usize = 4 * 1024 * 1024;
/// An item's weight in its batch's window besides its line: its slot, its id and its result.
pub const BATCH_ITEM_BYTES: usize = 512;
/// Chunks of a body, and of an answer, between the connection and the task that works on the batch. One is worked on while the
/// next arrives.
pub const BATCH_CHUNKS_MAX: usize = 2;
/// Results are sent once they have this many bytes, or when no more are ready.
pub const BATCH_RESULT_BYTES: usize = 32 * 1024;
/// Longest result that is taken from a cell for its part of a batch: several times the largest twin with every character escaped.
pub const BATCH_PART_RESULT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Items that are given to the core together: a millisecond of a thread's work at most, and far cheaper than each by itself.
pub const BATCH_CHUNK_ITEMS_MAX: usize = 64;
/// Items of all batches together that may be under way in the core, at the least: ten milliseconds of two cores' work, gateways
/// included. Where a commit takes 50 ms for whatever reason, batches still get 5,000 items a second.
pub const BATCH_SHARE_ITEMS_MIN: usize = 256;
/// Most items of all batches together that may be under way in the core when the node is quick: several hundred thousand items a second.
pub const BATCH_SHARE_ITEMS_MAX: usize = 2_048;
/// The amount by which the share grows each time that the node was quick, up to a hundred times a second.
pub const BATCH_SHARE_STEP: usize = 16;
/// Interval at which a node that works on batches is probed for its latency.
pub const BATCH_PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// A node is quick if everything given to it is committed within this: some rounds of a quick disk.
pub const BATCH_QUICK: Duration = Duration::from_millis(8);
/// How long a batch waits, without a single success, for a node that has no room, or while no node leads; then it says so, item by item. It
/// does not wait for room on a disk that is full.
pub const BATCH_PATIENCE: Duration = Duration::from_secs(30);
/// How long a batch waits for more of its body.
pub const BATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest detail or pointer of an item's problem: they may repeat the input.
pub const ITEM_TEXT_BYTES_MAX: usize = 512;

/// Largest file of the audit log, some 8,000 lines.
pub const AUDIT_FILE_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// Bytes of an audit file that are read, whatever is in it: a file that is larger is none of ours.
pub const AUDIT_FILE_READ_BYTES_MAX: u64 = 2 * AUDIT_FILE_BYTES_MAX;
/// Size of the audit log unless the operator gives another: eight files for each of its three series.
pub const AUDIT_BYTES_DEFAULT: u64 = 48 * 1024 * 1024;
/// Sizes that the operator may give, in MiB: from two files a series to some 17,000, whose names are listed for each page that is read.
pub const AUDIT_MIB: std::ops::RangeInclusive<u64> = 12..=102_400;
/// Longest text in a line: a twin's path, percent-encoded, with room.
pub const AUDIT_TEXT_BYTES_MAX: usize = 512;
/// Lines that may wait to be written: more than requests under way at most times, and 2 MB.
pub const AUDIT_QUEUE_MAX: usize = 4_096;
/// Lines that are written together at most.
pub const AUDIT_WRITTEN_TOGETHER_MAX: usize = 256;
/// How long a request waits for its line: a disk that takes longer is as good as none.
pub const AUDIT_TIMEOUT: Duration = Duration::from_secs(5);
/// When a client that was refused for it should ask again.
pub const AUDIT_RETRY_AFTER: Duration = Duration::from_secs(2);
/// Quiet after which lines of steering and security are put on the disk.
pub const AUDIT_SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the number of lost audit lines is logged.
pub const AUDIT_LOSSES_TOLD_EVERY: Duration = Duration::from_secs(1);
/// Sources that are counted each by itself within an audit window.
pub const AUDIT_SOURCES_MAX: usize = 32;
/// Most sources within an audit window that are gateways and devices whose messages were refused: a fleet with one
/// fault leaves room for others.
pub const AUDIT_SENDERS_MAX: usize = 16;
/// Most reasons of one source that get their own line within an audit window. A whole chain may be behind one proxy.
pub const AUDIT_SOURCE_REASONS_MAX: usize = 32;
/// The same for all sources together, so that a flood cannot push much out of the log.
pub const AUDIT_REASONS_MAX: usize = 128;
/// Most distinct targets that one line of security events names beside its count.
pub const AUDIT_TARGETS_MAX: usize = 8;
/// Edits of one gateway that get their own line in a period: a box's backlog after an outage fits, and a box that floods needs more than
/// half a day to turn over the steering series at its default size.
pub const AUDIT_EDIT_LINES_MAX: u32 = 1_000;
/// Audit windows in such a period, which makes it an hour.
pub const AUDIT_EDIT_WINDOWS: u32 = 60;
/// Lines of a page unless asked otherwise.
pub const AUDIT_PAGE_DEFAULT: u64 = 100;
/// Most lines of a page.
pub const AUDIT_PAGE_MAX: u64 = 1_000;
/// A page ends when its lines have so many bytes: those of sixteen nodes are put together at once. A usual line has 250.
pub const AUDIT_PAGE_BYTES_MAX: usize = 1024 * 1024;
/// Interval at which the token of a long-running answer is checked again.
pub const ADMISSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longest life of a token that has an end.
pub const TOKEN_LIFE_MAX: Duration = Duration::from_secs(10 * 366 * 86_400);

/// How long a gateway's old credentials work beside new ones, unless asked otherwise.
pub const KEY_OVERLAP_DEFAULT: Duration = Duration::from_secs(86_400);
/// Longest time that a gateway's old credentials work beside new ones: a year.
pub const KEY_OVERLAP_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Boxes that one invitation may enrol: ten for each of 10,000 sites.
pub const BOX_INVITATION_COUNT_MAX: u32 = 100_000;
/// Default life of an invitation for boxes: the time from building an image to its last installation.
pub const BOX_INVITATION_LIFE_DEFAULT: Duration = Duration::from_secs(90 * 86_400);
/// Longest life of an invitation for boxes: ten years, as for a token.
pub const BOX_INVITATION_LIFE_MAX: Duration = Duration::from_secs(316_224_000);
/// Ids of a site's list on a page, unless asked otherwise.
pub const DEVICES_PAGE_DEFAULT: u64 = 1_000;
/// Most ids of a site's list on a page.
pub const DEVICES_PAGE_MAX: u64 = 4_096;

/// Longest line of an import: that of an export, which has `reported` as well (72 KiB), with every character escaped.
pub const IMPORT_LINE_BYTES_MAX: usize = 512 * 1024;
/// Longest line of a batch of ids: the id with every character escaped, and room for white space.
pub const GET_LINE_BYTES_MAX: usize = 4 * 1024;
/// Bytes reserved in a batch's window for a twin that is being read: the largest view, with sections at their limits, their stamps, the
/// removed keys and the rejections. The actual size is charged once the view is there.
pub const GET_VIEW_BYTES_MAX: usize = 160 * 1024;

/// How long a question goes on whose client sends nothing more: some close their sending side and read on.
pub const UNHEARD_MAX: Duration = Duration::from_secs(5);

/// Answers to queries and lists that are built at a time from one cell, and from all cells; others wait. Each takes up to 40 MiB. Scans of all
/// twins have their own bound.
pub const ANSWERS_BUILT_MAX: usize = 8;
/// Bytes of those answers that clients have not read yet: eight of the largest.
pub const ANSWERS_UNSENT_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Size of the chunks in which such an answer is sent. An answer of one chunk counts as its connection's buffer.
pub const ANSWER_CHUNK_BYTES: usize = 64 * 1024;

/// Exports under way at a time. Each holds a page and some chunks.
pub const EXPORTS_MAX: usize = 8;
/// Twins that an export reads at a time: 9 MiB of rows if all are the largest, and usually 100 KiB.
pub const EXPORT_PAGE_TWINS: usize = 64;
/// Longest prefix of ids: that of the longest id.
pub const PREFIX_BYTES_MAX: usize = TWIN_ID_BYTES_MAX - 1;

/// How long a request that deletes a site waits for the end: less than what clients wait for an answer.
pub const REMOVAL_WAIT: Duration = Duration::from_secs(20);

/// Chunks of a backup between what reads the file and the connection. One is read while the next is sent.
pub const BACKUP_CHUNKS_MAX: usize = 2;
/// How long what was sent of a backup may wait to be taken: `twinctl` sends it on to an object store. It gives each part five minutes, begins
/// to try again for one more, and gives the last try five minutes as well.
pub const BACKUP_UNREAD_TIMEOUT: Duration = Duration::from_secs(700);
/// How long a backup waits for transfers in progress, and then for the points of all cells. A message waits 3 s for another cell.
pub const BACKUP_HOLD_WAIT: Duration = Duration::from_secs(10);
/// Longest hold of a cell's transfers, after which they continue and the backup fails. Its node may have died.
pub const BACKUP_HOLD_MAX: Duration = Duration::from_secs(20);
/// How long a cell keeps its point for a backup of several cells. Meanwhile the state file grows by every page that is replaced.
pub const BACKUP_POINT_KEPT_FOR: Duration = Duration::from_secs(120);
/// How often the cells that a backup has copied are asked whether many rows have changed. At full load they reach their bound in ten seconds.
pub const BACKUP_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Keys in one request to read rows again: at most 600 KB, which is below [`BODY_BYTES_MAX`].
pub const BACKUP_REREAD_KEYS_MAX: usize = 4096;
/// When to ask for a backup again while one is under way, or while there can be none.
pub const BACKUP_RETRY_AFTER: Duration = Duration::from_secs(10);

/// The longest that the devices of a wave of a change may take to answer: a device that has been silent for a month is not waited for.
pub const CHANGE_SETTLE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Longest condition of a change: a question has 8,192, and something stands before the condition.
pub const CHANGE_WHERE_CHARACTERS_MAX: usize = 8000;
/// Most waves of a change: a tenth of the fleet each, and some single stores before.
pub const CHANGE_WAVES_MAX: usize = 16;
/// Most sites that a wave names. More go by percent.
pub const CHANGE_WAVE_SITES_MAX: usize = 1000;
/// Longest line of a change's list, in bytes: more than its patch may have.
pub const CHANGE_LINE_BYTES_MAX: usize = 64 * 1024;
/// Lines of a list that are looked up and committed together.
pub const CHANGE_LINES_AT_ONCE: usize = 512;
/// List files that a node holds in memory at a time. The largest takes about 600 MB while it is read.
pub const LIST_FILES_MAX: usize = 2;
/// Longest upload of a list file: the largest one over a line of 2 Mbit/s.
pub const LIST_FILE_TIMEOUT: Duration = Duration::from_secs(600);
/// Longest `maxExecutionTimeInSeconds` of one of Azure's jobs. A longer one counts as this: programs give huge numbers for "no limit".
pub const JOB_EXECUTION_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Faults of a list that are named. All are counted.
pub const CHANGE_FAULTS_SHOWN_MAX: usize = 100;

/// Characters of a site's or a gateway's title: more than fit into a line of the console.
pub const TITLE_CHARS_MAX: usize = 100;
/// Sites that a search for a gateway's title gives, of each cell: more than the console's search field lists.
pub const SITES_FOUND_MAX: usize = 20;

/// How long a partial list of sites waits for a cell, so that the console and `doctor` answer within 5 s of a cell's failure.
pub const PARTIAL_LIST_WAIT: Duration = Duration::from_secs(3);

/// A time without readings is a gap in a report only if it is longer, unless the request says otherwise. Many sensors report every 15 minutes.
pub const REPORT_GAP_MS_DEFAULT: u64 = 30 * 60_000;

/// Definitions in one test of a configuration: more than a cluster can have.
pub const CONFIG_DEFINITIONS_MAX: usize = 512;

/// The readings that an alarm's page shows, and that its link may read.
pub(crate) const ALARM_READINGS_MS: u64 = 6 * 3_600_000;
