//! The gateway's limits and timeouts.

use std::time::Duration;

pub use twin_transports::limits::NODE_ADDRESS_BYTES_MAX;

/// Bytes preallocated at the beginning of the outbox file, so that the gateway has the dozen pages that it needs to
/// start even on a full disk.
pub const OUTBOX_KEPT_BYTES: u64 = 1024 * 1024;
/// Maximum bytes of writes buffered in memory while a file is being opened and is not yet verified to be an outbox.
/// redb's repair after a crash writes only a few pages.
pub const HELD_BACK_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum number of devices per gateway, which is the node's limit per session.
pub const TWINS_MAX: usize = twin_transports::limits::SESSION_TWINS_MAX;
/// Default outbox size limit: enough for a store to be offline overnight, on a machine with 512 MB of spare flash.
pub const OUTBOX_BYTES_MAX_DEFAULT: u64 = 64 * 1024 * 1024;
/// Minimum outbox size limit: enough for a few documents of maximum size.
pub const OUTBOX_BYTES_MIN: u64 = 256 * 1024;
/// Bytes charged per message on top of its encoded size, for its index entry and its share of the B-tree. With this
/// overhead, the outbox size limit also bounds memory use.
pub const MESSAGE_OVERHEAD_BYTES: u64 = 64;
/// Outbox usage, in percent, above which a twin's unsent reports are merged.
pub const COALESCE_FROM_PERCENT: u64 = 80;
/// Outbox usage, in percent, above which the reports of monitored devices are merged too. Lower than 93.75 %, the usage
/// at which reports are refused.
pub const COALESCE_MONITORED_FROM_PERCENT: u64 = 90;
/// Scarcity of the flash budget, from 0 to 1, above which an offline gateway merges monitored devices' reports too.
pub const COALESCE_MONITORED_FROM_SCARCITY: f64 = 0.5;
/// Maximum number of adjacent reports that one report is merged with, which bounds the work per call.
pub const COALESCE_NEIGHBOURS_MAX: usize = 64;
/// Maximum number of messages per outbox row: enough for a `report_all` of one full batch.
pub const CHUNK_MESSAGES_MAX: usize = 256;
/// Maximum size of a row with several messages. A larger message gets its own row.
pub const CHUNK_BYTES_MAX: usize = 128 * 1024;
/// Number of newer rows after which a row counts as long-lived. The outcomes of its settled (acked, merged or
/// dead-lettered) messages are then written with the next commit, instead of when the writer is idle.
pub const LINGER_CHUNKS: u64 = 32;
/// Compaction threshold, as a divisor of the outbox size limit: rows are compacted once the settled messages still
/// stored in them exceed 1/N of the limit.
pub const GARBAGE_PART: u64 = 8;
/// Maximum number of rows compacted at a time, which bounds the work per call.
pub const REWRITES_MAX: usize = 8;
/// Maximum number of paths in the dictionary. Further paths are stored inline in messages, and translated when sent.
pub const DICTIONARY_PATHS_MAX: usize = 2048;
/// Maximum total size of the dictionary's paths, so that all of them fit in one batch along with its messages.
pub const DICTIONARY_BYTES_MAX: usize = 128 * 1024;
/// Bytes of rows cached in memory for sending. Beyond this, the oldest rows are read from disk when they are sent.
pub const WINDOW_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Maximum bytes waiting for one commit. Beyond this, callers wait, since flash writes only megabytes per second.
pub const UNCOMMITTED_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Default for `Options::patience_max`: the maximum time that a row's write is delayed, so that an acknowledgement can
/// make the flash write unnecessary. The delay reaches this maximum only with a nearby but busy node.
pub const PATIENCE_MAX_DEFAULT: Duration = Duration::from_millis(250);
/// Minimum time that a row's write is delayed to wait for an acknowledgement, if it is delayed at all. A node that
/// usually responds within 1 ms may stall for 20 ms, for example on a throttled virtual machine, and writing during the
/// stall only slows both sides.
pub const PATIENCE_MIN: Duration = Duration::from_millis(25);
/// Maximum round-trip or acknowledgement time at which a node counts as nearby: about half the duration of a commit on
/// flash.
pub const NEAR_ACK_MAX: Duration = Duration::from_millis(10);
/// Margin for capping samples in the moving average of ack times: a slow ack counts as at most twice the average plus
/// this margin.
pub const ACK_TIME_STEP: Duration = Duration::from_millis(1);
/// File size from which commits save the page allocation state, so that the file opens immediately after a crash; see
/// `outbox/writer.rs`. Smaller files take about 1 ms per megabyte to reopen.
pub const QUICK_REPAIR_FROM_BYTES: u64 = 16 * 1024 * 1024;
/// Size of the outbox file's page cache. Appends touch few pages.
pub const OUTBOX_CACHE_BYTES: usize = 8 * 1024 * 1024;
/// How long the removal of acknowledged messages is deferred, so that it can share a commit with an append. A commit
/// just for removals costs as much as a commit of many messages, and a removal lost in a crash only causes a resend.
pub const IDLE_FLUSH_AFTER: Duration = Duration::from_millis(500);

/// Interval between retries of a write that found the disk full.
pub const DISK_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Retry delay for a report that was refused because the disk is full. Freeing space usually takes an operator.
pub const DISK_FULL_RETRY_AFTER: Duration = Duration::from_secs(1);
/// The disk's block size: bytes written are counted in whole blocks.
pub const DISK_BLOCK_BYTES: u64 = 4096;
/// Maximum bytes of rows held in memory while writes are impossible or deferred. Rows acknowledged meanwhile are never
/// written.
pub const UNWRITTEN_BYTES_MAX: u64 = 1024 * 1024;

/// Maximum number of a device's queued messages that the admission check scans, looking for a message that is held for
/// a disk write. If the device has more unsent messages than this, the check assumes that a write is needed.
pub const HELD_LOOK_MAX: usize = 64;
/// Minimum daily flash budget: enough for a few dozen restarts and a few hundred commits.
pub const FLASH_BYTES_PER_DAY_MIN: u64 = 16 * 1024 * 1024;
/// The flash budget counts as low once less than 1/N of it is left.
pub const FLASH_SCARCE_PART: i64 = 2;
/// The last 1/N of the daily flash budget is reserved for events and alarms. Once only this reserve is left, reports
/// that need a write are refused.
pub const FLASH_RESERVE_PART: i64 = 8;
/// The remaining flash budget is saved each time another 1/N of the daily budget has been used. Each save writes one
/// page.
pub const FLASH_STEP_PART: i64 = 64;
/// Maximum time that a caller waits for a busy or distant node's acknowledgement, to avoid a write while the flash
/// budget is low.
pub const FLASH_PATIENCE_MAX: Duration = Duration::from_secs(10);
/// Maximum time that a commit waits for more messages while the flash budget is low and the gateway is offline.
pub const FLASH_GATHER_MAX: Duration = Duration::from_secs(1);
/// Maximum extra time that removals wait to share a commit while the flash budget is low. A removal lost in a crash
/// only causes a resend.
pub const FLASH_IDLE_FLUSH_MAX: Duration = Duration::from_secs(60);
/// Minimum retry delay for a report that was refused because the flash budget is exhausted.
pub const FLASH_RETRY_AFTER_MIN: Duration = Duration::from_secs(1);

/// Maximum number of stored dead letters. Beyond this, the oldest are dropped and counted.
pub const DEAD_LETTERS_MAX: usize = 4096;
/// Maximum total size of stored dead letters.
pub const DEAD_LETTERS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of dead letters per page, which keeps a page to a few hundred KB.
pub const DEAD_LETTERS_PAGE_MAX: usize = 256;
/// Number of refusals remembered per twin for receipts. Older receipts return `NotAcked::Forgotten`.
pub const REFUSALS_REMEMBERED_MAX: usize = 64;
/// Maximum length of a source name, in bytes.
pub const SOURCE_BYTES_MAX: usize = 256;
/// Maximum number of sources with a stored position. Each replayed file is one source.
pub const SOURCES_MAX: usize = 65_536;

/// Maximum bytes of messages per batch: the space left in a frame after ids, paths and headers.
pub const BATCH_BYTES_MAX: u64 = 512 * 1024;
/// Minimum send window of a relayed session, excluding alarms. Equal to the amount of unsent data that a TCP connection
/// buffers.
pub const CARRIED_BYTES_MIN: u64 = 32 * 1024;
/// Maximum send window of a relayed session: a third of a second at 100 Mbit/s.
pub const CARRIED_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Approximate maximum time by which data in flight on a relayed session may delay an alarm.
pub const CARRIED_WAIT_MAX: Duration = Duration::from_millis(100);
/// Default number of batches that may be in flight regardless of their size. Each further batch needs at least
/// [`WORTHWHILE_MESSAGES`] messages. The actual number is 1 if the quickest ack took no longer than [`GATHER_MAX`], and
/// above this default on a high-latency link.
pub const EAGER_BATCHES: usize = 2;
/// On a high-latency link, the shortest ack time divided by this interval gives the number of small batches allowed in
/// flight, so that reports do not wait for earlier acks.
pub(crate) const EAGER_BATCH_SPACING: Duration = Duration::from_millis(10);
/// Maximum number of small batches in flight on a high-latency link. The remaining slots are reserved for batches of at
/// least [`WORTHWHILE_MESSAGES`].
pub(crate) const EAGER_BATCHES_MAX: usize = twin_transports::limits::BATCHES_IN_FLIGHT_MAX - 2;
/// Low-latency threshold: if the quickest ack took at most this long, new reports wait for the ack of the batch in
/// flight, and share the next batch.
pub const GATHER_MAX: Duration = Duration::from_millis(5);
/// Number of messages that justifies sending another batch; see [`EAGER_BATCHES`].
pub const WORTHWHILE_MESSAGES: usize = 64;
/// Maximum number of attach requests in flight. Together they can attach 4,096 devices.
pub const ATTACHES_IN_FLIGHT_MAX: usize = 16;

/// Base reconnect delay: about the time that a node takes to restart.
pub const RECONNECT_BASE: Duration = Duration::from_millis(50);
/// Upper bound on the reconnect delay just after the connection to the node is lost. The bound later grows to a quarter
/// of the time offline.
pub const RECONNECT_CAP_MIN: Duration = Duration::from_millis(500);
/// Maximum delay of the reconnect backoff. At this delay, counting the duration of each attempt, 5,000 gateways make
/// about 130 to 200 attempts per second on an offline node.
pub const RECONNECT_MAX: Duration = Duration::from_secs(30);
/// Maximum number of nodes that a gateway remembers: several times the size of a typical cluster.
pub const NODES_MAX: usize = 16;
/// Maximum size of `nodes.json`: enough for the maximum number of nodes with the longest names, and a CA.
pub const NODES_FILE_BYTES_MAX: u64 = 32 * 1024;
/// Maximum number of addresses tried in one search for the active node: two per node.
pub const ADDRESSES_MAX: usize = 2 * NODES_MAX;
/// How long the gateway waits for a node address to respond before it tries the next address in parallel: a few round
/// trips.
pub const NEXT_NODE_AFTER: Duration = Duration::from_millis(300);
/// TCP is tried alongside QUIC once a node has not responded over QUIC for this long, across all attempts.
pub const QUIC_SILENCE_MAX: Duration = Duration::from_secs(2);
/// Head start of QUIC over TCP in each attempt: a few round trips.
pub const QUIC_HEAD_START: Duration = Duration::from_millis(300);
/// Initial delay before a TCP session retries QUIC. The delay doubles each time.
pub const QUIC_AGAIN_MIN: Duration = Duration::from_secs(10);
/// Maximum delay before a TCP session retries QUIC.
pub const QUIC_AGAIN_MAX: Duration = Duration::from_mins(10);
/// How long a session whose stream has ended waits for the close reason, which may arrive just afterwards.
pub const REASON_PAUSE: Duration = Duration::from_millis(100);
/// Minimum time that the gateway waits for a node's `Welcome` after sending `Hello`, before it tries another responding
/// node.
pub const WELCOME_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The timeout for `Welcome` as a multiple of the time that connecting took, if that exceeds `WELCOME_TIMEOUT_MIN`. The
/// session handshake takes twice as many round trips as connecting, plus a commit.
pub const WELCOME_CONNECTS: u32 = 4;
/// Minimum delay before checking again whether a standby has become active.
pub const STANDBY_PAUSE_MIN: Duration = Duration::from_millis(250);
/// Maximum delay before checking again whether a standby has become active. After a long time without an active node,
/// the reconnect backoff applies instead; see [`RECONNECT_CAP_MIN`].
pub const STANDBY_PAUSE_MAX: Duration = Duration::from_millis(1_250);
/// For this long after a node announces a leadership transfer, standbys are retried with a backoff that starts at
/// [`RECONNECT_BASE`].
pub const HANDED_OVER_MAX: Duration = Duration::from_secs(1);
/// Timeout of the first connection attempt, including `Welcome`: a few round trips on a mobile network. It doubles with
/// each attempt, up to [`CONNECT_TIMEOUT`].
pub const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Minimum timeout of a connection attempt, as a multiple of the period over which the node asks gateways to spread
/// their reconnects. The factor is large because a CPU-starved node needs far longer than that period, and handshakes
/// abandoned by a short timeout would keep it overloaded. A fixed long timeout would instead delay reconnecting to a
/// small cluster after a restart.
pub(crate) const ATTEMPT_SPREADS: u32 = 16;
/// How long a new session expects its node to be busy with other gateways' reconnects, as a multiple of the
/// reconnect-spreading period (see `ATTEMPT_SPREADS`). A node with two cores needs about that long for 10,000 gateways.
pub(crate) const CROWD_SPREADS: u32 = 8;
/// After a node has answered `busy`, the number of searches for the active node that try only that node. The following
/// search tries all nodes again.
pub(crate) const BUSY_NODE_TRIES: u32 = 3;
/// Minimum delay before retrying a node that has too many pending connections.
pub const TURNED_AWAY_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which a gateway that awaits a response checks for incoming traffic, and sends a heartbeat to trigger a
/// reply.
pub const SILENCE_TICK: Duration = Duration::from_millis(200);
/// Maximum interval between liveness probes to a node that is slow to respond.
pub const ASK_EVERY_MAX: Duration = Duration::from_millis(800);
/// Silence timeout: how long the gateway waits for an expected packet from the node before it tries a second
/// connection. Up to 50 % jitter is added. This is many times the usual round-trip time; for slower networks, see
/// [`SILENCE_ROUND_TRIPS`].
pub const SILENCE_MAX: Duration = Duration::from_millis(500);
/// The silence timeout in round trips, if that exceeds [`SILENCE_MAX`].
pub const SILENCE_ROUND_TRIPS: u32 = 6;
/// Maximum number of times that the silence timeout doubles. It doubles each time a silent node turns out to be alive,
/// and so reaches at most 8 s.
pub const SILENCE_FALSE_ALARMS_MAX: u32 = 4;
/// Minimum reconnect delay after a refusal that only an operator can fix, such as wrong or revoked credentials.
pub const RECONNECT_REFUSED_MIN: Duration = Duration::from_secs(15);
/// Maximum reconnect delay after another session replaced this gateway's session. At this delay, two gateways with the
/// same credentials displace each other six times an hour.
pub const DISPLACED_PAUSE_MAX: Duration = Duration::from_mins(10);
/// The reconnect backoff for displaced sessions resets once a session has lasted this many times the last delay.
pub const DISPLACED_SETTLED_PAUSES: u32 = 4;
/// Interval at which a gateway waiting to reconnect checks whether its credentials were renewed, by reading three small
/// files.
pub const CREDENTIALS_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between attempts to attach an unregistered device, which may be registered at any time.
pub const UNREGISTERED_RETRY: Duration = Duration::from_secs(5);
/// Devices that the node has refused share 1/N of the outbox size limit: by default 4 MiB, or thousands of reports.
pub(crate) const REFUSED_PART: u64 = 16;
/// Maximum number of refused devices that the gateway remembers. Devices that the application has attached are
/// remembered even beyond this limit. Each device costs a kilobyte of memory, and an attach every
/// [`UNREGISTERED_RETRY`].
pub(crate) const REFUSED_DEVICES_MAX: usize = 1024;
/// Backlog size, in bytes, above which a device that the node has never accepted may not use the last
/// 1/[`REFUSED_PART`] of the outbox. Enough for a few reports.
pub(crate) const UNCONFIRMED_BYTES_MAX: u64 = 4096;
/// Maximum number of placeholders for lost events sent per round trip: a full batch.
pub(crate) const LOST_EVENTS_AT_ONCE: u64 = 256;
/// A newly opened gateway that has failed to connect for this long assumes that it started during an outage. Longer
/// than the fallback to TCP.
pub(crate) const OUTAGE_MIN: Duration = Duration::from_secs(3);
/// Delay before attaching a device again after the node has lost its attachment twice. Also the delay before a retry
/// after an event was refused as not attached, or after an inconsistent `Gap` refusal.
pub const REATTACH_AFTER: Duration = Duration::from_millis(200);
/// At the end of an outage, the gateway takes a device over only if the device's last message is at most this old.
/// Otherwise the gateway waits for a new message, since another gateway may have newer reports. Longer than a failover,
/// so that a device which roams during a failover is not delayed.
pub const OUTAGE_HEARING_AGE_MAX: Duration = Duration::from_secs(10);
/// Initial delay before trying again to attach a device that another gateway serves or took over. The delay doubles
/// each time.
pub const CONTEST_PAUSE_MIN: Duration = Duration::from_secs(2);
/// Maximum backoff after losing a device to another gateway. Two gateways that both receive a device's messages then
/// swap it six times an hour.
pub const CONTEST_PAUSE_MAX: Duration = Duration::from_mins(10);
/// Maximum delay between attempts to attach a device that another gateway serves. The node allows a takeover once that
/// gateway has been offline for a minute, so a receive-only device waits at most that minute plus this delay. With
/// 1,000 waiting devices, this delay results in 17 attempts per second.
pub const ASK_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The backoff for a device that two gateways compete for resets once this gateway has served the device for this many
/// times the last delay.
pub const CONTEST_SETTLED_PAUSES: u32 = 4;
/// A device that waits for the node longer than this is listed in the status and the log.
pub const WAIT_TOLD_AFTER: Duration = Duration::from_secs(5);
/// Maximum number of waiting devices listed in a status.
pub const WAITS_NAMED_MAX: usize = 16;
/// Upper bound on the retry delay that a refusal can request.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// Timeout of a twin read, including any reconnects. Also the timeout of a feature request.
pub const GET_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent requests to features. Content transfers use six. The node allows 16 concurrent
/// requests, including attaches.
pub const FEATURE_REQUESTS_MAX: usize = 10;
/// How many of the [`FEATURE_REQUESTS_MAX`] concurrent requests may be behaviour calls. Further calls wait, so that
/// they cannot starve edits and content transfers.
pub const CALLS_IN_FLIGHT: usize = 5;
/// Total time for which a behaviour call is retried. It covers a failover, and is far below the five minutes for which
/// a twin remembers the call's idempotency key.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum delay between the attempts of a behaviour call.
pub const CALL_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Interval at which availability leases are checked for expiry, and availability declarations are retried.
pub(crate) const AVAILABILITY_TICK: Duration = Duration::from_secs(1);
/// Maximum number of a device's availability changes queued during an outage. Beyond that, the shortest-lived change is
/// dropped.
pub(crate) const AVAILABILITY_CHANGES_MAX: usize = 16;
/// A device counts as flapping once it has gone offline more than this many times, with at most [`FLAPPING_QUIET`]
/// between consecutive outages.
pub(crate) const FLAPPING_OUTAGES: u32 = 5;
/// Time without going offline after which a device's earlier outages are forgotten.
pub(crate) const FLAPPING_QUIET: Duration = Duration::from_secs(300);
/// How long a flapping device must stay reachable before it is declared reachable.
pub(crate) const FLAPPING_HOLD: Duration = Duration::from_secs(60);
/// Maximum number of twins being read concurrently. This is four times the number that the node reads at once, and
/// amounts to a few megabytes of typical twin views.
pub const READINGS_MAX: usize = 8192;
/// Maximum number of twins that one call requests at a time, which is the node's limit per gateway. Further twins
/// follow in chunks.
pub const READ_CALL_MAX: usize = twin_transports::limits::READ_TWINS_MAX * twin_transports::limits::READS_IN_FLIGHT_MAX;
/// Maximum number of concurrent method handlers. Further calls get status 503.
pub const METHODS_RUNNING_MAX: usize = 256;
/// Maximum number of merged desired operations queued for the application, per twin. Beyond this, the application gets
/// a snapshot.
pub const DESIRED_OPS_MAX: usize = twin_core::limits::OPS_MAX;
/// Maximum number of method responses waiting to be sent.
pub const CALL_RESULTS_MAX: usize = 1024;
/// A session that lasts this long resets the reconnect backoff.
pub const SESSION_GOOD_AFTER: Duration = Duration::from_secs(10);
/// Maximum timeout of a connection attempt, including the handshake. Slightly longer than the node's handshake timeout.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout for closing a session gracefully. Also how long a relay keeps copying in one direction after the other
/// direction has finished.
pub const FAREWELL_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval at which a gateway polls the status of its site's proxy.
pub const HOLDER_ASK_EVERY: Duration = Duration::from_millis(300);
/// Timeout for a neighbour's response: many LAN round trips.
pub const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for counting the neighbours that can reach a gateway. It is short because the node waits for the result.
pub const REACH_TIMEOUT: Duration = Duration::from_millis(150);
/// A neighbour that polled this gateway within this time counts as able to reach it. Relayed neighbours poll ten times
/// within this time.
pub const ASKED_LATELY: Duration = Duration::from_secs(3);
/// The TCP port of [`Lan::automatic`](crate::Lan::automatic).
pub const LAN_PORT: u16 = 8445;
/// Maximum prefix length of a subnet that counts as a LAN. Modems get smaller subnets, with room for one peer.
pub const LAN_PREFIX_BITS_MAX: u32 = 29;
/// Interval between attempts to listen on the LAN, and between checks for a new address; each costs a few system calls.
pub const LISTEN_AGAIN: Duration = Duration::from_secs(1);
/// Idle timeout of a neighbour's connection.
pub const NEIGHBOUR_SILENCE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of connections from neighbours. Each neighbour opens one connection for status polls, and one for its
/// relayed session.
pub const LAN_CONNECTIONS_MAX: usize = 256;
/// Timeout of the TLS handshake with the node through another gateway.
pub const CARRIED_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a gateway checks whether a proxy that lost its uplink has reconnected.
pub const HOLDER_BACK_LOOK: Duration = Duration::from_millis(50);
/// Before a gateway gives up its direct link for a relay, it waits up to this long for the gateways that it relays to
/// find another route.
pub const PASSENGERS_LEAVE_WITHIN: Duration = Duration::from_secs(5);
/// How long a gateway tries to connect directly before it also tries its neighbours as relays. Longer than a failover,
/// during which the neighbours would find the new active node no sooner. A gateway that knows of a possible relay waits
/// only as long as connecting usually takes.
pub const NEIGHBOURS_ASKED_AFTER: Duration = Duration::from_secs(3);
/// Maximum number of neighbours tried as relays per round.
pub const NEIGHBOURS_ASKED_MAX: usize = 8;
/// Number of neighbours tried concurrently.
pub const NEIGHBOURS_AT_ONCE: usize = 4;
/// Initial delay between rounds of trying neighbours. It doubles each time that all have been tried.
pub const NEIGHBOURS_AGAIN_MIN: Duration = Duration::from_millis(100);
/// Maximum delay between rounds of trying neighbours. A neighbour that regains its connection is tried immediately.
pub const NEIGHBOURS_AGAIN_MAX: Duration = Duration::from_secs(5);
/// Timeout for forwarding a neighbour's session to the gateway that relays this one. It is shorter than the neighbour's
/// [`NEIGHBOUR_TIMEOUT`].
pub const PASSED_ON_WITHIN: Duration = Duration::from_millis(700);
/// Initial delay between writes of `neighbours.json`. The delay doubles each time.
pub const NEIGHBOURS_KEPT_AGAIN_MIN: Duration = Duration::from_secs(1);
/// Maximum delay between writes of `neighbours.json`: about a hundred small writes a day if the proxy changes
/// constantly.
pub const NEIGHBOURS_KEPT_AGAIN_MAX: Duration = Duration::from_mins(10);
/// Initial delay after a failed attempt to switch routes. The delay doubles each time.
pub const OTHER_WAY_AGAIN_MIN: Duration = Duration::from_millis(500);
/// Maximum delay after a failed attempt to switch routes.
pub const OTHER_WAY_AGAIN_MAX: Duration = Duration::from_secs(60);
/// How long a stopping gateway waits for the gateways that it relays to switch routes: enough for a few handshakes and
/// commits, and a node failover.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Usual interval between checks of whether the session should take another route, while the LAN state is unchanged.
pub const OTHER_WAY_LOOK: Duration = Duration::from_secs(5);
/// Maximum size of `neighbours.json`: enough for the maximum number of neighbours with the longest names.
pub const NEIGHBOURS_FILE_BYTES_MAX: u64 = 64 * 1024;
/// The range of heartbeat intervals that a node may request.
pub const HEARTBEAT_INTERVALS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(60);

/// How much earlier than the proxy the relayed gateways send their heartbeats. This exceeds the LAN latency, so that
/// all heartbeats share a packet.
pub const HEARTBEATS_LEAD: Duration = Duration::from_millis(18);
/// Relayed heartbeats that arrive within this time before the proxy's own heartbeat are buffered and sent with it. The
/// margin over `HEARTBEATS_LEAD` allows for clock differences.
pub const HEARTBEATS_GATHER: Duration = Duration::from_millis(20);
/// Maximum bytes from a relayed gateway that the proxy holds back until its own heartbeat. A heartbeat takes up to 130
/// bytes with TLS, so anything larger includes a report, and is forwarded immediately.
pub const WAITING_BYTES_MAX: usize = 160;
/// Size of the read buffer for a relayed neighbour.
pub const CARRIED_READ_BYTES: usize = 8 * 1024;

/// How long a stopping gateway waits after its last heartbeat before closing the connection: enough to send one
/// datagram.
pub const GOODBYE_PAUSE: Duration = Duration::from_millis(5);

/// Minimum interval between readings of the wall clock. The wall clock is used to timestamp messages if the gateway
/// never connects to a node between a machine boot and the next.
pub const WALL_CLOCK_READ_EVERY: Duration = Duration::from_secs(1);
/// Largest difference between two clocks that counts as agreement, in milliseconds. Covers the latency of a slow link.
pub const CLOCK_TOLERANCE_MS: u64 = 2000;
/// Maximum number of machine boots that the outbox remembers, which fit in a 20 KiB row. The time of a message from a
/// forgotten boot is marked as approximate.
pub const MACHINE_BOOTS_MAX: usize = 256;
/// The earliest plausible time, the start of 2020, in milliseconds since 1970. A clock before it was never set.
pub const PLAUSIBLE_TIME_MS_MIN: i64 = 1_577_836_800_000;
/// How far an application-supplied measurement time may be in the future, in milliseconds. Covers a device's drifting
/// clock, but not a wrong time zone.
pub const GIVEN_TIME_AHEAD_MS_MAX: i64 = 5 * 60 * 1000;
/// Messages at least this old are sent with their age. Fresher messages omit it, and so carry no extra bytes.
pub const AGE_SENT_MIN: Duration = Duration::from_secs(2);

/// Number of probes sent to each node when measuring round-trip times. The shortest time is used, since longer ones
/// include queueing delay.
pub const PROBES: usize = 3;
/// Timeout of a probe: twice the round-trip time over a geostationary satellite.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
