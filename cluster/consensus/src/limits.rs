//! Every bound of a group, with its reason.

use std::time::Duration;

/// Bytes of rows past which no further proposal is added to a Raft entry: a bigger entry delays its first command, smaller ones have
/// everybody wait for the log while cores are idle.
pub const ENTRY_FILL_BYTES: u64 = 256 * 1024;
/// Rows after which none is added, likewise: those of deletes are small.
pub const ENTRY_ROWS_MAX: usize = 1024;
/// Most proposals taken from the queue at a time.
pub const PROPOSALS_GATHERED_MAX: usize = 256;
/// Entries proposed and not yet applied. Two keep the disk busy while the next is gathered; eight hide a slow round, and still are half of
/// what the log keeps in memory to apply.
pub const ENTRIES_IN_FLIGHT_MAX: usize = 8;
/// A write that is not applied after this long has an unknown outcome, and poisons the chain behind it.
pub const COMMIT_DEADLINE: Duration = Duration::from_secs(10);
/// Delay after which a caller that waits for a commit learns that the log waits for room on the disk, and the interval of checks from
/// then on.
pub const DISK_FULL_ANSWER_AFTER: Duration = Duration::from_secs(1);
/// Retry time of a caller then: room is made by people.
pub const RETRY_DISK_FULL_MS: u64 = 2000;
/// Interval at which a leader checks whether a quorum has answered it.
pub const QUORUM_LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// A leader that no quorum answered for this long serves nobody: longer than a lease, after which another node may lead.
pub const QUORUM_LOST_AFTER: Duration = Duration::from_millis(1200);
/// Interval between checks of whether a group's replica waits for the disk: its queue has room for a hundred times that.
pub const CORE_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Retry time of a caller when the owner changed.
pub const RETRY_UNAVAILABLE_MS: u64 = 200;
/// The leader's heartbeat interval when there are other nodes, in milliseconds.
pub const HEARTBEAT_MS: u64 = 200;
/// A follower that hears no leader for this long, and a random while more, stands for election.
pub const ELECTION_MIN_MS: u64 = 600;
/// The longest election timeout, which is also a leader's lease: a dead leader is replaced within about twice that.
pub const ELECTION_MAX_MS: u64 = 800;
/// How long the last part of a snapshot may take to be installed, in milliseconds: a checkpoint of all rows.
pub const SNAPSHOT_TIMEOUT_MS: u64 = 600_000;
/// Replicas that are behind may hold on to one part in this many of the log's budget.
pub const LOG_KEPT_PART: u64 = 4;
/// Past one part in so many a replica that is behind gets no more of the log, as it would keep it from being purged.
pub const LOG_SHED_PART: u64 = 2;
/// Most log that is kept for a replica while it installs a copy of the state and catches up. A million twins take
/// a minute on two slow cores under a light load, and several when the cores are saturated.
pub const LOG_BEHIND_COPY_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// The log kept behind a copy takes at most one part in this many of the disk's room.
pub const LOG_BEHIND_COPY_DISK_PART: u64 = 4;
/// A replica that has installed a copy and answers no heartbeat for this long is waited for no more.
pub const COPY_AWAY_AFTER: Duration = Duration::from_secs(10);
/// Unpurged log of a group above which a checkpoint makes it shorter, besides the bound in bytes ([`twin_storage::LogBudget::should_purge`]).
pub const LOG_PURGE_ENTRIES: u64 = 1000;
/// Interval at which a long log is checked while no checkpoint completes.
pub const LOG_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Longest frame between nodes: what one read of the log gives (4 MiB, and the entry that passes it), and a snapshot's chunk.
pub const PEER_FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Longest frame that is read of a node before it is known.
pub const PEER_HEADER_BYTES_MAX: usize = 4096;
/// How long a node may take to say what it wants.
pub const PEER_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a node's report on its disk is valid: three times as long as it takes to say so again.
pub const CONDITION_LIFE: Duration = Duration::from_secs(3);
/// A node of another cluster counts for this long after its last sign. Members call each other once a second, and a call that nobody answers may take
/// several.
pub const FOREIGN_NODE_LIFE: Duration = Duration::from_secs(15);
/// Most addresses of such callers that are remembered: a cluster has no more nodes.
pub const FOREIGN_CALLERS_MAX: usize = 16;
/// First pause before a replica that was set back is sent entries again. It says by itself when it joins anew.
pub const SET_BACK_PAUSE_MIN: Duration = Duration::from_millis(200);
/// The longest pause before a replica that was set back is sent entries again; each pause is twice the one before.
pub const SET_BACK_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long connecting to another node may take.
pub const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Least time from one stream of entries for a replica to the next, where the first one fails: else the leader would ask as fast as it can.
pub const APPEND_RETRY_PAUSE: Duration = Duration::from_millis(50);
