//! Checkpoints and snapshot installations that take several transactions, under power cuts and on a full disk.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use twin_storage::consensus::{Entry, SnapshotMeta, openraft};
use twin_storage::{Family, GroupStores, RowChange, SnapshotReceiver, StateMachine, Storage, StorageOptions};
use twin_testkit::until;

use crate::faulty_disk::{FaultyDisk, PowerCuts};
use crate::world::{CELL, TIMEOUT, append, apply, barrier, batch, bytes, fresh, put};

/// With the smallest part size, this many rows take five parts (transactions) for a checkpoint, and three for a
/// snapshot installation.
const ROWS: usize = 150;
const VALUE_BYTES: usize = 2000;

#[derive(Clone, Copy, Debug)]
enum Job {
    Checkpoint,
    Install,
}

fn options(disk: &FaultyDisk) -> StorageOptions {
    let options = StorageOptions::on_disk(Arc::new(disk.clone()));
    StorageOptions {
        checkpoint_interval: Duration::from_secs(3600),
        state_cache_bytes: 0,
        log_slot_bytes: 32 * 1024,
        ..options
    }
}

/// An entry that sets every row to a value derived from the entry's index.
fn rewrite(index: u64) -> Entry {
    let value = index.to_string().repeat(VALUE_BYTES);
    batch(1, index, index, (0..ROWS).map(|n| put(&format!("twin-{n:03}"), &value)).collect())
}

/// The snapshot of a node that has applied entry 2.
async fn snapshot() -> (SnapshotMeta, Vec<Bytes>) {
    let (_directory, source) = fresh();
    let mut machine = source.group(CELL).state_machine;
    apply(&mut machine, vec![barrier(1, 0, 0), rewrite(1), rewrite(2)]).await;
    let snapshot =
        machine.try_create_snapshot_builder(true).await.expect("forced").build_snapshot().await.expect("read");
    (snapshot.meta, snapshot.snapshot.into_chunks().map(|chunk| chunk.expect("read")).collect())
}

/// Creates a storage whose last checkpoint covers the log up to entry 1.
async fn prepared(disk: &FaultyDisk) -> (Storage, StateMachine) {
    let storage = Storage::open(options(disk)).expect("a fresh disk");
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    append(&mut log, vec![barrier(1, 0, 0)]).await;
    apply(&mut state_machine, vec![barrier(1, 0, 0), rewrite(1)]).await;
    storage.checkpoint().await.expect("the disk works");
    (storage, state_machine)
}

/// Advances the state file to entry 2, by a checkpoint or a snapshot installation. Returns whether that succeeded.
async fn run(
    job: Job,
    storage: &Storage,
    machine: &mut StateMachine,
    (meta, chunks): &(SnapshotMeta, Vec<Bytes>),
) -> bool {
    if matches!(job, Job::Checkpoint) {
        apply(machine, vec![rewrite(2)]).await;
        return storage.checkpoint().await.is_ok();
    }
    let folder = tempfile::tempdir().expect("a directory");
    let mut receiver = SnapshotReceiver::create_in(folder.path()).expect("there is room");
    for chunk in chunks {
        receiver.push(chunk).expect("there is room");
    }
    machine.install_snapshot(meta, receiver.finish().expect("readable")).await.is_ok()
}

/// Reopens the storage, checks that all rows match the checkpoint's last entry, and returns that entry's index.
fn covered(disk: &FaultyDisk, when: &str) -> u64 {
    disk.power_on();
    let storage = Storage::open(options(disk)).unwrap_or_else(|error| panic!("{when}: {error}"));
    let index = storage.reader().applied(CELL).expect("open").expect("a checkpoint").index;
    let rows = storage.reader().scan(CELL, Family::TwinHot, b"", None, 1000).expect("readable").rows;
    let of_entry = rows.iter().filter(|(_, value)| *value == index.to_string().repeat(VALUE_BYTES)).count();
    assert_eq!((rows.len(), of_entry), (ROWS, ROWS), "{when}: the file covers entry {index}");
    index
}

#[tokio::test]
async fn multi_part_checkpoint_and_snapshot_install_are_atomic_under_power_cuts() {
    let snapshot = snapshot().await;
    let cuts = PowerCuts::from_environment(16);
    for job in [Job::Checkpoint, Job::Install] {
        let mut interrupted = 0;
        'calls: for call in (cuts.first()..).step_by(cuts.stride as usize) {
            for fate in cuts.fates(call) {
                let disk = FaultyDisk::new();
                let (storage, mut machine) = prepared(&disk).await;
                disk.cut_at(disk.calls() + call, fate, cuts.seed ^ call);
                let is_done = run(job, &storage, &mut machine, &snapshot).await;
                drop((machine, storage));
                let index = covered(&disk, &format!("{job:?}, {fate:?} at call {call}"));
                if is_done {
                    assert_eq!(index, 2, "{job:?} was reported as done");
                    break 'calls;
                }
                interrupted += 1;
            }
        }
        assert!(interrupted > 0, "{job:?} met no cut");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_delays_a_checkpoint_or_snapshot_install_and_giving_up_keeps_the_old_rows() {
    let snapshot = snapshot().await;
    for (job, gets_room) in
        [(Job::Checkpoint, true), (Job::Checkpoint, false), (Job::Install, true), (Job::Install, false)]
    {
        let disk = FaultyDisk::new();
        let (storage, mut machine) = prepared(&disk).await;
        disk.leave_room(Some(140_000));
        let operator = async {
            until("a write waits for room", || storage.stats().disk_waits.get() > 0).await;
            if !gets_room {
                storage.give_up_waiting();
                return;
            }
            disk.leave_room(None);
        };
        let (is_done, ()) = tokio::join!(run(job, &storage, &mut machine, &snapshot), operator);
        disk.leave_room(None);
        drop((machine, storage));
        let expected = (gets_room, if gets_room { 2 } else { 1 });
        assert_eq!((is_done, covered(&disk, "after a full disk")), expected, "{job:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_continue_while_a_multi_part_checkpoint_waits_for_disk_space() {
    let disk = FaultyDisk::new();
    let storage = Storage::open(StorageOptions { state_cache_bytes: 300_000, ..options(&disk) }).expect("a fresh disk");
    let mut machine = storage.group(CELL).state_machine;
    let key = |n: usize| bytes(&format!("twin-{n:03}"));
    let value = bytes(&"h".repeat(VALUE_BYTES));
    let heads = (0..4 * ROWS).map(|n| RowChange::put(Family::TwinHead, key(n), value.clone())).collect::<Vec<_>>();
    let entries = heads.chunks(ROWS).zip(1..).map(|(rows, index)| batch(1, index, index, rows.to_vec()));
    apply(&mut machine, std::iter::once(barrier(1, 0, 0)).chain(entries).collect()).await;
    storage.checkpoint().await.expect("there is room yet");
    // Leave only enough disk space for the checkpoint's first few transactions.
    disk.leave_room(Some(140_000));
    apply(&mut machine, vec![rewrite(5)]).await;
    let reads = async {
        until("a write waits for room", || storage.stats().disk_waits.get() > 0).await;
        let reader = storage.reader();
        let count = move || (0..4 * ROWS).filter_map(|n| reader.get(CELL, Family::TwinHead, &key(n)).ok()?).count();
        let found = tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(count)).await;
        disk.leave_room(None);
        found
    };
    let (written, found) = tokio::join!(storage.checkpoint(), reads);
    assert_eq!(found.expect("no read waits for the disk").expect("no panic"), 4 * ROWS);
    written.expect("there is room again");
}
