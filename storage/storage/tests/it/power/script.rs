//! A short script of a node's main storage operations: votes, log rounds of one group and of several, checkpoints,
//! purges, a new term that truncates, a snapshot installation, a dropped group, and a clean shutdown.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use twin_core::numbers::CellId;
use twin_storage::consensus::openraft;
use twin_storage::consensus::{Entry, LeaderId, LogId, SnapshotMeta, TypeConfig, Vote, openraft::impls};
use twin_storage::{Family, GroupStores, LogStore, RowChange, SnapshotReceiver, StateMachine, Storage, StorageOptions};

use super::witness::{Rows, Witness};
use crate::faulty_disk::FaultyDisk;
use crate::world::{CELL, OTHER, apply, barrier, batch, fresh, log_id};

/// The group that gets its state by installing a snapshot.
const JOINED: CellId = CellId::new(7);

pub(crate) fn options(disk: &FaultyDisk) -> StorageOptions {
    // A small cache causes more disk calls, and small slots force the journal to reuse its slots.
    StorageOptions {
        checkpoint_interval: Duration::from_secs(3600),
        log_slot_bytes: 32 * 1024,
        state_cache_bytes: 256 * 1024,
        ..StorageOptions::on_disk(Arc::new(disk.clone()))
    }
}

/// A snapshot sent by another node, and the rows it contains.
pub(crate) struct Sent {
    meta: SnapshotMeta,
    chunks: Vec<Bytes>,
    rows: Rows,
}

fn row(family: Family, key: &str, value: &str) -> RowChange {
    RowChange::put(family, Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()))
}

fn put(rows: &mut Rows, changes: &[RowChange]) {
    for change in changes {
        let key = (change.family, change.key.clone());
        match &change.value {
            Some(value) => drop(rows.insert(key, value.clone())),
            None => drop(rows.remove(&key)),
        }
    }
}

/// The rows of entry `n`: a new twin, an overwritten counter, a large row, and the deletion of an earlier twin.
pub(super) fn rows(n: u64) -> Vec<RowChange> {
    vec![
        row(Family::TwinHot, &format!("twin-{n}"), &format!("version {n}")),
        row(Family::TwinHot, "counter", &n.to_string()),
        row(Family::Home, "large", &format!("{n}").repeat(3000)),
        RowChange::delete(Family::TwinHot, Bytes::from(format!("twin-{}", n.saturating_sub(3)))),
    ]
}

/// Makes the snapshot that the script installs.
pub(crate) async fn sent() -> Sent {
    let (_directory, source) = fresh();
    let GroupStores { state_machine: mut from, .. } = source.group(JOINED);
    let changes = rows(40);
    apply(&mut from, vec![barrier(4, 0, 0), batch(4, 1, 1, changes.clone())]).await;
    let snapshot = from.try_create_snapshot_builder(true).await.expect("forced").build_snapshot().await.expect("read");
    let meta = snapshot.meta;
    let chunks = snapshot.snapshot.into_chunks().collect::<io::Result<_>>().expect("read");
    let mut of = Rows::new();
    put(&mut of, &changes);
    Sent { meta, chunks, rows: of }
}

fn vote(term: u64) -> Vote {
    impls::Vote { leader_id: LeaderId { term, voted_for: 1 }, committed: true }
}

/// A replica of one group, driven by the test instead of openraft.
pub(super) struct Replica {
    log: LogStore,
    state_machine: StateMachine,
    pub(super) witness: Witness,
}

impl Replica {
    pub(super) fn of(storage: &Storage, cell: CellId) -> Self {
        let GroupStores { log, state_machine, .. } = storage.group(cell);
        Self { log, state_machine, witness: Witness::new(cell) }
    }

    pub(super) async fn vote(&mut self, term: u64) -> io::Result<()> {
        self.witness.try_vote(vote(term));
        self.log.save_vote(&vote(term)).await?;
        self.witness.vote_acked();
        Ok(())
    }

    /// Submits entries to the log. The returned future resolves when they are durable.
    async fn submit(&mut self, entries: &[Entry]) -> io::Result<impl Future<Output = io::Result<()>> + use<>> {
        // An append is not atomic: any prefix of its entries may survive.
        for entry in entries {
            self.witness.try_log(|log| log.push(entry.clone()));
        }
        let (sent, flushed) = TypeConfig::oneshot();
        self.log.append(entries.to_vec(), IOFlushed::signal(sent)).await?;
        Ok(async move { flushed.await.map_err(io::Error::other)? })
    }

    pub(super) async fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        self.submit(entries).await?.await?;
        self.witness.log_acked();
        Ok(())
    }

    pub(super) async fn apply(&mut self, entry: Entry, changes: &[RowChange]) -> io::Result<()> {
        let id = entry.log_id;
        self.state_machine.apply(stream::iter([Ok((entry, None))])).await?;
        self.witness.state(id, true, |rows| put(rows, changes));
        Ok(())
    }

    /// Appends one batch and applies it.
    async fn commit(&mut self, term: u64, index: u64, n: u64) -> io::Result<()> {
        let entry = batch(term, index, n, rows(index));
        self.append(std::slice::from_ref(&entry)).await?;
        self.apply(entry, &rows(index)).await
    }

    /// Appends a barrier and applies it.
    pub(super) async fn open_term(&mut self, term: u64, index: u64) -> io::Result<()> {
        let entry = barrier(term, index, 0);
        self.append(std::slice::from_ref(&entry)).await?;
        self.apply(entry, &[]).await
    }

    pub(super) async fn committed(&mut self, id: LogId) -> io::Result<()> {
        self.witness.try_committed(id);
        self.log.save_committed(Some(id)).await
    }

    pub(super) async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.witness.try_purge(upto);
        self.log.purge(upto).await
    }

    pub(super) async fn truncate_after(&mut self, last: LogId) -> io::Result<()> {
        self.witness.try_log(|log| log.retain(|entry| entry.log_id.index <= last.index));
        self.log.truncate_after(Some(last)).await?;
        self.witness.log_acked();
        Ok(())
    }

    async fn install(&mut self, sent: &Sent) -> io::Result<()> {
        let last = sent.meta.last_log_id.expect("it covers something");
        // The receiver's file is outside the simulated disk, since it is unlinked and never survives a power cut.
        let folder = tempfile::tempdir()?;
        let mut receiver = SnapshotReceiver::create_in(folder.path())?;
        for chunk in &sent.chunks {
            receiver.push(chunk)?;
        }
        self.witness.state(last, false, |rows| rows.clone_from(&sent.rows));
        self.state_machine.install_snapshot(&sent.meta, receiver.finish()?).await?;
        self.witness.checkpointed();
        Ok(())
    }
}

/// Runs the script on a fresh disk until its end or the first error, and returns each group's `Witness` (its record of
/// attempted and acknowledged writes).
pub(crate) async fn run(disk: &FaultyDisk, sent: &Sent) -> Vec<Witness> {
    let Ok(storage) = Storage::open(options(disk)) else { return Vec::new() };
    let mut replicas = [CELL, OTHER, JOINED].map(|cell| Replica::of(&storage, cell));
    // Any error must come from the power cut.
    let ended = steps(&storage, &mut replicas, sent).await;
    if ended.is_ok() {
        match storage.shutdown() {
            Ok(()) => replicas.iter_mut().for_each(|replica| replica.witness.checkpointed()),
            Err(failure) => assert!(disk.is_off(), "a clean stop fails only without power: {failure}"),
        }
    } else {
        assert!(disk.is_off(), "with power the script goes through: {ended:?}");
        drop(storage);
    }
    replicas.into_iter().map(|replica| replica.witness).collect()
}

async fn checkpoint(storage: &Storage, replicas: &mut [Replica]) -> io::Result<()> {
    storage.checkpoint().await?;
    for replica in replicas {
        replica.witness.checkpointed();
    }
    Ok(())
}

async fn steps(storage: &Storage, replicas: &mut [Replica; 3], sent: &Sent) -> io::Result<()> {
    let [one, other, _] = &mut *replicas;
    one.vote(1).await?;
    one.open_term(1, 0).await?;
    for index in 1..4 {
        one.commit(1, index, index).await?;
    }
    one.committed(log_id(1, 3)).await?;
    // Two groups' appends share one log round (group commit).
    other.vote(2).await?;
    let (first, second) = (batch(1, 4, 4, rows(4)), barrier(2, 0, 0));
    let flushed_one = one.submit(std::slice::from_ref(&first)).await?;
    let flushed_other = other.submit(std::slice::from_ref(&second)).await?;
    flushed_one.await?;
    one.witness.log_acked();
    flushed_other.await?;
    other.witness.log_acked();
    one.apply(first, &rows(4)).await?;
    other.apply(second, &[]).await?;
    checkpoint(storage, replicas).await?;

    let [one, other, _] = &mut *replicas;
    one.purge(log_id(1, 3)).await?;
    one.commit(1, 5, 5).await?;
    other.commit(2, 1, 1).await?;
    // Entries of a deposed leader, which are never applied and which the next leader truncates.
    let lost = [batch(1, 6, 6, rows(60)), batch(1, 7, 7, rows(61))];
    one.append(&lost).await?;
    one.vote(3).await?;
    one.truncate_after(log_id(1, 5)).await?;
    one.open_term(3, 6).await?;
    one.commit(3, 7, 1).await?;
    // A purge beyond the current checkpoint is deferred until the next checkpoint.
    one.purge(log_id(3, 7)).await?;
    other.commit(2, 2, 2).await?;
    checkpoint(storage, replicas).await?;

    let [one, other, joined] = &mut *replicas;
    joined.vote(4).await?;
    joined.install(sent).await?;
    joined.purge(log_id(4, 1)).await?;
    joined.commit(4, 2, 2).await?;
    one.commit(3, 8, 2).await?;
    one.committed(log_id(3, 8)).await?;
    other.commit(2, 3, 3).await?;
    checkpoint(storage, replicas).await?;
    let [one, other, _] = &mut *replicas;
    one.commit(3, 9, 3).await?;
    other.purge(log_id(2, 2)).await?;
    other.commit(2, 4, 4).await?;

    // The node leaves a group, and joins it again.
    other.witness.try_drop();
    storage.drop_group(OTHER)?;
    *other = Replica::of(storage, OTHER);
    other.vote(3).await?;
    other.install(sent).await?;
    other.commit(4, 2, 2).await?;
    one.commit(3, 10, 4).await?;
    checkpoint(storage, replicas).await?;
    let [one, other, _] = &mut *replicas;
    other.purge(log_id(4, 2)).await?;
    other.commit(4, 3, 3).await?;
    one.commit(3, 11, 5).await
}
