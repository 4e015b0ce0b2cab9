//! Probes an address for the lineage of the node that listens there. A node probes other members before it may stand
//! for election, and its own former addresses to detect a clone of itself.

use std::io;

use quinn::Connection;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_transports::auth::export;
use twin_transports::connector::connect_any;
use twin_transports::peers::{connect_peer, peer_key};

use super::links::PeerLinks;
use super::wire::{self, PeerRequest, PeerStreamHeader};
use crate::boxed_future;
use crate::commit::read_index;
use crate::limits::{PEER_CONNECT_TIMEOUT, PEER_HEADER_BYTES_MAX, PEER_HEADER_TIMEOUT};

/// Another node's lineage, and whether it leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPresence {
    /// The lineage of the node's cluster, which each restore and recovery increments.
    pub lineage: u64,
    /// Whether the node is the leader, as just confirmed by a quorum.
    pub leads: bool,
}

impl PeerLinks {
    /// Asks the node at an address for its lineage and whether it leads. That node must have a certificate from the
    /// same CA.
    #[boxed_future]
    pub async fn ask_presence(&self, peer: &str) -> io::Result<PeerPresence> {
        self.ask_at(peer, |_, _| ()).await.map(|(presence, ())| presence)
    }

    /// Whether another process answers at `peer` with `key`, which is this node's key. Reaching this process itself
    /// does not count.
    pub async fn is_cloned_at(&self, peer: &str, key: [u8; 32]) -> io::Result<bool> {
        // If the peer is this process, it has recorded the connection in `to_itself` before it responds.
        let is_double = move |peers: &Self, connection: &Connection| {
            let is_own = export(connection).map_or(true, |binding| peers.inner.to_itself.lock().contains(&binding));
            peer_key(connection) == Some(key) && !is_own
        };
        self.ask_at(peer, is_double).await.map(|(_, is_double)| is_double)
    }

    /// Asks the node at `peer` for its presence, and runs `inspect` on the connection after the response.
    async fn ask_at<T: Send + 'static>(
        &self,
        peer: &str,
        inspect: impl FnOnce(&Self, &Connection) -> T + Send + 'static,
    ) -> io::Result<(PeerPresence, T)> {
        let peers = self.clone();
        let peer = peer.to_owned();
        let asking = self.on_threads(async move {
            let connection = peers.connect_to(&peer).await?;
            let (mut send, mut recv) = connection.open_bi().await?;
            wire::write(&mut send, &PeerStreamHeader::to_unknown_node(peers.inner.me, PeerRequest::Presence)).await?;
            let answer = wire::read_at_most(&mut recv, PEER_HEADER_BYTES_MAX).await?;
            let seen = inspect(&peers, &connection);
            connection.close(0_u32.into(), b"thanks");
            answer.map(|presence| (presence, seen)).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
        });
        timeout(PEER_HEADER_TIMEOUT, asking).await??
    }

    async fn connect_to(&self, peer: &str) -> io::Result<Connection> {
        connect_any(
            peer,
            |addr| async move { connect_peer(&self.inner.endpoint, addr).await.map_err(io::Error::other) },
        )
        .await
    }

    /// Returns this node's lineage, and whether it leads the registry's group.
    pub(super) async fn presence(&self) -> PeerPresence {
        let registry = self.replication(self.inner.registry);
        let leads = match registry.as_ref().and_then(|registry| registry.raft.get()) {
            Some(raft) => matches!(timeout(PEER_CONNECT_TIMEOUT, read_index(raft)).await, Ok(Ok(_))),
            None => false,
        };
        PeerPresence { lineage: self.inner.nodes.lineage(), leads }
    }
}
