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
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until, timeout};
use twin_storage::SnapshotData;
use twin_storage::consensus::{Peer, ReplicaId, Snapshot, TypeConfig, Vote};

use super::appends::AppendStream;
use super::group_peers::GroupPeers;
use super::progress::ProgressTimeout;
use super::raft_messages::VoteMessage;
use super::snapshots;
use super::wire::{self, PeerRequest};
use crate::limits::{APPEND_RETRY_PAUSE, ROLLED_BACK_BACKOFF_MAX, ROLLED_BACK_BACKOFF_MIN};

/// The result of an append request.
type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Creates the clients for other replicas. Holds `None` on a single node without peers.
#[derive(Clone)]
pub(crate) struct ReplicaClientFactory(pub(crate) Option<GroupPeers>);

/// The RPC client for one replica.
pub(crate) struct ReplicaClient {
    peers: Option<GroupPeers>,
    target: ReplicaId,
    progress: ProgressTimeout,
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
        ReplicaClient { peers: self.0.clone(), target, progress: ProgressTimeout::default() }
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
        input: S,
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
            let opened = opened.map_err(|error| unreachable(&error))?;

            let peers = self.peers().map_err(|error| unreachable(&error))?.clone();
            let appends = AppendStream::start(peers, self.target, opened, input);

            let results = stream::unfold(Some((appends, true)), move |state| async move {
                let (mut appends, is_first) = state?;
                let result = appends.next().await;

                // Pause before reporting a failure. openraft's own backoff delays only the requests, so it has no
                // effect if a replica that is not running yet closes the stream without reading a request. A stream
                // that ends after a response has not failed, and needs no pause: a new leader uses about ten such
                // streams in a row to find a replica's last entry.
                if result.as_ref().map_or(true, |result| result.is_none() && is_first) {
                    sleep_until(again_at).await;
                }

                let result = result.transpose()?.map_err(|error| unreachable(&error).into());
                let state = matches!(result, Ok(Ok(_))).then_some((appends, false));
                Some((result, state))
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
        let peers = self.peers().map_err(|error| unreachable(&error))?.clone();
        peers.copies().begin(self.target, snapshot.meta.last_log_id.map_or(0, |log_id| log_id.index));

        let sending = snapshots::send(&peers, self.target, vote, snapshot, &mut self.progress);
        let sent = tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            error = snapshots::until_useless(&peers, self.target) => Err(unreachable(&error).into()),
            sent = sending => sent.map_err(|error| unreachable(&error).into()),
        };

        match &sent {
            Ok(_) => peers.copies().installed(self.target),
            Err(_) => peers.copies().fail(self.target),
        }
        sent
    }
}
