//! Every bound of the gateway, with its reason.

use std::time::Duration;

/// Bytes at the beginning of an outbox's file that are on the disk from its first start on, so that a start on a full disk has the dozen
/// pages that its boot takes. redb begins with more, but in holes.
pub const OUTBOX_KEPT_BYTES: u64 = 1024 * 1024;
/// Bytes that opening a file may write before it is known to be an outbox: repairing a file after a crash takes some pages.
pub const HELD_BACK_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Devices that one gateway keeps in mind. What the node accepts through one session.
pub const TWINS_MAX: usize = twin_transports::limits::SESSION_TWINS_MAX;
/// Cap of the outbox unless the options say otherwise: a store's night without a link, on a box with 512 MB of flash to spare.
pub const OUTBOX_BYTES_MAX_DEFAULT: u64 = 64 * 1024 * 1024;
/// Smallest cap: room for a few documents of full size.
pub const OUTBOX_BYTES_MIN: u64 = 256 * 1024;
/// Bytes charged per message on top of its encoded size, for its index entry and its row's share of the B-tree. It makes the cap bound
/// memory, too.
pub const MESSAGE_OVERHEAD_BYTES: u64 = 64;
/// Past this share of the cap (in percent), unsent reports of a twin are coalesced.
pub const COALESCE_FROM_PERCENT: u64 = 80;
/// Most neighbours that one report is coalesced with: bounds the work of one call.
pub const COALESCE_NEIGHBOURS_MAX: usize = 64;
/// Messages that share a row, at most: what one `report_many` of a batch's size needs.
pub const CHUNK_MESSAGES_MAX: usize = 256;
/// Bytes of a row of several messages, at most; a larger message has one of its own.
pub const CHUNK_BYTES_MAX: usize = 128 * 1024;
/// A row that is so many rows older than the newest lingers: what is done of it is noted with each commit.
pub const LINGER_CHUNKS: u64 = 32;
/// Settled messages still in the file may take one part in this many of the cap before rows are rewritten without them.
pub const GARBAGE_PART: u64 = 8;
/// Rows rewritten at a time to get rid of what is done in them: bounds the work of one call.
pub const REWRITES_MAX: usize = 8;
/// Paths that have numbers. Beyond, a body carries its further paths itself and is translated when it is sent.
pub const DICTIONARY_PATHS_MAX: usize = 2048;
/// Most bytes of the dictionary's paths: all of them fit a batch together with its messages.
pub const DICTIONARY_BYTES_MAX: usize = 128 * 1024;
/// Rows kept in memory so that sending need not read the disk; beyond, the oldest are read when their turn comes.
pub const WINDOW_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Appends that may wait for one commit. Past it, callers wait their turn: the writer takes megabytes a second from flash.
pub const UNCOMMITTED_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Longest that a row waits for the node's ack before it is written, unless the options say otherwise. Only acks of a node nearby
/// that has much to do take so long: callers that report to it wait for it, and not for flash that would be written for nothing.
pub const PATIENCE_MAX_DEFAULT: Duration = Duration::from_millis(250);
/// Shortest, where there is patience at all: a node nearby that answers within a millisecond may stand still for 20 now and then, as a
/// virtual machine does whose host gives it no more of its cores. Writing then only takes from both.
pub const PATIENCE_MIN: Duration = Duration::from_millis(25);
/// A node is nearby if the round trip, or an ack, takes no longer: about half of what a commit takes on flash.
pub const NEAR_ACK_MAX: Duration = Duration::from_millis(10);
/// The amount by which one slow ack may raise the usual ack time, on top of doubling it.
pub const ACK_TIME_STEP: Duration = Duration::from_millis(1);
/// File size from which commits keep account of the file's pages, so that it is open at once after a kill: see
/// `outbox/writer.rs`. Below, reopening takes about a millisecond for each megabyte.
pub const QUICK_REPAIR_FROM_BYTES: u64 = 16 * 1024 * 1024;
/// Cache of the outbox file. Appends touch few pages.
pub const OUTBOX_CACHE_BYTES: usize = 8 * 1024 * 1024;
/// Removals of acked messages, and notes of them, wait this long for an append to ride along with: a commit of their own costs as
/// much as one of many messages, and a crash before only sends them again.
pub const IDLE_FLUSH_AFTER: Duration = Duration::from_millis(500);

/// Interval between retries of a write that found the disk full.
pub const DISK_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Time before which a report that was refused for want of room need not be tried again: people make room.
pub const DISK_FULL_RETRY_AFTER: Duration = Duration::from_secs(1);
/// The disk's block size: bytes written are counted in whole blocks.
pub const DISK_BLOCK_BYTES: u64 = 4096;
/// Unwritten rows in memory while nothing can be written, or should: what is acked meanwhile never needs to be.
pub const UNWRITTEN_BYTES_MAX: u64 = 1024 * 1024;

/// Messages of a device that are looked at to see whether one of them waits for the disk; where more are unsent, one may.
pub const HELD_LOOK_MAX: usize = 64;
/// Smallest budget of bytes written to flash a day: what some dozen restarts and some hundred commits take.
pub const FLASH_BYTES_PER_DAY_MIN: u64 = 16 * 1024 * 1024;
/// Flash is scarce once less than this part of the day's budget is left.
pub const FLASH_SCARCE_PART: i64 = 2;
/// Events keep one part in this many of the day's flash budget: state that would need a write is refused below it.
pub const FLASH_RESERVE_PART: i64 = 8;
/// The remaining flash budget is saved to the file whenever one part in this many has been used; each save costs a page.
pub const FLASH_STEP_PART: i64 = 64;
/// Longest patience with acks where flash is scarce: a caller waits so long for a node that is busy or far, instead of a write.
pub const FLASH_PATIENCE_MAX: Duration = Duration::from_secs(10);
/// Longest time that a commit waits for more to go with it, where flash is scarce and there is no link.
pub const FLASH_GATHER_MAX: Duration = Duration::from_secs(1);
/// How much longer removals wait there for a commit to ride along with: a crash before only sends again.
pub const FLASH_IDLE_FLUSH_MAX: Duration = Duration::from_secs(60);
/// Time before which a report that was refused for want of budget need not be tried again.
pub const FLASH_RETRY_AFTER_MIN: Duration = Duration::from_secs(1);

/// Dead letters kept, the oldest go first (and are counted).
pub const DEAD_LETTERS_MAX: usize = 4096;
/// Total bytes of dead letters that are kept.
pub const DEAD_LETTERS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Dead letters listed at once: some hundred KB.
pub const DEAD_LETTERS_PAGE_MAX: usize = 256;
/// Refusals that receipts can still ask for, per twin; of older ones a receipt says that it was forgotten.
pub const REFUSALS_REMEMBERED_MAX: usize = 64;
/// Longest name of a source of positions.
pub const SOURCE_BYTES_MAX: usize = 256;
/// Sources whose positions are kept: one per replayed file.
pub const SOURCES_MAX: usize = 65_536;

/// Most bytes of messages in one batch: what is left of a frame after ids, paths and headers.
pub const BATCH_BYTES_MAX: u64 = 512 * 1024;
/// Bytes that a session which goes through another gateway may have under way, alarms aside, however slow the way is: what a link by TCP leaves
/// unsent.
pub const CARRIED_BYTES_MIN: u64 = 32 * 1024;
/// Most bytes that a relayed session may have under way, however quick the way is: 100 Mbit/s for a third of a second.
pub const CARRIED_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Data in flight on a relayed session may delay an alarm by about this long.
pub const CARRIED_WAIT_MAX: Duration = Duration::from_millis(100);
/// With this many batches under way, a further one is sent only if it is worth while. Where acks take no longer than
/// [`GATHER_MAX`], with one.
pub const EAGER_BATCHES: usize = 2;
/// On a long line, one small batch may be under way for each such part of the quickest ack, so that reports do not wait for earlier acks.
pub(crate) const EAGER_BATCH_SPACING: Duration = Duration::from_millis(10);
/// Most small batches under way on a long line. The other places are kept for batches that are worth while.
pub(crate) const EAGER_BATCHES_MAX: usize = twin_transports::limits::BATCHES_IN_FLIGHT_MAX - 2;
/// Reports made while a batch has been in flight for no longer than this are gathered into the next batch.
pub const GATHER_MAX: Duration = Duration::from_millis(5);
/// Worth while: this many messages.
pub const WORTHWHILE_MESSAGES: usize = 64;
/// Attach requests under way at once: 4,096 devices.
pub const ATTACHES_IN_FLIGHT_MAX: usize = 16;

/// Shortest delay before connecting again: a restarted node is back in about this time.
pub const RECONNECT_BASE: Duration = Duration::from_millis(50);
/// Longest delay before connecting again while a node has only just gone; afterwards a quarter of its absence.
pub const RECONNECT_CAP_MIN: Duration = Duration::from_millis(500);
/// Longest delay before connecting again. With the attempts' own time, 5,000 gateways then ask a node that is away some 130 to
/// 200 times a second.
pub const RECONNECT_MAX: Duration = Duration::from_secs(30);
/// Nodes that one gateway keeps: several times what a cluster has.
pub const NODES_MAX: usize = 16;
/// Longest address of a node: a host name has at most 253 bytes, and a port 5.
pub const NODE_ADDRESS_BYTES_MAX: usize = 260;
/// Largest file of the nodes that the cluster named: so many with the longest names, and a CA.
pub const NODES_FILE_BYTES_MAX: u64 = 32 * 1024;
/// Addresses that are asked in one search: two for each node.
pub const ADDRESSES_MAX: usize = 2 * NODES_MAX;
/// The next address is asked so long after the one before, unless that has answered. Some round trips; nobody waits for a silent one.
pub const NEXT_NODE_AFTER: Duration = Duration::from_millis(300);
/// TCP is tried alongside QUIC once a node has not answered by QUIC for this long, over all attempts.
pub const QUIC_SILENCE_MAX: Duration = Duration::from_secs(2);
/// Time by which QUIC is asked earlier than TCP in each attempt: some round trips.
pub const QUIC_HEAD_START: Duration = Duration::from_millis(300);
/// A session that goes by TCP tries QUIC again after this time, and then after twice as long each time.
pub const QUIC_AGAIN_MIN: Duration = Duration::from_secs(10);
/// Longest pause before a session that goes by TCP tries QUIC again.
pub const QUIC_AGAIN_MAX: Duration = Duration::from_secs(10 * 60);
/// How long a session whose stream has ended waits for the reason, which may come just after.
pub const REASON_PAUSE: Duration = Duration::from_millis(100);
/// How long a node may take at least from the hello to the welcome before another one is tried that is there as well.
pub const WELCOME_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The welcome may take this many times what the connection took, if that is longer than `WELCOME_TIMEOUT_MIN`: it is
/// twice the round trips, and a commit.
pub const WELCOME_CONNECTS: u32 = 4;
/// Shortest pause before standbys are asked again whether one of them has become active.
pub const STANDBY_PAUSE_MIN: Duration = Duration::from_millis(250);
/// Longest, unless there has been no active node for long: [`RECONNECT_CAP_MIN`] then says more.
pub const STANDBY_PAUSE_MAX: Duration = Duration::from_millis(1_250);
/// For this long after a node has said that another one takes over, standbys are asked again after [`RECONNECT_BASE`], and ever longer
/// pauses.
pub const HANDED_OVER_MAX: Duration = Duration::from_secs(1);
/// How long the first attempt may take, welcome included; later ones have twice as long as the one before, up to
/// [`CONNECT_TIMEOUT`]. Some round trips of a mobile network.
pub const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Delay, at least, before asking a node again that has more connections at its door than it takes.
pub const TURNED_AWAY_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which a gateway that awaits an answer checks for incoming traffic and sends a heartbeat to provoke a reply.
pub const SILENCE_TICK: Duration = Duration::from_millis(200);
/// A node that takes long to answer is asked at most this seldom whether it is there.
pub const ASK_EVERY_MAX: Duration = Duration::from_millis(800);
/// After this long without a packet from the node, although one is due, a new connection is tried beside the old one. A half is
/// added by chance. Many times the round trip of any network that gateways are on; a slower one is measured, see
/// [`SILENCE_ROUND_TRIPS`].
pub const SILENCE_MAX: Duration = Duration::from_millis(500);
/// Round trips of silence that are usual, whatever [`SILENCE_MAX`] says.
pub const SILENCE_ROUND_TRIPS: u32 = 6;
/// Number of times that the silence timeout doubles when the node turns out to be alive: up to 8 s.
pub const SILENCE_FALSE_ALARMS_MAX: u32 = 4;
/// Delay after a refusal that only a person can mend (bad credential, revoked), at least.
pub const RECONNECT_REFUSED_MIN: Duration = Duration::from_secs(15);
/// Longest time that a gateway stays away after another session has taken its place: two boxes with the same credentials then displace each
/// other six times an hour.
pub const DISPLACED_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);
/// A gateway that was left in peace for so many of the last pauses begins anew with the first one.
pub const DISPLACED_SETTLED_PAUSES: u32 = 4;
/// Interval at which a gateway waiting to reconnect checks whether its credentials were renewed, by reading three small files.
pub const CREDENTIALS_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between attempts to attach an unregistered device, which may be registered at any time.
pub const UNREGISTERED_RETRY: Duration = Duration::from_secs(5);
/// Delay before attaching again when the node forgot the attachment twice.
pub const REATTACH_AFTER: Duration = Duration::from_millis(200);
/// A device whose last message is older than this when an outage ends is not taken over until it is heard again: another gateway may have
/// newer reports. Longer than a failover, so that a device which roams during one is not held up.
pub const OUTAGE_HEARING_AGE_MAX: Duration = Duration::from_secs(10);
/// First pause before a device is asked for again that another gateway serves, or took: twice as long each time.
pub const CONTEST_PAUSE_MIN: Duration = Duration::from_secs(2);
/// Longest pause after a loss: two gateways that both hear a device pass it on six times an hour.
pub const CONTEST_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);
/// Longest pause between questions for a device of a gateway that may go away: devices that only listen wait no longer than this beyond the
/// minute after which they may be taken over. A gateway that waits for a thousand devices asks for 17 a second.
pub const ASK_PAUSE_MAX: Duration = Duration::from_secs(60);
/// A device that was kept for so many of the last pauses is not contested any more: the next loss begins with the first pause.
pub const CONTEST_SETTLED_PAUSES: u32 = 4;
/// A device that waits for the node for longer than this is named in the status and the log.
pub const WAIT_TOLD_AFTER: Duration = Duration::from_secs(5);
/// Most waiting devices that a status names.
pub const WAITS_NAMED_MAX: usize = 16;
/// Longest delay that a refusal's retry time is believed.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// How long a reading waits for its answer, whatever happens to the session meanwhile.
pub const GET_TIMEOUT: Duration = Duration::from_secs(10);
/// Twins that are being read at once: four times what the node answers at once, and some megabytes of usual views.
pub const READINGS_MAX: usize = 8192;
/// Twins of one call that are read at once; those beyond follow. All that the node answers at once to one gateway.
pub const READ_CALL_MAX: usize = twin_transports::limits::READ_TWINS_MAX * twin_transports::limits::READS_IN_FLIGHT_MAX;
/// Method handlers that run at once; beyond, a call is answered with status 503.
pub const METHODS_RUNNING_MAX: usize = 256;
/// Merged operations that wait for the application, per twin; beyond, it gets a snapshot.
pub const DESIRED_OPS_MAX: usize = twin_core::limits::OPS_MAX;
/// Answers to method calls that wait to be sent.
pub const CALL_RESULTS_MAX: usize = 1024;
/// A session that lived this long ends the growth of the pauses between connections.
pub const SESSION_GOOD_AFTER: Duration = Duration::from_secs(10);
/// How long the most patient attempt to connect may take, handshake included. A little more than the node grants.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);
/// How long saying goodbye may take.
pub const FAREWELL_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval at which a gateway asks the holder of its store's uplink for its status.
pub const HOLDER_ASK_EVERY: Duration = Duration::from_millis(300);
/// A neighbour that has not answered within this time does not: many round trips of a LAN.
pub const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that neighbours have to answer a count of those that reach a gateway: short, since the node waits for it.
pub const REACH_TIMEOUT: Duration = Duration::from_millis(150);
/// A neighbour that asked within this time reaches the gateway: those that go through it ask ten times as often.
pub const ASKED_LATELY: Duration = Duration::from_secs(3);
/// Interval between attempts to listen on a LAN address that the machine does not have yet; each costs one system call.
pub const LISTEN_AGAIN: Duration = Duration::from_secs(1);
/// A neighbour's connection on which nothing is asked for this long is closed.
pub const NEIGHBOUR_SILENCE_MAX: Duration = Duration::from_secs(10);
/// Connections of neighbours: each has one to ask the holder, and one to go through it.
pub const LAN_CONNECTIONS_MAX: usize = 256;
/// How long TLS with the node may take through another gateway.
pub const CARRIED_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a gateway checks whether a holder that lost its link has one again.
pub const HOLDER_BACK_LOOK: Duration = Duration::from_millis(50);
/// How long a gateway that goes through another from now on waits for those that went through it to leave.
pub const PASSENGERS_LEAVE_WITHIN: Duration = Duration::from_secs(5);
/// A gateway that has found no node for this long asks its neighbours: a node that fails over needs less, and they find it as soon.
pub const NEIGHBOURS_ASKED_AFTER: Duration = Duration::from_secs(3);
/// Neighbours asked in each round. A gateway that knows of a possible relay starts asking after the time that its own link usually takes.
pub const NEIGHBOURS_ASKED_MAX: usize = 8;
/// Neighbours that are tried at once.
pub const NEIGHBOURS_AT_ONCE: usize = 4;
/// Pause between rounds; twice as long each time that all were asked.
pub const NEIGHBOURS_AGAIN_MIN: Duration = Duration::from_millis(100);
/// Longest pause between rounds. A neighbour that was away and has a link again is asked at once.
pub const NEIGHBOURS_AGAIN_MAX: Duration = Duration::from_secs(5);
/// How long a gateway has to pass a neighbour on to the one that it goes through itself: less than [`NEIGHBOUR_TIMEOUT`], which is the asker's.
pub const PASSED_ON_WITHIN: Duration = Duration::from_millis(700);
/// Pause after the neighbours were written down; twice as long each time.
pub const NEIGHBOURS_KEPT_AGAIN_MIN: Duration = Duration::from_secs(1);
/// Longest pause after the neighbours were written down: a hundred small files a day where the uplink changes hands all
/// the time.
pub const NEIGHBOURS_KEPT_AGAIN_MAX: Duration = Duration::from_secs(10 * 60);
/// Pause after another way was tried in vain; twice as long after each further time.
pub const OTHER_WAY_AGAIN_MIN: Duration = Duration::from_millis(500);
/// Longest pause after another way was tried in vain.
pub const OTHER_WAY_AGAIN_MAX: Duration = Duration::from_secs(60);
/// How long a gateway that stops waits for those who go through it to take another way: some handshakes and commits, and a node that fails over
/// meanwhile.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest interval between checks of whether the session should take another route.
pub const OTHER_WAY_LOOK: Duration = Duration::from_secs(5);
/// Largest file of the neighbours: so many with the longest names.
pub const NEIGHBOURS_FILE_BYTES_MAX: u64 = 64 * 1024;
/// Shortest and longest heartbeat interval that a node may ask for.
pub const HEARTBEAT_INTERVALS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(60);

/// Time by which relayed gateways send their heartbeats ahead of the uplink's holder: longer than they take in a LAN, so that all share a
/// packet.
pub const HEARTBEATS_LEAD: Duration = Duration::from_millis(18);
/// From so much before it on they wait for it: two clocks may not agree to the millisecond.
pub const HEARTBEATS_GATHER: Duration = Duration::from_millis(20);
/// Largest data that is held back for the holder's heartbeat: a heartbeat takes up to 130 bytes with TLS, and more with a report behind it.
pub const WAITING_BYTES_MAX: usize = 160;
/// Bytes that are read at once of a neighbour that goes through this gateway.
pub const CARRIED_READ_BYTES: usize = 8 * 1024;

/// How long a stopping gateway leaves its last heartbeat before it closes the connection: some scheduling and one datagram.
pub const GOODBYE_PAUSE: Duration = Duration::from_millis(5);

/// Notes of when messages were appended are this far apart at least: the age of a backlog is right by as much.
pub const AGE_NOTE_EVERY: Duration = Duration::from_secs(1);
/// Most notes of when messages were appended: 48 KiB, which dates the reports of a three-day outage to about five minutes.
pub const AGE_NOTES_MAX: usize = 2048;
/// Age from which a report is sent with its age. Above [`AGE_NOTE_EVERY`], so that a fresh report costs no extra byte.
pub const AGE_SENT_MIN: Duration = Duration::from_secs(2);

/// Round trips that are timed to each node of a survey. The shortest counts: the others waited in some queue.
pub const PROBES: usize = 3;
/// Longest wait for a probe: twice the round trip by a geostationary satellite.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
