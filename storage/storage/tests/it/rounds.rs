//! Group commit.

use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use twin_core::numbers::CellId;
use twin_storage::consensus::openraft;
use twin_storage::consensus::{LeaderId, openraft::impls};
use twin_storage::consensus::{TypeConfig, Vote};
use twin_storage::{Storage, StorageOptions};

use crate::faulty_disk::FaultyDisk;
use crate::world::{CELL, TIMEOUT, append, barrier, batch, crash_copy, fresh, log_id, open, put};

/// A storage on a disk that can be paused, with checkpoints only on request.
fn holding() -> (FaultyDisk, Storage) {
    let disk = FaultyDisk::new();
    let options = StorageOptions {
        checkpoint_interval: Duration::from_secs(3600),
        ..StorageOptions::on_disk(Arc::new(disk.clone()))
    };
    (disk, Storage::open(options).expect("a fresh disk"))
}

#[tokio::test]
async fn concurrent_appends_of_many_groups_share_a_log_round() {
    const GROUPS: u32 = 64;
    let (disk, storage) = holding();
    let before = storage.stats().rounds.get();
    disk.hold();
    let mut waiting = Vec::new();
    for number in 0..GROUPS {
        let mut log = storage.group(CellId::new(number)).log;
        let (sent, flushed) = TypeConfig::oneshot();
        log.append([batch(1, 0, 0, vec![put("a", "1")])], IOFlushed::signal(sent)).await.expect("open");
        waiting.push(flushed);
    }
    disk.go_on();
    for flushed in waiting {
        flushed.await.expect("called").expect("durable");
    }
    let rounds = storage.stats().rounds.get() - before;
    // One round may be in progress with the first append, and the next round commits all other appends.
    assert!(rounds <= 2, "{GROUPS} concurrent appends took {rounds} rounds");
    assert_eq!(storage.stats().appends.get(), u64::from(GROUPS));
    assert_eq!(storage.stats().commit_latency.count(), storage.stats().rounds.get());
}

#[tokio::test]
async fn large_rounds_are_spaced_by_the_round_gap() {
    const ROUNDS: u32 = 20;
    let (_directory, storage) = fresh();
    let mut log = storage.group(CELL).log;
    let reports = "x".repeat(2 * 1024);
    let began = tokio::time::Instant::now();
    for index in 0..=ROUNDS.into() {
        append(&mut log, vec![batch(1, index, index, vec![put("a", &reports)])]).await;
    }
    let took = began.elapsed();
    assert!(took >= twin_storage::limits::LOG_ROUND_GAP * ROUNDS, "{ROUNDS} rounds, one by one, took {took:?}");
}

#[tokio::test]
async fn an_entry_is_readable_before_it_is_durable() {
    let (_directory, storage) = fresh();
    let mut log = storage.group(CELL).log;
    let (sent, flushed) = TypeConfig::oneshot();
    log.append([barrier(1, 0, 0)], IOFlushed::signal(sent)).await.expect("open");
    let read = log.get_log_reader().await.try_get_log_entries(0..10).await.expect("readable");
    assert_eq!(read, [barrier(1, 0, 0)]);
    flushed.await.expect("called").expect("durable");
}

#[tokio::test]
async fn committed_id_is_flushed_when_the_log_is_idle() {
    let (directory, storage) = fresh();
    let mut log = storage.group(CELL).log;
    append(&mut log, vec![barrier(1, 0, 0)]).await;
    let before = storage.stats().rounds.get();
    log.save_committed(Some(log_id(1, 0))).await.expect("open");
    let written = async {
        while storage.stats().rounds.get() == before {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, written).await.expect("it is written");
    let copy = crash_copy(directory.path());
    let mut log = open(copy.path()).group(CELL).log;
    assert_eq!(log.read_committed().await.expect("readable"), Some(log_id(1, 0)));
}

#[tokio::test]
async fn saving_committed_ids_forces_no_log_round() {
    let (disk, storage) = holding();
    let mut log = storage.group(CELL).log;
    append(&mut log, vec![barrier(1, 0, 0)]).await;
    let before = storage.stats().rounds.get();
    // Saving a committed log id does not trigger a log round. If this test runs slowly, the idle flush adds one round
    // to write the committed id.
    disk.hold();
    for _ in 0..100 {
        log.save_committed(Some(log_id(1, 0))).await.expect("open");
    }
    let (sent, flushed) = TypeConfig::oneshot();
    log.append([barrier(1, 1, 1)], IOFlushed::signal(sent)).await.expect("open");
    disk.go_on();
    flushed.await.expect("called").expect("durable");
    let rounds = storage.stats().rounds.get() - before;
    assert!(rounds <= 2, "100 riders and an append took {rounds} rounds");
}

#[tokio::test]
async fn vote_is_durable_once_save_vote_returns() {
    let (directory, storage) = fresh();
    let vote: Vote = impls::Vote { leader_id: LeaderId { term: 7, voted_for: 3 }, committed: true };
    storage.group(CELL).log.save_vote(&vote).await.expect("durable");
    let copy = crash_copy(directory.path());
    let reopened = open(copy.path());
    let mut log = reopened.group(CELL).log;
    assert_eq!(log.get_log_reader().await.read_vote().await.expect("readable"), Some(vote));
}

#[tokio::test]
async fn evicted_entries_are_read_from_the_journal() {
    let (_directory, storage) = fresh();
    let mut log = storage.group(CELL).log;
    let large = "x".repeat(512 * 1024);
    for index in 0..20 {
        append(&mut log, vec![batch(1, index, index, vec![put("a", &large)])]).await;
    }
    let mut reader = log.get_log_reader().await;
    let all = reader.try_get_log_entries(0..20).await.expect("gapless");
    assert_eq!(all.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>(), (0..20).collect::<Vec<_>>());
    assert!(storage.stats().log_disk_reads.get() > 0, "10 MiB of entries stayed in memory");
    // A read for replication may return fewer entries than requested because of the byte limit, but always returns at
    // least one. The limit covers the entries on disk and in memory together.
    for start in 0..20 {
        let some = reader.limited_get_log_entries(start, 20).await.expect("some");
        assert!((1..=9).contains(&some.len()), "{} entries of 512 KiB at once, from {start}", some.len());
        assert_eq!(some[0].log_id.index, start);
    }
    // A range that spans the entries on disk and those in memory.
    let mixed = reader.try_get_log_entries(5..20).await.expect("gapless");
    assert_eq!(mixed.len(), 15);
}

#[tokio::test]
async fn truncated_entries_stay_removed_after_a_crash() {
    let (directory, storage) = fresh();
    let mut log = storage.group(CELL).log;
    for index in 0..10 {
        append(&mut log, vec![batch(1, index, index, vec![put("old", "old")])]).await;
    }
    log.truncate_after(Some(log_id(1, 4))).await.expect("durable");
    append(&mut log, vec![barrier(2, 5, 0)]).await;
    let check = |entries: Vec<twin_storage::consensus::Entry>| {
        let ids: Vec<_> = entries.iter().map(|entry| (*entry.log_id.leader_id, entry.log_id.index)).collect();
        assert_eq!(ids, [(1, 3), (1, 4), (2, 5)]);
    };
    check(log.get_log_reader().await.try_get_log_entries(3..).await.expect("gapless"));
    let copy = crash_copy(directory.path());
    let reopened = open(copy.path());
    let mut log = reopened.group(CELL).log;
    check(log.get_log_reader().await.try_get_log_entries(3..).await.expect("gapless"));
}
