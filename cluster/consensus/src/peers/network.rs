//! The openraft network implementation, over QUIC streams.

use std::future::Future;
use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _, stream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use twin_storage::SnapshotData;
use twin_storage::consensus::{Peer, ReplicaId, Snapshot, SnapshotMeta, TypeConfig, Vote};

use super::group_peers::GroupPeers;
use super::raft_messages::{AppendRejection, AppendResponse, VoteMessage};
use super::wire::{self, PeerRequest};
use crate::limits::{APPEND_RETRY_PAUSE, ROLLED_BACK_BACKOFF_MAX, ROLLED_BACK_BACKOFF_MIN};

/// Priority of a snapshot's stream. All other streams have 0, and QUIC sends higher priorities first.
const SNAPSHOT_PRIORITY: i32 = -1;
/// After reading a snapshot chunk, the sender sleeps for this multiple of the read's duration, to leave CPU time for
/// clients.
const SNAPSHOT_SLEEP_FACTOR: u32 = 3;
/// Longest sleep between snapshot chunks. Keeps a transfer above 40 MB/s if disk and network allow, so that the log
/// retained for it stays short.
const SNAPSHOT_SLEEP_MAX: Duration = Duration::from_millis(5);

/// Placeholder for a replica's matched index until its first response on a stream.
const UNANSWERED: u64 = u64::MAX;

/// The header of a snapshot's stream.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
}

/// The result of an append request.
type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Creates the clients for other replicas. Holds `None` on a single node without peers.
#[derive(Clone)]
pub(crate) struct ReplicaClientFactory(pub(crate) Option<GroupPeers>);

/// The RPC client for one replica.
pub(crate) struct ReplicaClient {
    peers: Option<GroupPeers>,
    target: ReplicaId,
}

fn unreachable(error: &(impl std::error::Error + 'static)) -> Unreachable<TypeConfig> {
    Unreachable::new(error)
}

impl ReplicaClient {
    fn peers(&self) -> io::Result<&GroupPeers> {
        let alone =
            || io::Error::new(io::ErrorKind::NotConnected, "this node has no peer address: start it with --peer");
        self.peers.as_ref().ok_or_else(alone)
    }

    async fn exchange<A: DeserializeOwned>(&self, ask: PeerRequest, request: &impl Serialize) -> io::Result<A> {
        let (mut send, mut recv) = self.peers()?.open(self.target, ask).await?;
        wire::write(&mut send, request).await?;
        wire::read(&mut recv).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    async fn ask<A: DeserializeOwned>(
        &self,
        ask: PeerRequest,
        request: &impl Serialize,
        within: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let answer = timeout(within, self.exchange(ask, request)).await.map_err(io::Error::from);
        answer.flatten().map_err(|error| unreachable(&error).into())
    }
}

impl RaftNetworkFactory<TypeConfig> for ReplicaClientFactory {
    type Network = ReplicaClient;

    /// Ignores the `Peer`, and looks the address up among the cluster's members: the Raft membership has no address for
    /// the founding replica.
    async fn new_client(&mut self, target: ReplicaId, _: &Peer) -> ReplicaClient {
        ReplicaClient { peers: self.0.clone(), target }
    }
}

impl RaftNetworkV2<TypeConfig> for ReplicaClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendEntriesRequest<TypeConfig>, option: RPCOption) -> AppendOutcome {
        let mut results = self.stream_append(stream::iter([request]), option).await?;
        let result = results.next().await;
        result.unwrap_or_else(|| Err(unreachable(&io::Error::from(io::ErrorKind::UnexpectedEof)).into()))
    }

    /// Pipelines requests on one QUIC stream, which returns their results in order.
    fn stream_append<S>(
        &mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let open = async { self.peers()?.open(self.target, PeerRequest::Append).await };
            let again_at = Instant::now() + APPEND_RETRY_PAUSE;
            let opened = timeout(option.hard_ttl(), open).await.map_err(io::Error::from).flatten();
            if opened.is_err() {
                sleep_until(again_at).await;
            }
            let (mut send, recv) = opened.map_err(|error| RPCError::from(unreachable(&error)))?;

            let peers = self.peers().map_err(|error| RPCError::from(unreachable(&error)))?.clone();
            let told = peers.clone();
            let sending = AbortOnDropHandle::new(tokio::spawn(async move {
                while let Some(request) = input.next().await {
                    told.acknowledged().committed(request.leader_commit.as_ref().map_or(0, |log_id| log_id.index));
                    wire::write(&mut send, &request).await?;
                }
                send.finish().map_err(io::Error::other)
            }));

            let target = self.target;
            let results = stream::unfold(Some((recv, sending, peers, UNANSWERED)), move |state| async move {
                let (mut recv, sending, peers, matched) = state?;
                let result = tokio::select! {
                    result = wire::read::<AppendResponse>(&mut recv) => result,
                    () = peers.is_shed(target, matched) => Err(io::Error::other("the replica is too far behind the \
                        log, and will receive a snapshot")),
                };

                // Pause before reporting a failure. openraft's own backoff delays only the requests, so it has no
                // effect if a replica that is not running yet closes the stream without reading a request. A stream
                // that ends after a response has not failed, and needs no pause: a new leader uses about ten such
                // streams in a row to find a replica's last entry.
                if result.as_ref().map_or(true, |answer| answer.is_none() && matched == UNANSWERED) {
                    sleep_until(again_at).await;
                }

                match result {
                    Ok(None) => None,
                    Ok(Some(Ok(matching))) => {
                        let matched = matching.as_ref().map_or(0, |log_id| log_id.index);
                        peers.acknowledged().add(target, matched);
                        Some((Ok(Ok(matching)), Some((recv, sending, peers, matched))))
                    }
                    // Report a rolled-back replica as unreachable. If a conflict were reported instead, openraft would
                    // resend the same entries immediately, in an endless loop.
                    Ok(Some(Err(AppendRejection::Conflict(at)))) if peers.acknowledged().lacks(target, at.index) => {
                        Some((Err(unreachable(&io::Error::other("the replica's disk was rolled back")).into()), None))
                    }
                    Ok(Some(Err(rejection))) => Some((Ok(Err(rejection.into())), None)),
                    Err(error) => Some((Err(unreachable(&error).into()), None)),
                }
            });

            Ok(results.boxed())
        })
    }

    /// Backs off exponentially for a replica whose disk was rolled back.
    fn backoff(&self) -> Option<Backoff> {
        let is_rolled_back = self.peers.as_ref().is_some_and(|peers| peers.acknowledged().is_rolled_back(self.target));
        let pauses = twin_backoff::Backoff::new(ROLLED_BACK_BACKOFF_MIN, ROLLED_BACK_BACKOFF_MAX);
        is_rolled_back.then(|| Backoff::new((0..=u32::MAX).map(move |doublings| pauses.nth(doublings))))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask(PeerRequest::Vote, &VoteMessage::from(request), option.soft_ttl()).await
    }

    // Overrides the trait's default, which grants the pre-vote without asking the other replica.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask(PeerRequest::PreVote, &VoteMessage::from(request), option.soft_ttl()).await
    }

    // Overrides the trait's default, which always fails.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask(PeerRequest::TransferLeader, &request, option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if let Some(peers) = &self.peers {
            peers.copies().begin(self.target, snapshot.meta.last_log_id.map_or(0, |log_id| log_id.index));
        }
        let sent = self.send_snapshot(vote, snapshot);
        let sent = tokio::select! {
            sent = sent => sent.map_err(|error| unreachable(&error).into()),
            closed = cancel => Err(closed.into()),
        };
        if let Some(peers) = &self.peers {
            match &sent {
                Ok(_) => peers.copies().installed(self.target),
                Err(_) => peers.copies().fail(self.target),
            }
        }
        sent
    }
}

impl ReplicaClient {
    /// Sends a snapshot. Its rows are read from the file during the transfer, a few chunks ahead.
    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot) -> io::Result<SnapshotResponse<TypeConfig>> {
        let (mut send, mut recv) = self.peers()?.open(self.target, PeerRequest::Snapshot).await?;
        // Lower the priority, so that entries and heartbeats are sent first. This fails only if the stream is closed,
        // which the next write reports.
        drop(send.set_priority(SNAPSHOT_PRIORITY));
        wire::write(&mut send, &SnapshotHead { vote, meta: snapshot.meta }).await?;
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
            wire::write_bytes(&mut send, &chunk?).await?;
        }
        wire::write_bytes(&mut send, &[]).await?;
        send.finish().map_err(io::Error::other)?;
        wire::read(&mut recv).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}
