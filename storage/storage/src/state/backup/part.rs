//! One group's part of a backup of several cells. The caller chooses each part's *point* (the checkpoint whose state
//! the part captures), and coordinates the points of all parts.

use std::collections::VecDeque;
use std::sync::Arc;

use twin_core::numbers::CellId;

use super::rows::{BackupRow, RowsChunk};
use super::source::{Backup, BackupChunk, BackupError, end_chunk, rows_chunk};
use super::tracking::RowName;
use crate::limits::BACKUP_CHUNK_BYTES;
use crate::state::base::CheckpointView;

/// The backup of one group, which tracks changed rows until [`Self::fix_point`]. From then on it holds a read
/// transaction, so drop it soon.
pub struct BackupPart {
    backup: Backup,
    group: CellId,
    /// The rows to read again.
    queued: VecDeque<RowName>,
    point: Option<Arc<CheckpointView>>,
    has_ended: bool,
}

impl std::fmt::Debug for BackupPart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupPart").field("group", &self.group).finish_non_exhaustive()
    }
}

impl BackupPart {
    pub(super) const fn new(backup: Backup, group: CellId) -> Self {
        Self { backup, group, queued: VecDeque::new(), point: None, has_ended: false }
    }

    /// Queues the rows that have changed since they were read. With `only_if_many`, does so only if their keys use a
    /// large share of the tracker's memory limit.
    pub fn queue_changed(&mut self, only_if_many: bool) -> Result<(), BackupError> {
        let names = self.backup.tracking(|tracker, _| {
            Ok(if only_if_many && !tracker.needs_reread() { Vec::new() } else { tracker.take(usize::MAX) })
        })?;
        self.queued.extend(names);
        Ok(())
    }

    /// Fixes the group's point at a checkpoint that includes everything applied before the call, and queues the rows
    /// that have changed since they were read. [`Self::next_chunk`] must have returned `None` before.
    pub async fn fix_point(&mut self) -> Result<(), BackupError> {
        self.backup.checkpoint().await?;
        let (names, point) = self.backup.tracking(|tracker, base| {
            let names = tracker.take(usize::MAX);
            tracker.end();
            Ok((names, base))
        })?;
        self.queued.extend(names);
        self.point = Some(point);
        Ok(())
    }

    /// Queues each of `rows` that exists in the checkpoint chosen by [`Self::fix_point`]. Does blocking I/O.
    pub fn queue_existing(&mut self, rows: Vec<BackupRow>) -> Result<(), BackupError> {
        let point = self.point.as_ref().ok_or(BackupError::Malformed("rows were requested before the point"))?;
        let mut whole_key = Vec::new();
        for BackupRow { family, key, .. } in rows {
            if point.get(family, self.backup.prefix, &key, &mut whole_key)?.is_some() {
                self.queued.push_back((family, key.as_ref().into()));
            }
        }
        Ok(())
    }

    /// Returns the next chunk: first all rows in key order, then the queued rows, and finally the end chunk once the
    /// point is fixed. `None` means that no chunk is available for now. Does blocking I/O.
    pub fn next_chunk(&mut self) -> Result<Option<BackupChunk>, BackupError> {
        if let Some(chunk) = self.backup.next_before_point()? {
            return Ok(Some(chunk));
        }
        let base = match &self.point {
            Some(point) => Arc::clone(point),
            None => self.backup.tracking(|_, base| Ok(base))?,
        };
        let mut chunk = RowsChunk::default();
        let mut whole_key = Vec::new();
        while chunk.bytes.len() < BACKUP_CHUNK_BYTES
            && let Some((family, key)) = self.queued.pop_front()
        {
            let value = base.get(family, self.backup.prefix, &key, &mut whole_key)?;
            chunk.put(family, &key, value.as_deref());
        }
        if chunk.count == 0 && self.point.is_some() && !self.has_ended {
            self.has_ended = true;
            return end_chunk(&base, self.group).map(Some);
        }
        Ok(rows_chunk(chunk))
    }
}
