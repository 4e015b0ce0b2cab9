//! A read-only view of the state file as of one checkpoint.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use redb::{
    Database, OwnedAccessGuard, OwnedRange, ReadOnlyTable, ReadableDatabase, ReadableTable, ReadableTableMetadata,
};

use super::tables::{CheckpointMetadata, GROUPS, decode, put_row_key, rows};
use crate::failure::{DataFileKind, FailureFlag};
use crate::families::{FAMILY_COUNT, Family};
use crate::guard::guarded;
use crate::seal::ValueCipher;

type ReadOnlyRowTable = ReadOnlyTable<&'static [u8], &'static [u8]>;

/// A key or value that is borrowed from its page. Keeps the read transaction open, so no checkpoint frees that page.
pub(super) type PageGuard = OwnedAccessGuard<&'static [u8]>;

/// A consistent view of `state.redb`, shared by all reads until the next checkpoint, so that tables are opened once per
/// checkpoint and not once per read. The view pins the pages of its checkpoint, so the file keeps at most one old
/// generation of pages, except while a snapshot transfer or a backup holds an older view.
///
/// **Invariant:** all reads of the file while the node runs go through this view, and the first unreadable or
/// inconsistent page fails the storage. Otherwise a corrupt page could make a row look missing, and its twin would be
/// recreated. Also, redb's in-memory state is unusable after an error. (A value that cannot be decrypted fails only its
/// own read, since its page is intact.)
pub(crate) struct CheckpointView {
    /// Each family's table. From [`Family::Feature`] on, a table may be missing until its first row is written.
    families: [Option<ReadOnlyRowTable>; FAMILY_COUNT],
    groups: ReadOnlyTable<u32, &'static [u8]>,
    seal: Option<Arc<ValueCipher>>,
    failure: FailureFlag,
    /// The cause of the first failed read. Later reads return it without touching the file.
    first_error: OnceLock<String>,
}

impl CheckpointView {
    pub(crate) fn open(
        database: &Database,
        seal: Option<Arc<ValueCipher>>,
        failure: FailureFlag,
    ) -> Result<Self, redb::Error> {
        let read = database.begin_read()?;
        let open = |family: Family| match read.open_table(rows(family)) {
            Err(redb::TableError::TableDoesNotExist(_)) if family.number() >= Family::Feature.number() => Ok(None),
            table => table.map(Some),
        };
        let opened: Result<Vec<_>, redb::TableError> = Family::ALL.into_iter().map(open).collect();
        let Ok(families) = opened?.try_into() else { unreachable!("as many tables as families") };
        Ok(Self { families, groups: read.open_table(GROUPS)?, seal, failure, first_error: OnceLock::new() })
    }

    /// Runs a read of the file. An error or panic in redb fails the storage.
    fn read<T>(&self, work: impl FnOnce() -> Result<T, redb::StorageError>) -> Result<T, redb::StorageError> {
        if let Some(cause) = self.first_error.get() {
            return Err(redb::StorageError::Corrupted(cause.clone()));
        }
        guarded(work).map_err(|error: redb::StorageError| {
            let error = redb::Error::from(error);
            let failure = self.failure.set_error(DataFileKind::State, &error);
            redb::StorageError::Corrupted(self.first_error.get_or_init(|| failure.cause).clone())
        })
    }

    /// Reads a row's value. `whole_key` is a scratch buffer for the key on disk.
    pub(super) fn get(
        &self,
        family: Family,
        group: u32,
        key: &[u8],
        whole_key: &mut Vec<u8>,
    ) -> Result<Option<Bytes>, redb::StorageError> {
        put_row_key(whole_key, group, key);
        let Some(table) = &self.families[family.at()] else { return Ok(None) };
        let row = self.read(|| Ok(table.get(whole_key.as_slice())?.inspect(|value| touch(value.value()))))?;
        row.map(|value| Ok(self.value(family, whole_key, value.value())?.into_owned().into())).transpose()
    }

    /// Returns true if the file's values are encrypted.
    pub(super) fn is_sealed(&self) -> bool {
        self.seal.is_some()
    }

    /// Decrypts a value from [`Self::range`], if values are sealed. `key` is the key on disk.
    pub(super) fn value<'a>(
        &self,
        family: Family,
        key: &[u8],
        value: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, redb::StorageError> {
        match &self.seal {
            None => Ok(Cow::Borrowed(value)),
            Some(seal) => Ok(Cow::Owned(seal.unseal(&[&[family.number()], key], value)?)),
        }
    }

    /// Iterates in key order from `from`, a key on disk with its group prefix, to the end of the table.
    pub(super) fn range(self: &Arc<Self>, family: Family, from: &[u8]) -> Result<CheckpointRange, redb::StorageError> {
        let range =
            self.read(|| self.families[family.at()].as_ref().map(|table| table.range_owned(from..)).transpose())?;
        Ok(CheckpointRange { base: Arc::clone(self), range })
    }

    /// The number of rows in a family, over all groups.
    pub(super) fn count(&self, family: Family) -> Result<u64, redb::StorageError> {
        self.read(|| self.families[family.at()].as_ref().map_or(Ok(0), ReadableTableMetadata::len))
    }

    /// Reads a group's checkpoint metadata, which says how much of the group's log the checkpoint covers.
    pub(super) fn covered(&self, group: u32) -> Result<CheckpointMetadata, redb::Error> {
        let row = self.read(|| Ok(self.groups.get(group)?.map(|row| row.value().to_owned())))?;
        row.map_or_else(|| Ok(CheckpointMetadata::default()), |row| decode(&row))
    }
}

/// Marks an eager access to a guard's bytes: redb panics on an offset outside the page only when they are accessed.
const fn touch(_: &[u8]) {}

/// An iterator over a table's keys (with their group prefix) and values.
pub(super) struct CheckpointRange {
    base: Arc<CheckpointView>,
    /// The underlying redb iterator; `None` after the first error, or if the table does not exist.
    range: Option<OwnedRange<&'static [u8], &'static [u8]>>,
}

impl Iterator for CheckpointRange {
    type Item = Result<(PageGuard, PageGuard), redb::StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        let range = self.range.as_mut()?;
        let next = self.base.read(|| {
            range.next().transpose().map(|row| {
                row.inspect(|(key, value)| {
                    touch(key.value());
                    touch(value.value());
                })
            })
        });
        if next.is_err() {
            // Leak the iterator: after an error it may be inconsistent, so even its destructor must not run.
            std::mem::forget(self.range.take());
        }
        next.transpose()
    }
}
