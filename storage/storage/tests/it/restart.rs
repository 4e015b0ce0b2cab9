//! Tests of the state that survives a crash or a stop.

use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};
use twin_storage::consensus::Entry;
use twin_storage::consensus::openraft;
use twin_storage::limits::{LOG_PURGE_BYTES, SCAN_ROWS_MAX};
use twin_storage::{Family, GroupStores, OpenedFiles};

use crate::world::{CELL, append, apply, barrier, batch, bytes, crash_copy, delete, fresh, log_id, open, options, put};

/// Number of entries that openraft reads at a time at startup.
const READ_ENTRIES: u64 = 64;

#[tokio::test]
async fn a_crash_loses_nothing_that_was_acked() {
    let (directory, storage) = fresh();
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let first = vec![barrier(1, 0, 0), batch(1, 1, 1, vec![put("a", "1")])];
    append(&mut log, first.clone()).await;
    apply(&mut state_machine, first.clone()).await;
    storage.checkpoint().await.expect("the disk works");
    let second = vec![batch(1, 2, 2, vec![put("a", "2"), put("b", "2")])];
    append(&mut log, second.clone()).await;
    apply(&mut state_machine, second.clone()).await;
    log.save_committed(Some(log_id(1, 2))).await.expect("open");
    append(&mut log, vec![batch(1, 3, 3, vec![])]).await;

    // Copy the files without a shutdown, as a crash would leave them.
    let copy = crash_copy(directory.path());
    let storage = open(copy.path());
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    assert_eq!(state_machine.applied_state().await.expect("readable").0, Some(log_id(1, 1)), "the checkpoint's");
    assert_eq!(log.read_committed().await.expect("readable"), Some(log_id(1, 2)));
    let behind = log.get_log_reader().await.try_get_log_entries(2..3).await.expect("the log has the rest");
    assert_eq!(behind, second);
    apply(&mut state_machine, behind).await;
    let reader = storage.reader();
    assert_eq!(reader.get(CELL, Family::TwinHot, b"a").expect("readable"), Some(bytes("2")));
    assert_eq!(reader.get(CELL, Family::TwinHot, b"b").expect("readable"), Some(bytes("2")));
}

#[tokio::test]
async fn a_dropped_storage_can_be_opened_again_at_once() {
    let (directory, storage) = fresh();
    let GroupStores { mut log, .. } = storage.group(CELL);
    append(&mut log, vec![barrier(1, 0, 0)]).await;
    let reader = storage.reader();
    drop(storage);
    // Handles that outlive the storage fail instead of hanging, and do not keep the files locked.
    assert!(log.purge(log_id(1, 0)).await.is_err());
    let storage = open(directory.path());
    assert_eq!(storage.groups(), [CELL]);
    let state = storage.group(CELL).log.get_log_state().await.expect("readable");
    assert_eq!(state.last_log_id, Some(log_id(1, 0)));
    drop(reader);
}

#[tokio::test]
async fn rows_beyond_one_page_are_read_after_a_restart() {
    let (directory, storage) = fresh();
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let keys: Vec<String> = (0..=SCAN_ROWS_MAX).map(|at| format!("{at:05}")).collect();
    let entries = vec![barrier(1, 0, 0), batch(1, 1, 1, keys.iter().map(|key| put(key, "1")).collect())];
    append(&mut log, entries.clone()).await;
    apply(&mut state_machine, entries).await;
    storage.shutdown().expect("the disk works");

    let storage = open(directory.path());
    let reader = storage.reader().group(CELL).expect("it is open");
    assert!(reader.rows(Family::TwinHot, b"").map(|row| row.expect("readable").0).eq(keys));
}

#[tokio::test]
async fn clean_shutdown_leaves_nothing_to_replay() {
    let (directory, storage) = fresh();
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let entries = vec![barrier(1, 0, 0), batch(1, 1, 1, vec![put("a", "1")])];
    append(&mut log, entries.clone()).await;
    apply(&mut state_machine, entries).await;
    log.save_committed(Some(log_id(1, 1))).await.expect("open");
    storage.shutdown().expect("the disk works");
    let storage = open(directory.path());
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    assert_eq!(state_machine.applied_state().await.expect("readable").0, Some(log_id(1, 1)));
    assert_eq!(log.read_committed().await.expect("readable"), Some(log_id(1, 1)));
}

#[tokio::test]
async fn purging_bounds_the_log_scanned_after_a_crash() {
    let (directory, storage) = fresh();
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let value = "v".repeat(100_000);
    let (mut n, mut purges) = (1, 0);
    append(&mut log, vec![barrier(1, 0, 0)]).await;
    apply(&mut state_machine, vec![barrier(1, 0, 0)]).await;
    while n < 500 {
        let entries: Vec<_> = (n..n + 20).map(|n| batch(1, n, n, vec![put(&format!("label-{n}"), &value)])).collect();
        append(&mut log, entries.clone()).await;
        apply(&mut state_machine, entries).await;
        n += 20;
        // Checkpoint and purge, as the checkpointer and the log purger do.
        storage.checkpoint().await.expect("the disk works");
        if log.budget().should_purge() {
            log.purge(log_id(1, n - 1)).await.expect("open");
            purges += 1;
        }
    }
    // The log's size in bytes alone triggers the purges: these 50 MB are fewer than a thousand entries, and far below
    // half of the log budget.
    assert!(purges >= 4, "purged {purges} times");
    let copy = crash_copy(directory.path());
    let opened = OpenedFiles::open(options(copy.path())).expect("ours").openings();
    assert!(!opened.state.walked, "{opened:?}");
    assert!(opened.log_bytes <= LOG_PURGE_BYTES + 20 * 110_000, "{opened:?}");
    storage.shutdown().expect("the disk works");
    let stopped = OpenedFiles::open(options(directory.path())).expect("ours").openings();
    assert!(!stopped.state.walked, "{stopped:?}");
}

/// Creates a directory with a log of `count` entries, none of them applied.
async fn written(count: u64) -> (tempfile::TempDir, Vec<Entry>) {
    let (directory, storage) = fresh();
    let GroupStores { mut log, .. } = storage.group(CELL);
    let value = "v".repeat(300);
    let rows = |n: u64| vec![put(&format!("label-{n}"), &value), put("label-0", &n.to_string()), delete("gone")];
    let entries: Vec<_> =
        std::iter::once(barrier(1, 0, 0)).chain((1..count).map(|n| batch(1, n, n, rows(n)))).collect();
    append(&mut log, entries.clone()).await;
    storage.shutdown().expect("the disk works");
    (directory, entries)
}

#[tokio::test]
async fn read_ahead_returns_all_entries_and_reads_each_once() {
    let (directory, entries) = written(5 * READ_ENTRIES + 7).await;
    let storage = open(directory.path());
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let mut reader = log.get_log_reader().await;
    let end = entries.len() as u64;
    let mut read = Vec::new();
    while (read.len() as u64) < end {
        let from = read.len() as u64;
        let stretch = reader.try_get_log_entries(from..end.min(from + READ_ENTRIES)).await.expect("readable");
        assert_eq!(stretch.len() as u64, READ_ENTRIES.min(end - from));
        read.extend(stretch);
    }
    assert!(read == entries, "every entry, in order");
    let stats = storage.stats();
    assert_eq!(stats.log_disk_reads.get(), end, "each was read back once: what was read ahead was used");
    apply(&mut state_machine, read).await;
    let row = storage.reader().get(CELL, Family::TwinHot, b"label-0").expect("readable");
    assert_eq!(row, Some(bytes(&(end - 1).to_string())));
}

#[tokio::test]
async fn truncation_invalidates_read_ahead() {
    let (directory, entries) = written(3 * READ_ENTRIES).await;
    let storage = open(directory.path());
    let GroupStores { mut log, .. } = storage.group(CELL);
    let mut reader = log.get_log_reader().await;
    reader.try_get_log_entries(0..READ_ENTRIES).await.expect("readable");
    // Another leader's entry replaces the second block of `READ_ENTRIES` entries, which the reader may already have
    // prefetched.
    log.truncate_after(Some(log_id(1, READ_ENTRIES - 1))).await.expect("open");
    let other = batch(2, READ_ENTRIES, READ_ENTRIES, vec![put("label-0", "another")]);
    append(&mut log, vec![other.clone()]).await;
    let second = reader.try_get_log_entries(READ_ENTRIES..2 * READ_ENTRIES).await.expect("readable");
    assert_eq!(second, [other]);
    assert_eq!(reader.try_get_log_entries(0..2).await.expect("readable"), entries[..2]);
}
