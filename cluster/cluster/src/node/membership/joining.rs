//! The join protocol, by which a new node becomes a member, and a member announces its current addresses.
//!
//! The new node knows the CA from its join token, so it sends its secret only to the right cluster. On first use, the
//! invitation is bound to the key that the node generated and saved. A node that crashes during the join can repeat its
//! request and is admitted again, but no other node can use the invitation.

use std::io;
use std::net::SocketAddr;
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use quinn::{Connection, RecvStream, SendStream};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};
use twin_consensus::limits::{PEER_CONNECT_TIMEOUT, PEER_HEADER_BYTES_MAX, PEER_HEADER_TIMEOUT};
use twin_consensus::peers::wire::{self, ClusterIncarnation, PeerRequest, PeerStreamHeader};
use twin_core::refusal::Refusal;
use twin_storage::consensus::{Raft, ReplicaId};
use twin_transports::connector::connect_any;
use twin_transports::peers::{connect_peer, guest_endpoint, peer_key};
use twin_transports::tls::PeerTls;

use super::admission::JoinDecision;
use super::participant::Membership;
use crate::cell::events::{OnSecurityEvent, SecurityEvent};
use crate::limits::JOIN_ANSWER_TIMEOUT_MAX;
use crate::node::routing::NodeRole;
use crate::registry::directory::{JoinedCluster, NodeRow};

/// A node's description of itself when it asks to join. Encoded with field names, so that other releases can read the
/// fields that they know.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The invitation's secret; an existing member needs none.
    pub secret: Option<[u8; 32]>,
    /// The node's name.
    pub name: String,
    /// The node's random replica id.
    pub replica: ReplicaId,
    /// The address at which other nodes reach the node.
    pub peer: String,
    /// The address of the node's REST API.
    pub http: String,
    /// The address at which gateways reach the node.
    pub quic: String,
    /// Whether the node has a state key, with which it encrypts stored secrets.
    pub seals: bool,
    /// The newest cluster version, and state format, that the node supports.
    pub state_format: u32,
    /// Whether the node encrypts all stored data. Always sent.
    #[serde(default)]
    pub encrypts: Option<bool>,
    /// Set if a member asks to rejoin as a new replica, because its disk was [rolled
    /// back](super::NodeStopReason::SetBack).
    #[serde(default)]
    pub renewed: Option<RenewedIdentity>,
    /// The named features that the node [announces](crate::announced_features).
    #[serde(default)]
    pub features: Vec<String>,
}

/// The new identity of a member that rejoins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewedIdentity {
    /// The SHA-256 of the new public key.
    pub key: [u8; 32],
    /// The new random replica id.
    pub replica: ReplicaId,
}

/// The response to a join request.
#[derive(Serialize, Deserialize)]
pub enum JoinAnswer {
    /// The node is a member.
    Member {
        /// The node's replica id, and the cluster's incarnation and members. The node needs this information until its
        /// replica has received rows.
        joined: JoinedCluster,
        /// The names and contents of the CA's files, which every node keeps in its data directory.
        files: Vec<(String, String)>,
    },
    /// Redirects the request to the active node.
    Elsewhere {
        /// The peer address of the node to ask instead.
        peer: String,
    },
    /// The cluster cannot decide now, for example because no node is active. The node should retry.
    Later,
    /// The request is refused.
    Refused {
        /// The reason for the refusal, and how to fix the problem.
        why: String,
    },
    /// The node is no longer a member.
    Removed {
        /// The responding cluster's incarnation. The node ignores this response if the incarnation differs from its
        /// own.
        life: ClusterIncarnation,
        /// The reason for the removal, and what the operator should do.
        why: String,
    },
}

/// Why a node did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster refused the node.
    #[error("the cluster refused this node: {0}")]
    Refused(String),
    /// The address belongs to another cluster.
    #[error(
        "the node at {peer} belongs to a different cluster than the join token: use the address of a node in the \
         token's cluster, or create a token in that node's cluster (`twinctl node invite`)"
    )]
    OtherCluster {
        /// The address that was tried.
        peer: String,
    },
    /// The address is a gateway endpoint, not a peer endpoint.
    #[error("{peer} is not a peer address: use the --peer address of a cluster node, not its gateway address")]
    NotForNodes {
        /// The address that was tried.
        peer: String,
    },
    /// No member could be reached.
    #[error("no cluster member responds at {peer}: {cause}")]
    Unreachable {
        /// The address that was tried.
        peer: String,
        /// The error of the last attempt.
        cause: io::Error,
    },
}

/// A callback that returns the names and contents of the files that all nodes share.
pub type SharedFiles = std::sync::Arc<dyn Fn() -> Result<Vec<(String, String)>, String> + Send + Sync>;

/// Handles join requests. Only the active node decides; a standby redirects.
pub(crate) struct JoinHandler {
    pub(crate) membership: Weak<Membership>,
    pub(crate) files: SharedFiles,
    pub(crate) raft: Raft,
    pub(crate) seals: bool,
    pub(crate) encrypts: bool,
    pub(crate) on_security_event: Option<OnSecurityEvent>,
}

impl JoinHandler {
    /// Reads one join request and responds. `key` identifies the requesting node, and `from` is its source address.
    pub(crate) async fn answer(
        &self,
        (key, from): ([u8; 32], SocketAddr),
        mut send: SendStream,
        mut recv: RecvStream,
    ) -> io::Result<()> {
        // The timeout keeps an unauthenticated peer from holding an idle stream open.
        let request: JoinRequest = timeout(PEER_HEADER_TIMEOUT, wire::read_at_most(&mut recv, PEER_HEADER_BYTES_MAX))
            .await??
            .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        let Some(membership) = self.membership.upgrade() else { return Ok(()) };
        wire::write(&mut send, &self.decide(&membership, (key, from), request).await).await?;
        send.finish().map_err(io::Error::other)
    }

    fn notify(&self, event: SecurityEvent) {
        if let Some(notify) = &self.on_security_event {
            notify(event);
        }
    }

    /// Returns the reason why a new node cannot store the cluster's data, if any: the node lacks encryption, or
    /// supports only an old state format.
    fn incompatibility(&self, request: &JoinRequest) -> Option<String> {
        if self.seals && !request.seals {
            return Some(
                "the cluster encrypts its secrets: start the node with a state key (--state-key-file FILE)".into(),
            );
        }
        if self.encrypts && request.encrypts == Some(false) {
            return Some(
                "the cluster encrypts all stored data: remove the node's data directory, and start the node with \
                 --encrypt-state as well"
                    .into(),
            );
        }
        None
    }

    async fn decide(
        &self,
        membership: &Membership,
        (key, from): ([u8; 32], SocketAddr),
        request: JoinRequest,
    ) -> JoinAnswer {
        // Record the peer's address even if this node is not the leader: while the cluster has no leader, a changed
        // address cannot be replicated through the registry.
        membership.roster.note_peer_address(key, &request.peer);
        match membership.route.role() {
            NodeRole::Active => {}
            NodeRole::Standby { active: Some(active) } => return JoinAnswer::Elsewhere { peer: active.peer },
            NodeRole::Standby { active: None } | NodeRole::TakingOver => return JoinAnswer::Later,
        }

        // Security events name the connection's source address, not the address that the node claims, so that an
        // operator can trace the request.
        let name = request.name.clone();
        let peer = from.ip().to_string();
        let refused = |why: String| {
            self.notify(SecurityEvent::NodeRefused { name: name.clone(), peer: peer.clone(), how: why.clone() });
            JoinAnswer::Refused { why }
        };

        // Only a new node is checked for compatibility. An existing member remains a member, regardless of its options.
        if request.secret.is_some()
            && let Some(why) = self.incompatibility(&request)
        {
            return refused(why);
        }

        let its_key = request.renewed.map_or(key, |renewed| renewed.key);
        let check_lost = |row: &NodeRow| membership.check_lost(&self.raft, &row.name, row.replica);
        match membership.directory.node_table().admit_node(key, request, membership.clock.wall(), check_lost).await {
            Ok(JoinDecision::NotMember { life, why }) => match refused(why) {
                JoinAnswer::Refused { why } => JoinAnswer::Removed { life, why },
                answer => answer,
            },
            Ok(admitted) => {
                if admitted == JoinDecision::New {
                    self.notify(SecurityEvent::NodeJoined { name: name.clone(), peer: peer.clone() });
                }

                membership.changed.notify_one();
                let joined = membership.directory.node_table().members().and_then(|members| {
                    let life = membership.directory.cluster()?.life;
                    let replica =
                        members.iter().find(|member| member.key == its_key).map_or(0, |member| member.replica);
                    Ok(JoinedCluster { replica, life, members })
                });
                match (joined, (self.files)()) {
                    (Ok(joined), Ok(files)) => JoinAnswer::Member { joined, files },
                    (Err(refusal), _) => refused(refusal.to_string()),
                    (_, Err(why)) => refused(why),
                }
            }
            Err(Refusal::Unavailable { .. } | Refusal::Busy { .. }) => JoinAnswer::Later,
            Err(refusal) => refused(refusal.to_string()),
        }
    }
}

/// Asks the members at `peers` (each `host:port`) round-robin to admit this node, until one accepts or refuses. Also
/// gives up if an address is invalid, belongs to another cluster, or is not a peer address.
pub async fn join(
    peers: &[String],
    tls: &PeerTls,
    request: &JoinRequest,
) -> Result<(JoinedCluster, Vec<(String, String)>), JoinError> {
    let mut given = peers.iter().cycle();
    let mut peer = given.next().cloned().unwrap_or_default();
    let mut tries = tokio::time::interval(Duration::from_millis(500));
    let mut unanswered = 0;
    let mut waits = false;

    loop {
        tries.tick().await;
        match ask(&peer, tls, request, unanswered).await.map(|(answer, _)| answer) {
            Ok(JoinAnswer::Member { joined, files }) => return Ok((joined, files)),
            Ok(JoinAnswer::Refused { why } | JoinAnswer::Removed { why, .. }) => return Err(JoinError::Refused(why)),
            Ok(JoinAnswer::Elsewhere { peer: active }) => peer = active,
            Ok(JoinAnswer::Later) => {
                if !std::mem::replace(&mut waits, true) {
                    tracing::warn!(
                        peer,
                        "the cluster cannot accept a node now: it has no active node, or its disk is full; retrying"
                    );
                }
            }
            Err(JoinError::Unreachable { cause, .. }) if cause.kind() != io::ErrorKind::InvalidInput => {
                if unanswered == 0 {
                    tracing::warn!(%cause, peer, "no cluster member responds; retrying");
                }
                unanswered += 1;
                peer = given.next().cloned().unwrap_or_default();
            }
            Err(error) => return Err(error),
        }
    }
}

/// Sends one join request to `peer`, and returns the response and the peer's key. The timeout grows with the number of
/// `unanswered` attempts, because a very busy machine might never respond within the initial timeout.
pub(super) async fn ask(
    peer: &str,
    tls: &PeerTls,
    request: &JoinRequest,
    unanswered: u32,
) -> Result<(JoinAnswer, Option<[u8; 32]>), JoinError> {
    let time_limit = PEER_CONNECT_TIMEOUT.saturating_mul(unanswered.saturating_add(1)).min(JOIN_ANSWER_TIMEOUT_MAX);

    // The error of an address that responded. It explains a failure better than the silence of the other addresses.
    let wrong_node = OnceLock::new();
    let noted = &wrong_node;
    let connect = |addr| async move {
        let endpoint = guest_endpoint(addr, tls).map_err(io::Error::other)?;
        let connected = connect_peer(&endpoint, addr).await.inspect_err(|error| {
            if error.is_untrusted_certificate() {
                noted.get_or_init(|| JoinError::OtherCluster { peer: peer.to_owned() });
            } else if error.is_standby_refusal() {
                noted.get_or_init(|| JoinError::NotForNodes { peer: peer.to_owned() });
            }
        });
        connected.map_err(io::Error::other)
    };

    let unreachable = |cause| JoinError::Unreachable { peer: peer.to_owned(), cause };
    let deadline = Instant::now() + time_limit;
    let connection = timeout_at(deadline, connect_any(peer, connect)).await.unwrap_or_else(|late| Err(late.into()));
    let connection = connection.map_err(|cause| wrong_node.into_inner().unwrap_or_else(|| unreachable(cause)))?;
    let answer = timeout_at(deadline, send_request(&connection, request)).await.unwrap_or_else(|late| Err(late.into()));
    Ok((answer.map_err(unreachable)?, peer_key(&connection)))
}

async fn send_request(connection: &Connection, request: &JoinRequest) -> io::Result<JoinAnswer> {
    let (mut send, mut recv) = connection.open_bi().await?;
    wire::write(&mut send, &PeerStreamHeader::to_unknown_node(request.replica, PeerRequest::Join)).await?;
    wire::write_named(&mut send, request).await?;
    send.finish().map_err(io::Error::other)?;
    let answer = wire::read(&mut recv).await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof));
    connection.close(0_u32.into(), b"thanks");
    answer
}
