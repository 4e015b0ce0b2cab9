//! A new node becomes a member; and a member says where it is reached now.
//!
//! The new node knows the CA from its invitation, so it shows its secret to the cluster only. The invitation then belongs to the key that
//! the node made and saved: a node that is killed half way asks again with the same words and is let in again, and nobody else is.

use std::io;
use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;

use quinn::{Connection, RecvStream, SendStream};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_consensus::limits::{PEER_CONNECT_TIMEOUT, PEER_HEADER_BYTES_MAX, PEER_HEADER_TIMEOUT};
use twin_consensus::peers::wire::{self, ClusterIncarnation, PeerRequest, PeerStreamHeader};
use twin_core::refusal::Refusal;
use twin_storage::FORMAT_READ;
use twin_storage::consensus::{Raft, ReplicaId};
use twin_transports::peers::{connect_peer, guest_endpoint, peer_key};
use twin_transports::tls::PeerTls;

use super::admission::JoinDecision;
use super::participant::Membership;
use crate::cell::events::{OnSecurityEvent, SecurityEvent};
use crate::limits::JOIN_ANSWER_TIMEOUT_MAX;
use crate::node::routing::NodeRole;
use crate::registry::directory::{JoinedCluster, NodeRow};

/// A node's description of itself when it asks to join. Sent with the names of its fields, so that nodes of other releases read what they
/// know of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Of its invitation; a member needs none.
    pub secret: Option<[u8; 32]>,
    /// The node's name.
    pub name: String,
    /// The replica that it drew.
    pub replica: ReplicaId,
    /// The node's address for other nodes.
    pub peer: String,
    /// The address of the node's REST API.
    pub http: String,
    /// The node's address for gateways.
    pub quic: String,
    /// The node has a state key, and so keeps secrets as the cluster does.
    pub seals: bool,
    /// Newest format of the state that it reads.
    pub state_format: u32,
    /// The node encrypts all that it stores; `None` from a release that does not say.
    #[serde(default)]
    pub encrypts: Option<bool>,
    /// A member asks to go on as another replica: its disk was [set back](super::NodeStopReason::SetBack).
    #[serde(default)]
    pub renewed: Option<RenewedIdentity>,
    /// The named cluster features that the node supports.
    #[serde(default)]
    pub features: Vec<String>,
}

/// New identity of a member that joins anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewedIdentity {
    /// SHA-256 of its new key's public half.
    pub key: [u8; 32],
    /// The replica that it drew.
    pub replica: ReplicaId,
}

/// The answer to a new node.
#[derive(Serialize, Deserialize)]
pub enum JoinAnswer {
    /// The node is a member.
    Member {
        /// The facts that the node needs before it has rows.
        joined: JoinedCluster,
        /// Files of its data directory: the CA's, which all nodes have.
        files: Vec<(String, String)>,
    },
    /// The active node is there: ask it.
    Elsewhere {
        /// The peer address of the node to ask instead.
        peer: String,
    },
    /// There is no active node at the moment: ask again.
    Later,
    /// No.
    Refused {
        /// Why, and the way out.
        why: String,
    },
    /// The node was a member, and no longer is. For nodes that say whether they [encrypt](JoinRequest::encrypts): earlier ones know no such
    /// answer.
    Removed {
        /// Of the cluster that says so. In another life it may have another say.
        life: ClusterIncarnation,
        /// Why, and the way out.
        why: String,
    },
}

/// Why a node did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster says no.
    #[error("the cluster refused this node: {0}")]
    Refused(String),
    /// Another cluster answers.
    #[error(
        "the node at {peer} belongs to a different cluster than the join token: use the address of a node in the \
         token's cluster, or create a token in that node's cluster (`twinctl node invite`)"
    )]
    OtherCluster {
        /// The address that was tried.
        peer: String,
    },
    /// Gateways are served there.
    #[error("{peer} is not a peer address: use the --peer address of a cluster node, not its gateway address")]
    NotForNodes {
        /// The address that was tried.
        peer: String,
    },
    /// No member could be asked.
    #[error("no cluster member responds at {peer}: {cause}")]
    Unreachable {
        /// The address that was tried.
        peer: String,
        /// The error of the last attempt.
        cause: io::Error,
    },
}

/// Gives the files that every node has: names and contents.
pub type SharedFiles = std::sync::Arc<dyn Fn() -> Result<Vec<(String, String)>, String> + Send + Sync>;

/// The active node's side.
pub(crate) struct JoinHandler {
    pub(crate) membership: Weak<Membership>,
    pub(crate) files: SharedFiles,
    pub(crate) raft: Raft,
    pub(crate) seals: bool,
    pub(crate) encrypts: bool,
    pub(crate) on_security_event: Option<OnSecurityEvent>,
}

impl JoinHandler {
    /// `key` is the node's, and `from` is where it speaks from.
    pub(crate) async fn answer(
        &self,
        (key, from): ([u8; 32], SocketAddr),
        mut send: SendStream,
        mut recv: RecvStream,
    ) -> io::Result<()> {
        // A stranger keeps nothing open by saying nothing.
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

    /// Why a new node cannot keep what the cluster has, if it cannot.
    fn misfit(&self, membership: &Membership, request: &JoinRequest) -> Option<String> {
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
        let written = membership.directory.node_table().written_format().unwrap_or(FORMAT_READ);
        (request.state_format < written).then(|| {
            format!(
                "the node supports state formats up to {}, but the cluster writes format {written}: install the cluster's release",
                request.state_format
            )
        })
    }

    async fn decide(
        &self,
        membership: &Membership,
        (key, from): ([u8; 32], SocketAddr),
        request: JoinRequest,
    ) -> JoinAnswer {
        // Before there is a leader, who would tell all others.
        membership.roster.hear_of_move(key, &request.peer);
        match membership.route.role() {
            NodeRole::Active => {}
            NodeRole::Standby { active: Some(active) } => return JoinAnswer::Elsewhere { peer: active.peer },
            NodeRole::Standby { active: None } | NodeRole::TakingOver => return JoinAnswer::Later,
        }
        // Not the address that it gives: it is to be found by this.
        let name = request.name.clone();
        let peer = from.ip().to_string();
        let refused = |why: String| {
            self.notify(SecurityEvent::NodeRefused { name: name.clone(), peer: peer.clone(), how: why.clone() });
            JoinAnswer::Refused { why }
        };
        // A member is one with what it has; a new node has to fit.
        if request.secret.is_some()
            && let Some(why) = self.misfit(membership, &request)
        {
            return refused(why);
        }
        let knows_removal = request.encrypts.is_some();
        let its_key = request.renewed.map_or(key, |renewed| renewed.key);
        let check_lost = |row: &NodeRow| membership.check_lost(&self.raft, &row.name, row.replica);
        match membership.directory.node_table().admit_node(key, request, membership.clock.wall(), check_lost).await {
            Ok(JoinDecision::Stranger { life, why }) => match refused(why) {
                JoinAnswer::Refused { why } if knows_removal => JoinAnswer::Removed { life, why },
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

/// Asks members of the cluster at `peers` (each `host:port`) in turn to let this node in, until one says yes or no.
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

/// Asks the node at `peer` once, and says by which key it is known. It gets more time with each question before that was `unanswered`: a machine that is busy enough would never
/// answer in what is plenty on others.
pub(super) async fn ask(
    peer: &str,
    tls: &PeerTls,
    request: &JoinRequest,
    unanswered: u32,
) -> Result<(JoinAnswer, Option<[u8; 32]>), JoinError> {
    let patience = PEER_CONNECT_TIMEOUT.saturating_mul(unanswered.saturating_add(1)).min(JOIN_ANSWER_TIMEOUT_MAX);
    let unreachable = |cause| JoinError::Unreachable { peer: peer.to_owned(), cause };
    let asked = async {
        let found = tokio::net::lookup_host(peer).await.map_err(unreachable)?.next();
        let no_address = || io::Error::new(io::ErrorKind::NotFound, format!("{peer:?} does not resolve to an address"));
        let addr: SocketAddr = found.ok_or_else(|| unreachable(no_address()))?;
        let endpoint = guest_endpoint(addr, tls).map_err(|error| unreachable(io::Error::other(error)))?;
        let connection = connect_peer(&endpoint, addr).await.map_err(|error| match error {
            error if error.is_of_other_ca() => JoinError::OtherCluster { peer: peer.to_owned() },
            error if error.is_of_standby() => JoinError::NotForNodes { peer: peer.to_owned() },
            error => unreachable(io::Error::other(error)),
        })?;
        let answer = say(&connection, request).await.map_err(unreachable)?;
        Ok((answer, peer_key(&connection)))
    };
    timeout(patience, asked).await.unwrap_or_else(|late| Err(unreachable(late.into())))
}

async fn say(connection: &Connection, request: &JoinRequest) -> io::Result<JoinAnswer> {
    let (mut send, mut recv) = connection.open_bi().await?;
    wire::write(&mut send, &PeerStreamHeader::to_stranger(request.replica, PeerRequest::Join)).await?;
    wire::write_named(&mut send, request).await?;
    send.finish().map_err(io::Error::other)?;
    let answer = wire::read(&mut recv).await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof));
    connection.close(0_u32.into(), b"thanks");
    answer
}

#[cfg(test)]
mod tests {
    use twin_storage::FORMAT_READ;

    use super::*;

    /// As nodes of the first releases with clusters have it.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Earlier {
        secret: Option<[u8; 32]>,
        name: String,
        replica: ReplicaId,
        peer: String,
        http: String,
        quic: String,
        seals: bool,
        state_format: u32,
    }

    #[test]
    fn nodes_of_two_releases_understand_what_the_other_says_of_itself() {
        let text = String::from;
        let earlier = Earlier {
            secret: Some([7; 32]),
            name: text("n2"),
            replica: 9,
            peer: text("n2:9443"),
            http: text("http://n2:8080"),
            quic: text("n2:8443"),
            seals: true,
            state_format: FORMAT_READ,
        };
        let read: JoinRequest = rmp_serde::from_slice(&rmp_serde::to_vec(&earlier).unwrap()).unwrap();
        assert_eq!((read.encrypts, &*read.quic, read.seals), (None, "n2:8443", true));
        let said = JoinRequest { encrypts: Some(true), ..read };
        let named = rmp_serde::to_vec_named(&said).unwrap();
        assert_eq!(rmp_serde::from_slice::<Earlier>(&named).unwrap(), earlier);
        assert_eq!(rmp_serde::from_slice::<JoinRequest>(&named).unwrap().encrypts, Some(true));
    }
}
