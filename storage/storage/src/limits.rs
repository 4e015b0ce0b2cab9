//! The limits and defaults of the storage, with their reasons.

use std::time::Duration;

use twin_core::knob::Knob;

/// Maximum encoded size of one entry's rows. A typical entry is a batch of about 256 changes of 300-450 B. The limit
/// leaves space for a few large documents, and keeps RPCs and log rounds small.
pub const ENTRY_BYTES_MAX: u64 = 1024 * 1024;
/// Per-row overhead in a log entry, in bytes, besides key and value: the family, and MessagePack's array and length
/// markers.
pub const ENTRY_ROW_OVERHEAD_BYTES: u64 = 16;
/// Maximum length of a row key. Our longest keys hold a site (64 bytes), a NUL, a twin id (128 bytes), a short prefix
/// and numbers.
pub const KEY_BYTES_MAX: usize = 256;

/// Maximum size, in bytes, of each group's in-memory cache of recent durable entries. The cache serves reads for
/// applying entries and for replicating to up-to-date followers. It is cheap, because its buffers are shared with the
/// dirty rows.
pub const LOG_TAIL_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Maximum bytes that a log read returns if openraft allows a partial result, as in replication. Also limits the buffer
/// of an entry stream. Entries read from disk and from memory count toward the same limit.
pub const LOG_READ_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Total entry size at which a log round (group commit) stops accepting commands. Bounds the latency of the round's
/// last completion callback, to about 30 ms as measured.
pub const ROUND_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Minimum total entry size at which a log round (group commit) counts as busy. A single report has about 500 bytes, so
/// such a round serves several writers. See [`LOG_ROUND_GAP`].
pub const LOG_BUSY_ROUND_BYTES: u64 = 2 * 1024;
/// Minimum time from the start of a log round of `LOG_BUSY_ROUND_BYTES` or more to the start of the next round. Each
/// round has a fixed cost, both in the log thread and in the thread that waits for it, so waiting to combine two small
/// rounds is cheaper than running both.
pub const LOG_ROUND_GAP: Duration = Duration::from_millis(1);
/// Maximum bytes that a paced checkpoint writes between two syncs, so that a log round is never delayed for long: 16
/// scattered pages are written in well under a millisecond.
pub const STEADY_WRITE_BYTES: u64 = 64 * 1024;
/// Bytes that a checkpoint writes between two syncs while it runs without pauses; see `pace.rs`.
pub const HASTY_WRITE_BYTES: u64 = 2 * 1024 * 1024;
/// Rows that a checkpoint inserts into the B-tree between two pauses: about half a millisecond of work.
pub const PACE_ROWS: u64 = 256;
/// Longest pause after a checkpoint step. A pause normally lasts as long as the preceding step. It is capped because a
/// longer step has spent its time waiting rather than working.
pub const PACE_REST_MAX: Duration = Duration::from_millis(5);
/// Idle time of the log thread after which it starts a round just to write pending committed ids and purges.
pub const LOG_IDLE_FLUSH_AFTER: Duration = Duration::from_millis(100);
/// Size of a group's log above which the entries that a durable checkpoint covers are purged. Half of the log's budget
/// applies instead, if that is smaller. Purging keeps startup after a crash fast, since startup scans the whole log.
pub const LOG_PURGE_BYTES: u64 = 8 * 1024 * 1024;
/// Maximum number of commands in one log round. Reaching it starts a round even if no command forces one.
pub const ROUND_COMMANDS_MAX: usize = 4096;
/// Default size of a journal slot (segment). Startup verifies at most one slot in full, and space is reclaimed in whole
/// slots.
pub const LOG_SLOT_BYTES: u64 = 8 * 1024 * 1024;
/// Largest slot size that is accepted from a file, since it bounds the allocations for reading the file.
pub const LOG_SLOT_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Upper bound on all counters in a journal (slots, frames, openings, entries), so that arithmetic on values from the
/// file cannot overflow.
pub const LOG_NUMBER_MAX: u64 = u64::MAX / 2;
/// Frame size at which a log round continues in a new frame. Lower in journals with small slots.
pub const FRAME_BYTES: usize = 1024 * 1024;
/// Maximum number of items in a frame. Bounds the allocation for reading a frame.
pub const FRAME_ITEMS_MAX: usize = 32 * 1024;
/// Page cache size for `log.redb`, which holds only a few rows.
pub const LOG_CACHE_BYTES: usize = 256 * 1024;

/// Default interval at which the checkpointer checks whether a checkpoint is due.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of checkpoint intervals between two checkpoints: ten minutes by default.
pub const CHECKPOINT_AGE_MAX_INTERVALS: u32 = 600;
/// Number of checkpoint intervals without a checkpoint after which the state file records the journal's last durable
/// frame. Startup uses this record to detect an outdated journal.
pub const JOURNAL_MARK_INTERVALS: u32 = 60;
/// Size of a page of `state.redb`. Each changed row rewrites at least one page, which it may share with other changed
/// rows.
pub const STATE_PAGE_BYTES: u64 = 4096;
/// Lower bound on the size of one part of a checkpoint, in bytes of pages. The size is otherwise derived from the cache
/// size.
pub const CHECKPOINT_PART_BYTES_MIN: u64 = 128 * 1024;
/// Default memory for pages of `state.redb`: its cache, and the pages that a checkpoint is writing.
pub const CACHE_BYTES: usize = 32 * 1024 * 1024;
/// Default memory budget, in bytes, of dirty rows: rows that are applied but not yet in a checkpoint (active and frozen
/// together).
pub const DIRTY_BYTES_MAX: u64 = 128 * 1024 * 1024;
/// Number of shards of a group's dirty hot rows. A growing shard is rehashed under the group's lock, so each must stay
/// small.
pub const DIRTY_HOT_SHARDS: usize = 32;
/// A checkpoint starts when dirty rows reach this share of their budget, in thousandths.
pub const DIRTY_CHECKPOINT_PERMILLE: u64 = 400;
/// Share of the dirty rows' budget, in thousandths, from which a running checkpoint stops pausing. Lower than the share
/// at which gateways are throttled.
pub const DIRTY_HURRY_PERMILLE: u64 = 500;
/// A checkpoint starts when the log since the last checkpoint reaches this share of the log's budget, in thousandths.
/// This bounds the log that must be replayed on startup after a crash.
pub const LOG_CHECKPOINT_PERMILLE: u64 = 250;
/// A running checkpoint stops pausing when the log since the last checkpoint reaches this share of the log's budget, in
/// thousandths.
pub const LOG_HURRY_PERMILLE: u64 = 375;
/// Default budget for the unpurged log. Bounds disk usage, and the replay at the next start.
pub static LOG_BYTES_MAX: Knob = Knob::new(2 * 1024 * 1024 * 1024);
/// The log's budget is at most 1/N of the disk space available to the log at startup (free space plus the existing
/// log), unless that is below `LOG_BYTES_FLOOR`.
pub const LOG_DISK_PART: u64 = 4;
/// Lower bound, in bytes, to which the log's budget may be reduced on a small disk.
pub const LOG_BYTES_FLOOR: u64 = 256 * 1024 * 1024;
/// Once the log retained for a replica's snapshot catch-up fills half of its allowance, writes are throttled so that
/// the remaining allowance would last about this many seconds. A snapshot of a million twins and the catch-up take
/// about a minute on two busy cores.
pub const LOG_PACE_HORIZON_S: u64 = 60;
/// Lowest rate to which writes are throttled, in bytes of log per second: about 20,000 small updates per second.
pub const LOG_PACE_MIN: u64 = 4 * 1024 * 1024;
/// Alarms get 1/N of the budgets for dirty rows and for the log as extra headroom. Commands may overshoot a budget when
/// their rows are larger than the size that was admitted, and alarms must fit above that too.
pub const ALARM_HEADROOM_PART: u64 = 4;
/// Free disk space below which only alarms are admitted. The reserve leaves room in the log for the writes already
/// admitted (64 MiB at most). A checkpoint may need more space, and then waits for it.
pub const DISK_RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// Initial disk space of a node's files, besides the log's slots: two redb files of about 1 MiB, and room to rewrite
/// them.
pub const FIRST_FILES_BYTES: u64 = 8 * 1024 * 1024;
/// Free disk space is checked whenever this many bytes have been written to a file, in addition to once per checkpoint
/// interval. The periodic check alone is not enough, because fast writes can use up the disk reserve within a second.
pub const DISK_CHECK_BYTES: u64 = 8 * 1024 * 1024;
/// Interval between retries of a write that found the disk full.
pub const DISK_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Retry delay suggested to a caller that was refused because the disk is full. Long, because an operator has to free
/// space.
pub const DISK_RETRY_AFTER: Duration = Duration::from_secs(2);
/// Retry delay suggested to a caller that was refused because dirty rows or the log exceed their budget. Short, because
/// a checkpoint or purge is about to finish.
pub const BUDGET_RETRY_AFTER: Duration = Duration::from_millis(50);
/// Memory overhead of a dirty row besides its key and value: a tree slot and two reference-counted buffers.
pub const DIRTY_ROW_OVERHEAD_BYTES: u64 = 160;

/// Memory of a packed twin besides its rows: its slot, a reference count, and the allocator's rounding and gaps.
pub const PACKED_OVERHEAD_BYTES: u64 = 240;
/// Maximum size of a packed twin's cold rows (all but the hot row). A larger twin is not packed, since changing one
/// cold row copies them all.
pub const PACKED_COLD_BYTES_MAX: u16 = 16 * 1024;
/// Number of shards of a group's packed twins. A shard that grows is rehashed under the group's lock, so each must stay
/// small.
pub const PACKED_SHARDS: usize = 256;
/// Minimum number of cache misses in one load of twins that triggers read-ahead of their neighbours in the file. A
/// request for a single twin thus never waits for read-ahead.
pub const READ_AHEAD_MISSES_MIN: usize = 4;
/// Maximum bytes of rows that one load of twins reads ahead: a few milliseconds of work.
pub const READ_AHEAD_BYTES_MAX: u64 = 1024 * 1024;
/// Maximum bytes of rows that are read ahead for one cache miss: about a hundred neighbouring twins, which are packed
/// under the group's lock.
pub const READ_AHEAD_RUN_BYTES_MAX: u64 = 64 * 1024;

/// Maximum number of rows in one part of a snapshot installation: a few hundred milliseconds of work. Checkpoints of
/// the other groups run between the parts.
pub const INSTALL_PART_ROWS: usize = 64 * 1024;
/// Byte limit of one part of a snapshot installation. The part's last row may exceed it.
pub const INSTALL_PART_BYTES: usize = 8 * 1024 * 1024;

/// Maximum number of leftover rows (of a dropped or replaced group) that the checkpointer deletes per iteration: about
/// ten milliseconds of work.
pub const LEFTOVER_ROWS_DELETED: usize = 16 * 1024;

/// Maximum number of rows that one scan returns.
pub const SCAN_ROWS_MAX: usize = 4096;
/// Total size of keys and values at which a scan stops. The scan's last row may exceed it.
pub const SCAN_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum number of families in one join, enough for a twin's document.
pub const JOINED_FAMILIES_MAX: usize = 3;
/// Maximum number of keys that a join visits under the group's lock, per requested row. A join that reaches this limit
/// returns a short page, as can happen when a whole site was just deleted.
pub const JOINED_STEPS_PER_ROW: usize = 4;

/// Bytes of one chunk of a snapshot's row stream.
pub static SNAPSHOT_CHUNK_BYTES: Knob = Knob::new(256 * 1024);
/// A received snapshot is synced each time it has grown by this many full chunks, which bounds the backlog that can
/// delay a log sync.
pub const SNAPSHOT_SYNC_CHUNKS: u64 = 4;

/// Size of one chunk of a backup, in bytes. Reading a chunk takes a few milliseconds, and may block the checkpointer
/// for that long.
pub const BACKUP_CHUNK_BYTES: usize = 256 * 1024;
/// Maximum memory for the keys of rows that changed after a backup read them; beyond it the backup fails. Enough for
/// about 600,000 rows, ten times what a node writes in a second.
pub const BACKUP_CHANGED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Memory that a changed row's key costs besides its bytes: its tree slot and the allocation.
pub const BACKUP_CHANGED_ROW_OVERHEAD_BYTES: u64 = 56;
/// Once the changed keys use 1/N of `BACKUP_CHANGED_BYTES_MAX`, every other chunk of a backup rereads changed rows.
pub const BACKUP_REREAD_DIVISOR: u64 = 4;
/// Number of rows in a backup chunk that rereads changed rows: about as many as in a normal chunk.
pub const BACKUP_REREAD_ROWS: usize = 640;
/// Maximum number of changed rows that a backup rereads from one checkpoint to finish a group: about what a node writes
/// between two checkpoints.
pub const BACKUP_END_ROWS_MAX: usize = 64 * 1024;
/// Maximum size of the changed rows that a backup rereads to finish a group. They are held in memory.
pub const BACKUP_END_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Maximum number of attempts to finish a group's backup. An attempt fails if too many rows have changed.
pub const BACKUP_ROUNDS_MAX: u32 = 64;
/// Rows of each family that are sampled to estimate a backup's size.
pub const BACKUP_SAMPLE_ROWS: usize = 256;
/// Number of rows that a compaction copies per transaction. Limited because redb keeps a record in memory of each page
/// that a transaction writes.
pub const COMPACTION_COMMIT_ROWS: usize = 100_000;
/// Bytes of rows that a restore writes per transaction.
pub const RESTORE_COMMIT_BYTES: u64 = 32 * 1024 * 1024;
