//! Creates a node's files from a backup.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use redb::{ReadableTable as _, ReadableTableMetadata as _, WriteTransaction};
use twin_core::numbers::CellId;

use crate::codec;
use crate::consensus::{Membership, ReplicaId, StoredMembership};
use crate::disk::Disk;
use crate::failure::DataFileKind;
use crate::families::Family;
use crate::guard::OpenDatabase;
use crate::limits::{LOG_CACHE_BYTES, RESTORE_COMMIT_BYTES, SCAN_ROWS_MAX};
use crate::log;
use crate::open::{claim_with, open_file};
use crate::open_error::OpenError;
use crate::options::StorageOptions;
use crate::seal::ValueCipher;
use crate::space::DiskSpace;
use crate::state::{self, BackupRow, CheckpointMetadata};
use crate::stats::StorageStats;

/// The replica id of a restored group's only member, as if this node had founded the group.
const RESTORED_REPLICA: ReplicaId = 1;

/// The reason why a restore failed. The files written so far are unusable.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A file cannot be created.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A file cannot be written, or rows that were written cannot be read back.
    #[error("cannot write {path}: {cause}; make room on the disk, empty the directory and restore again")]
    Write {
        /// The file.
        path: PathBuf,
        /// The underlying database error.
        cause: redb::Error,
    },
    /// The backup is inconsistent.
    #[error("the backup of group {group} {why}: use another backup")]
    Malformed {
        /// The group.
        group: CellId,
        /// The reason why the input is malformed.
        why: String,
    },
}

/// Writes `state.redb` and `log.redb` into an empty directory; the first start creates the journal. Does blocking I/O.
///
/// Each group's log is empty and starts after the last entry that the rows cover, and its vote has that entry's term.
/// So a replica that starts on these files continues from the backup's position, in a higher term.
///
/// The files are incomplete until [`Restorer::finish`] returns: the caller must keep nodes from starting on them.
pub struct Restorer {
    disk: Arc<dyn Disk>,
    state: OpenDatabase,
    state_seal: Option<Arc<ValueCipher>>,
    log: OpenDatabase,
    write: Option<WriteTransaction>,
    unwritten_bytes: u64,
    groups: Vec<(CellId, CheckpointMetadata)>,
}

impl fmt::Debug for Restorer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Restorer").field("groups", &self.groups.len()).finish_non_exhaustive()
    }
}

impl Restorer {
    /// Creates both files, which must not exist yet.
    pub fn create(options: StorageOptions) -> Result<Self, RestoreError> {
        let disk = Arc::clone(&options.disk);
        let needed_bytes = options.first_start_bytes();
        let free_bytes = || disk.free_bytes().ok().flatten();
        Ok(Self::make(options).map_err(|error| error.or_no_room(free_bytes, needed_bytes, true))?)
    }

    fn make(options: StorageOptions) -> Result<Self, OpenError> {
        let space = Arc::new(DiskSpace::new(Arc::clone(&options.disk), Arc::new(StorageStats::default()), 0));
        let disk = options.disk;
        let seal = options.seal.as_ref();
        let log = open_file(&*disk, &space, DataFileKind::Log, LOG_CACHE_BYTES, seal, log::make_tables)?.0;
        let state =
            open_file(&*disk, &space, DataFileKind::State, options.state_cache_bytes, seal, state::make_tables)?.0;
        let state_seal = ValueCipher::open(&state, &*disk, DataFileKind::State, seal)?;
        Ok(Self { disk, state, state_seal, log, write: None, unwritten_bytes: 0, groups: Vec::new() })
    }

    /// Writes rows of a group. If a row occurs more than once, the last value wins.
    pub fn put(&mut self, group: CellId, rows: Vec<BackupRow>) -> Result<(), RestoreError> {
        let write = self.take_write()?;
        match put_rows(&write, self.state_seal.as_deref(), group, rows) {
            Ok(bytes) => self.unwritten_bytes += bytes,
            Err(error) => return Err(self.failed(DataFileKind::State, error)),
        }
        if self.unwritten_bytes >= RESTORE_COMMIT_BYTES {
            self.unwritten_bytes = 0;
            return write.commit().map_err(|error| self.failed(DataFileKind::State, error.into()));
        }
        self.write = Some(write);
        Ok(())
    }

    /// Counts the rows written so far to a family, across all groups.
    pub fn count(&mut self, family: Family) -> Result<u64, RestoreError> {
        self.read(family, |table, _| table.len())
    }

    /// Reads the next page of keys after `after` in a group's family. Returns an empty page if no keys are left.
    pub fn keys(&mut self, group: CellId, family: Family, after: &[u8]) -> Result<Vec<Bytes>, RestoreError> {
        let mut from = Vec::new();
        state::put_row_key(&mut from, group.get(), after);
        from.push(0);
        self.read(family, |table, _| {
            let mut keys = Vec::new();
            for row in table.range(from.as_slice()..)?.take(SCAN_ROWS_MAX) {
                keys.extend(row?.0.value().strip_prefix(&group.get().to_be_bytes()).map(Bytes::copy_from_slice));
            }
            Ok(keys)
        })
    }

    /// Reads the values that were written under these keys.
    pub fn values(
        &mut self,
        group: CellId,
        family: Family,
        keys: &[Bytes],
    ) -> Result<Vec<Option<Bytes>>, RestoreError> {
        let mut whole_key = Vec::new();
        self.read(family, |table, seal| {
            let read = |key: &Bytes| {
                state::put_row_key(&mut whole_key, group.get(), key);
                let Some(value) = table.get(whole_key.as_slice())? else { return Ok(None) };
                Ok(Some(match seal {
                    None => Bytes::copy_from_slice(value.value()),
                    Some(seal) => seal.unseal(&[&[family.number()], &whole_key], value.value())?.into(),
                }))
            };
            keys.iter().map(read).collect()
        })
    }

    /// Finishes a group after all its rows were written. `covered` is the checkpoint metadata from the group's end
    /// chunk.
    pub fn end_group(&mut self, group: CellId, covered: &Bytes) -> Result<(), RestoreError> {
        let malformed = |why: String| RestoreError::Malformed { group, why };
        let covered: CheckpointMetadata = codec::decode(covered)
            .map_err(|error| malformed(format!("has unreadable checkpoint metadata ({error})")))?;
        if self.groups.iter().any(|(known, _)| *known == group) {
            return Err(malformed("appears twice".to_owned()));
        }
        // Drop the other members: they belong to the original cluster, and the group would wait for them forever.
        let alone = Membership::new_with_defaults(vec![BTreeSet::from([RESTORED_REPLICA])], []);
        let membership = StoredMembership::new(*covered.membership.log_id(), alone);
        self.groups.push((group, CheckpointMetadata { membership, ..covered }));
        Ok(())
    }

    /// Commits the remaining rows, marks both files as belonging to `node`, and closes them durably. The mark keeps
    /// them from being mixed with another node's files.
    pub fn finish(mut self, node: &str) -> Result<(), RestoreError> {
        let mut write = self.take_write()?;
        // Saves the allocator state, so that the first start needs no full repair scan.
        write.set_quick_repair(true);
        let covered =
            self.groups.iter().try_for_each(|(group, covered)| state::put_covered(&write, group.get(), covered));
        covered.and_then(|()| claim_with(&write, node)).map_err(|error| self.failed(DataFileKind::State, error))?;
        write.commit().map_err(|error| self.failed(DataFileKind::State, error.into()))?;
        let mut write = self.log.begin_write().map_err(|error| self.failed(DataFileKind::Log, error.into()))?;
        write.set_quick_repair(true);
        for (group, covered) in &self.groups {
            let Some(applied) = covered.applied else { continue };
            log::put_starting_point(&write, group.get(), applied, RESTORED_REPLICA)
                .map_err(|error| self.failed(DataFileKind::Log, error))?;
        }
        claim_with(&write, node).map_err(|error| self.failed(DataFileKind::Log, error))?;
        write.commit().map_err(|error| self.failed(DataFileKind::Log, error.into()))
    }

    fn take_write(&mut self) -> Result<WriteTransaction, RestoreError> {
        let write = self.write.take().map_or_else(|| self.state.begin_write(), Ok);
        write.map_err(|error| self.failed(DataFileKind::State, error.into()))
    }

    fn read<T>(
        &mut self,
        family: Family,
        work: impl FnOnce(
            &redb::Table<'_, &'static [u8], &'static [u8]>,
            Option<&ValueCipher>,
        ) -> Result<T, redb::StorageError>,
    ) -> Result<T, RestoreError> {
        let write = self.take_write()?;
        let read = write
            .open_table(state::rows(family))
            .map_err(redb::Error::from)
            .and_then(|table| Ok(work(&table, self.state_seal.as_deref())?));
        self.write = Some(write);
        read.map_err(|error| self.failed(DataFileKind::State, error))
    }

    fn failed(&self, file: DataFileKind, cause: redb::Error) -> RestoreError {
        RestoreError::Write { path: self.disk.path(file), cause }
    }
}

fn put_rows(
    write: &WriteTransaction,
    seal: Option<&ValueCipher>,
    group: CellId,
    rows: Vec<BackupRow>,
) -> Result<u64, redb::Error> {
    let mut bytes = 0;
    let mut key = Vec::new();
    let mut rows = rows.into_iter().peekable();
    while let Some(family) = rows.peek().map(|row| row.family) {
        let mut table = write.open_table(state::rows(family))?;
        let of_family = |row: &BackupRow| row.family == family;
        while let Some(row) = rows.next_if(of_family) {
            state::put_row_key(&mut key, group.get(), &row.key);
            match &row.value {
                Some(value) => drop(table.insert(key.as_slice(), &*state::sealed(seal, family, &key, value))?),
                None => drop(table.remove(key.as_slice())?),
            }
            bytes += (key.len() + row.value.map_or(0, |value| value.len())) as u64;
        }
    }
    Ok(bytes)
}
