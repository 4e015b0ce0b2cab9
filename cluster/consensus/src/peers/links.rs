//! Connections to the other nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quinn::{Connection, Endpoint, RecvStream, SendStream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};
use twin_core::numbers::CellId;
use twin_storage::consensus::ReplicaId;
use twin_transports::connector::connect_any;
use twin_transports::peers::{SideChannelConfig, connect_peer, peer_endpoint, peer_key};
use twin_transports::tls::PeerTls;

use super::accept::{OnForwarded, OnJoin, OnRefused};
use super::devices::OnForwardedDevice;
use super::foreign_nodes::ForeignNodes;
use super::group_peers::ReplicationState;
use super::member::MemberLookup;
use super::progress::WatchedStream;
use super::requests::OnPeerRequest;
use super::threads::PeerRuntime;
use super::wire::{self, DiskCondition, PeerRequest, PeerStreamHeader};
use crate::boxed_future;
use crate::limits::{
    DISK_CONDITION_TTL, DOWNLOAD_SILENCE_MAX, FORWARDED_SILENCE_MAX, PEER_CONNECT_TIMEOUT, PEER_ROUND_TRIP_EXCESS_MAX,
};

/// A bidirectional byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// The links to the other nodes. Cheap to clone.
#[derive(Clone)]
pub struct PeerLinks {
    pub(super) inner: Arc<PeerLinksInner>,
}

pub(super) struct PeerLinksInner {
    threads: PeerRuntime,
    pub(super) endpoint: Endpoint,
    pub(super) nodes: Arc<dyn MemberLookup>,
    /// The registry's Raft group, which all nodes replicate. Streams that concern a node rather than a group name this
    /// group in their header.
    pub(super) registry: CellId,
    /// This node's replica id, which is the same in every group.
    pub(super) me: ReplicaId,
    pub(super) groups: RwLock<BTreeMap<CellId, Arc<ReplicationState>>>,
    pub(super) tls: PeerTls,
    pub(super) data_dir: PathBuf,
    links: Mutex<HashMap<(ReplicaId, TrafficKind), ConnectionSlot>>,
    device_links: SideChannelConfig,
    request_links: SideChannelConfig,
    download_links: SideChannelConfig,
    /// The node's main runtime.
    pub(super) node: Handle,
    /// Replicas of the nodes that last reported being drained, which means that they avoid leadership.
    drained: Mutex<BTreeSet<ReplicaId>>,
    /// When each other node last sent a message.
    heard_at: Mutex<BTreeMap<ReplicaId, Instant>>,
    /// The latest disk condition that each other node reported, and when.
    conditions: Mutex<BTreeMap<ReplicaId, (DiskCondition, Instant)>>,
    pub(super) on_forwarded: OnceLock<OnForwarded>,
    pub(super) on_device: OnceLock<OnForwardedDevice>,
    pub(super) on_join: OnceLock<OnJoin>,
    pub(super) on_peer_request: OnceLock<OnPeerRequest>,
    pub(super) on_refused: OnceLock<OnRefused>,
    /// TLS channel bindings of the open incoming connections that presented this node's own key. Such connections come
    /// from this node or from a clone of it.
    pub(super) to_itself: Mutex<BTreeSet<[u8; 32]>>,
    pub(super) foreign_nodes: ForeignNodes,
}

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum TrafficKind {
    /// Raft, and other requests between nodes.
    Nodes,
    /// REST connections of clients that reached a standby.
    Requests,
    /// Backups and exports for clients that reached a standby, and content files.
    Downloads,
    Devices,
}

/// A connection to a node, opened by the first stream that needs it.
type ConnectionSlot = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// Whether the connection is open and its round-trip estimate is plausible. QUIC may count a pause of this process as
/// round-trip time. The connection's timeouts then last for minutes, so a restart of the peer would go unnoticed.
fn is_usable(connection: &Connection) -> bool {
    connection.close_reason().is_none() && connection.rtt() < connection.min_rtt() + PEER_ROUND_TRIP_EXCESS_MAX
}

impl PeerLinks {
    /// Binds the endpoint at `addr`. Connections are accepted once [`PeerLinks::run`] is called. `registry` is the
    /// group that all nodes replicate, and `me` is this node's replica id in every group. Incoming snapshots are
    /// buffered in `data_dir`.
    pub fn bind(
        addr: SocketAddr,
        tls: &PeerTls,
        data_dir: PathBuf,
        registry: CellId,
        me: ReplicaId,
        nodes: Arc<dyn MemberLookup>,
    ) -> io::Result<Self> {
        let threads = PeerRuntime::start()?;
        let endpoint = {
            let _on_its_threads = threads.handle().map(Handle::enter);
            peer_endpoint(addr, tls).map_err(io::Error::other)?
        };

        let inner = PeerLinksInner {
            threads,
            endpoint,
            nodes,
            registry,
            me,
            groups: RwLock::default(),
            tls: tls.clone(),
            data_dir,
            links: Mutex::default(),
            device_links: SideChannelConfig::for_devices(tls).map_err(io::Error::other)?,
            request_links: SideChannelConfig::for_requests(tls).map_err(io::Error::other)?,
            download_links: SideChannelConfig::for_downloads(tls).map_err(io::Error::other)?,
            node: Handle::current(),
            drained: Mutex::default(),
            heard_at: Mutex::default(),
            conditions: Mutex::default(),
            on_forwarded: OnceLock::new(),
            on_device: OnceLock::new(),
            on_join: OnceLock::new(),
            on_peer_request: OnceLock::new(),
            on_refused: OnceLock::new(),
            to_itself: Mutex::default(),
            foreign_nodes: ForeignNodes::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Runs a task on the dedicated runtime for Raft and the links.
    pub async fn on_threads<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> io::Result<T> {
        let handle = self.inner.threads.handle().ok_or(io::ErrorKind::NotConnected)?;
        handle.spawn(task).await.map_err(io::Error::other)
    }

    /// This node's replica id.
    pub fn replica(&self) -> ReplicaId {
        self.inner.me
    }

    /// The address that this node listens on for other nodes.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.endpoint.local_addr()
    }

    /// Sets the handler that accepts or refuses join requests.
    pub fn on_join(&self, decide: OnJoin) {
        let _ = self.inner.on_join.set(decide);
    }

    /// Sets the handler that is told of refused incoming traffic.
    pub fn on_refused(&self, notify: OnRefused) {
        let _ = self.inner.on_refused.set(notify);
    }

    /// The configuration of the dedicated connections for a kind of traffic, which have their own flow-control windows.
    /// `None` for traffic that uses the Raft connection.
    pub(super) fn side_links(&self, carries: TrafficKind) -> Option<&SideChannelConfig> {
        match carries {
            TrafficKind::Nodes => None,
            TrafficKind::Requests => Some(&self.inner.request_links),
            TrafficKind::Downloads => Some(&self.inner.download_links),
            TrafficKind::Devices => Some(&self.inner.device_links),
        }
    }

    /// Replica ids of the nodes that have told this node that they are drained. The set is complete on the active node.
    pub fn drained(&self) -> BTreeSet<ReplicaId> {
        self.inner.drained.lock().clone()
    }

    pub(super) fn record_drain(&self, replica: ReplicaId, is_drained: bool) {
        let mut drained = self.inner.drained.lock();
        if is_drained {
            drained.insert(replica);
        } else {
            drained.remove(&replica);
        }
    }

    /// Sends this node's disk condition to another node. A release that does not know this request closes the stream.
    pub async fn tell_condition(&self, to: ReplicaId, condition: DiskCondition) -> io::Result<()> {
        self.open_to_node(TrafficKind::Nodes, to, PeerRequest::Condition(condition)).await.map(drop)
    }

    /// The disk conditions that other nodes reported recently.
    pub fn conditions(&self) -> BTreeMap<ReplicaId, DiskCondition> {
        let mut conditions = self.inner.conditions.lock();
        conditions.retain(|_, (_, heard_at)| heard_at.elapsed() < DISK_CONDITION_TTL);
        conditions.iter().map(|(replica, (condition, _))| (*replica, *condition)).collect()
    }

    /// Returns, for each node that has sent a message since this node started, the time since its last message.
    pub fn silences(&self) -> BTreeMap<ReplicaId, Duration> {
        self.inner.heard_at.lock().iter().map(|(replica, at)| (*replica, at.elapsed())).collect()
    }

    /// QUIC's estimate of the round-trip time on the Raft connection to a node; `None` if the connection is not open,
    /// or is locked by another task.
    pub fn round_trip(&self, to: ReplicaId) -> Option<Duration> {
        self.measure(to, Connection::rtt)
    }

    /// The minimum round-trip time on the Raft connection to a node. Load does not distort this value.
    pub fn least_round_trip(&self, to: ReplicaId) -> Option<Duration> {
        self.measure(to, Connection::min_rtt)
    }

    fn measure(&self, to: ReplicaId, time: fn(&Connection) -> Duration) -> Option<Duration> {
        let slot = Arc::clone(self.inner.links.lock().get(&(to, TrafficKind::Nodes))?);
        let connection = slot.try_lock().ok()?;
        connection.as_ref().filter(|connection| connection.close_reason().is_none()).map(time)
    }

    pub(super) fn heard(&self, replica: ReplicaId) {
        self.inner.heard_at.lock().insert(replica, Instant::now());
    }

    pub(super) fn record_condition(&self, replica: ReplicaId, condition: DiskCondition) {
        self.inner.conditions.lock().insert(replica, (condition, Instant::now()));
    }

    /// Sets the handler for requests that standbys forward to this node.
    pub fn on_forwarded(&self, serve: OnForwarded) {
        let _ = self.inner.on_forwarded.set(serve);
    }

    /// Opens a stream for a request that concerns a node rather than a group.
    #[boxed_future]
    pub(super) async fn open_to_node(
        &self,
        carries: TrafficKind,
        to: ReplicaId,
        ask: PeerRequest,
    ) -> io::Result<(SendStream, RecvStream)> {
        self.open_on(carries, self.inner.registry, to, ask).await
    }

    #[boxed_future]
    pub(super) async fn open_on(
        &self,
        carries: TrafficKind,
        group: CellId,
        to: ReplicaId,
        ask: PeerRequest,
    ) -> io::Result<(SendStream, RecvStream)> {
        let connection = self.connection(to, carries).await?;
        let (mut send, recv) = connection.open_bi().await?;
        let header =
            PeerStreamHeader { life: self.inner.nodes.life(), group: group.get(), from: self.inner.me, to, ask };
        match header.ask {
            // `DeviceConnectionInfo` may gain fields, so
            // encode it with field names.
            PeerRequest::Device(_) => wire::write_named(&mut send, &header).await?,
            _ => wire::write(&mut send, &header).await?,
        }
        Ok((send, recv))
    }

    /// Opens a stream that forwards a client's REST connection to the node of replica `to`. `is_download` selects the
    /// connection for backups and exports.
    pub async fn open_rest(
        &self,
        to: ReplicaId,
        client: Option<SocketAddr>,
        is_download: bool,
    ) -> io::Result<Box<dyn ByteStream>> {
        let (carries, silence_max) = if is_download {
            (TrafficKind::Downloads, DOWNLOAD_SILENCE_MAX)
        } else {
            (TrafficKind::Requests, FORWARDED_SILENCE_MAX)
        };
        let (send, recv) = self.open_to_node(carries, to, PeerRequest::Rest { client }).await?;
        Ok(Box::new(WatchedStream::new(tokio::io::join(recv, send), self, to, silence_max)))
    }

    #[boxed_future]
    async fn connection(&self, to: ReplicaId, carries: TrafficKind) -> io::Result<Connection> {
        let slot = Arc::clone(self.inner.links.lock().entry((to, carries)).or_default());
        let mut slot = slot.lock_owned().await;
        if let Some(connection) = slot.as_ref().filter(|connection| is_usable(connection)) {
            return Ok(connection.clone());
        }
        let peers = self.clone();
        // A connection's driver runs on the runtime that opens it, so spawn on the runtime for this kind of traffic.
        // Spawning also lets the handshake complete if the caller gives up. On a busy machine, a vote request times out
        // before the handshake ends, but the next request can then use the connection.
        let connecting = async move {
            let connecting = timeout(PEER_CONNECT_TIMEOUT, peers.connect(to, carries));
            let connection = connecting.await.map_err(io::Error::from)??;
            *slot = Some(connection.clone());
            Ok(connection)
        };
        match carries {
            TrafficKind::Nodes => self.on_threads(connecting).await?,
            TrafficKind::Requests | TrafficKind::Downloads | TrafficKind::Devices => {
                self.inner.node.spawn(connecting).await.map_err(io::Error::other)?
            }
        }
    }

    async fn connect(&self, to: ReplicaId, carries: TrafficKind) -> io::Result<Connection> {
        let unknown = || io::Error::new(io::ErrorKind::NotFound, "the node is not a cluster member");
        let member = &self.inner.nodes.by_replica(to).ok_or_else(unknown)?;

        let connect = |addr| async move {
            let connection = match self.side_links(carries) {
                None => connect_peer(&self.inner.endpoint, addr).await.map_err(|error| {
                    if error.is_untrusted_certificate() {
                        self.inner.foreign_nodes.record_displaced(to);
                    }
                    io::Error::other(error)
                })?,
                Some(links) => links.connect(&self.inner.endpoint, addr).await?,
            };
            if peer_key(&connection) != Some(member.key) {
                connection.close(0_u32.into(), b"a different node than expected responds at this address");
                return Err(io::Error::other(format!("the node at {addr} is not {}", member.name)));
            }
            self.inner.foreign_nodes.clear_displaced(to);
            Ok(connection)
        };
        connect_any(member.peer.as_str(), connect).await
    }

    /// Closes all connections.
    pub async fn shutdown(&self) {
        self.inner.endpoint.close(0_u32.into(), b"the node is shutting down");
        let _idle_or_late = timeout(PEER_CONNECT_TIMEOUT, self.inner.endpoint.wait_idle()).await;
    }
}
