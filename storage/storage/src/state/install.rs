//! Replaces a group's rows with those of a snapshot, on the checkpointer's thread.
//!
//! The rows are written in parts, one transaction each, under a new [key prefix](super::prefixes) that the file lists
//! as a leftover (owned by no group). The other groups' checkpoints run between the parts, and the last part assigns
//! the prefix to the group.
//!
//! **Invariant:** an incomplete stream or a crash leaves the group unchanged.
//!
//! Installing in a single transaction would block the other cells' checkpoints, and make redb write the pages twice.
//! Installing a snapshot raises the state file to format 5.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use redb::WriteTransaction;

use super::checkpoint::{Checkpointer, sealed};
use super::group::GroupState;
use super::prefixes;
use super::snapshot::{SnapshotData, SnapshotError, SnapshotParser};
use super::tables::{CheckpointMetadata, put_covered, put_row_key, rows as table_of};
use super::watch::KeyWatches;
use crate::consensus::SnapshotMeta;
use crate::failure::DataFileKind;
use crate::families::Family;
use crate::guard::{catch_silently, panic_to_error};
use crate::limits::{INSTALL_PART_BYTES, INSTALL_PART_ROWS, PACE_ROWS};
use crate::stopwatch::Stopwatch;

/// The rows of a snapshot that are not written yet.
struct UnwrittenSnapshotRows {
    parser: SnapshotParser,
    /// The next row to write; `None` once all are written and the stream has ended correctly.
    next: Option<(Family, Bytes, Bytes)>,
}

impl Checkpointer {
    /// Durably replaces a group's rows with those of a snapshot, and discards its dirty rows.
    pub(super) fn install(&self, group: &GroupState, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        self.shared.failure.check()?;
        let mut parser = SnapshotParser::new(snapshot);
        let covered = parser.header()?;
        if covered.applied != meta.last_log_id {
            return Err(SnapshotError::Malformed(
                "the snapshot's last log id differs from the one that the leader announced",
            )
            .into());
        }

        let mut remaining = UnwrittenSnapshotRows { next: parser.row()?, parser };
        let number = group.cell.get();
        let before = group.view.read().prefix;
        let installed = catch_silently(|| {
            let prefix = self.install_in_parts((number, before), &covered, &mut remaining)?;
            Ok::<_, io::Error>((self.open_base().map_err(|error| self.failed(error))?, prefix))
        });
        let (base, prefix) = installed.unwrap_or_else(|panic| Err(self.failed(panic_to_error(&*panic).into())))?;

        {
            let mut backups = self.shared.backup.lock();
            for backup in backups.values_mut() {
                backup.replaced(group.cell);
            }
            let mut view = group.view.write();
            *self.shared.base.write() = Arc::new(base);
            view.watches = KeyWatches::default();
            view.packed = None;
            let dirty = std::mem::take(&mut view.active);
            self.shared.budgets.sub_dirty(dirty.bytes());
            (view.frozen, view.prefix, view.covered, view.changed) = (None, prefix, covered, false);
        }

        group.publish_durable(meta.last_log_id);
        self.shared.stats.snapshots_installed.add(1);
        Ok(())
    }

    /// Writes the rows under a new key prefix, and returns that prefix.
    fn install_in_parts(
        &self,
        (group, before): (u32, u32),
        covered: &CheckpointMetadata,
        remaining: &mut UnwrittenSnapshotRows,
    ) -> io::Result<u32> {
        // Delete leftover rows first, so that the new rows reuse the pages of earlier snapshots instead of growing the
        // file.
        while self.delete_leftovers() {
            self.checkpoint()?;
        }

        let prefix = self.shared.prefixes.lock().spare().ok_or_else(|| {
            io::Error::other("cannot install the Raft snapshot: the state file has run out of internal key prefixes")
        })?;

        loop {
            self.transact(|write| {
                self.insert(write, prefix, remaining)?;
                if remaining.next.is_some() {
                    return prefixes::put_leftover(write, prefix).map_err(io::Error::other);
                }
                put_covered(write, group, covered).map_err(io::Error::other)?;
                prefixes::replace_prefix(write, group, before, prefix).map_err(io::Error::other)
            })?;

            if remaining.next.is_none() {
                self.shared.prefixes.lock().replaced(group, prefix);
                return Ok(prefix);
            }
            self.shared.space.refresh();
            self.checkpoint()?;
        }
    }

    /// Writes as many of the snapshot's remaining rows as fit into one transaction.
    fn insert(&self, write: &WriteTransaction, prefix: u32, remaining: &mut UnwrittenSnapshotRows) -> io::Result<()> {
        let bytes_max = INSTALL_PART_BYTES.min(self.part_bytes as usize);
        let mut key = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        let mut watch = Stopwatch::start();

        while let Some((family, first, _)) = remaining.next.clone() {
            let mut table = write.open_table(table_of(family)).map_err(io::Error::other)?;
            // Rows come in key order, so a cursor avoids a search per row. The cursor also rejects a stream that is out
            // of order.
            put_row_key(&mut key, prefix, &first);
            let mut cursor = table.upper_bound_mut(Bound::Included(key.as_slice())).map_err(io::Error::other)?;
            while let Some((_, row, value)) = remaining.next.as_ref().filter(|(of, _, _)| *of == family) {
                if count >= INSTALL_PART_ROWS || bytes >= bytes_max {
                    return cursor.close().map_err(io::Error::other);
                }

                put_row_key(&mut key, prefix, row);
                let value = sealed(self.seal.as_deref(), family, &key, value);
                cursor.insert_before(key.as_slice(), &*value).map_err(io::Error::other)?;
                (count, bytes) = (count + 1, bytes + key.len() + value.len());
                remaining.next = remaining.parser.row()?;

                if (count as u64).is_multiple_of(PACE_ROWS) {
                    self.shared.pace.rest(watch.elapsed());
                    watch = Stopwatch::start();
                }
            }
            cursor.close().map_err(io::Error::other)?;
        }

        Ok(())
    }

    /// Runs `change` in a durable transaction. An error from `change` rolls back without failing the storage, since the
    /// snapshot may be at fault.
    fn transact(&self, change: impl FnOnce(&WriteTransaction) -> io::Result<()>) -> io::Result<()> {
        let mut write = self.database.begin_write().map_err(|error| self.failed(error.into()))?;
        write.set_quick_repair(true);
        change(&write)?;
        write.commit().map_err(|error| self.failed(error.into()))
    }

    /// Records a permanent failure of the state file.
    fn failed(&self, error: redb::Error) -> io::Error {
        self.shared.failure.set_error(DataFileKind::State, &error).into()
    }
}
