//! A failing disk: callers get an error, and nothing is acknowledged afterwards, even if the disk recovers.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use twin_storage::consensus::{LeaderId, TypeConfig, Vote, openraft};
use twin_storage::redb::{BackendError, StorageBackend};
use twin_storage::{DataFileKind, DirectoryDisk, Disk, GroupStores, Storage, StorageOptions};

use crate::world::{CELL, append, apply, barrier, crash_copy, log_id, open};

/// A real disk on which the fsync of one file fails while `fails` is set.
#[derive(Debug)]
struct FaultyDisk {
    real: DirectoryDisk,
    faulty: DataFileKind,
    fails: Arc<AtomicBool>,
}

#[derive(Debug)]
struct FaultyFile {
    real: Box<dyn StorageBackend>,
    fails: Arc<AtomicBool>,
}

impl Disk for FaultyDisk {
    fn open(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        let real = self.real.open(file)?;
        let fails = if file == self.faulty { Arc::clone(&self.fails) } else { Arc::default() };
        Ok(Box::new(FaultyFile { real, fails }))
    }

    fn put_in_place(&self, file: DataFileKind) -> io::Result<()> {
        self.real.put_in_place(file)
    }

    fn path(&self, file: DataFileKind) -> PathBuf {
        self.real.path(file)
    }
}

impl StorageBackend for FaultyFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.real.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.real.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.real.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.fails.load(Ordering::Relaxed) {
            return Err(io::Error::other("the disk is on fire").into());
        }
        self.real.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.real.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.real.close()
    }

    twin_waiting_file::hand_on_locks!(self.real);
}

fn on_faulty(file: DataFileKind) -> (tempfile::TempDir, Storage, Arc<AtomicBool>) {
    let directory = tempfile::tempdir().expect("a directory");
    let fails = Arc::<AtomicBool>::default();
    let disk = FaultyDisk { real: DirectoryDisk::new(directory.path()), faulty: file, fails: Arc::clone(&fails) };
    let options =
        StorageOptions { checkpoint_interval: Duration::from_secs(3600), ..StorageOptions::on_disk(Arc::new(disk)) };
    (directory, Storage::open(options).expect("it works yet"), fails)
}

#[tokio::test]
async fn after_a_failed_fsync_of_the_log_nothing_is_acked() {
    let (directory, storage, fails) = on_faulty(DataFileKind::Journal);
    let GroupStores { mut log, mut state_machine, .. } = storage.group(CELL);
    append(&mut log, vec![barrier(1, 0, 0)]).await;
    // The journal's spare slot is allocated after the first log round. Wait for a second round, so that the slot
    // exists.
    log.save_vote(&Vote { leader_id: LeaderId { term: 1, voted_for: 1 }, committed: true }).await.expect("durable");
    fails.store(true, Ordering::Relaxed);
    let (sent, flushed) = TypeConfig::oneshot();
    log.append([barrier(1, 1, 1)], IOFlushed::signal(sent)).await.expect("taken");
    flushed.await.expect("the callback is called").expect_err("the disk failed");
    let failure = storage.failure().borrow().clone().expect("the node can see it");
    assert_eq!(failure.file, DataFileKind::Journal);
    assert!(failure.cause.contains("on fire"), "{failure}");

    // The disk recovers, but the storage stays failed, because the disk's content is unknown.
    fails.store(false, Ordering::Relaxed);
    let (sent, _flushed) = TypeConfig::oneshot();
    log.append([barrier(1, 2, 2)], IOFlushed::signal(sent)).await.expect_err("failed for good");
    log.truncate_after(Some(log_id(1, 0))).await.expect_err("failed for good");
    let one = futures_util::stream::iter([Ok((barrier(1, 0, 0), None))]);
    state_machine.apply(one).await.expect_err("failed for good");
    storage.checkpoint().await.expect_err("failed for good");
    let reopened = open(crash_copy(directory.path()).path());
    let last = reopened.group(CELL).log.get_log_state().await.expect("readable").last_log_id;
    assert!(last >= Some(log_id(1, 0)), "the acked entry is there");
    storage.shutdown().expect_err("it failed");
}

#[tokio::test]
async fn an_entry_that_leaves_a_hole_in_the_log_is_refused_and_changes_nothing() {
    let (_directory, storage, _) = on_faulty(DataFileKind::Journal);
    let mut log = storage.group(CELL).log;
    append(&mut log, vec![barrier(1, 0, 0), barrier(1, 1, 1)]).await;
    for wrong in [vec![barrier(1, 3, 3)], vec![barrier(1, 1, 1)], vec![barrier(1, 2, 2), barrier(1, 4, 4)]] {
        let (sent, _flushed) = TypeConfig::oneshot();
        let refused = log.append(wrong, IOFlushed::signal(sent)).await.expect_err("it does not follow");
        assert!(refused.to_string().contains("is out of order"), "{refused}");
        assert_eq!(log.get_log_state().await.expect("readable").last_log_id, Some(log_id(1, 1)));
    }
    append(&mut log, vec![barrier(1, 2, 2)]).await;
}

#[tokio::test]
async fn after_a_failed_checkpoint_the_log_acks_nothing_either() {
    let (_directory, storage, fails) = on_faulty(DataFileKind::State);
    let GroupStores { mut log, mut state_machine, durable } = storage.group(CELL);
    append(&mut log, vec![barrier(1, 0, 0)]).await;
    apply(&mut state_machine, vec![barrier(1, 0, 0)]).await;
    fails.store(true, Ordering::Relaxed);
    storage.checkpoint().await.expect_err("the disk failed");
    assert_eq!(*durable.borrow(), None, "a failed checkpoint is not durable");
    assert_eq!(storage.failure().borrow().as_ref().map(|failure| failure.file), Some(DataFileKind::State));
    let (sent, _flushed) = TypeConfig::oneshot();
    log.append([barrier(1, 1, 1)], IOFlushed::signal(sent)).await.expect_err("failed for good");
}
