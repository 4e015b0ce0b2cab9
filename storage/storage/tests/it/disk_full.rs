//! A full disk: new writes are refused with a specific error, reads continue, writes in flight wait, and everything
//! resumes once there is space.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use twin_storage::consensus::{LeaderId, TypeConfig, openraft, openraft::impls};
use twin_storage::{Backpressure, BackupError, Family, GroupStores, OpenError, Storage, StorageOptions};
use twin_testkit::until;

use crate::faulty_disk::FaultyDisk;
use crate::world::{CELL, TIMEOUT, append, apply, barrier, batch, bytes, log_id, put};

/// How long to wait when asserting that something does not happen.
const A_WHILE: Duration = Duration::from_millis(400);

fn options(disk: &FaultyDisk) -> StorageOptions {
    // Disable the page cache, so that reads hit the disk. Use small journal slots, which each hold one `large` entry.
    StorageOptions {
        log_slot_bytes: 64 * 1024,
        checkpoint_interval: Duration::from_millis(50),
        state_cache_bytes: 0,
        disk_reserve_bytes: 0,
        ..StorageOptions::on_disk(Arc::new(disk.clone()))
    }
}

/// An entry of at least 50 kB.
fn large(index: u64) -> twin_storage::consensus::Entry {
    batch(1, index, index, vec![put(&format!("key-{index}"), &format!("{index}").repeat(50_000))])
}

async fn with_rows(disk: &FaultyDisk, options: StorageOptions) -> Storage {
    let storage = Storage::open(options).expect("there is room yet");
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let entries = vec![barrier(1, 0, 0), large(1)];
    append(&mut log, entries.clone()).await;
    // The journal's spare slot is allocated after the first log round. Wait for a second round, so that the slot
    // exists.
    log.save_vote(&impls::Vote { leader_id: LeaderId { term: 1, voted_for: 1 }, committed: true })
        .await
        .expect("durable");
    apply(&mut state_machine, entries).await;
    storage.checkpoint().await.expect("there is room yet");
    disk.leave_room(None);
    storage
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_blocks_pending_writes_refuses_new_ones_and_serves_reads() {
    let disk = FaultyDisk::new();
    let storage = with_rows(&disk, options(&disk)).await;
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let budgets = storage.budgets();
    assert_eq!(budgets.admit(1), Ok(()));
    disk.leave_room(Some(0));

    // An append that is in flight when the disk fills is neither acknowledged nor failed.
    let (sent, flushed) = TypeConfig::oneshot();
    log.append([large(2), large(3)], IOFlushed::signal(sent)).await.expect("taken");
    until("the refusal", || budgets.disk_is_full()).await;
    let refused = budgets.admit(1).expect_err("no room");
    assert_matches!(refused, Backpressure::Disk { free_bytes: 0, .. });
    let text = refused.to_string();
    assert!(text.contains("/faulty") && text.contains("make room"), "{text}");
    assert!(refused.retry_after() >= Duration::from_secs(1), "people make room");
    let mut flushed = Box::pin(flushed);
    tokio::time::timeout(A_WHILE, &mut flushed).await.expect_err("an ack without room");
    assert!(storage.failure().borrow().is_none(), "a full disk is not a failed disk");

    // Reads of the state and of the log still work.
    let read = |key: &str| storage.reader().get(CELL, Family::TwinHot, key.as_bytes()).expect("readable");
    assert_eq!(read("key-1"), Some(bytes(&"1".repeat(50_000))));
    assert_eq!(read("key-2"), None);
    let entries = log.get_log_reader().await.try_get_log_entries(1..4).await.expect("readable");
    assert_eq!(entries, [large(1), large(2), large(3)]);

    disk.leave_room(None);
    tokio::time::timeout(TIMEOUT, flushed).await.expect("in time").expect("called").expect("durable");
    until("writes are taken again", || budgets.admit(1).is_ok()).await;
    apply(&mut state_machine, vec![large(2), large(3)]).await;
    storage.checkpoint().await.expect("there is room");
    assert_eq!(storage.stats().disk_waits.get(), 1);
    storage.shutdown().expect("clean");
    let storage = Storage::open(options(&disk)).expect("whole");
    assert_eq!(storage.reader().applied(CELL).expect("open"), Some(log_id(1, 3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_waits_for_disk_space_and_then_completes() {
    let disk = FaultyDisk::new();
    let storage = with_rows(&disk, options(&disk)).await;
    let GroupStores { mut log, mut state_machine, durable } = storage.group(CELL);
    // The entries are already in the log, but the checkpoint needs more space than is left.
    append(&mut log, vec![large(2), large(3), large(4)]).await;
    disk.leave_room(Some(64 * 1024));
    apply(&mut state_machine, vec![large(2), large(3), large(4)]).await;
    until("the checkpoint waits", || storage.stats().disk_waits.get() > 0).await;
    assert_eq!(*durable.borrow(), Some(log_id(1, 1)), "a checkpoint that waits is not durable");
    // The frozen rows of a blocked checkpoint are still readable.
    let read = storage.reader().get(CELL, Family::TwinHot, b"key-4").expect("readable");
    assert_eq!(read, Some(bytes(&"4".repeat(50_000))));
    // A backup begins with a checkpoint, so it is refused. The refused backup must not block the next one.
    for _ in 0..2 {
        let refused = storage.backups().begin().await.err();
        assert_matches!(refused, Some(BackupError::DiskFull));
    }
    disk.leave_room(None);
    until("the checkpoint is durable", || *durable.borrow() == Some(log_id(1, 4))).await;
    assert!(storage.failure().borrow().is_none());
    until("writes are taken again", || storage.budgets().admit(1).is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_reserve_refuses_new_writes_and_fits_admitted_ones() {
    const RESERVE: u64 = 4 * 1024 * 1024;
    let disk = FaultyDisk::new();
    let storage = with_rows(&disk, StorageOptions { disk_reserve_bytes: RESERVE, ..options(&disk) }).await;
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    let budgets = storage.budgets();
    disk.leave_room(Some(RESERVE + 100_000));
    until("it is looked", || budgets.disk_free_bytes() == Some(RESERVE + 100_000 - (RESERVE + 100_000) % 4096)).await;
    assert_eq!(budgets.admit(1), Ok(()));
    // Other programs fill the disk.
    disk.leave_room(Some(RESERVE - 4096));
    until("it is looked", || budgets.disk_is_full()).await;
    let refused = budgets.admit(1).expect_err("the reserve");
    assert_matches!(refused, Backpressure::Disk { reserve_bytes: RESERVE, .. });
    // A write that was admitted earlier completes without waiting.
    append(&mut log, vec![large(2)]).await;
    apply(&mut state_machine, vec![large(2)]).await;
    storage.checkpoint().await.expect("it fits");
    assert_eq!(storage.stats().disk_waits.get(), 0);
    disk.leave_room(Some(2 * RESERVE));
    until("writes are taken again", || budgets.admit(1).is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_blocked_by_a_full_disk_can_be_stopped() {
    for shut_down in [false, true] {
        let disk = FaultyDisk::new();
        let storage = with_rows(&disk, options(&disk)).await;
        let mut log = storage.group(CELL).log;
        disk.leave_room(Some(0));
        let (sent, flushed) = TypeConfig::oneshot();
        log.append([large(2)], IOFlushed::signal(sent)).await.expect("taken");
        until("it waits", || storage.stats().disk_waits.get() > 0).await;
        let ended = tokio::task::spawn_blocking(move || {
            if shut_down {
                return storage.shutdown();
            }
            drop(storage);
            Ok(())
        });
        let ended = tokio::time::timeout(TIMEOUT, ended).await.expect("in time").expect("no panic");
        assert_eq!(ended.is_err(), shut_down, "{ended:?}");
        flushed.await.expect("called").expect_err("it is not durable");
        // Once the disk has space again, the acknowledged entries are still there.
        disk.leave_room(None);
        let storage = Storage::open(options(&disk)).expect("whole");
        let last = storage.group(CELL).log.get_log_state().await.expect("readable").last_log_id;
        assert!(last >= Some(log_id(1, 1)), "{last:?}");
    }
}

/// The storage is stopped while its log waits for disk space for another journal slot. After each restart, it must
/// open, save a vote and write a barrier on a disk with no free space at all.
#[tokio::test(flavor = "multi_thread")]
async fn restart_succeeds_on_a_completely_full_disk() {
    let disk = FaultyDisk::new();
    let storage = with_rows(&disk, options(&disk)).await;
    let mut log = storage.group(CELL).log;
    disk.leave_room(Some(0));
    let (sent, flushed) = TypeConfig::oneshot();
    log.append([large(2), large(3)], IOFlushed::signal(sent)).await.expect("taken");
    until("the log waits", || storage.budgets().log_waits_for_room()).await;
    drop(storage);
    flushed.await.expect("called").expect_err("it is not durable");

    for life in 2..10 {
        let storage = Storage::open(options(&disk)).expect("opened without a byte");
        let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
        let last = log.get_log_state().await.expect("readable").last_log_id.expect("some").index;
        tokio::time::timeout(
            TIMEOUT,
            log.save_vote(&impls::Vote { leader_id: LeaderId { term: life, voted_for: 1 }, committed: true }),
        )
        .await
        .expect("a vote waits for room")
        .expect("durable");
        let barrier = barrier(life, last + 1, 0);
        tokio::time::timeout(TIMEOUT, append(&mut log, vec![barrier.clone()])).await.expect("a barrier waits for room");
        let entries = log.get_log_reader().await.try_get_log_entries(2..=last).await.expect("readable");
        apply(&mut state_machine, entries).await;
        apply(&mut state_machine, vec![barrier]).await;
        let read = storage.reader().get(CELL, Family::TwinHot, b"key-1").expect("readable");
        assert_eq!(read, Some(bytes(&"1".repeat(50_000))));
        assert!(!storage.budgets().log_waits_for_room());
    }
    // With space available again, the log grows normally.
    disk.leave_room(None);
    let storage = Storage::open(options(&disk)).expect("whole");
    let GroupStores { mut log, .. } = storage.group(CELL);
    let last = log.get_log_state().await.expect("readable").last_log_id.expect("some").index;
    for index in last + 1..last + 6 {
        let rows = vec![put("more", &"x".repeat(50_000))];
        tokio::time::timeout(TIMEOUT, append(&mut log, vec![batch(10, index, index, rows)]))
            .await
            .expect("there is room");
    }
    storage.shutdown().expect("clean");
}

#[tokio::test]
async fn first_start_on_a_full_disk_fails_with_no_room() {
    let mut starts_from = None;
    for left in (0..10_000_u64).map(|step| step * 16 * 1024) {
        let disk = FaultyDisk::new();
        disk.leave_room(Some(left));
        let Err(error) = Storage::open(options(&disk)) else {
            starts_from = Some(left);
            break;
        };
        // Whichever write hits the full disk, the error must report a full disk and not a damaged file.
        assert_matches!(error, OpenError::NoRoom { needed_bytes: 1.., .. }, "{left} bytes left: {error}");
        let said = error.to_string();
        assert!(said.contains("is full") && said.contains("make room"), "{said}");
        disk.leave_room(None);
        drop(Storage::open(options(&disk)).expect("there is room now"));
    }
    assert!(starts_from.is_some_and(|bytes| bytes > 0), "{starts_from:?}");
}

/// Runs a workload on a slow disk, pausing only when admission control refuses a write.
#[tokio::test(flavor = "multi_thread")]
async fn slow_disk_causes_backpressure_and_budgets_hold() {
    const DIRTY_MAX: u64 = 600_000;
    const LOG_MAX: u64 = 500_000;
    const ENTRY: u64 = 60_000;
    let disk = FaultyDisk::new();
    let budget = StorageOptions { dirty_bytes_max: DIRTY_MAX, log_bytes_max: LOG_MAX, ..options(&disk) };
    let storage = Storage::open(budget).expect("fresh");
    let GroupStores { mut log, mut state_machine, mut durable } = storage.group(CELL);
    append(&mut log, vec![barrier(1, 0, 0)]).await;
    apply(&mut state_machine, vec![barrier(1, 0, 0)]).await;
    disk.be_slow(Duration::from_micros(500));
    let budgets = storage.budgets();
    let (mut refused, mut most_dirty, mut most_log) = (0, 0, 0);
    let until = tokio::time::Instant::now() + 3 * TIMEOUT;
    let (mut index, mut purged) = (1, None);
    while index <= 60 {
        assert!(until.elapsed().is_zero(), "stuck at {index}, {budgets:?}");
        if let Err(pressure) = budgets.admit(ENTRY) {
            assert!(!matches!(pressure, Backpressure::Disk { .. }), "slow is not full");
            refused += 1;
            // Purge as the cluster's log purger does.
            let covered = *durable.borrow_and_update();
            if covered > purged {
                purged = covered;
                log.purge(covered.expect("above something")).await.expect("open");
            }
            tokio::time::timeout(pressure.retry_after(), durable.changed()).await.ok();
            continue;
        }
        let entry = batch(1, index, index, vec![put(&format!("key-{index}"), &"v".repeat(50_000))]);
        let (sent, flushed) = TypeConfig::oneshot();
        log.append([entry.clone()], IOFlushed::signal(sent)).await.expect("open");
        flushed.await.expect("called").expect("slow, not broken");
        apply(&mut state_machine, vec![entry]).await;
        most_dirty = most_dirty.max(budgets.dirty_bytes());
        most_log = most_log.max(budgets.log_bytes());
        index += 1;
    }
    assert!(refused > 0, "3 MB went into 0.6 MB without a refusal");
    // A budget may be exceeded by the one entry that was in flight.
    assert!(most_dirty <= DIRTY_MAX + ENTRY, "{most_dirty}");
    assert!(most_log <= LOG_MAX + ENTRY, "{most_log}");
    disk.be_slow(Duration::ZERO);
    storage.checkpoint().await.expect("the disk works");
    assert_eq!(storage.reader().applied(CELL).expect("open"), Some(log_id(1, 60)));
}
