//! Requests between nodes other than Raft's: one request and its response per stream. Their content is opaque to this
//! crate.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quinn::{RecvStream, SendStream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use twin_storage::consensus::ReplicaId;

use super::links::{PeerLinks, TrafficKind};
use super::wire::{self, PeerRequest};
use crate::limits::PEER_FRAME_BYTES_MAX;

/// Turns another member's encoded request into an encoded response. Runs on the node's main runtime.
pub type OnPeerRequest = Arc<dyn Fn(Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

impl PeerLinks {
    /// Sets the handler for requests from other members.
    pub fn on_peer_request(&self, answer: OnPeerRequest) {
        let _ = self.inner.on_peer_request.set(answer);
    }

    /// Sends a request to a node and decodes the response. The caller must apply its own timeout.
    pub async fn ask<A: DeserializeOwned>(&self, node: ReplicaId, question: &impl Serialize) -> io::Result<A> {
        wire::read(&mut self.send_question(TrafficKind::Nodes, node, question).await?)
            .await?
            .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Like [`Self::ask`], on the connection for downloads.
    pub async fn ask_for_download<A: DeserializeOwned>(
        &self,
        node: ReplicaId,
        question: &impl Serialize,
    ) -> io::Result<A> {
        let mut recv = self.send_question(TrafficKind::Downloads, node, question).await?;
        wire::read(&mut recv).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    async fn send_question(
        &self,
        carries: TrafficKind,
        node: ReplicaId,
        question: &impl Serialize,
    ) -> io::Result<RecvStream> {
        let (mut send, recv) = self.open_to_node(carries, node, PeerRequest::Question).await?;
        wire::write(&mut send, question).await?;
        send.finish().map_err(io::Error::other)?;
        Ok(recv)
    }

    /// Like [`Self::ask`], but leaves the response encoded.
    pub async fn ask_encoded(&self, node: ReplicaId, question: &impl Serialize) -> io::Result<Vec<u8>> {
        let mut recv = self.send_question(TrafficKind::Nodes, node, question).await?;
        wire::read_bytes(&mut recv, PEER_FRAME_BYTES_MAX).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    pub(super) async fn answer_question(&self, send: &mut SendStream, recv: &mut RecvStream) -> io::Result<()> {
        let answer = self.inner.on_peer_request.get().ok_or(io::ErrorKind::NotConnected)?;
        let question = wire::read_bytes(recv, PEER_FRAME_BYTES_MAX).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let answer = self.inner.node.spawn(answer(question)).await.map_err(io::Error::other)?;
        wire::write_bytes(send, &answer).await
    }
}
