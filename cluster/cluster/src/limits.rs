//! The limits, timeouts and intervals of this crate, each with the reason for its value.

use std::time::Duration;

use twin_core::limits::ALARM_RESERVE_PART;

/// Maximum number of twins that are read from disk in one batch.
pub const LOAD_TWINS_MAX: usize = 128;
/// Number of activators per cell. Each serves a share of the twins and runs one load at a time. With more activators,
/// the loads would be small and would compete for one disk and few cores.
pub const ACTIVATORS: usize = 4;
/// Time that a turn may take without counting as slow. Several times that of a report to which rules apply.
pub const ORDINARY_TURN: Duration = Duration::from_micros(100);
/// Debt of slow turns above which a thread runs no further turn. Well above a time slice of the OS scheduler, so that a
/// preempted thread keeps running its turns inline.
pub const TURN_DEBT_MAX: Duration = Duration::from_millis(10);
/// Product of a message's size and the size of its twin's `reported`, both in bytes, above which the message's turn may
/// take tens of milliseconds.
pub const LONG_TURN_BYTES_SQUARED: usize = 4 << 20;
/// Size that is added to `reported` in that product, for the cost of a reading that does not depend on the twin.
pub const READING_COST_BYTES: usize = 1024;
/// Number of slow lanes per cell. Each uses at most one thread, and sites seldom share a lane.
pub const SLOW_LANES: usize = 64;
/// Longest time that an activator waits for a locked grain: enough for a batch of ordinary turns.
pub const GRAIN_LOCK_WAIT_MAX: Duration = Duration::from_millis(1);
/// Maximum number of cells in a cluster.
pub const CELLS_MAX: usize = NODES_MAX;
/// Maximum length of a cell's name, in bytes.
pub const CELL_NAME_BYTES_MAX: usize = 64;
/// Maximum length of a zone's name, in bytes: enough for four or five parts, such as `eu/de/berlin/hall-2`.
pub const ZONE_BYTES_MAX: usize = 128;
/// Minimum reduction in round-trip time, as a duration and as a percentage, that justifies the risk of placing a second
/// voter in the leader's zone. Both thresholds must be met.
pub const NEAR_VOTER_MARGIN: (Duration, u32) = (Duration::from_millis(5), 10);
/// Number of samples, one per [`CONDITION_INTERVAL`], whose minimum counts as the round-trip time to a node. A busy
/// machine rarely delays every packet for a whole minute.
pub const DISTANCE_SAMPLES: usize = 60;
/// Interval between the controller's rounds. Each round polls every cell's leader and takes at most one balancing step.
pub const CONTROLLER_INTERVAL: Duration = Duration::from_secs(1);
/// Grace period after a node restarts or a cell gets a new leader, during which the controller leaves that node or cell
/// alone. Longer than the interval between two nodes in a rolling restart.
pub const SETTLE_TIME: Duration = Duration::from_secs(60);
/// Like [`SETTLE_TIME`], but for a node that has failed. Longer, so that a node that keeps failing is not made the
/// leader of any cell.
pub const SETTLE_AFTER_FAILURE: Duration = Duration::from_secs(600);
/// Timeout for announcing that this node is stopping. Allows for one intercontinental round trip.
pub const STOP_NOTICE_TIMEOUT: Duration = Duration::from_millis(300);
/// Timeout after which a replica move is cancelled. Copying five million twins takes about ten minutes.
pub const REPLICA_MOVE_TIMEOUT: Duration = Duration::from_hours(3);
/// Number of twins per further cell that automatic balancing plans for.
pub const CELL_TWINS: u64 = 5_000_000;
/// Number of gateways per further cell that automatic balancing plans for. Low enough that a node can lead two cells
/// after another node fails.
pub const CELL_GATEWAYS: u64 = 5000;
/// Rebalancing of sites starts when a cell's twin count differs from the mean of all cells by more than this fraction
/// (1/n) of that mean.
pub const LEVELLING_BEGINS_PART: u64 = 4;
/// Rebalancing of sites stops once the cells' twin counts are within this fraction (1/n) of their mean. The margin is
/// narrower than the one that starts rebalancing, so that ordinary growth does not move sites.
pub const LEVELLING_ENDS_PART: u64 = 10;
/// How long a cell caches each site's twin count, which it uses in its load reports to the controller.
pub const SITE_SIZE_LIFE: Duration = Duration::from_secs(300);
/// Maximum number of twins that a cell scans to count its sites' twins for one load report to the controller. Once the
/// limit is reached, no further site is counted. Scanning this many twins takes a fraction of the report's timeout.
pub const SITE_SIZE_ROWS_MAX: u64 = 200_000;
/// Maximum number of sites that a cell lists as candidates for a move in one load report to the controller: twice the
/// number of sites in a full cell.
pub const MOVABLE_SITES_MAX: usize = 1000;
/// Retry delay for requests to a cell that is being recovered, and for a failed recovery. Longer than it takes to copy
/// a small cell.
pub const RETRY_RECOVERY_MS: u64 = 1000;
/// Maximum number of sites listed in the error when a cell cannot be removed: enough to give the operator a starting
/// point.
pub const CELL_SITES_SHOWN_MAX: usize = 3;
/// Retry delay for a request that a stale registry replica routed to the wrong cell. Longer than a replica usually
/// lags.
pub const RETRY_CELL_MS: u64 = 200;
/// Retry delay while the caller's site is moving between cells. Longer than it takes to move a small site.
pub const RETRY_MOVE_MS: u64 = 50;
/// Time for which a move may keep its site closed before the move counts as slow. After that, refusals of requests to
/// the site name the likely cause, and carry the retry delay [`RETRY_SLOW_MOVE_MS`].
pub const MOVE_SLOW_AFTER: Duration = Duration::from_secs(5);
/// Retry delay during a slow site move: about the time for an election and the move's next step, once offline nodes
/// have returned.
pub const RETRY_SLOW_MOVE_MS: u64 = 2000;
/// A cell counts as down once its leader has been silent for this long. That is long enough to poll each of the cell's
/// three voters twice, and longer than an election.
pub const CELL_DOWN_AFTER: Duration = Duration::from_secs(3);
/// Interval at which a request that waits for a cell checks whether the cell is down. Short compared with
/// [`CELL_DOWN_AFTER`].
pub const CELL_DOWN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Longest normal interval between a leader's consecutive responses to a replica. The leader counts as silent only once
/// this interval has passed without a response.
pub const LEADER_ANSWER_GAP_MAX: Duration = Duration::from_secs(2);
/// Longest time that a gateway's hello waits for its cell to elect a leader, which takes about 1.5 s.
pub const GATEWAY_ELECTION_WAIT: Duration = Duration::from_secs(2);
/// Interval at which a gateway's hello that waits for an election checks for a new leader.
pub const GATEWAY_ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum length of the reason given for a site's move, in bytes.
pub const REASON_BYTES_MAX: usize = 256;
/// Maximum number of rows in one part (chunk) of the data copied during a site move, and in one log entry that deletes
/// the site's rows. This covers a few hundred twins. Higher than the row limit of other entries, because the site stays
/// closed while the parts are committed one after another.
pub const MOVE_PART_ROWS: usize = 4096;
/// Size limit of one part of the data copied during a site move, in bytes. The part's last twin may take it over the
/// limit, but the part still fits into a log entry.
pub const MOVE_PART_BYTES: usize = 512 * 1024;
/// Maximum number of rows scanned to fill one part of the data copied during a site move. Matters when most rows belong
/// to other sites. The scan takes a fraction of a second.
pub const MOVE_PART_ROWS_SEEN_MAX: usize = 32_768;
/// Maximum number of changed series blocks that are tracked while a moving site's blocks are being copied. Enough for
/// two blocks for each of 50,000 series.
pub const MOVE_WATCHED_BLOCKS_MAX: usize = 100_000;
/// Interval at which a cell reports its progress while it copies a moving site's data.
pub const MOVE_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long the number of sites per cell is cached for placing new sites. Counting them reads every site.
pub const PLACING_COUNT_LIFE: Duration = Duration::from_secs(5);
/// Timeout for a site move that makes no progress. The move is then cancelled, unless it is past the point at which it
/// can be cancelled.
pub const MOVE_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Lifetime of a hold (a lease that blocks site moves) that is not renewed. Limits how long moves stay blocked if the
/// hold's owner dies.
pub const SITE_HOLD_LIFE: Duration = Duration::from_secs(30);
/// How long the old cell keeps a moved site's rows while some replicas of the new cell lack them. The wait is bounded
/// because a node may be offline for days.
pub const MOVE_REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time that a step of a site move waits for the local registry replica to catch up. The replica usually lags
/// by one round trip.
pub const MOVE_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a step of a site move is retried.
pub const MOVE_RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Polling interval while waiting for a busy grain, in order to evict it or to lock it for a transaction. A turn takes
/// microseconds, and a commit a few milliseconds.
pub const GRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Interval at which a node checks which cells it should replicate, and looks up the leaders of the cells that it does
/// not replicate.
pub const CELLS_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of consecutive checks, [`CELLS_CHECK_INTERVAL`] apart, after which a node stops beside a peer that is too
/// old.
pub const OLD_PEER_CHECKS: u32 = 10;
/// Timeout of a request to another node: the commit deadline plus a round trip.
pub const PEER_REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout for a cell's leader to report the cell's health when the nodes are listed. Short, because the leader answers
/// from memory, and the list is often requested precisely when a node is down.
pub const CELL_HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time that a cell waits for a newly granted claim to reach the local registry replica. The cell's other
/// claims wait meanwhile.
pub const GRANTED_CLAIM_WAIT_MAX: Duration = Duration::from_secs(2);
/// Polling interval while a node waits for its registry replica to catch up. Also used while a node that wants to block
/// site moves waits for running moves to finish.
pub const REGISTRY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which a node that forwards an MQTT device's connection checks whether the target node still leads the
/// device's cell. The check matters only if that leader vanished without closing the connection; otherwise the
/// connection ends by itself.
pub const DEVICE_LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of twin ids claimed in one request. This many claims form a log entry of the usual size.
pub const CLAIMS_AT_ONCE_MAX: usize = 256;
/// Maximum number of a cell's commands that may wait for claims on their twin ids. Further commands that would have to
/// wait are refused as busy. Each waiting command comes from a client's request, or from the first attach of a device.
pub const CLAIMS_WAITING_MAX: usize = 10_000;
/// Maximum number of voters; a smaller cluster has fewer. Three voters tolerate the loss of one, and more would slow
/// down every write.
pub const VOTERS_MAX: usize = 3;
/// Maximum number of nodes in a cluster. Each has a full replica of the first cell.
pub const NODES_MAX: usize = 16;
/// A node that has answered no heartbeat for this long counts as offline.
pub const NODE_OFFLINE_AFTER: Duration = Duration::from_secs(2);
/// Once nothing has been received from a node for this long, the other nodes log it as silent. Every node sends a
/// message once a second.
pub const SILENT_AFTER: Duration = Duration::from_secs(3);
/// Timeout of the presence request, which asks a peer for its lineage and whether it leads. A node sends this request
/// when it cannot reach a leader. The timeout is longer than it takes to detect a dead link, or for a leader to notice
/// that it has no followers.
pub const PRESENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a node asks unresponsive peers whether their cluster has moved on to a new lineage without it.
pub const LINEAGE_ASK_INTERVAL: Duration = Duration::from_secs(5);
/// A voter that has been offline for this long is replaced by a learner that has caught up. Longer than a machine takes
/// to reboot.
pub const VOTE_MOVES_AFTER: Duration = Duration::from_secs(300);
/// Interval at which the leader compares Raft's membership with the nodes listed in the registry.
pub const KEEPER_INTERVAL: Duration = Duration::from_millis(500);
/// A replica that lags by at most this many log entries counts as caught up. This is about one second of entries under
/// full load.
pub const CAUGHT_UP_ENTRIES: u64 = 1000;
/// Maximum replication lag, in time, of a voter that counts as caught up, however few entries the voter lacks. The
/// duration spans ten checks by the leader, so that a brief pause of the machine is not mistaken for replication lag.
pub const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);
/// Timeout of each step of a leadership transfer. A step usually takes milliseconds, and a stopping node has 30 s for
/// its whole shutdown.
pub const HANDOVER_STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a node's drain expires, unless a restart has already ended it. Maintenance takes minutes, and a
/// forgotten drain must not take a node out of service permanently.
pub const DRAIN_LIFE: Duration = Duration::from_secs(3600);
/// Retry delay when a node fails to report its drain state to the leader, which can happen just after a leadership
/// transfer.
pub const DRAIN_TELL_PAUSE: Duration = Duration::from_millis(20);
/// Interval at which a drained node checks whether another node can lead in its place.
pub const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time without a response from a leader after which a drained node starts an election itself. Twice the time that the
/// other nodes usually need for an election.
pub const LEADERLESS_AFTER: Duration = Duration::from_secs(4);
/// Interval at which a node checks the state of its disk.
pub const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which a node reports its disk's condition to the other nodes.
pub const CONDITION_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a leader's disk must be full before the leader transfers its leadership. The delay lets recently
/// deleted files release their space, and another node still takes over within two seconds.
pub const FULL_DISK_AFTER: Duration = Duration::from_secs(1);
/// How long after its disk was last full a node remains the last choice as leader, since the disk may soon be full
/// again.
pub const FULL_DISK_PENALTY: Duration = Duration::from_secs(60);
/// A disk counts as hung once one round (batch) of log writes has taken this long. The slowest working disks need a
/// tenth of this time.
pub const ROUND_HANGS_AFTER: Duration = Duration::from_secs(10);
/// Time without a commit, despite pending proposals, after which a leader transfers its leadership. Equal to the time
/// that a write waits for its outcome.
pub const STANDSTILL_AFTER: Duration = twin_consensus::limits::COMMIT_DEADLINE;
/// Delay between two probes of whether a further cell can commit. Each probe costs a round trip among the cell's
/// voters, and an idle cell should cost almost nothing.
pub const FURTHER_CELL_PROBE_PAUSE: Duration = Duration::from_secs(2);
/// Interval between the log messages of a leader that cannot commit.
pub const STANDSTILL_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum interval between a node's transfers of a cell's leadership that are caused by a local fault. If all nodes
/// are faulty, more frequent transfers would only force gateways to reconnect.
pub const STEP_DOWN_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Time window in which elections count as recent. Long enough to reveal repeated elections, and short enough that the
/// count drops soon after they stop.
pub const ELECTIONS_COUNTED_FOR: Duration = Duration::from_mins(5);
/// Minimum median latency of a round (batch) of log writes at which a disk can count as slow. A hundred times the
/// latency of flash, and several times that of a busy hard disk.
pub const SLOW_ROUND_MIN: Duration = Duration::from_millis(50);
/// Minimum factor by which a disk's log write latency must exceed another node's for the disk to count as slow. Nodes
/// that share a machine or storage are equally slow, so the leadership does not move between them.
pub const SLOWER_TIMES: u32 = 10;
/// Interval at which the latency of log writes is sampled.
pub const ROUNDS_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Window over which the median latency of log writes is computed. The leadership moves only after the disk was slow
/// for half of the window, because every move makes gateways reconnect.
pub const ROUNDS_WINDOW: Duration = Duration::from_secs(30);
/// Minimum number of samples in [`ROUNDS_WINDOW`] needed to compute a median.
pub const ROUNDS_SAMPLES_MIN: usize = 15;
/// A slow disk counts as fast again only after it has been fast for this long, so that two slow nodes do not pass the
/// leadership back and forth.
pub const SLOW_DISK_PENALTY: Duration = Duration::from_secs(60);
/// Maximum timeout of a join request. The timeout grows with each unanswered attempt, up to this value.
pub const JOIN_ANSWER_TIMEOUT_MAX: Duration = Duration::from_secs(20);
/// Lifetime of a node's invitation. An operator usually starts the node right away.
pub const INVITATION_LIFE: Duration = Duration::from_secs(3600);
/// Maximum number of unexpired invitations for nodes.
pub const INVITATIONS_MAX: usize = 16;
/// Interval at which a node verifies that its replica has all committed entries. Each check costs a request to the
/// leader, and a round trip from the leader to a quorum.
pub const COPY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a response from a leader after which a standby assumes that forwarded requests would fail too. The
/// leader's responses are normally at most 2 s apart, including the replica's time to catch up.
pub const LEADER_SILENT_MAX: Duration = Duration::from_secs(4);
/// Retry delay for a request that is refused as busy, for example because an admission budget is exhausted.
pub const RETRY_BUSY_MS: u64 = 50;
/// Maximum number of attempts by a transaction to lock its grains, [`GRAIN_POLL_INTERVAL`] apart. Together the attempts
/// take at least half a second, while a turn holds a grain's lock for microseconds.
pub const TRANSACTION_TRIES_MAX: u32 = 500;
/// Maximum number of times that a transaction loads its twins. Loaded twins are evicted again only if their site is
/// moving or the grains' memory budget is exhausted.
pub const TRANSACTION_LOADS_MAX: u32 = 3;
/// Shards of the grain table, each with its own lock. Far more than there are cores, so that threads rarely contend.
pub const GRAIN_SHARDS: usize = 64;
/// Maximum number of grains examined, from a random starting point, to find one that can be evicted.
pub const EVICTION_CANDIDATES: usize = 16;
/// Maximum number of grains evicted to make room for one twin being loaded. That twin may be several times as large as
/// an evicted grain.
pub const EVICTIONS_PER_LOAD_MAX: usize = 4;
/// Under memory pressure, one grain is kept per this many packed twins, so that the busiest twins need not be unpacked
/// for every turn.
pub const PACKED_TWINS_PER_GRAIN: usize = 128;
/// Maximum number of packed twins evicted in one step when a cell trims its memory. A step takes about a millisecond,
/// and no log entry is applied during it.
pub const PACKED_EVICTIONS_MAX: usize = 1024;
/// Interval at which each cell evicts grains to free its share of the memory that exceeds the node's budget.
pub const GRAIN_TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// Fraction (1/n) of the grain budget that periodic eviction frees as headroom, which any cell may fill.
pub const GRAIN_MARGIN_PART: u64 = 64;
/// Maximum number of grains that are freed inline when a node loses a cell's leadership; more are freed on another
/// thread. Freeing this many takes about ten milliseconds.
pub const GRAINS_FREED_INLINE_MAX: usize = 10_000;
/// Maximum number of events by which a slow observer may lag. Beyond that, the observer misses events and is notified
/// of the gap.
pub const OBSERVER_BACKLOG_MAX: usize = 8192;
/// Maximum number of events in the ring from which disconnected observers resume: one minute at a thousand events per
/// second.
pub const EVENT_RING_EVENTS_MAX: usize = 65_536;
/// Maximum size of the ring from which disconnected observers resume, in bytes. A typical event has 300 to 500 bytes.
/// The ring records only while there are observers, and for [`RESUMABLE_FOR`] afterwards.
pub const EVENT_RING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Time for which the event ring keeps recording after the last observer has left, so that the observer can resume.
/// During this time, reports cost as much as with an observer. Browsers reconnect after 3 s, and `twinctl` sooner.
pub const RESUMABLE_FOR: Duration = Duration::from_secs(30);
/// Maximum number of individual sites and twins whose reports observers can subscribe to: about twice a node's maximum
/// number of observers. Beyond this limit, the reports of all twins emit events.
pub const WANTED_REPORTS_NAMED_MAX: usize = 4096;
/// Number of events between two sweeps for expired report subscriptions.
pub const WANTED_REPORTS_SWEEP_EVENTS: u64 = 1024;
/// Maximum total size of the device events stored for reconnecting observers, in bytes. Enough for one day in which
/// each of 50 stores sends ten small events a minute, or for minutes of an event storm. Small compared with the twins,
/// because every replica stores the events and a joining node must receive them.
pub const KEPT_EVENTS_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Size limit for stored alarms, as a fraction (1/n) of the limit for events: about 20,000 typical alarms. The limit is
/// separate, so that events cannot displace alarms.
pub const KEPT_ALARMS_PART: u64 = ALARM_RESERVE_PART;
/// When the stored events exceed their limit, this fraction (1/n) of the limit is freed in addition to the excess, so
/// that deletions are batched.
pub const KEPT_EVENTS_FREED_PART: u64 = 64;
/// Number of bytes of events stored between two commits of their total size. A new leader therefore reads at most this
/// many bytes of events to recompute the total.
pub const KEPT_EVENTS_COUNTED_BYTES: u64 = 1024 * 1024;
/// Maximum number of stored events that one log entry deletes. The deletions take about a quarter of an entry's byte
/// limit.
pub const KEPT_EVENTS_DELETED_MAX: usize = 8192;
/// Batch size, in bytes, for reading stored events in order to count or delete them.
pub const KEPT_EVENTS_READ_BYTES: usize = 1024 * 1024;
/// Approximate size, in bytes, of a page of stored events that is replayed to an observer: one or two chunks of the
/// observer's event stream.
pub const REPLAY_PAGE_BYTES: usize = 64 * 1024;
/// Maximum number of stored events in a page that is replayed to an observer.
pub const REPLAY_PAGE_EVENTS: usize = 256;
/// Maximum number of replay pages read concurrently, across all observers of a cell. Kept low, because all observers
/// and all gateways reconnect at once after a restart.
pub const REPLAYS_READ_MAX: usize = 2;
/// Maximum number of AWS things (devices) that a client's certificate can list individually. Kept small, because the
/// certificate's row is read for every request.
pub const CERTIFICATE_THINGS_MAX: usize = 256;
/// Batch size for scanning certificate or AWS session rows, and therefore the maximum number of these rows that one log
/// entry deletes.
pub const CERTIFICATES_PER_ENTRY: usize = 1000;
/// Maximum total size of the persistent sessions of AWS clients, in bytes: ten times the size needed by the maximum
/// number of connected clients with typical subscriptions.
pub const AWS_SESSIONS_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Maximum number of concurrent watchers of single twins, at about 200 bytes each. An AWS shadow client has one watcher
/// per thing that it subscribes to.
pub const WATCHERS_MAX: usize = 100_000;
/// Maximum number of followers of single twins in a cell. A follower is a client's request that waits for a twin to
/// change, not a Raft follower. The limit leaves connections free for other requests.
pub const FOLLOWERS_MAX: usize = 1024;
/// Maximum number of twins on a page of a listing.
pub const PAGE_TWINS_MAX: usize = 1000;
/// A page of the twin list ends once its documents reach this size. A typical document has 4 KB, but the largest have
/// over a megabyte.
pub const LIST_PAGE_BYTES: usize = 8 * 1024 * 1024;
/// Number of twins loaded per batch for a page of the twin list. Kept small, because the twins' sizes are unknown until
/// they are loaded.
pub const LIST_LOADED_TWINS: usize = 32;
/// Maximum number of concurrent scans of all twins. Each occupies a core while it runs; further scans wait.
pub const SCANS_MAX: usize = 2;
/// Retry delay for a caller that timed out waiting for a permit to scan all twins.
pub const RETRY_SCAN_MS: u64 = 1000;
/// Pause before a background job that panicked is restarted, or a failed read of the pending jobs is retried. Without
/// the pause, a recurring fault would occupy a CPU core.
pub const DRIVER_RESTART_PAUSE: Duration = Duration::from_millis(twin_consensus::limits::RETRY_UNAVAILABLE_MS);
/// Interval at which a feature that awaits a response from a cell's leader checks whether that node still leads the
/// cell.
pub const FEATURE_LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a query waits for a permit to scan all twins.
pub const SCAN_PERMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of twins whose rows a query reads per page: about 100 KiB. Each twin also needs an in-memory lookup under the
/// writers' lock, which takes tens of microseconds per page.
pub const QUERY_PAGE_TWINS: usize = 256;
/// A page of sites ends once its sites have this many gateways in total: about 3 MB as JSON.
pub const PAGE_GATEWAYS_MAX: usize = 4096;
/// A device that has not applied a desired value after this time counts as late. Even radio shelf labels that sleep
/// apply a value within minutes.
pub const LATE_AFTER: Duration = Duration::from_mins(15);
/// Time for which an uncleared alarm is included in its site's counts. A day is long enough for an operator to notice
/// the alarm.
pub const ALARM_SHOWN_FOR: Duration = Duration::from_hours(24);
/// Throttling factor for the background count of all twins. After each read, the count sleeps for this multiple of the
/// read's duration, so it uses at most a tenth of a core.
pub const COUNT_PAUSE_TIMES: u32 = 9;
/// Maximum number of invitations for boxes that are valid at the same time: one for each disk image in use.
pub const INVITATIONS_OF_BOXES_MAX: usize = 64;
/// Maximum number of boxes with a valid invitation that are listed as waiting to enrol. Boxes without a valid
/// invitation have a separate limit of the same size. Enough for a whole retail chain, in about 2 MB.
pub const WAITING_BOXES_MAX: usize = 4096;
/// Time for which a waiting box stays listed after its last request: several of the agent's retry intervals.
pub const WAITING_BOX_KEPT: Duration = Duration::from_secs(60);
/// Maximum total size of the device ids sent to a replacement box, in bytes. The ids must fit into one frame, and be
/// sent within the time allowed for a handshake.
pub const INHERITED_IDS_BYTES_MAX: usize = 256 * 1024;
/// Timeout of one tunnel call to a box. Longer than the box's own timeout for the tunnel's target.
pub const TUNNEL_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of method calls of a cell that may wait for an answer.
pub const METHOD_CALLS_MAX: usize = 10_000;
/// Maximum number of sites of a cluster (10,000 are planned for).
pub const SITES_MAX: usize = 100_000;
/// Maximum number of gateways of a site.
pub const SITE_GATEWAYS_MAX: usize = 1000;
/// Maximum number of idempotency keys that are remembered per site. As with a twin's keys, the limit only has to cover
/// the requests that clients may still retry.
pub const SITE_KEYS_MAX: usize = 8;
/// Delay before a site's gateways are notified of a newly connected gateway, so that all gateways that connect
/// meanwhile are announced together.
pub const NEIGHBOUR_BROADCAST_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of idempotency keys remembered per gateway; see [`SITE_KEYS_MAX`].
pub const GATEWAY_KEYS_MAX: usize = 8;
/// Maximum number of idempotency keys of token requests that a cluster remembers. Each takes about 100 bytes, in a row
/// that is written when a token is created.
pub const TOKEN_KEYS_MAX: usize = 64;
/// Maximum number of admin tokens in a cluster: enough for people and programs, plus replacement tokens.
pub const TOKENS_MAX: usize = 256;
/// Lifetime of a console sign-in: a working day.
pub const CONSOLE_TOKEN_LIFE: Duration = Duration::from_hours(12);
/// Maximum number of console sign-ins per admin token: enough for a few people who share the token, with a few devices
/// each. Beyond that, the oldest sign-in ends.
pub const CONSOLE_TOKENS_MAX: usize = 8;
/// Maximum number of ids on a site's device list: enough for all devices that a retail chain has bought, since any
/// device may be installed in any store. Every change to a list scans all its ids to count them.
pub const SITE_DEVICES_MAX: usize = 1_000_000;
/// How long a change to a site's device list waits for space when the storage budgets are exhausted. Applies to each of
/// the change's log entries after the first, and to the deletion of a site's rows. Long enough for many checkpoints.
pub const SITE_DEVICES_BUDGET_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of site tokens, in addition to [`TOKENS_MAX`]: one for each store of a large chain.
pub const SITE_TOKENS_MAX: usize = 10_000;
/// Maximum number of ids that one log entry adds to a site's device list, or removes from it.
pub const SITE_DEVICES_PER_ENTRY: usize = twin_consensus::limits::ENTRY_ROWS_MAX;
/// Interval between checks of whether a gateway's old key has expired.
pub const KEY_END_INTERVAL: Duration = Duration::from_secs(1);
/// Retry delay while a site's gate is closed: about the duration of one commit. A closed gate keeps new twins and
/// gateways out of the site.
pub const RETRY_GATE_MS: u64 = 50;
/// Maximum number of twins deleted concurrently when a site, or a removed gateway's twins, are being deleted. Equal to
/// the number of items that a batch request submits at a time.
pub const REMOVAL_TWINS_AT_ONCE_MAX: usize = 64;
/// Maximum number of twins counted for the error that says a site is not empty.
pub const SITE_TWINS_COUNTED_MAX: usize = 1000;
/// Number of MQTT wills that are read at a time.
pub const WILLS_PAGE: usize = 256;

/// Interval at which a cell's leader looks for sites to survey, or to move to a nearer cell. A survey measures a site's
/// round-trip times to the cells. A cell moves at most one site per check, so moving 500 sites takes 17 minutes.
pub const NEARNESS_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between the surveys of a site whose placement is settled. Each survey sends 4 KB per cell over the site's
/// WAN link.
pub const SURVEY_INTERVAL: Duration = Duration::from_secs(180);
/// Timeout of a survey of a site's round-trip times. Long enough for the gateway to time out on every node that it
/// measures.
pub const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of attempts at a site's first survey, [`SURVEY_TIMEOUT`] apart. A survey may be lost when its session
/// ends.
pub const FIRST_SURVEY_ATTEMPTS: u32 = 4;
/// Number of recent round-trip time samples kept for each other voter. The minimum is used, since a busy machine
/// inflates some samples.
pub const VOTER_ROUND_TRIP_SAMPLES: usize = 15;
/// Number of consecutive surveys that must find the same cell nearer before a new site moves there. After twice as many
/// surveys, the site's placement counts as settled whatever their results.
pub const NEW_SITE_SURVEYS: u32 = 3;
/// Margin by which another cell must be nearer before a new site moves there, as a round-trip time and in percent.
/// Smaller differences are measurement noise.
pub const NEW_SITE_MARGIN: (Duration, u32) = (Duration::from_millis(5), 10);
/// Margin by which another cell must be nearer before an established site moves there, as a round-trip time and in
/// percent. Larger than for a new site, since a move briefly stops the site's writes.
pub const NEARER_MARGIN: (Duration, u32) = (Duration::from_millis(10), 30);
/// Time for which every survey must find another cell nearer by [`NEARER_MARGIN`] before the site moves. Longer than
/// the time for which a restart leaves a cell with a leader outside the cell's zone.
pub const NEARER_FOR: Duration = Duration::from_mins(15);
/// Thresholds at which a gateway is considered unable to reach its cell's leader: a number of redirects without a
/// session in between, and the minimum time that they span. That time is longer than a failover, or the delay from a
/// lost handshake.
pub const UNREACHABLE_AFTER: (u32, Duration) = (3, Duration::from_secs(10));
/// A gateway's recorded redirects expire after this long without a new redirect. A gateway backs off for at most 30 s,
/// and a connection attempt takes less than that.
pub const REDIRECT_LIFE: Duration = Duration::from_secs(90);
/// Cooldown after a site move, during which the site is not moved again automatically.
pub const REST_AFTER_MOVE: Duration = Duration::from_secs(3600);
/// Maximum number of ids of deleted twins that a session records for its gateway: at most 32 KiB. If more twins are
/// deleted, the gateway's box has to check all of its twins.
pub const SESSION_DELETIONS_MAX: usize = 256;

/// Maximum number of offline causes that are counted separately for a site. A cause is a fault that several devices
/// share, such as a failed bus or broker.
pub const OFFLINE_CAUSES_MAX: usize = 8;
/// Maximum number of damaged twins that are counted for a site. Their ids are kept to avoid double counting, since
/// several checks may find the same twin.
pub const DAMAGED_TWINS_MAX: usize = 1000;
/// Maximum number of row keys that a multi-cell backup rereads before it finishes. A key is reread if one cell deleted
/// its row during the backup, since another cell may have the row now. The limit covers about 150,000 twins, in 100 MB.
/// Beyond the limit, the backup fails.
pub const BACKUP_CONTESTED_ROWS_MAX: usize = 1_000_000;

/// Timeout for checking whether a template admits a device. Other attaches of the same request wait for the check, and
/// the gateway retries after a timeout.
pub(crate) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);
/// The cached count of a site's twins that match a template expires after this time without an admission. By then all
/// earlier admissions are committed, so the next count includes them.
pub(crate) const ADMISSION_COUNT_KEPT: Duration = Duration::from_secs(10);
/// Maximum number of unknown devices listed for one site: more than an operator would accept by hand.
pub(crate) const UNKNOWN_DEVICES_MAX: usize = 64;
/// Time for which an unknown device stays listed after the last attempt to attach it. Gateways retry every five
/// seconds.
pub(crate) const UNKNOWN_DEVICE_KEPT: Duration = Duration::from_secs(60);

/// Page size for listing accepted boxes. Kept small, because a page is read on the async runtime instead of a blocking
/// thread.
pub(crate) const ACCEPTED_BOXES_PAGE: usize = 1_000;

/// Maximum number of MQTT devices per site that the twin count lists as having lost their connection. Higher than a
/// node's default connection limit.
pub(crate) const LOST_DEVICES_MAX: usize = 20_000;

/// Maximum number of past restores that the cluster records, so that site reports can mention them. More than a cluster
/// is likely to undergo within the retention time of readings.
pub const RESTORES_KEPT: usize = 64;

/// Interval between scans for pending background jobs, and so the longest delay of a job whose wake-up was lost. Each
/// scan reads the rows of all jobs of one kind.
pub const DRIVER_RESCAN_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum stored length, in bytes, of a gateway's explanation of why it cannot share an uplink: enough for a sentence
/// with a few addresses.
pub(crate) const LAN_PROBLEM_BYTES_MAX: usize = 400;

/// Maximum number of group keys, current and retired: enough for five years of weekly rotations. A login with an
/// imported key costs one HMAC per group key.
pub(crate) const GROUP_KEYS_MAX: usize = 256;
/// Number of twins that one request reads to count a group's devices: a few milliseconds of work.
pub(crate) const GROUP_COUNT_TWINS_PER_PAGE: usize = 4096;
/// Timeout for counting a group's devices. `twinctl` runs this count before it deletes a leaked key.
pub(crate) const GROUP_COUNT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum age of the cached count of a cell's gateways. Opening a session refreshes an older count.
pub(crate) const GATEWAY_COUNT_AGE_MAX: Duration = Duration::from_secs(10);
/// Upper bound on the count of a cell's gateways. A higher count would change neither the period over which reconnects
/// are spread nor the sessions' flow-control credit.
pub(crate) const GATEWAY_COUNT_MAX: u64 = 12_500;
