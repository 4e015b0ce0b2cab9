//! Accepts connections and serves streams from other nodes.
//!
//! A peer's address is validated first (QUIC Retry), because refusals are recorded by source address, and an
//! unvalidated address can be forged. The protocol is extended by adding kinds of stream; a stream of an unknown kind
//! is closed.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;
use quinn::{Connection, Incoming, RecvStream, SendStream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use twin_core::numbers::CellId;
use twin_storage::consensus::{LogId, Raft, ReplicaId, TypeConfig, Vote};
use twin_transports::auth::export;
use twin_transports::peers::{describe_tls_failure, distrusts_certificate, peer_certificate, peer_key};

use super::links::{ByteStream, PeerLinks, TrafficKind};
use super::progress::WatchedStream;
use super::raft_messages::{AppendResponse, VoteMessage};
use super::snapshots::install;
use super::wire::{self, PeerRequest};
use crate::boxed_future;
use crate::commit::read_index;
use crate::limits::{FORWARDED_SILENCE_MAX, PEER_HEADER_TIMEOUT};

/// A REST connection that a standby forwarded: its byte stream, and the client's address.
pub type ForwardedStream = (Box<dyn ByteStream>, Option<SocketAddr>);

/// Serves the connections that standbys forward. Called on the node's runtime; must not block.
pub type OnForwarded = Arc<dyn Fn(ForwardedStream) + Send + Sync>;

/// Serves the stream of a join request. The joining node is known only by its key and its address.
pub type OnJoin =
    Arc<dyn Fn(([u8; 32], SocketAddr), SendStream, RecvStream) -> BoxFuture<'static, io::Result<()>> + Send + Sync>;

/// Receives the address of each refused peer, and the reason: the peer is not a member, or not a node at all.
pub type OnRefused = Arc<dyn Fn(SocketAddr, String) + Send + Sync>;

impl PeerLinks {
    /// Serves other nodes until stopped.
    pub async fn run(self, stop: CancellationToken) {
        loop {
            let incoming = tokio::select! {
                () = stop.cancelled() => return,
                incoming = self.inner.endpoint.accept() => incoming,
            };
            let Some(incoming) = incoming else { return };
            self.accept(incoming);
        }
    }

    /// Accepts a connection from another node. Connections without Raft traffic run on the node's main runtime.
    ///
    /// **Invariant:** a refusal is recorded only against a validated address. A packet's source address can be forged,
    /// and TLS refuses some connections on their first packet. The validation costs each connection a round trip.
    fn accept(&self, incoming: Incoming) {
        if !incoming.remote_address_validated() {
            // A QUIC Retry is always allowed for an unvalidated address.
            let _retried = incoming.retry();
            return;
        }

        let side = [TrafficKind::Requests, TrafficKind::Downloads, TrafficKind::Devices].into_iter().find(|carries| {
            let links = self.side_links(*carries);
            links.is_some_and(|links| links.matches_incoming(&incoming))
        });

        let peers = self.clone();
        let remote = incoming.remote_address();
        let serving = async move {
            let links = side.and_then(|carries| peers.side_links(carries));
            // TLS may refuse the connection as early as its first packet.
            let connected = async {
                let connecting = match links {
                    Some(links) => links.accept(incoming)?,
                    None => incoming.accept()?,
                };
                connecting.await
            };
            // Do not retry after a failure: the peer reconnects.
            match timeout(PEER_HEADER_TIMEOUT, connected).await {
                Ok(Ok(connection)) => peers.serve(connection).await,
                Ok(Err(error)) => {
                    if distrusts_certificate(&error) {
                        peers.inner.foreign_nodes.called_from(remote.ip());
                    }
                    if let Some(why) = describe_tls_failure(&error) {
                        peers.refused(remote, why);
                    }
                }
                Err(_) => {}
            }
        };

        if side.is_some() {
            self.inner.node.spawn(serving);
        } else {
            tokio::spawn(serving);
        }
    }

    fn refused(&self, remote: SocketAddr, why: String) {
        if let Some(notify) = self.inner.on_refused.get() {
            notify(remote, why);
        }
    }

    #[boxed_future]
    async fn serve(&self, connection: Connection) {
        let Some(key) = peer_key(&connection) else {
            self.refused(connection.remote_address(), "the peer presented no node key".into());
            return connection.close(0_u32.into(), b"the peer must authenticate with a node key");
        };

        let is_ours = peer_certificate(&connection).is_some_and(|shown| self.inner.tls.has_signed(&shown));
        let own = self
            .inner
            .nodes
            .by_replica(self.inner.me)
            .filter(|me| me.key == key)
            .and_then(|_| export(&connection).ok());
        self.inner.to_itself.lock().extend(own);

        while let Ok((send, recv)) = connection.accept_bi().await {
            let peers = self.clone();
            let remote = connection.remote_address();
            tokio::spawn(async move {
                if let Err(error) = peers.answer((key, remote), is_ours, send, recv).await {
                    tracing::debug!(%remote, %error, "stream from peer node ended early");
                    if error.kind() == io::ErrorKind::PermissionDenied {
                        peers.refused(remote, error.to_string());
                    }
                }
            });
        }

        if let Some(own) = own {
            self.inner.to_itself.lock().remove(&own);
        }
    }

    /// Serves one stream.
    ///
    /// **Invariant:** a peer whose key is not a member's can only ask to join. If our CA signed its certificate
    /// (`is_ours`), it can also ask for this node's lineage.
    #[boxed_future]
    async fn answer(
        &self,
        (key, remote): ([u8; 32], SocketAddr),
        is_ours: bool,
        mut send: SendStream,
        mut recv: RecvStream,
    ) -> io::Result<()> {
        let header = timeout(PEER_HEADER_TIMEOUT, wire::read_header(&mut recv)).await??;

        if header.ask == PeerRequest::Join {
            let Some(on_join) = self.inner.on_join.get() else { return Err(io::ErrorKind::NotConnected.into()) };
            return on_join((key, remote), send, recv).await;
        }

        // A node whose registry replica has not started may be about to stop, so it reports no lineage.
        let takes_part = || self.replication(self.inner.registry).is_some_and(|registry| registry.raft.get().is_some());
        if header.ask == PeerRequest::Presence && is_ours && takes_part() {
            wire::write(&mut send, &self.presence().await).await?;
            return send.finish().map_err(io::Error::other);
        }

        let refused = |why: String| io::Error::new(io::ErrorKind::PermissionDenied, why);
        let Some(member) = self.inner.nodes.by_key(&key) else {
            return Err(refused(
                "the peer's key does not belong to a cluster member: the node was removed, or never joined".into(),
            ));
        };
        if header.life != self.inner.nodes.life() {
            return Err(refused(format!(
                "{} belongs to another generation (lineage) of the cluster, from before or after a restore or recovery",
                member.name
            )));
        }
        if header.to != self.inner.me || header.from != member.replica {
            return Err(refused(format!(
                "{} expected a different node at this address, or one of the two nodes has since rejoined with a new identity",
                member.name
            )));
        }

        self.heard(member.replica);

        if let PeerRequest::Rest { client } = header.ask {
            if let Some(on_forwarded) = self.inner.on_forwarded.get() {
                let stream =
                    WatchedStream::new(tokio::io::join(recv, send), self, member.replica, FORWARDED_SILENCE_MAX);
                on_forwarded((Box::new(stream), client));
            }
            return Ok(());
        }
        if let PeerRequest::Device(client) = header.ask {
            if let Some(on_device) = self.inner.on_device.get() {
                on_device(Box::new(tokio::io::join(recv, send)), client);
            }
            return Ok(());
        }
        if let PeerRequest::Condition(condition) = header.ask {
            self.record_condition(member.replica, condition);
            return Ok(());
        }
        if header.ask == PeerRequest::Question {
            self.answer_question(&mut send, &mut recv).await?;
            return send.finish().map_err(io::Error::other);
        }

        let replication = self.replication(CellId::new(header.group));
        if let (PeerRequest::Acknowledged, Some(replication)) = (&header.ask, &replication) {
            wire::write(&mut send, &replication.acknowledged.upto(member.replica)).await?;
            return send.finish().map_err(io::Error::other);
        }

        // The group's local replica may not have started yet.
        let replication = replication.ok_or(io::ErrorKind::NotConnected)?;
        let raft = replication.raft.get().ok_or(io::ErrorKind::NotConnected)?;
        let fence = *replication.fence.lock();
        match header.ask {
            PeerRequest::Append => {
                let from = (self.clone(), member.replica);
                return wire::unless_abandoned(send.stopped(), append(raft, fence, send, recv, from)).await;
            }
            PeerRequest::Snapshot => install(raft, &replication, &self.inner.data_dir, &mut send, &mut recv).await?,
            PeerRequest::Vote | PeerRequest::PreVote => {
                let message: VoteMessage = wire::read(&mut recv).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
                if message.last_log_id < fence {
                    return Err(io::Error::other("the candidate's log ends before this replica's fence"));
                }

                let own_vote = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(io::Error::other)?;
                let request = message.into_request(own_vote);
                let response = if header.ask == PeerRequest::Vote {
                    raft.vote(request).await
                } else {
                    raft.pre_vote(request).await
                };
                wire::write(&mut send, &response.map_err(io::Error::other)?).await?;
            }
            PeerRequest::TransferLeader => {
                reply(&mut send, &mut recv, |request| raft.handle_transfer_leader(request)).await?;
            }
            PeerRequest::ReadIndex { is_drained } => {
                self.record_drain(member.replica, is_drained);
                wire::write(&mut send, &read_index(raft).await?).await?;
            }
            PeerRequest::Question
            | PeerRequest::Join
            | PeerRequest::Presence
            | PeerRequest::Acknowledged
            | PeerRequest::Condition(_)
            | PeerRequest::Rest { .. }
            | PeerRequest::Device(_) => {}
        }

        send.finish().map_err(io::Error::other)
    }
}

pub(super) fn check_leader(vote: &Vote, fence: Option<LogId>) -> io::Result<()> {
    if fence.is_some_and(|fence| vote.leader_id.term < fence.leader_id.term) {
        return Err(io::Error::other("the leader's term is before this replica's fence"));
    }
    Ok(())
}

/// Reads one request from the stream and writes its answer.
async fn reply<Q: DeserializeOwned, A: Serialize, E: std::error::Error + Send + Sync + 'static>(
    send: &mut SendStream,
    recv: &mut RecvStream,
    ask: impl AsyncFnOnce(Q) -> Result<A, E>,
) -> io::Result<()> {
    let request = wire::read(recv).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    wire::write(send, &ask(request).await.map_err(io::Error::other)?).await
}

/// Serves an append stream. Requests are read while earlier ones wait for the disk, and results are returned in order.
async fn append(
    raft: &Raft,
    fence: Option<LogId>,
    mut send: SendStream,
    recv: RecvStream,
    from: (PeerLinks, ReplicaId),
) -> io::Result<()> {
    let requests = stream::unfold((recv, from), move |(mut recv, (peers, replica))| async move {
        let request: AppendEntriesRequest<TypeConfig> = wire::read(&mut recv).await.ok()??;
        check_leader(&request.vote, fence).ok()?;
        peers.heard(replica);
        Some((request, (recv, (peers, replica))))
    });
    let mut results = pin!(raft.stream_append(requests));
    while let Some(result) = results.next().await {
        let response: AppendResponse = result.map_err(io::Error::other)?.map_err(Into::into);
        wire::write(&mut send, &response).await?;
    }
    send.finish().map_err(io::Error::other)
}
