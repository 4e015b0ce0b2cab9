//! The interface that finds the active node and opens streams to other nodes. The REST server consults it for each
//! request. It is implemented on top of the cluster and its links.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use twin_cluster::CellHandle;
use twin_cluster::membership::ClusterMember;
use twin_cluster::membership::role::NodeRole;
use twin_core::numbers::CellId;

use crate::limits::ELECTION_RETRY_AFTER;

pub(crate) use twin_cluster::peers::ByteStream;

/// The location of the active node, which serves requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActiveNode {
    /// This node is the active one.
    Here,
    /// Another node is the active one.
    There(ClusterMember),
    /// No node is active at the moment.
    Nowhere {
        /// The suggested delay before a retry, after which a node may be active again.
        retry_after: Duration,
    },
}

/// Finds the active node, and opens streams to other nodes.
pub trait NodeRouting: Send + Sync {
    /// Returns the active node. Called for each request, so it must neither wait nor allocate if the result is
    /// [`ActiveNode::Here`].
    fn active(&self) -> ActiveNode;

    /// Returns the staleness of this node's replica, or `None` if it is unknown. The replica has every commit that is
    /// older than this duration.
    fn staleness(&self) -> Option<Duration>;

    /// All other nodes of the cluster, whether they are running or not.
    fn all(&self) -> Vec<ClusterMember>;

    /// Opens a stream to another node's REST server, on behalf of the client at the given address. The stream arrives
    /// at [`ForwardedStreams::serve`](crate::ForwardedStreams::serve) there. `is_download` marks a backup or an export.
    fn open(
        &self,
        to: &ClusterMember,
        client: Option<SocketAddr>,
        is_download: bool,
    ) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>>;
}

fn active(role: &NodeRole) -> ActiveNode {
    match role {
        NodeRole::Active => ActiveNode::Here,
        NodeRole::Standby { active: Some(active) } => ActiveNode::There(active.clone()),
        NodeRole::Standby { active: None } | NodeRole::TakingOver => {
            ActiveNode::Nowhere { retry_after: ELECTION_RETRY_AFTER }
        }
    }
}

/// The routing of a node in a cluster, which uses the cell's Raft role and the links between nodes.
pub struct ClusterRouting(pub(crate) CellHandle, pub(crate) RoutedCell);

/// The cell that a request is for.
pub(crate) enum RoutedCell {
    /// The handle's cell.
    Own,
    /// A cell that this node does not replicate.
    Remote(CellId),
    /// All cells: the receiving node merges their responses itself.
    All,
}

impl ClusterRouting {
    /// Routes to the leader of `cell`.
    pub fn new(cell: CellHandle) -> Self {
        Self(cell, RoutedCell::Own)
    }
}

impl NodeRouting for ClusterRouting {
    fn active(&self) -> ActiveNode {
        match self.1 {
            RoutedCell::Own => self.0.with_role(active),
            RoutedCell::Remote(cell) => match active(&self.0.node().role_in(cell)) {
                // This node became the cell's leader after the request was routed. The request's state has no handle of
                // the cell, so the client must retry.
                ActiveNode::Here => ActiveNode::Nowhere { retry_after: ELECTION_RETRY_AFTER },
                active => active,
            },
            RoutedCell::All => ActiveNode::Here,
        }
    }

    fn staleness(&self) -> Option<Duration> {
        matches!(self.1, RoutedCell::Own).then(|| self.0.staleness())?
    }

    fn all(&self) -> Vec<ClusterMember> {
        self.0.node().other_nodes()
    }

    fn open(
        &self,
        to: &ClusterMember,
        client: Option<SocketAddr>,
        is_download: bool,
    ) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let cluster = self.0.clone();
        let to = to.clone();
        Box::pin(async move { cluster.open_rest(&to, client, is_download).await })
    }
}

/// The routing of a single node without a cluster.
#[derive(Debug)]
pub struct SingleNodeRouting;

impl NodeRouting for SingleNodeRouting {
    fn active(&self) -> ActiveNode {
        ActiveNode::Here
    }

    fn staleness(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn all(&self) -> Vec<ClusterMember> {
        Vec::new()
    }

    fn open(
        &self,
        _to: &ClusterMember,
        _client: Option<SocketAddr>,
        _is_download: bool,
    ) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        Box::pin(ready(Err(io::ErrorKind::Unsupported.into())))
    }
}
