//! Tracks the rows that changed after a backup read them.

use std::collections::{BTreeMap, BTreeSet};

use twin_core::numbers::CellId;

use super::BackupError;
use crate::families::Family;
use crate::limits::{BACKUP_CHANGED_BYTES_MAX, BACKUP_CHANGED_ROW_OVERHEAD_BYTES, BACKUP_REREAD_DIVISOR};
use crate::state::dirty::DirtyRows;

/// The family and key of a row in the group that is being read.
pub(super) type RowName = (Family, Box<[u8]>);

/// The trackers of all backups under way, by their numbers.
pub(crate) type BackupTrackers = BTreeMap<u64, BackupChangeTracker>;

/// How far the backup has scanned the current group.
#[derive(Debug, Default)]
pub(super) enum BackupReadProgress {
    /// No row has been read yet, so changes need not be tracked.
    #[default]
    Nothing,
    /// The scan has read up to and including this row.
    UpTo(RowName),
    /// The whole group was read.
    All,
}

/// The changed rows that the checkpointer records for a backup.
///
/// **Invariant:** the checkpointer records changes before it replaces the checkpoint view, under the same lock that the
/// backup holds while it takes a view and updates its progress. So if a checkpoint replaces a row, either the backup
/// has already read the row and the change is recorded, or the backup will read the row from that checkpoint or a later
/// one.
#[derive(Debug, Default)]
pub(crate) struct BackupChangeTracker {
    group: Option<CellId>,
    read: BackupReadProgress,
    changed: BTreeSet<RowName>,
    changed_bytes: u64,
    broken: Option<BackupInterruption>,
}

/// Why a backup cannot go on.
#[derive(Clone, Copy, Debug)]
enum BackupInterruption {
    Overtaken,
    Replaced(CellId),
}

fn weight(name: &RowName) -> u64 {
    name.1.len() as u64 + BACKUP_CHANGED_ROW_OVERHEAD_BYTES
}

impl BackupChangeTracker {
    /// Starts tracking this group, and stops tracking the previous one.
    pub(super) fn begin(&mut self, group: CellId) {
        *self = Self { group: Some(group), broken: self.broken, ..Self::default() };
    }

    /// Stops tracking, because the group's point is fixed.
    pub(super) fn end(&mut self) {
        *self = Self { broken: self.broken, ..Self::default() };
    }

    /// Records the scan's progress.
    pub(super) fn read_to(&mut self, read: BackupReadProgress) {
        self.read = read;
    }

    pub(super) fn read(&self) -> &BackupReadProgress {
        &self.read
    }

    /// Fails if the backup was interrupted.
    pub(super) fn check(&self) -> Result<(), BackupError> {
        match self.broken {
            None => Ok(()),
            Some(BackupInterruption::Overtaken) => Err(BackupError::Overtaken),
            Some(BackupInterruption::Replaced(group)) => Err(BackupError::Replaced(group)),
        }
    }

    /// Records the rows that an upcoming checkpoint changes, if the backup has already read them.
    pub(in crate::state) fn note(&mut self, group: CellId, rows: &DirtyRows) {
        if self.group != Some(group) || self.broken.is_some() {
            return;
        }
        for (family, key) in rows.keys().filter(|(family, key)| family.is_backed_up(key)) {
            let was_read = match &self.read {
                BackupReadProgress::Nothing => false,
                BackupReadProgress::UpTo((read, last)) => (family, key.as_ref()) <= (*read, last.as_ref()),
                BackupReadProgress::All => true,
            };
            if was_read {
                self.insert((family, key.as_ref().into()));
            }
        }
        if self.changed_bytes > BACKUP_CHANGED_BYTES_MAX {
            self.overtaken();
        }
    }

    /// Records that a group was dropped, or that all its rows were replaced at once. This interrupts the backup if it
    /// is reading that group.
    pub(in crate::state) fn replaced(&mut self, group: CellId) {
        if self.group == Some(group) {
            self.broken = Some(BackupInterruption::Replaced(group));
            self.changed.clear();
        }
    }

    /// Interrupts the backup, because rows change faster than it can copy them.
    pub(super) fn overtaken(&mut self) {
        self.broken = Some(BackupInterruption::Overtaken);
        self.changed.clear();
        self.changed_bytes = 0;
    }

    pub(super) fn insert(&mut self, name: RowName) {
        let weight = weight(&name);
        if self.changed.insert(name) {
            self.changed_bytes += weight;
        }
    }

    /// Whether so many rows have changed that the backup should reread a chunk of them now.
    pub(super) fn needs_reread(&self) -> bool {
        self.changed_bytes > BACKUP_CHANGED_BYTES_MAX / BACKUP_REREAD_DIVISOR
    }

    /// Removes and returns the keys of up to `count` changed rows, in key order.
    pub(super) fn take(&mut self, count: usize) -> Vec<RowName> {
        let taken: Vec<RowName> = std::iter::from_fn(|| self.changed.pop_first()).take(count).collect();
        self.changed_bytes -= taken.iter().map(weight).sum::<u64>();
        taken
    }

    /// Whether no changed rows are waiting to be reread.
    pub(super) fn is_unchanged(&self) -> bool {
        self.changed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::entry::RowChange;
    use crate::state::dirty::BufferOwnership;

    const GROUP: CellId = CellId::new(3);

    fn dirty(keys: impl IntoIterator<Item = (Family, String)>) -> DirtyRows {
        let mut rows = DirtyRows::default();
        for (family, key) in keys {
            let _ = rows.put(&RowChange::delete(family, Bytes::from(key)), BufferOwnership::OfRows);
        }
        rows
    }

    #[test]
    fn only_changes_to_rows_already_read_are_tracked() {
        let mut tracking = BackupChangeTracker::default();
        let rows = || {
            dirty(
                ["a", "m", "z"].into_iter().flat_map(|key| [(Family::TwinHot, key.into()), (Family::Home, key.into())]),
            )
        };
        tracking.begin(GROUP);
        tracking.note(GROUP, &rows());
        assert!(tracking.is_unchanged(), "all of it will be read yet");
        tracking.read_to(BackupReadProgress::UpTo((Family::Home, b"m".as_slice().into())));
        tracking.note(CellId::new(4), &rows());
        assert!(tracking.is_unchanged(), "another group");
        tracking.note(GROUP, &rows());
        let noted: Vec<_> = tracking.take(100).into_iter().map(|(family, key)| (family, key[0])).collect();
        let (hot, home) = (Family::TwinHot, Family::Home);
        assert_eq!(noted, [(hot, b'a'), (hot, b'm'), (hot, b'z'), (home, b'a'), (home, b'm')]);
        assert_eq!(tracking.changed_bytes, 0);
        tracking.end();
        tracking.note(GROUP, &rows());
        assert!(tracking.is_unchanged(), "its point is fixed");
    }

    #[test]
    fn too_many_changed_keys_fail_the_backup_and_are_freed() {
        let mut tracking = BackupChangeTracker::default();
        tracking.begin(GROUP);
        tracking.read_to(BackupReadProgress::All);
        let rows = BACKUP_CHANGED_BYTES_MAX / (200 + BACKUP_CHANGED_ROW_OVERHEAD_BYTES) + 1;
        tracking.note(GROUP, &dirty((0..rows).map(|n| (Family::TwinHot, format!("{n:0200}")))));
        assert!(matches!(tracking.check(), Err(BackupError::Overtaken)));
        assert!(tracking.is_unchanged() && tracking.changed_bytes == 0);
        // The failure also applies to the remaining groups.
        tracking.begin(CellId::new(0));
        assert!(tracking.check().is_err());
    }

    #[test]
    fn replacing_the_tracked_group_fails_the_backup() {
        let mut tracking = BackupChangeTracker::default();
        tracking.begin(GROUP);
        tracking.replaced(CellId::new(9));
        assert!(tracking.check().is_ok());
        tracking.replaced(GROUP);
        assert!(matches!(tracking.check(), Err(BackupError::Replaced(GROUP))));
    }
}
