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

/// The number of the one backup that may be under way besides parts.
const EXCLUSIVE: u64 = 0;

/// The reason why a backup cannot begin or go on.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// Another backup is under way. Only one runs at a time, as each reads the whole file.
    #[error("another backup is in progress: wait for it to finish")]
    UnderWay,
    /// The checkpoint that a backup begins with waits.
    #[error(
        "the node's disk is full, and changes are waiting to be written to state.redb: make room on the disk and retry"
    )]
    DiskFull,
    /// Changes come faster than the backup is taken.
    #[error(
        "data is changing faster than the backup can copy it (the backlog of changed row keys reached the limit of \
         {BACKUP_CHANGED_BYTES_MAX} bytes): use a faster link, or retry under lower load"
    )]
    Overtaken,
    /// A snapshot replaced all rows of a group meanwhile.
    #[error("Raft group {0} was replaced by a snapshot from another node during the backup: retry")]
    Replaced(CellId),
    /// The storage failed or is shut down.
    #[error(transparent)]
    Storage(#[from] StorageFailure),
    /// The storage is shut down.
    #[error("the storage is shut down: start the node and retry")]
    ShutDown,
    /// The file cannot be read.
    #[error("state.redb cannot be read: {0}; check the disk, or {RESTORE_A_BACKUP}")]
    File(redb::Error),
    /// The system gave no random bytes.
    #[error("cannot encrypt the backup: the system random number generator failed")]
    Entropy,
    /// The backup contains data that is not a valid row.
    #[error("malformed backup data: {0}")]
    Malformed(&'static str),
    /// A family that this release does not know.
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

/// A part of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupChunk {
    /// Rows of this group follow.
    Group(CellId),
    /// Rows, see [`super::read_rows`]. One may have come before: this is how it is now.
    Rows {
        /// How many.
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

/// A backup under way. Dropped, it ends.
pub struct Backup {
    shared: Arc<StateShared>,
    /// The key of its tracker.
    number: u64,
    /// Still to be read, the directory last.
    groups: Vec<CellId>,
    /// The number under which the file holds the rows of the group under way. It stays: a backup ends where they are replaced.
    pub(super) prefix: u32,
    phase: BackupPhase,
    /// Read already.
    ready: VecDeque<BackupChunk>,
    /// The last chunk was of rows that changed.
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
    /// Rereads the rows that changed meanwhile until no more do; counts the rounds that were not enough.
    Settle(CellId, u32),
}

impl BackupSource {
    pub(crate) fn new(shared: Arc<StateShared>) -> Self {
        Self { shared }
    }

    /// Begins a backup. Everything applied before is in it.
    pub async fn begin(&self) -> Result<Backup, BackupError> {
        self.begin_with(true, |_| true).await
    }

    /// Begins a backup of one group only.
    pub async fn begin_group(&self, group: CellId) -> Result<Backup, BackupError> {
        self.begin_with(true, |other| other == group).await
    }

    /// Begins a group's part of a backup of several cells. Parts exclude no other backup, as one node may lead several cells.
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
            // By number, the highest first: group 0 is the directory.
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
    /// Waits for a checkpoint, so that the backup has everything that was applied before the call.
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
                // It may for days, and nobody else could take one.
                Err(_) if self.shared.space.file_waits(DataFileKind::State) => return Err(BackupError::DiskFull),
                Err(_) => {}
            }
        }
    }

    /// About how many rows and bytes of rows there will be. Reads a little of the file.
    pub fn estimate(&self) -> Result<(u64, u64), BackupError> {
        let base = Arc::clone(&self.shared.base.read());
        let mut rows = 0;
        let mut bytes = 0;
        // Of the cluster's family only histories count: hardly any other row is in a backup where there are many.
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

    /// The next chunk; `None` after the last. Reads the file: call it off the runtime's threads. After an error there is no more.
    pub fn next_chunk(&mut self) -> Result<Option<BackupChunk>, BackupError> {
        loop {
            let chunk = self.next_before_point()?;
            match self.phase {
                BackupPhase::Settle(group, rounds) if chunk.is_none() => self.settle(group, rounds)?,
                _ => return Ok(chunk),
            }
        }
    }

    /// Is the point of the last group fixed?
    pub fn has_point(&self) -> bool {
        matches!(self.phase, BackupPhase::Next) && self.groups.is_empty()
    }

    /// Like [`Self::next_chunk`], but also returns `None` where that would try to fix a group's point.
    pub fn next_before_point(&mut self) -> Result<Option<BackupChunk>, BackupError> {
        self.shared.failure.check()?;
        loop {
            if let Some(chunk) = self.ready.pop_front() {
                return Ok(Some(chunk));
            }
            match self.phase {
                BackupPhase::Next => {
                    let Some(group) = self.groups.pop() else { return Ok(None) };
                    // Dropped meanwhile: it is in no backup.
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

    /// Does `work` with what is noted and the checkpoint of this moment, which nobody replaces meanwhile.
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

    /// The next rows in key order, or some that changed where many did; `None`: all were read.
    fn rows(&mut self) -> Result<Option<BackupChunk>, BackupError> {
        let prefix = self.prefix;
        // Never twice in a row, so that the reading gets on whatever happens behind it.
        let may_reread = !std::mem::replace(&mut self.reread, false);
        let (chunk, reread) = self.tracking(|tracking, base| {
            if may_reread && tracking.is_crowded() {
                let names = tracking.take(BACKUP_REREAD_ROWS);
                return Ok((read_again(&base, prefix, &names)?, true));
            }
            let mut chunk = RowsChunk::default();
            let read = read_on(&base, prefix, tracking.read(), &mut chunk)?;
            tracking.read_to(read);
            Ok((chunk, false))
        })?;
        self.reread = reread;
        Ok(rows_chunk(chunk))
    }

    /// Reads what changed. If that was all, at one checkpoint, the group is done.
    fn settle(&mut self, group: CellId, rounds: u32) -> Result<(), BackupError> {
        let (names, base, were_all) = self.tracking(|tracking, base| {
            let names = tracking.take(BACKUP_END_ROWS_MAX);
            Ok((names, base, tracking.is_unchanged()))
        })?;
        // Not under the lock: what is replaced from here on is noted, and counts only if this was not all.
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

/// The end of a group's rows, whose point is this checkpoint.
pub(super) fn end_chunk(point: &CheckpointView, group: CellId) -> Result<BackupChunk, BackupError> {
    let covered = point.covered(group.get()).map_err(BackupError::File)?;
    let covered =
        codec::encode(&covered, 256).map_err(|error| BackupError::File(redb::Error::Corrupted(error.to_string())))?;
    Ok(BackupChunk::End { group, covered: covered.into() })
}

/// Estimates rows and bytes of twins' histories from those of the first group that has twins.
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

/// Fills the chunk with the rows behind those that were read, and says how far it came.
fn read_on(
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
            // The next key there can be.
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
