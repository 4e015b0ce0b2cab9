//! Offline compaction.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::{RaftLogReader, RaftLogStorage};
use twin_storage::consensus::openraft;
use twin_storage::redb::{StorageBackend, TableDefinition};
use twin_storage::{
    CompactionError, DataFileKind, DirectoryDisk, Disk, Family, GroupStores, Storage, StorageOptions, compact,
};

use crate::sealed::sealed;
use crate::world::{CELL, append, apply, barrier, batch, bytes, delete, fresh, log_id, put, state_database};

/// Number of entries that write rows. For each such entry, a later entry deletes all its rows except the first.
const ENTRIES: u64 = 100;
const ROWS_PER_ENTRY: u64 = 50;
const APPLIED: u64 = 2 * ENTRIES;
/// Index of the last entry. The entries after [`APPLIED`] are only in the log, and fill several slots.
const LAST: u64 = APPLIED + 12;

fn open(directory: &Path) -> Storage {
    Storage::open(StorageOptions { log_slot_bytes: 256 * 1024, ..sealed(directory, 7) }).expect("the files are intact")
}

fn value() -> String {
    "v".repeat(1000)
}

/// Writes and deletes rows, leaving files that are mostly unused space.
async fn grow_and_delete(directory: &Path) {
    let storage = open(directory);
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let keys = |n: u64| (0..ROWS_PER_ENTRY).map(move |row| format!("{n:03}-{row:02}"));
    let puts = |n: u64| batch(1, n, n, keys(n).map(|key| put(&key, &value())).collect());
    let deletes = |n: u64| batch(1, n, n, keys(n - ENTRIES).skip(1).map(|key| delete(&key)).collect());
    let first: Vec<_> = std::iter::once(barrier(1, 0, 0)).chain((1..=ENTRIES).map(puts)).collect();
    for entries in [first, (ENTRIES + 1..=APPLIED).map(deletes).collect()] {
        append(&mut log, entries.clone()).await;
        apply(&mut state_machine, entries).await;
        storage.checkpoint().await.expect("the disk works");
    }
    log.purge(log_id(1, APPLIED)).await.expect("open");
    for n in APPLIED + 1..=LAST {
        append(&mut log, vec![puts(n)]).await;
    }
    storage.shutdown().expect("clean");
}

/// Checks the rows, and the log up to `last`. Appends one more entry.
async fn check_and_append(directory: &Path, last: u64) {
    let storage = open(directory);
    let scan = storage.reader().scan(CELL, Family::TwinHot, b"", None, 1000).expect("readable");
    let expected: Vec<_> = (1..=ENTRIES).map(|n| (bytes(&format!("{n:03}-00")), bytes(&value()))).collect();
    assert_eq!(scan.rows, expected);
    assert_eq!(storage.reader().applied(CELL).expect("open"), Some(log_id(1, APPLIED)));
    let mut log = storage.group(CELL).log;
    let entries = log.get_log_reader().await.try_get_log_entries(APPLIED + 1..=last).await.expect("readable");
    assert!(entries.iter().map(|entry| entry.log_id.index).eq(APPLIED + 1..=last));
    append(&mut log, vec![barrier(1, last + 1, last + 1)]).await;
    storage.shutdown().expect("clean");
}

/// A disk that simulates a crash just before the copy of one file is renamed into place.
#[derive(Debug)]
struct InterruptedDisk(DirectoryDisk, DataFileKind);

impl Disk for InterruptedDisk {
    fn open(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        self.0.open(file)
    }

    fn replace(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        self.0.replace(file)
    }

    fn put_in_place(&self, file: DataFileKind) -> io::Result<()> {
        if file == self.1 { Err(io::Error::other("killed")) } else { self.0.put_in_place(file) }
    }

    fn path(&self, file: DataFileKind) -> PathBuf {
        self.0.path(file)
    }
}

#[tokio::test]
async fn compaction_shrinks_encrypted_files_without_the_state_key_and_survives_interruption() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    grow_and_delete(path).await;
    let sizes = || ["log.journal", "state.redb"].map(|name| std::fs::metadata(path.join(name)).expect("there").len());
    let before = sizes();
    for (file, last) in [(DataFileKind::Journal, LAST), (DataFileKind::State, LAST + 1)] {
        let error = compact(Arc::new(InterruptedDisk(DirectoryDisk::new(path), file))).expect_err("interrupted");
        assert!(error.to_string().contains("killed"), "{error}");
        check_and_append(path, last).await;
    }
    compact(Arc::new(DirectoryDisk::new(path))).expect("compacted");
    let after = sizes();
    assert!(after[0] < before[0] / 2 && after[1] < before[1] / 2, "{before:?} became {after:?}");
    assert_eq!(std::fs::read_dir(path).expect("there").count(), DataFileKind::ALL.len(), "no copy is left over");
    check_and_append(path, LAST + 2).await;
}

#[test]
fn compaction_refuses_a_table_that_it_cannot_copy() {
    let (directory, storage) = fresh();
    storage.shutdown().expect("clean");
    let database = state_database(directory.path()).expect("ours");
    let mut write = database.begin_write().expect("writable");
    write.set_quick_repair(true);
    write.open_table(TableDefinition::<u8, u8>::new("of_a_later_release")).expect("created");
    write.commit().expect("committed");
    drop(database);
    let error = compact(Arc::new(DirectoryDisk::new(directory.path()))).expect_err("the table would be lost");
    assert!(
        matches!(error, CompactionError::Copy { .. }) && error.to_string().contains("of_a_later_release"),
        "{error}"
    );
}
