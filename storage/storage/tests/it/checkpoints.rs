//! Tests of checkpoints, of budgets, and of keeping log entries until a durable checkpoint covers them.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::RaftLogStorage;
use twin_storage::consensus::openraft;
use twin_storage::{Backpressure, Family, GroupStores, Storage, StorageOptions};
use twin_testkit::until;

use crate::faulty_disk::FaultyDisk;
use crate::world::{
    CELL, OTHER, TIMEOUT, append, apply, barrier, batch, bytes, crash_copy, fresh, log_id, open, options, put,
};

#[tokio::test]
async fn checkpoint_frees_the_dirty_budget_and_updates_the_durable_watch() {
    let (_directory, storage) = fresh();
    let GroupStores { mut state_machine, mut durable, .. } = storage.group(CELL);
    assert_eq!(*durable.borrow_and_update(), None);
    apply(&mut state_machine, vec![barrier(1, 0, 0), batch(1, 1, 1, vec![put("a", "1"), put("b", "2")])]).await;
    assert!(storage.budgets().dirty_bytes() > 0);
    storage.checkpoint().await.expect("the disk works");
    assert_eq!(storage.budgets().dirty_bytes(), 0);
    assert!(durable.has_changed().expect("the storage is open"));
    assert_eq!(*durable.borrow_and_update(), Some(log_id(1, 1)));
    assert_eq!(storage.stats().checkpoint_rows.get(), 2);
    // A checkpoint without changes writes nothing.
    storage.checkpoint().await.expect("the disk works");
    assert_eq!(storage.stats().checkpoints.get(), 1);
}

#[tokio::test]
async fn too_many_dirty_rows_trigger_an_early_checkpoint() {
    let directory = tempfile::tempdir().expect("a directory");
    let options = StorageOptions { dirty_bytes_max: 40_000, ..options(directory.path()) };
    let storage = Storage::open(options).expect("a fresh directory");
    let GroupStores { mut state_machine, mut durable, .. } = storage.group(CELL);
    let value = "v".repeat(1000);
    let mut entries = vec![barrier(1, 0, 0)];
    entries.extend((1..30).map(|n| batch(1, n, n, vec![put(&format!("k{n}"), &value)])));
    apply(&mut state_machine, entries).await;
    // The checkpoint interval is an hour, so only the dirty rows' budget can trigger this checkpoint.
    let early = durable.wait_for(|id| id.is_some_and(|id| id.index > 0));
    tokio::time::timeout(TIMEOUT, early).await.expect("in time").expect("open");
}

/// Counts the disk calls needed to checkpoint 200 rows, 800 kB in total.
async fn calls_of_a_checkpoint(interval: Duration, is_asked_for: bool) -> u64 {
    let disk = FaultyDisk::new();
    let options = StorageOptions { checkpoint_interval: interval, ..StorageOptions::on_disk(Arc::new(disk.clone())) };
    let storage = Storage::open(options).expect("a fresh disk");
    let GroupStores { mut state_machine, mut durable, .. } = storage.group(CELL);
    let value = "v".repeat(4_000);
    let rows = (0..200).map(|n| put(&format!("k{n}"), &value)).collect();
    let before = disk.calls();
    apply(&mut state_machine, vec![barrier(1, 0, 0), batch(1, 1, 1, rows)]).await;
    if is_asked_for {
        storage.checkpoint().await.expect("the disk works");
    }
    let done = durable.wait_for(|id| id.is_some_and(|id| id.index == 1));
    tokio::time::timeout(TIMEOUT, done).await.expect("in time").expect("open");
    disk.calls() - before
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_is_paced_unless_a_caller_waits() {
    let by_itself = calls_of_a_checkpoint(Duration::from_millis(500), false).await;
    let asked_for = calls_of_a_checkpoint(Duration::from_secs(3600), true).await;
    // A paced checkpoint syncs every 64 kB; an explicitly requested checkpoint syncs only once or twice.
    assert!(by_itself >= asked_for + 8, "{by_itself} calls by itself, {asked_for} where it was asked for");
}

#[tokio::test]
async fn full_log_budget_returns_log_backpressure() {
    let directory = tempfile::tempdir().expect("a directory");
    let options = StorageOptions { dirty_bytes_max: 1000, log_bytes_max: 600, ..options(directory.path()) };
    let storage = Storage::open(options).expect("a fresh directory");
    let GroupStores { mut log, .. } = storage.group(CELL);
    assert_eq!(storage.budgets().admit(500), Ok(()));
    append(&mut log, vec![batch(1, 0, 0, vec![put("a", &"v".repeat(500))])]).await;
    assert_matches!(storage.budgets().admit(100), Err(Backpressure::Log { max_bytes: 600, .. }));
}

#[tokio::test]
async fn the_log_is_never_purged_past_the_durable_checkpoint() {
    let (directory, storage) = fresh();
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let entries: Vec<_> = std::iter::once(barrier(1, 0, 0))
        .chain((1..10).map(|n| batch(1, n, n, vec![put("a", &n.to_string())])))
        .collect();
    append(&mut log, entries.clone()).await;
    apply(&mut state_machine, entries).await;
    let kept = storage.budgets().log_bytes();
    // Purge past the checkpoint: openraft sees the entries as purged, but the disk keeps them.
    log.purge(log_id(1, 8)).await.expect("open");
    append(&mut log, vec![barrier(1, 10, 10)]).await;
    assert!(storage.budgets().log_bytes() >= kept);
    let reopened = open(crash_copy(directory.path()).path());
    let state = reopened.group(CELL).log.get_log_state().await.expect("readable");
    assert_eq!(state.last_purged_log_id, None, "a crash now finds the whole log");
    drop(reopened);

    storage.checkpoint().await.expect("the disk works");
    append(&mut log, vec![barrier(1, 11, 11)]).await;
    assert!(storage.budgets().log_bytes() < kept, "after the checkpoint the purge goes through");
    let reopened = open(crash_copy(directory.path()).path());
    let state = reopened.group(CELL).log.get_log_state().await.expect("readable");
    assert_eq!(state.last_purged_log_id, Some(log_id(1, 8)));
    assert_eq!(state.last_log_id, Some(log_id(1, 11)));
    assert_eq!(reopened.budgets().log_bytes(), storage.budgets().log_bytes());
}

#[tokio::test]
async fn large_purge_survives_a_crash() {
    let (directory, storage) = fresh();
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let entries: Vec<_> = (0..5000).map(|n| barrier(1, n, n)).collect();
    append(&mut log, entries.clone()).await;
    apply(&mut state_machine, entries).await;
    storage.checkpoint().await.expect("the disk works");
    log.purge(log_id(1, 4998)).await.expect("open");
    // Force a log round (group commit), which also persists the purge.
    append(&mut log, vec![barrier(1, 5000, 5000)]).await;
    let copy = crash_copy(directory.path());
    let reopened = open(copy.path());
    let mut log = reopened.group(CELL).log;
    let state = log.get_log_state().await.expect("readable");
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(1, 4998)), Some(log_id(1, 5000))));
    let two_entries = 2 * 64;
    until("the rest is purged", || reopened.budgets().log_bytes() <= two_entries).await;
}

#[tokio::test]
async fn groups_do_not_see_each_others_rows() {
    let (_directory, storage) = fresh();
    for (cell, value) in [(CELL, "one"), (OTHER, "two")] {
        let GroupStores { mut state_machine, .. } = storage.group(cell);
        apply(&mut state_machine, vec![barrier(1, 0, 0), batch(1, 1, 1, vec![put("a", value)])]).await;
    }
    let check = |reader: twin_storage::StateReader| {
        for (cell, value) in [(CELL, "one"), (OTHER, "two")] {
            assert_eq!(reader.get(cell, Family::TwinHot, b"a").expect("readable"), Some(bytes(value)));
            let scan = reader.scan(cell, Family::TwinHot, b"", None, 10).expect("readable");
            assert_eq!(scan.rows, [(bytes("a"), bytes(value))]);
            assert!(!scan.more);
        }
    };
    check(storage.reader());
    storage.checkpoint().await.expect("the disk works");
    check(storage.reader());
}

#[tokio::test]
async fn a_replica_with_less_memory_than_its_leader_applies_within_its_own_budget() {
    let directory = tempfile::tempdir().expect("a directory");
    let storage = Storage::open(StorageOptions { dirty_bytes_max: 20_000, ..options(directory.path()) }).expect("new");
    let mut machine = storage.group(CELL).state_machine;
    apply(&mut machine, vec![barrier(1, 0, 0)]).await;
    for n in 1..100 {
        apply(&mut machine, vec![batch(1, n, n, vec![put(&format!("k{n}"), &"v".repeat(4000))])]).await;
        assert!(storage.budgets().dirty_bytes() < 25_000, "after entry {n}");
    }
}

#[tokio::test]
async fn watch_collects_changed_keys_until_it_overflows() {
    let (_directory, storage) = fresh();
    let mut machine = storage.group(CELL).state_machine;
    let watch = storage.reader().group(CELL).expect("open").watch(vec![Family::TwinHot], bytes("a"), 2);
    let rows = vec![put("a2", ""), put("b", ""), put("a1", ""), put("a2", "again")];
    apply(&mut machine, vec![barrier(1, 0, 0), batch(1, 1, 1, rows)]).await;
    assert_eq!(watch.drain(), Some(vec![bytes("a1"), bytes("a2")]));
    assert_eq!(watch.drain(), Some(Vec::new()));
    apply(&mut machine, vec![batch(1, 2, 2, vec![put("a1", ""), put("a2", ""), put("a3", "")])]).await;
    assert_eq!(watch.drain(), None);
}
