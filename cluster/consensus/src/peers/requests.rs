//! Requests between nodes other than Raft's: one request and its response per stream. Their content is opaque to this
//! crate.
//!
//! A traced request is followed by a second frame with its `traceparent`.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quinn::{RecvStream, SendStream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use twin_core::trace::{self, Span, SpanKind};
use twin_storage::consensus::ReplicaId;

use super::links::{PeerLinks, TrafficKind};
use super::wire::{self, PeerRequest};
use crate::limits::{PEER_FRAME_BYTES_MAX, PEER_HEADER_BYTES_MAX};

/// Turns another member's encoded request into an encoded response. Runs on the node's main runtime.
pub type OnPeerRequest = Arc<dyn Fn(Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

impl PeerLinks {
    /// Sets the handler for requests from other members.
    pub fn on_peer_request(&self, answer: OnPeerRequest) {
        let _ = self.inner.on_peer_request.set(answer);
    }

    /// Sends a request to a node and decodes the response. The caller must apply its own timeout.
    pub async fn ask<A: DeserializeOwned>(&self, node: ReplicaId, question: &impl Serialize) -> io::Result<A> {
        decode(&self.exchange(TrafficKind::Nodes, node, question).await?)
    }

    /// Like [`Self::ask`], on the connection for downloads.
    pub async fn ask_for_download<A: DeserializeOwned>(
        &self,
        node: ReplicaId,
        question: &impl Serialize,
    ) -> io::Result<A> {
        decode(&self.exchange(TrafficKind::Downloads, node, question).await?)
    }

    /// Like [`Self::ask`], but leaves the response encoded.
    pub async fn ask_encoded(&self, node: ReplicaId, question: &impl Serialize) -> io::Result<Vec<u8>> {
        self.exchange(TrafficKind::Nodes, node, question).await
    }

    async fn exchange(&self, carries: TrafficKind, node: ReplicaId, question: &impl Serialize) -> io::Result<Vec<u8>> {
        let span = Span::current().child("forward", SpanKind::Client);
        let opened = self.open_to_node(carries, node, PeerRequest::Question).await;
        let (mut send, mut recv) = opened.inspect_err(|_| span.fail("no-response"))?;
        wire::write(&mut send, question).await?;
        if let Some(context) = span.context() {
            // The node may have responded and stopped the stream already.
            drop(wire::write(&mut send, &context.to_string()).await);
        }
        send.finish().map_err(io::Error::other)?;

        let response = wire::read_bytes(&mut recv, PEER_FRAME_BYTES_MAX).await;
        response.inspect_err(|_| span.fail("no-response"))?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    pub(super) async fn answer_question(&self, send: &mut SendStream, recv: &mut RecvStream) -> io::Result<()> {
        let answer = self.inner.on_peer_request.get().ok_or(io::ErrorKind::NotConnected)?;
        let question = wire::read_bytes(recv, PEER_FRAME_BYTES_MAX).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let traceparent: Option<String> = if trace::is_installed() {
            wire::read_at_most(recv, PEER_HEADER_BYTES_MAX).await.ok().flatten()
        } else {
            None
        };

        let answer = Span::resume("peer request", traceparent.as_deref()).instrument(answer(question));
        let answer = self.inner.node.spawn(answer).await.map_err(io::Error::other)?;
        wire::write_bytes(send, &answer).await
    }
}

fn decode<A: DeserializeOwned>(response: &[u8]) -> io::Result<A> {
    rmp_serde::from_slice(response).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
