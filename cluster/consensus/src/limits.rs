//! The limits and timeouts of a Raft group, with their reasons.

use std::time::Duration;

use twin_core::knob::Knob;

/// Size limit for batching: a proposal is not added to a non-empty Raft entry if the entry's rows would then exceed
/// this total size. Larger entries would delay their first command; with smaller entries, callers would wait for the
/// log while CPU cores are idle.
pub const ENTRY_FILL_BYTES: u64 = 256 * 1024;
/// A Raft entry accepts no further proposal once it has this many rows. The byte limit alone is not enough, because
/// deletes are small.
pub const ENTRY_ROWS_MAX: usize = 1024;
/// Maximum number of proposals taken from the queue at a time.
pub const PROPOSALS_GATHERED_MAX: usize = 256;
/// Maximum number of entries that are proposed and not yet applied. Two would suffice to keep the disk busy while the
/// next entry is gathered. Eight also hide a slow fsync, and fill only half of the log's in-memory cache, from which
/// entries are applied.
pub const ENTRIES_IN_FLIGHT_MAX: usize = 8;
/// Timeout for applying a proposed entry. After it the entry's outcome is unknown, so the chain is broken and all later
/// entries in flight are abandoned.
pub const COMMIT_DEADLINE: Duration = Duration::from_secs(10);
/// Delay after which a caller that waits for a commit is told that the log is blocked by a full disk. Also the interval
/// of further checks.
pub const DISK_FULL_ANSWER_AFTER: Duration = Duration::from_secs(1);
/// Retry delay suggested to callers while the disk is full. Long, because an operator has to free space.
pub const RETRY_DISK_FULL_MS: u64 = 2000;
/// Interval at which a leader checks whether a quorum has answered it.
pub const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A leader stops serving after this long without a response from a quorum. Longer than the leader's lease, after whose
/// expiry another node may be elected.
pub const QUORUM_LOST_AFTER: Duration = Duration::from_millis(1200);
/// Interval between checks of whether openraft's core is blocked on the disk. This is frequent enough, since ticks take
/// at least forty times as long to fill the core's notification queue.
pub const CORE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Retry delay suggested to callers after a leader change.
pub const RETRY_UNAVAILABLE_MS: u64 = 200;
/// The leader's heartbeat interval when there are other nodes, in milliseconds.
pub const HEARTBEAT_MS: u64 = 200;
/// The shortest election timeout: a follower starts an election after this long without a leader, plus a random delay.
pub const ELECTION_MIN_MS: u64 = 600;
/// The longest election timeout, which is also the duration of a leader's lease. A dead leader is replaced within about
/// twice this time.
pub const ELECTION_MAX_MS: u64 = 800;
/// Timeout for a replica to respond to a small append request, or to accept more of a snapshot. The slowest working
/// disks need a tenth of this time.
pub const PEER_PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Slowest line between nodes that the timeout of an append request allows for: 32 kbit/s. A long timeout does no harm,
/// since the stream also ends when its entries are due to be purged.
pub const PEER_BYTES_PER_S_MIN: u64 = 4000;
/// Upper bound to which a snapshot's progress timeout doubles on a slow line.
pub const PEER_PROGRESS_TIMEOUT_MAX: Duration = Duration::from_secs(640);
/// Timeout for installing a snapshot once it is sent, as a multiple of the progress timeout. Long, because all rows of
/// the group are written.
pub const SNAPSHOT_INSTALL_PERIODS: u32 = 60;
/// Timeout for receiving one chunk of a snapshot: enough at 35 kbit/s.
pub const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest silence of a forwarded REST request. A method call through Azure's API may wait for an hour.
pub const FORWARDED_SILENCE_MAX: Duration = Duration::from_mins(65);
/// Longest silence of a node that serves a backup or an export. An export whose condition matches nothing is silent
/// while it reads the whole cell.
pub const DOWNLOAD_SILENCE_MAX: Duration = Duration::from_mins(15);
/// The log retained for lagging replicas may take at most 1/N of the log's budget, where N is this value.
pub const LOG_KEPT_PART: u64 = 4;
/// Lagging replicas are sent no more entries once the log that they need exceeds 1/N of the log's budget, where N is
/// this value. Entries cannot be purged while they are being sent.
pub const LOG_SHED_PART: u64 = 2;
/// Maximum bytes of log retained for a replica while it installs a snapshot and catches up. For a million twins, this
/// recovery takes a minute on two slow cores under a light load, and several minutes when the cores are saturated.
pub static CATCH_UP_LOG_BYTES_MAX: Knob = Knob::new(1024 * 1024 * 1024);
/// The log retained after a snapshot takes at most 1/N of the disk space available to the log, where N is this value.
pub const CATCH_UP_LOG_DISK_PART: u64 = 4;
/// The log is no longer retained for a replica that has installed a snapshot and then answers no heartbeat for this
/// long.
pub const SNAPSHOT_REPLICA_OFFLINE_AFTER: Duration = Duration::from_secs(10);
/// A checkpoint triggers a purge of the log once it covers this many entries beyond the last purge. A threshold in
/// bytes can also trigger a purge ([`twin_storage::LogBudget::should_purge`]).
pub static LOG_PURGE_ENTRIES: Knob = Knob::new(1000);
/// Interval at which a log that is due for a purge is checked again, if no checkpoint completes meanwhile.
pub const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a frame between nodes. Fits one read of the log (usually 4 MiB, plus the entry that crosses that
/// limit), or one snapshot chunk.
pub const PEER_FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of a stream header, which is read before the peer is known to be a member.
pub const PEER_HEADER_BYTES_MAX: usize = 4096;
/// Timeout for a peer's handshake, and for the header of each of its streams.
pub const PEER_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node's report of its disk condition stays valid: three reporting intervals.
pub const DISK_CONDITION_TTL: Duration = Duration::from_secs(3);
/// How long a node of another cluster is remembered after it was last seen. Members contact each other once a second,
/// and a failed attempt may take several seconds.
pub const FOREIGN_NODE_TTL: Duration = Duration::from_secs(15);
/// Maximum number of remembered addresses from which nodes of another cluster have connected. No cluster has more nodes
/// than this.
pub const FOREIGN_CALLERS_MAX: usize = 16;
/// Initial backoff before replication is retried to a replica whose disk was rolled back. The backoff does not delay
/// that node's return, since the node rejoins as a new replica.
pub const ROLLED_BACK_BACKOFF_MIN: Duration = Duration::from_millis(200);
/// Longest backoff before entries are sent again to a rolled-back replica. The backoff doubles each time.
pub const ROLLED_BACK_BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A connection to a peer is replaced, for new streams, once its estimated round-trip time exceeds its minimum
/// round-trip time by this much. A process pause of ten seconds is enough to inflate the estimate that far.
pub const PEER_ROUND_TRIP_EXCESS_MAX: Duration = Duration::from_millis(1200);
/// How long connecting to another node may take.
pub const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum delay before a failed append stream to a replica is reopened. Without it the leader would retry in a busy
/// loop.
pub const APPEND_RETRY_PAUSE: Duration = Duration::from_millis(50);
