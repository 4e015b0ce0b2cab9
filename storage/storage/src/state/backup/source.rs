//! Reading a backup, chunk by chunk.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;
use twin_core::numbers::CellId;

use super::part::BackupPart;
use super::rows::{RowsChunk, row_bytes};
use super::tracking::{BackupChangeTracker, BackupReadProgress, RowName};
use crate::codec;
use crate::failure::{DataFileKind, RESTORE_A_BACKUP, StorageFailure};
use crate::families::{Family, cluster};
use crate::limits::{
    BACKUP_CHANGED_BYTES_MAX, BACKUP_CHUNK_BYTES, BACKUP_END_BYTES_MAX, BACKUP_END_ROWS_MAX, BACKUP_REREAD_ROWS,
    BACKUP_ROUNDS_MAX, BACKUP_SAMPLE_ROWS, DISK_RETRY_INTERVAL,
};
use crate::state::base::CheckpointView;
use crate::state::checkpoint::CheckpointCommand;
use crate::state::group::StateShared;
use crate::state::tables::row_key;

/// The tracker number of an exclusive backup. Only one such backup may run at a time. Each [`BackupPart`] gets a higher
/// number.
const EXCLUSIVE: u64 = 0;

/// The reason why a backup cannot begin or go on.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Another exclusive backup is running. Only one runs at a time, because each may read the whole file.
    #[error("another backup is in progress: wait for it to finish")]
    UnderWay,
    /// The checkpoint that the backup needs is blocked by a full disk.
    #[error(
        "the node's disk is full, and changes are waiting to be written to state.redb: make room on the disk and retry"
    )]
    DiskFull,
    /// Rows change faster than the backup can copy them.
    #[error(
        "data is changing faster than the backup can copy it (the backlog of changed row keys reached the limit of \
         {BACKUP_CHANGED_BYTES_MAX} bytes): use a faster link, or retry under lower load"
    )]
    Overtaken,
    /// During the backup, a snapshot replaced all rows of the group that was being read, or that group was dropped.
    #[error("Raft group {0} was replaced by a snapshot from another node during the backup: retry")]
    Replaced(CellId),
    /// The storage failed or is shut down.
    #[error(transparent)]
    Storage(#[from] StorageFailure),
    /// The storage is shut down.
    #[error("the storage is shut down: start the node and retry")]
    ShutDown,
    /// The state file cannot be read.
    #[error("state.redb cannot be read: {0}; check the disk, or {RESTORE_A_BACKUP}")]
    File(redb::Error),
    /// The system's random number generator failed.
    #[error("cannot encrypt the backup: the system random number generator failed")]
    Entropy,
    /// The backup contains data that is not a valid row.
    #[error("malformed backup data: {0}")]
    Malformed(&'static str),
    /// The backup contains a key family that this release does not know.
    #[error(
        "record type {0} is not known to this release: restore with the release that wrote the backup, or a newer one"
    )]
    Family(u8),
}

impl From<redb::StorageError> for BackupError {
    fn from(error: redb::StorageError) -> Self {
        Self::File(error.into())
    }
}

/// Begins backups of a storage. Cheap to clone.
#[derive(Clone)]
pub struct BackupSource {
    shared: Arc<StateShared>,
}

impl std::fmt::Debug for BackupSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupSource").finish_non_exhaustive()
    }
}

/// One piece of a backup's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupChunk {
    /// Rows of this group follow.
    Group(CellId),
    /// A chunk of rows, see [`super::read_rows`]. Each supersedes any earlier occurrence of the same row.
    Rows {
        /// The number of rows.
        count: u32,
        /// Encoded rows, about [`BACKUP_CHUNK_BYTES`].
        bytes: Bytes,
    },
    /// The end of the group's rows.
    End {
        /// The group.
        group: CellId,
        /// The log position and membership that the group's rows cover: opaque, for [`crate::Restorer::end_group`].
        covered: Bytes,
    },
}

/// A running backup. Dropping it cancels the backup.
pub struct Backup {
    shared: Arc<StateShared>,
    /// The key of this backup's change tracker in `BackupTrackers`.
    number: u64,
    /// The groups still to be read, in ascending order. They are popped from the end, so the first cell, which holds
    /// the directory, is read after the further cells.
    groups: Vec<CellId>,
    /// The key prefix of the group that is being read. It cannot go stale: the backup fails if the group's rows are
    /// replaced.
    pub(super) prefix: u32,
    phase: BackupPhase,
    /// Chunks that have been read from the file but not yet returned.
    ready: VecDeque<BackupChunk>,
    /// Whether the previous chunk consisted of changed rows that were read again.
    reread: bool,
}

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backup").field("groups", &self.groups).finish_non_exhaustive()
    }
}

enum BackupPhase {
    /// Between groups.
    Next,
    /// Reading the group in key order.
    Rows(CellId),
    /// Rereading changed rows until all of them can be read from one checkpoint. The `u32` counts the failed attempts.
    Settle(CellId, u32),
}

impl BackupSource {
    pub(crate) fn new(shared: Arc<StateShared>) -> Self {
        Self { shared }
    }

    /// Begins a backup of all groups, which includes every entry that was applied before the call.
    pub async fn begin(&self) -> Result<Backup, BackupError> {
        self.begin_with(true, |_| true).await
    }

    /// Begins a backup of one group only.
    pub async fn begin_group(&self, group: CellId) -> Result<Backup, BackupError> {
        self.begin_with(true, |other| other == group).await
    }

    /// Begins a group's part of a backup of several cells. Parts may run concurrently with any other backup, as one
    /// node may lead several cells.
    pub async fn begin_part(&self, group: CellId) -> Result<BackupPart, BackupError> {
        Ok(BackupPart::new(self.begin_with(false, |other| other == group).await?, group))
    }

    async fn begin_with(&self, is_exclusive: bool, wants: impl Fn(CellId) -> bool) -> Result<Backup, BackupError> {
        let backup = {
            let mut trackers = self.shared.backup.lock();
            let highest = trackers.keys().next_back().copied().unwrap_or(EXCLUSIVE);
            let number = if is_exclusive { EXCLUSIVE } else { highest + 1 };
            if trackers.contains_key(&number) {
                return Err(BackupError::UnderWay);
            }
            trackers.insert(number, BackupChangeTracker::default());

            // The groups are in ascending order and are popped from the end, so the first cell, which holds the
            // directory, is read after all other cells.
            let groups = self.shared.groups.read().keys().copied().filter(|group| wants(*group)).collect();
            Backup {
                shared: Arc::clone(&self.shared),
                number,
                groups,
                prefix: 0,
                phase: BackupPhase::Next,
                ready: VecDeque::new(),
                reread: false,
            }
        };

        backup.checkpoint().await?;
        Ok(backup)
    }
}

impl Backup {
    /// Requests a checkpoint and waits for it, so that the backup includes every entry applied before the call.
    pub async fn checkpoint(&self) -> Result<(), BackupError> {
        let (reply, done) = oneshot::channel();
        self.shared.send(CheckpointCommand::Now { reply }).map_err(|_| BackupError::ShutDown)?;
        let mut done = pin!(done);
        loop {
            match tokio::time::timeout(DISK_RETRY_INTERVAL, &mut done).await {
                Ok(done) => {
                    done.map_err(|_| BackupError::ShutDown)??;
                    return Ok(());
                }
                // Fail instead of waiting: the disk may stay full for days, during which this backup would block other
                // backups.
                Err(_) if self.shared.space.file_waits(DataFileKind::State) => return Err(BackupError::DiskFull),
                Err(_) => {}
            }
        }
    }

    /// Estimates the backup's number of rows and their bytes, by sampling the file.
    pub fn estimate(&self) -> Result<(u64, u64), BackupError> {
        let base = Arc::clone(&self.shared.base.read());
        let mut rows = 0;
        let mut bytes = 0;
        // Skip the cluster family, since most of its rows are left out of backups. Its history rows are estimated
        // separately below.
        for family in Family::ALL.into_iter().filter(|family| *family != Family::Cluster) {
            let count = base.count(family)?;
            let mut sampled = 0;
            let mut sampled_bytes = 0;
            for row in base.range(family, &[])?.take(BACKUP_SAMPLE_ROWS) {
                let (key, value) = row?;
                sampled += 1;
                sampled_bytes += row_bytes(key.value().len().saturating_sub(4), value.value().len());
            }
            rows += count;
            bytes += (count * sampled_bytes).checked_div(sampled).unwrap_or(0);
        }
        let (histories, histories_bytes) = estimate_histories(&base)?;
        Ok((rows + histories, bytes + histories_bytes))
    }

    /// Returns the next chunk; `None` after the last. Reads the file, so call it off the runtime's threads. After an
    /// error the backup cannot continue.
    pub fn next_chunk(&mut self) -> Result<Option<BackupChunk>, BackupError> {
        loop {
            let chunk = self.next_before_point()?;
            match self.phase {
                BackupPhase::Settle(group, rounds) if chunk.is_none() => self.settle(group, rounds)?,
                _ => return Ok(chunk),
            }
        }
    }

    /// Whether the last group's point in time is fixed, so that later writes no longer affect the backup.
    pub fn has_point(&self) -> bool {
        matches!(self.phase, BackupPhase::Next) && self.groups.is_empty()
    }

    /// Like [`Self::next_chunk`], but returns `None` instead of trying to fix a group's point.
    pub fn next_before_point(&mut self) -> Result<Option<BackupChunk>, BackupError> {
        self.shared.failure.check()?;
        loop {
            if let Some(chunk) = self.ready.pop_front() {
                return Ok(Some(chunk));
            }

            match self.phase {
                BackupPhase::Next => {
                    let Some(group) = self.groups.pop() else { return Ok(None) };
                    // A group that was dropped meanwhile is left out.
                    let Some(state) = self.shared.group(group) else { continue };
                    self.prefix = self.tracking(|tracking, _| {
                        tracking.begin(group);
                        Ok(state.view.read().prefix)
                    })?;
                    self.phase = BackupPhase::Rows(group);
                    return Ok(Some(BackupChunk::Group(group)));
                }
                BackupPhase::Rows(group) => {
                    if let Some(chunk) = self.rows()? {
                        return Ok(Some(chunk));
                    }
                    self.phase = BackupPhase::Settle(group, 0);
                }
                BackupPhase::Settle(..) => return Ok(None),
            }
        }
    }

    /// Runs `work` with the change tracker and the current checkpoint, under the lock that keeps a new checkpoint from
    /// being published.
    pub(super) fn tracking<T>(
        &self,
        work: impl FnOnce(&mut BackupChangeTracker, Arc<CheckpointView>) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let mut tracking = self.shared.backup.lock();
        let tracking = tracking.get_mut(&self.number).ok_or(BackupError::ShutDown)?;
        tracking.check()?;
        let base = Arc::clone(&self.shared.base.read());
        work(tracking, base)
    }

    /// Reads the next rows in key order, or rereads changed rows if there are many. Returns `None` once the scan is
    /// complete.
    fn rows(&mut self) -> Result<Option<BackupChunk>, BackupError> {
        let prefix = self.prefix;
        // Never reread twice in a row, so that the scan makes progress however many rows change.
        let may_reread = !std::mem::replace(&mut self.reread, false);
        let (chunk, reread) = self.tracking(|tracking, base| {
            if may_reread && tracking.needs_reread() {
                let names = tracking.take(BACKUP_REREAD_ROWS);
                return Ok((read_again(&base, prefix, &names)?, true));
            }
            let mut chunk = RowsChunk::default();
            let read = read_next_rows(&base, prefix, tracking.read(), &mut chunk)?;
            tracking.read_to(read);
            Ok((chunk, false))
        })?;
        self.reread = reread;
        Ok(rows_chunk(chunk))
    }

    /// Rereads changed rows, and finishes the group if all of them can be read from one checkpoint.
    fn settle(&mut self, group: CellId, rounds: u32) -> Result<(), BackupError> {
        let (names, base, were_all) = self.tracking(|tracking, base| {
            let names = tracking.take(BACKUP_END_ROWS_MAX);
            Ok((names, base, tracking.is_unchanged()))
        })?;

        // Read outside the lock. Rows replaced from now on are still tracked, but matter only if this attempt does not
        // finish the group.
        let mut chunk = RowsChunk::default();
        let mut bytes = 0;
        let mut done = 0;
        let mut whole_key = Vec::new();
        for (family, key) in &names {
            if bytes > BACKUP_END_BYTES_MAX {
                break;
            }

            let value = base.get(*family, self.prefix, key, &mut whole_key)?;
            bytes += row_bytes(key.len(), value.as_ref().map_or(0, Bytes::len));
            chunk.put(*family, key, value.as_deref());
            if chunk.bytes.len() >= BACKUP_CHUNK_BYTES {
                self.ready.extend(rows_chunk(std::mem::take(&mut chunk)));
            }
            done += 1;
        }
        self.ready.extend(rows_chunk(chunk));

        if were_all && done == names.len() {
            self.ready.push_back(end_chunk(&base, group)?);
            self.phase = BackupPhase::Next;
            return self.tracking(|tracking, _| {
                tracking.end();
                Ok(())
            });
        }

        self.phase = BackupPhase::Settle(group, rounds + 1);
        self.tracking(|tracking, _| {
            if rounds + 1 >= BACKUP_ROUNDS_MAX {
                tracking.overtaken();
            }
            names.into_iter().skip(done).for_each(|name| tracking.insert(name));
            Ok(())
        })
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        self.shared.backup.lock().remove(&self.number);
    }
}

/// Builds the chunk that ends a group whose rows match the checkpoint `point`.
pub(super) fn end_chunk(point: &CheckpointView, group: CellId) -> Result<BackupChunk, BackupError> {
    let covered = point.covered(group.get()).map_err(BackupError::File)?;
    let covered =
        codec::encode(&covered, 256).map_err(|error| BackupError::File(redb::Error::Corrupted(error.to_string())))?;
    Ok(BackupChunk::End { group, covered: covered.into() })
}

/// Estimates the number and total size of twins' history rows by sampling the first group that has twins.
fn estimate_histories(base: &Arc<CheckpointView>) -> Result<(u64, u64), BackupError> {
    let Some((home, _)) = base.range(Family::Home, &[])?.next().transpose()? else { return Ok((0, 0)) };
    let prefix = [home.value().get(..4).unwrap_or_default(), &cluster::histories()].concat();
    let mut sampled = 0;
    let mut sampled_bytes = 0;
    for row in base.range(Family::Cluster, &prefix)?.take(BACKUP_SAMPLE_ROWS) {
        let (key, value) = row?;
        if !key.value().starts_with(&prefix) {
            return Ok((sampled, sampled_bytes));
        }
        sampled += 1;
        sampled_bytes += row_bytes(key.value().len().saturating_sub(4), value.value().len());
    }
    let count = base.count(Family::Home)?.min(base.count(Family::Cluster)?);
    Ok((sampled_bytes * count).checked_div(sampled).map_or((0, 0), |bytes| (count, bytes)))
}

pub(super) fn rows_chunk(chunk: RowsChunk) -> Option<BackupChunk> {
    (chunk.count > 0).then(|| BackupChunk::Rows { count: chunk.count, bytes: chunk.bytes.freeze() })
}

fn read_again(base: &CheckpointView, prefix: u32, names: &[RowName]) -> Result<RowsChunk, BackupError> {
    let mut chunk = RowsChunk::default();
    let mut whole_key = Vec::new();
    for (family, key) in names {
        let value = base.get(*family, prefix, key, &mut whole_key)?;
        chunk.put(*family, key, value.as_deref());
    }
    Ok(chunk)
}

/// Fills the chunk with the rows after those already read, and returns the new progress.
fn read_next_rows(
    base: &Arc<CheckpointView>,
    number: u32,
    read: &BackupReadProgress,
    chunk: &mut RowsChunk,
) -> Result<BackupReadProgress, BackupError> {
    let prefix = number.to_be_bytes();
    let (first, mut from) = match read {
        BackupReadProgress::Nothing => (Family::ALL[0], row_key(number, &[])),
        BackupReadProgress::UpTo((family, key)) => {
            let mut behind = row_key(number, key);
            // Appending a zero byte gives the key's immediate successor in sort order.
            behind.push(0);
            (*family, behind)
        }
        BackupReadProgress::All => return Ok(BackupReadProgress::All),
    };

    for family in Family::ALL.into_iter().skip(first.at()) {
        for row in base.range(family, &from)? {
            let (whole_key, value) = row?;
            let Some(key) = whole_key.value().strip_prefix(prefix.as_slice()) else { break };
            if !family.is_backed_up(key) {
                continue;
            }

            let value = base.value(family, whole_key.value(), value.value())?;
            chunk.put(family, key, Some(&value));
            if chunk.bytes.len() >= BACKUP_CHUNK_BYTES {
                return Ok(BackupReadProgress::UpTo((family, key.into())));
            }
        }
        from = row_key(number, &[]);
    }

    Ok(BackupReadProgress::All)
}
