//! Nodes of a cluster for tests, each with its own storage and its own socket on 127.0.0.1.

use std::fmt::Display;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use twin_cluster::feature::Features;
use twin_cluster::membership::JoinedCluster;
use twin_cluster::membership::invitations::JoinToken;
use twin_cluster::membership::joining::{JoinError, JoinRequest, SharedFiles, join};
use twin_cluster::membership::role::NodeRole;
use twin_cluster::peers::PeersOptions;
use twin_cluster::{CellHandle, ClusterOptions, NodeHandle};
use twin_core::clock::{Clock, SystemClock};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_storage::{DirectoryDisk, Disk, FORMAT_VERSION, Storage, StorageOptions, StorageStats};
use twin_testkit::until;
use twin_transports::tls::{NodeCertificates, NodeKey, SERVER_NAME};
use twin_wires::TestNetwork;

use crate::world::{content_settings, features};
use crate::world::{document, twin};

/// Timeout of test operations, long enough for a heavily loaded machine.
pub const PATIENCE: Duration = Duration::from_secs(300);

/// Size limit of a node's log, small enough for a test to fill.
pub const LOG_BYTES: u64 = 8 * 1024 * 1024;

/// A node of a cluster.
pub struct Member {
    /// The node's data directory.
    pub directory: tempfile::TempDir,
    /// The node's replica of the first cell.
    pub cluster: CellHandle,
    /// The storage's counters.
    pub stats: Arc<StorageStats>,
    /// The address of the node's own socket.
    pub socket: SocketAddr,
    /// The address at which other nodes reach this node through the test network.
    pub wire: SocketAddr,
}

/// Reserves a loopback address that no other test can take while its node joins or restarts.
pub fn free() -> SocketAddr {
    twin_testkit::ports::free_local()
}

/// Creates a node's keys in its directory, and returns its options for links to other nodes.
pub fn peers(directory: &std::path::Path, addr: SocketAddr, wire: SocketAddr) -> PeersOptions {
    let certificates = NodeCertificates::load_or_create(directory, SERVER_NAME, &[]).unwrap();
    let key = NodeKey::load_or_create(directory, None).unwrap();
    let tls = certificates.peer_tls(&key).unwrap();
    let files: SharedFiles = Arc::new(move || {
        let files = certificates.ca_files(true).map_err(|error| error.to_string())?;
        Ok(files.into_iter().map(|(name, content)| (name.to_owned(), content)).collect())
    });
    PeersOptions {
        addr,
        data_dir: directory.to_owned(),
        advertise: Some(wire.to_string()),
        tls,
        key: key.sha256(),
        join_at: None,
        joined: None,
        files,
        seals: false,
        encrypts: false,
    }
}

impl Member {
    /// Starts a node. If `name` is empty, the node keeps its stored name.
    pub async fn start(directory: tempfile::TempDir, name: &str, peers: PeersOptions) -> Self {
        let disk = Arc::new(DirectoryDisk::new(directory.path()));
        Self::start_by(Arc::new(SystemClock::new()), disk, directory, name, peers).await
    }

    /// Starts a node with this clock and disk.
    pub async fn start_by(
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        directory: tempfile::TempDir,
        name: &str,
        peers: PeersOptions,
    ) -> Self {
        Self::start_with(features(), clock, disk, directory, name, peers).await
    }

    /// Like [`Self::start_by`], but runs the given `features`.
    pub async fn start_with(
        features: Features,
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        directory: tempfile::TempDir,
        name: &str,
        peers: PeersOptions,
    ) -> Self {
        let socket = peers.addr;
        let wire = peers.advertise.as_ref().unwrap().parse().unwrap();
        // On a restart, the stopped node's socket closes only when its Raft threads have ended, which `shutdown` does
        // not wait for.
        until("the node's port is free", || UdpSocket::bind(socket).is_ok()).await;

        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).try_init();

        let storage =
            Storage::open(StorageOptions { log_bytes_max: LOG_BYTES, ..StorageOptions::on_disk(disk) }).unwrap();
        let stats = storage.stats();

        let node_name = (!name.is_empty()).then(|| name.to_owned());
        let features = features.with_settings(content_settings(directory.path()));
        let options = ClusterOptions { node_name, peers: Some(peers), features, ..ClusterOptions::default() };
        let cluster = NodeHandle::start(storage, options, clock).await.unwrap().first_cell();
        cluster.node().reached_at(format!("http://{name}"), format!("{name}:8443"));

        Self { directory, cluster, stats, socket, wire }
    }

    /// Founds a cluster with the node `n1`.
    pub async fn found(wires: &TestNetwork) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(DirectoryDisk::new(directory.path()));
        Self::found_by(Arc::new(SystemClock::new()), disk, directory, wires).await
    }

    /// Founds a cluster whose node `n1` uses this clock and disk.
    pub async fn found_by(
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        directory: tempfile::TempDir,
        wires: &TestNetwork,
    ) -> Self {
        let socket = free();
        let options = peers(directory.path(), socket, wires.to(socket).unwrap());
        Self::start_by(clock, disk, directory, "n1", options).await
    }

    /// Shuts the node down, and starts it again on the same disk and at the same address.
    pub async fn restart(self, name: &str, joined: Option<JoinedCluster>) -> Self {
        let Self { directory, cluster, socket, wire, .. } = self;
        cluster.node().shutdown().await;
        drop(cluster);
        let options = peers(directory.path(), socket, wire);
        Self::start(directory, name, PeersOptions { joined, ..options }).await
    }

    /// Requests a join token, retrying on transient errors.
    pub async fn invite(&self) -> JoinToken {
        surely(async || self.try_invite().await).await
    }

    /// Requests a join token, without retrying. The request is refused unless this node is the leader.
    pub async fn try_invite(&self) -> Result<JoinToken, Refusal> {
        let ca = std::fs::read_to_string(self.directory.path().join("ca.pem")).unwrap();
        Ok(self.cluster.registry().invite_node(ca, None).await?.0)
    }

    /// Sends a join request for the node with this data directory and address. `state_format` is the newest state
    /// format that the node can read.
    pub async fn admit(
        &self,
        token: &JoinToken,
        name: &str,
        directory: &Path,
        wire: SocketAddr,
        state_format: u32,
    ) -> Result<(JoinedCluster, Vec<(String, String)>), JoinError> {
        let key = NodeKey::load_or_create(directory, None).unwrap();
        let request = JoinRequest {
            secret: Some(token.secret),
            name: name.into(),
            replica: rand_number(&key),
            peer: wire.to_string(),
            http: String::new(),
            quic: String::new(),
            seals: false,
            state_format,
            encrypts: Some(false),
            renewed: None,
            features: twin_cluster::announced_features(),
        };
        join(&[self.wire.to_string()], &key.as_guest(&token.ca).unwrap(), &request).await
    }

    /// Starts a new node that joins the cluster through this node.
    pub async fn join(&self, name: &str, wires: &TestNetwork) -> (Self, JoinedCluster) {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(DirectoryDisk::new(directory.path()));
        self.join_by(Arc::new(SystemClock::new()), disk, directory, name, wires).await
    }

    /// Like `join`, with this clock and disk for the new node.
    pub async fn join_by(
        &self,
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        directory: tempfile::TempDir,
        name: &str,
        wires: &TestNetwork,
    ) -> (Self, JoinedCluster) {
        let token = self.invite().await;
        self.join_with(&token, clock, disk, directory, name, wires).await
    }

    /// Starts a new node that joins through this node, with a token issued by any node.
    pub async fn join_with(
        &self,
        token: &JoinToken,
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        directory: tempfile::TempDir,
        name: &str,
        wires: &TestNetwork,
    ) -> (Self, JoinedCluster) {
        let socket = free();
        let wire = wires.to(socket).unwrap();
        let (joined, files) = self.admit(token, name, directory.path(), wire, FORMAT_VERSION).await.unwrap();
        for (name, content) in files {
            std::fs::write(directory.path().join(name), content).unwrap();
        }
        let options = PeersOptions { joined: Some(joined.clone()), ..peers(directory.path(), socket, wire) };
        (Self::start_by(clock, disk, directory, name, options).await, joined)
    }

    /// Puts a twin whose desired property `v` is `value`.
    pub async fn put(&self, id: &str, value: impl Display) -> Result<CommandAnswer, Refusal> {
        let desired = twin_core::json::parse(format!("{{\"v\":{value}}}").as_bytes(), "desired").unwrap();
        let command = TwinCommand::put(None, Value::empty_object(), desired);
        self.cluster.call(&twin(id), command, 10).await
    }
}

/// Generates (twin id, JSON value) pairs until the total size of the values exceeds `bytes`. Each id starts with
/// `name`.
pub fn more_than(bytes: u64, name: &str) -> Vec<(String, String)> {
    let mut twins = Vec::new();
    let mut written = 0;
    while written <= bytes {
        let number = twins.len();
        let texts: Vec<String> = (0..7).map(|at| format!("\"t{at}\":\"{number:04000}\"")).collect();
        let value = format!("{{{}}}", texts.join(","));
        written += value.len() as u64;
        twins.push((format!("{name}-{number}"), value));
    }
    twins
}

/// Derives a replica number from a node's key.
pub fn rand_number(key: &NodeKey) -> u64 {
    u64::from_be_bytes(key.sha256()[..8].try_into().unwrap()) >> 1
}

/// Retries `ask` on transient errors, because leader elections can occur at any time on a heavily loaded machine.
pub async fn surely<T>(mut ask: impl AsyncFnMut() -> Result<T, Refusal>) -> T {
    let begun = Instant::now();
    loop {
        match ask().await {
            Ok(done) => return done,
            Err(refusal) => assert!(refusal.retry_after().is_some() && begun.elapsed() < PATIENCE, "{refusal}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until a node whose index satisfies `may` is active, and returns that index.
pub async fn active_of(nodes: &[Member], may: impl Fn(usize) -> bool) -> usize {
    let active = || (0..nodes.len()).find(|at| may(*at) && nodes[*at].cluster.role() == NodeRole::Active);
    until("one is active", active).await
}

/// Transfers leadership to the node at index `at`. The nodes must be named `n1`, `n2` and so on, in order.
pub async fn prefer(nodes: &[Member], at: usize) {
    let begun = Instant::now();
    loop {
        let active = active_of(nodes, |_| true).await;
        if active == at {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "it never leads");
        // The request is refused while the target node has replication lag; the loop retries it.
        let _ = nodes[active].cluster.registry().prefer_node(&format!("n{}", at + 1)).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A cluster of three voters.
pub struct Three {
    /// The nodes `n1` to `n3`.
    pub nodes: Vec<Member>,
    /// The roster that each node received when it joined; `None` for the founder, `n1`.
    pub joined: Vec<Option<JoinedCluster>>,
    /// The network between the nodes.
    pub wires: TestNetwork,
}

impl Three {
    /// Starts the nodes, and waits until all are voters.
    pub async fn start() -> Self {
        let wires = TestNetwork::new().unwrap();
        let first = Member::found(&wires).await;
        let (second, told_second) = first.join("n2", &wires).await;
        let (third, told_third) = first.join("n3", &wires).await;
        let three =
            Self { nodes: vec![first, second, third], joined: vec![None, Some(told_second), Some(told_third)], wires };
        three.whole().await;
        three
    }

    /// Waits until all nodes are reachable voters without replication lag.
    pub async fn whole(&self) {
        until("three voters that lack nothing", || {
            let active = self.nodes.iter().find(|node| node.cluster.role() == NodeRole::Active);
            active.and_then(|node| node.cluster.overview().ok()).is_some_and(|view| {
                view.losses_survived == Some(1) && view.nodes.iter().all(|node| node.lag_entries == Some(0))
            })
        })
        .await;
    }

    /// Waits until a node whose index satisfies `may` is active, and returns that index.
    pub async fn active(&self, may: impl Fn(usize) -> bool) -> usize {
        active_of(&self.nodes, may).await
    }

    /// Puts a twin through the active node, retrying until the write succeeds. Only nodes whose index satisfies `may`
    /// are used. Returns the index of the node that accepted the write.
    pub async fn put(&self, may: impl Fn(usize) -> bool, id: &str, value: impl Display + Copy) -> usize {
        let begun = Instant::now();
        loop {
            let active = self.active(&may).await;
            match self.nodes[active].put(id, value).await {
                Ok(_) => return active,
                Err(refusal) => assert!(begun.elapsed() < PATIENCE, "{refusal}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Reads a twin's desired property `v` from the active node.
    pub async fn read(&self, id: &str) -> Option<Value> {
        value(Ok(surely(async || self.nodes[self.active(|_| true).await].read(id).await).await))
    }

    /// Restarts a node.
    pub async fn restart(&mut self, at: usize) {
        self.restart_as(at, &format!("n{}", at + 1)).await;
    }

    /// Restarts the node at index `at` with the given name. If `name` is empty, the node keeps its stored name.
    pub async fn restart_as(&mut self, at: usize, name: &str) {
        let node = self.nodes.remove(at).restart(name, self.joined[at].clone()).await;
        self.nodes.insert(at, node);
    }

    /// Transfers leadership to a node.
    pub async fn prefer(&self, at: usize) {
        prefer(&self.nodes, at).await;
    }

    /// Stops all nodes.
    pub async fn stop(self) {
        for node in self.nodes {
            node.cluster.node().shutdown().await;
        }
    }
}

/// Extracts the desired property `v` from the twin document in `answer`.
pub fn value(answer: Result<CommandAnswer, Refusal>) -> Option<Value> {
    document(answer).desired.as_object().unwrap().get("v").cloned()
}

impl Member {
    /// Reads a twin.
    pub async fn read(&self, id: &str) -> Result<CommandAnswer, Refusal> {
        self.cluster.call(&twin(id), TwinCommand::Read, 10).await
    }

    /// Puts a twin through this node, retrying until the write succeeds. This node must be the cluster's only voter.
    /// With several voters the leader may change, so use [`Three::put`].
    pub async fn put_surely(&self, id: &str, value: impl Display + Copy) {
        let begun = Instant::now();
        while let Err(refusal) = self.put(id, value).await {
            assert!(begun.elapsed() < PATIENCE, "{refusal}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
