//! Sends and receives snapshots: a header, the chunks, and an empty chunk that marks the end.
//!
//! The sender reads from one view of its state file, which grows by every page that is replaced meanwhile. The sender
//! also retains the log after the snapshot. So a transfer ends as soon as it stalls, or has become useless.

use std::io;
use std::path::Path;
use std::time::Duration;

use openraft::raft::SnapshotResponse;
use quinn::{RecvStream, SendStream};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use twin_storage::SnapshotReceiver;
use twin_storage::consensus::{Raft, ReplicaId, Snapshot, SnapshotMeta, TypeConfig, Vote};

use super::accept::check_leader;
use super::group_peers::{GroupPeers, ReplicationState};
use super::progress::{ProgressTimeout, reset_on_drop};
use super::wire::{self, PeerRequest};
use crate::boxed_future;
use crate::limits::{LOG_CHECK_INTERVAL, PEER_FRAME_BYTES_MAX, SNAPSHOT_CHUNK_TIMEOUT, SNAPSHOT_INSTALL_PERIODS};

/// Priority of a snapshot's stream. All other streams have 0, and QUIC sends higher priorities first.
const SNAPSHOT_PRIORITY: i32 = -1;
/// After reading a snapshot chunk, the sender sleeps for this multiple of the read's duration, to leave CPU time for
/// clients.
const SNAPSHOT_SLEEP_FACTOR: u32 = 3;
/// Longest sleep between snapshot chunks. Keeps a transfer above 40 MB/s if disk and network allow, so that the log
/// retained for it stays short.
const SNAPSHOT_SLEEP_MAX: Duration = Duration::from_millis(5);

/// The header of a snapshot's stream.
#[derive(Serialize, Deserialize)]
struct SnapshotHead {
    vote: Vote,
    meta: SnapshotMeta,
}

/// Resolves once a snapshot for `target` is useless: its node reports a bad disk, or the log after the snapshot has
/// been given up.
pub(super) async fn until_useless(peers: &GroupPeers, target: ReplicaId) -> io::Error {
    loop {
        if peers.links().conditions().get(&target).is_some_and(|disk| !disk.takes_writes()) {
            return io::Error::other("the replica's disk is full or hangs");
        }
        if !peers.copies().has(target) {
            return io::Error::other("the log after the snapshot is not retained");
        }
        sleep_until(Instant::now() + LOG_CHECK_INTERVAL).await;
    }
}

/// Sends a snapshot. Its rows are read from the file during the transfer, a few chunks ahead.
pub(super) async fn send(
    peers: &GroupPeers,
    target: ReplicaId,
    vote: Vote,
    snapshot: Snapshot,
    progress: &mut ProgressTimeout,
) -> io::Result<SnapshotResponse<TypeConfig>> {
    let (send, mut recv) = progress.limit(1, peers.open(target, PeerRequest::Snapshot)).await?;
    let mut send = reset_on_drop(send);
    // Lower the priority, so that entries and heartbeats are sent first. This fails only if the stream is closed, which
    // the next write reports.
    drop(send.set_priority(SNAPSHOT_PRIORITY));
    progress.limit(1, wire::write(&mut send, &SnapshotHead { vote, meta: snapshot.meta })).await?;

    let (read, mut chunks) = mpsc::channel(2);
    tokio::task::spawn_blocking(move || {
        let mut begun = Instant::now();
        for chunk in snapshot.snapshot.into_chunks() {
            let worked = begun.elapsed();
            if read.blocking_send(chunk).is_err() {
                return;
            }
            std::thread::sleep((worked * SNAPSHOT_SLEEP_FACTOR).min(SNAPSHOT_SLEEP_MAX));
            begun = Instant::now();
        }
    });
    while let Some(chunk) = chunks.recv().await {
        progress.limit(1, wire::write_bytes(&mut send, &chunk?)).await?;
    }
    progress.limit(1, wire::write_bytes(&mut send, &[])).await?;
    send.finish().map_err(io::Error::other)?;

    let response = progress.limit(SNAPSHOT_INSTALL_PERIODS, wire::read(&mut recv)).await?;
    response.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Receives a snapshot into a file in `folder`, and installs it.
///
/// **Invariant:** a replica takes one snapshot at a time. While its disk hangs, the leader's retries are thus refused
/// at once, and block no further thread.
#[boxed_future]
pub(super) async fn install(
    raft: &Raft,
    replication: &ReplicationState,
    folder: &Path,
    send: &mut SendStream,
    recv: &mut RecvStream,
) -> io::Result<()> {
    let head = timeout(SNAPSHOT_CHUNK_TIMEOUT, wire::read(recv)).await??;
    let SnapshotHead { vote, meta } = head.ok_or(io::ErrorKind::UnexpectedEof)?;
    check_leader(&vote, *replication.fence.lock())?;
    let turn = replication.snapshot_turn.clone().try_lock_owned().map_err(|_| io::ErrorKind::ResourceBusy)?;

    let folder = folder.to_owned();
    let (chunks, mut queue) = mpsc::channel::<Vec<u8>>(2);
    let writing = tokio::task::spawn_blocking(move || {
        let mut received = SnapshotReceiver::create_in(&folder)?;
        while let Some(chunk) = queue.blocking_recv() {
            received.push(&chunk)?;
        }
        io::Result::Ok((received.finish()?, turn))
    });

    let receiving = async move {
        loop {
            let chunk = timeout(SNAPSHOT_CHUNK_TIMEOUT, wire::read_bytes(recv, PEER_FRAME_BYTES_MAX)).await??;
            // An empty chunk marks the end, so a truncated snapshot is never installed.
            let chunk = chunk.ok_or(io::ErrorKind::UnexpectedEof)?;
            // Sending fails if the snapshot writer has failed, for example on a full disk. Its error is returned below.
            if chunk.is_empty() || chunks.send(chunk).await.is_err() {
                return Ok(());
            }
        }
    };
    wire::unless_abandoned(send.stopped(), receiving).await?;

    let (snapshot, _turn) = writing.await.map_err(io::Error::other)??;
    let response = raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await.map_err(io::Error::other)?;
    wire::write(send, &response).await
}
