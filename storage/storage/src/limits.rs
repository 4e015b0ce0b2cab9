//! Every bound of the storage, with its reason.

use std::time::Duration;

/// Most encoded bytes of one entry's rows. One entry is one batch of about 256 changes of 300-450 B;
/// the bound leaves room for a few large documents and keeps an RPC and a round small.
pub const ENTRY_BYTES_MAX: u64 = 1024 * 1024;
/// Bytes that a row costs in an entry besides key and value: family, array and length markers.
pub const ENTRY_ROW_OVERHEAD_BYTES: u64 = 16;
/// Longest row key. The longest we build is a site (64), a NUL and a twin id (128).
pub const KEY_BYTES_MAX: usize = 256;

/// Entries kept in memory per group after they are durable. What openraft applies and what followers
/// that keep up ask for comes from here; the bytes are shared with the dirty maps, so this is cheap.
pub const LOG_TAIL_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Most bytes of entries that one read returns when openraft lets us stop early (replication), and
/// that a stream of entries holds at once.
pub const LOG_READ_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Most bytes that one round commits: bounds the latency of its last callback (about 30 ms here).
pub const ROUND_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Bytes of entries from which a round counts as shared by several writers: one report alone has some 500.
pub const LOG_COMPANY_BYTES: u64 = 2 * 1024;
/// Least time from the start of a round of `LOG_COMPANY_BYTES` or more to the start of the next. A round costs the same, whatever it
/// carries, both in the log thread and in the thread that waits for it, so two small ones cost more than the wait.
pub const LOG_ROUND_GAP: Duration = Duration::from_millis(1);
/// Most bytes of a checkpoint that the disk is given at once, so that a round of the log does not wait for many: 16 pages, each in another
/// place, are written in well under a millisecond.
pub const STEADY_WRITE_BYTES: u64 = 64 * 1024;
/// Most bytes of a checkpoint that the disk is given at once while the checkpoint hurries, see `pace.rs`.
pub const HASTY_WRITE_BYTES: u64 = 2 * 1024 * 1024;
/// Rows that a checkpoint puts into the file's tree between two rests: about half a millisecond.
pub const PACE_ROWS: u64 = 256;
/// Longest rest after a step: one that took longer was held up itself.
pub const PACE_REST_MAX: Duration = Duration::from_millis(5);
/// Committed ids and purges that found no round to ride on are written after this much quiet.
pub const LOG_IDLE_FLUSH_AFTER: Duration = Duration::from_millis(100);
/// Log that a durable checkpoint covers is purged when there is more log than this: a start after a kill walks all that is there.
pub const LOG_PURGE_BYTES: u64 = 8 * 1024 * 1024;
/// Riders gathered without a round at which one is made anyway.
pub const RIDERS_MAX: usize = 4096;
/// Default bytes of a slot of the journal. What a start walks frame by frame is less than one of them; what is freed is freed by slots.
pub const LOG_SLOT_BYTES: u64 = 8 * 1024 * 1024;
/// Most bytes of a slot: what is read of a file is reserved by them.
pub const LOG_SLOT_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Nothing in a journal counts so far: slots, frames, openings, entries. So that no sum of what a file says overflows.
pub const LOG_NUMBER_MAX: u64 = u64::MAX / 2;
/// Bytes after which a round goes on in another frame, at most.
pub const FRAME_BYTES: usize = 1024 * 1024;
/// Most items of a frame: bounds what is reserved for one that is being read.
pub const FRAME_ITEMS_MAX: usize = 32 * 1024;
/// Page cache of `log.redb`, which holds a few rows.
pub const LOG_CACHE_BYTES: usize = 256 * 1024;

/// Default interval at which the checkpointer asks whether a checkpoint is due.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Most intervals between two checkpoints: ten minutes by default.
pub const CHECKPOINT_AGE_MAX_INTERVALS: u32 = 600;
/// Intervals without a checkpoint after which the state file records the journal's length, so that a start notices an older journal.
pub const JOURNAL_MARK_INTERVALS: u32 = 60;
/// A checkpoint pays once the log that it would cover has this much for each dirty row: half of the page that a row may cost.
pub const CHECKPOINT_LOG_BYTES_PER_ROW: u64 = 2 * 1024;
/// Size of a page of `state.redb`. A changed row rewrites at least one, unless it shares it with other changed rows.
pub const STATE_PAGE_BYTES: u64 = 4096;
/// Least bytes of pages in a part of a checkpoint, however small the cache is.
pub const CHECKPOINT_PART_BYTES_MIN: u64 = 128 * 1024;
/// Default page cache of `state.redb`.
pub const CACHE_BYTES: usize = 32 * 1024 * 1024;
/// Default budget of rows that are applied and not yet in a checkpoint (active and frozen together).
pub const DIRTY_BYTES_MAX: u64 = 128 * 1024 * 1024;
/// Shards of a group's dirty hot rows. A map that grows is rehashed under the group's lock, so each must stay small.
pub const DIRTY_HOT_SHARDS: usize = 32;
/// A checkpoint starts when dirty rows reach this share of their budget, in thousandths.
pub const DIRTY_CHECKPOINT_PERMILLE: u64 = 400;
/// A checkpoint under way hurries from this share on, which lies below the one at which gateways are slowed down.
pub const DIRTY_HURRY_PERMILLE: u64 = 500;
/// A checkpoint starts when the log that none covers reaches this share of the log's budget: a start after a kill applies that log.
pub const LOG_CHECKPOINT_PERMILLE: u64 = 250;
/// A checkpoint under way hurries from this share on.
pub const LOG_HURRY_PERMILLE: u64 = 375;
/// Default budget of log that is not purged: bounds the disk and the re-apply at the next start.
pub const LOG_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// The log's budget is at most one part in this many of the disk space that is free at the start.
pub const LOG_DISK_PART: u64 = 4;
/// A small disk does not shrink the log's budget below this.
pub const LOG_BYTES_FLOOR: u64 = 256 * 1024 * 1024;
/// Once half of the room for log behind a copy is used, writes slow down as if the rest had to last for so many seconds: a copy of a million
/// twins and what follows it take about a minute on two busy cores.
pub const LOG_LASTS_S: u64 = 60;
/// Slowest pace to which writes are slowed, in bytes of log a second: some 20,000 small updates.
pub const LOG_PACE_MIN: u64 = 4 * 1024 * 1024;
/// Alarms get one part in this many of the budgets for dirty rows and for the log as extra headroom. Commands may run past a bound when
/// their rows weigh more than they did, and alarms must fit above that as well.
pub const ALARM_HEADROOM_PART: u64 = 4;
/// Room on the disk below which nothing is admitted: what was admitted before (64 MiB at most) still fits into the log. A checkpoint
/// may need more, and waits.
pub const DISK_RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// Initial disk space of a node's files, besides the log's slots: two redb files of about 1 MiB, and room to rewrite them.
pub const FIRST_FILES_BYTES: u64 = 8 * 1024 * 1024;
/// Free disk space is checked each time this many bytes were written to a file, and once in each checkpoint interval. Some writers fill a
/// reserve within a second.
pub const DISK_LOOK_BYTES: u64 = 8 * 1024 * 1024;
/// Interval between retries of a write that found the disk full.
pub const DISK_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// When a caller that was refused for want of room on the disk should ask again: room is made by people.
pub const DISK_RETRY_AFTER: Duration = Duration::from_secs(2);
/// When a caller that was refused because dirty rows or log passed their budget should ask again: a checkpoint or a purge is about to end.
pub const BUDGET_RETRY_AFTER: Duration = Duration::from_millis(50);
/// Memory that a dirty row costs besides key and value: tree slot and two reference-counted buffers.
pub const DIRTY_ROW_OVERHEAD_BYTES: u64 = 160;

/// Memory of a packed twin besides its rows: its slot, a reference count, and the allocator's rounding and gaps.
pub const PACKED_OVERHEAD_BYTES: u64 = 240;
/// A twin is packed only if its rows other than the hot one are this small, since a change of one copies them all.
pub const PACKED_COLD_BYTES_MAX: u16 = 16 * 1024;
/// Shards of a group's packed twins. One that grows is copied under the group's lock.
pub const PACKED_SHARDS: usize = 256;
/// Twins of one load that must be read from the file before their neighbours are read too. A single request does not wait for that.
pub const READ_AHEAD_MISSES_MIN: usize = 4;
/// Bytes of rows that one load reads ahead: a few milliseconds.
pub const READ_AHEAD_BYTES_MAX: u64 = 1024 * 1024;
/// Bytes of rows that are read ahead of one twin: about a hundred neighbours, which are packed under the group's lock.
pub const READ_AHEAD_RUN_BYTES_MAX: u64 = 64 * 1024;

/// Rows of a snapshot that are installed between two checkpoints of the other groups: some hundred milliseconds.
pub const INSTALL_PART_ROWS: usize = 64 * 1024;
/// Bytes of such a part, but for its last row.
pub const INSTALL_PART_BYTES: usize = 8 * 1024 * 1024;

/// Rows of a group that is gone which are deleted after each checkpoint: some ten milliseconds of its thread.
pub const LEFTOVER_ROWS_DELETED: usize = 16 * 1024;

/// Most rows that one scan returns.
pub const SCAN_ROWS_MAX: usize = 4096;
/// Most bytes of keys and values that one scan returns.
pub const SCAN_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Most families whose rows are read side by side: those of which a twin's document is made.
pub const JOINED_FAMILIES_MAX: usize = 3;
/// Keys that are passed under a group's lock for each row that is wanted: beyond, as where a whole site was just deleted, the page ends.
pub const JOINED_STEPS_PER_ROW: usize = 4;

/// Bytes of one chunk of a snapshot's row stream.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// A received snapshot is synced each time that it has grown by this much, so that the log's syncs never wait behind more.
pub const SNAPSHOT_SYNC_BYTES: usize = 1024 * 1024;

/// Bytes of one chunk of a backup. The checkpointer may have to wait while one is read: some milliseconds.
pub const BACKUP_CHUNK_BYTES: usize = 256 * 1024;
/// Most bytes of names of rows that changed behind the reading of a backup; beyond, the backup ends. Some 600,000 rows: ten times what a
/// node writes in a second.
pub const BACKUP_CHANGED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Memory that a changed row's name costs besides its bytes: its tree slot and the allocation.
pub const BACKUP_CHANGED_ROW_OVERHEAD_BYTES: u64 = 56;
/// When that divided by this is reached, every other chunk is of rows that changed.
pub const BACKUP_REREAD_DIVISOR: u64 = 4;
/// Rows of such a chunk: about as many as of others.
pub const BACKUP_REREAD_ROWS: usize = 640;
/// Most rows that are read from one checkpoint to end a group: what a node writes between two checkpoints.
pub const BACKUP_END_ROWS_MAX: usize = 64 * 1024;
/// Most bytes of the rows that end a group, which are held in memory.
pub const BACKUP_END_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Most rounds in which a backup may find too many changed rows to end a group.
pub const BACKUP_ROUNDS_MAX: u32 = 64;
/// Rows of each family that are looked at to estimate how large a backup will be.
pub const BACKUP_SAMPLE_ROWS: usize = 256;
/// Rows that a compaction commits at once: redb keeps a record in memory of each page that a transaction writes.
pub const COMPACTION_COMMIT_ROWS: usize = 100_000;
/// Bytes of rows that a restore commits at once.
pub const RESTORE_COMMIT_BYTES: u64 = 32 * 1024 * 1024;
