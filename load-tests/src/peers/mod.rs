//! The peer systems: services that a user might run instead of Twinmesh, measured on the same machine in the same run.
//!
//! Each is an installed program, started on loopback with its own directory ([`process`]).
//! `PeerServiceKind::durability` states what its acknowledgement of a write guarantees. The write load comes from one
//! client per gateway, each pipelining over one TCP connection ([`pipelined`]). A program that is not installed is
//! skipped with a note.

mod beside;
pub(crate) mod counters;
mod etcd;
pub(crate) mod mosquitto;
mod pipelined;
mod postgres;
pub(crate) mod process;
mod redis;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::document::ReportDocuments;
use crate::measure::{ClosedLoopMeasurement, closed_loop};
use crate::mqtt::node::trusted;
pub(crate) use beside::ComparedPeer;
pub(crate) use postgres::PostgresServer;
use process::PeerProcess;

/// The window sizes (requests in flight per client) that each peer is measured with. The comparison uses the best
/// result.
pub(crate) const WINDOWS: [usize; 3] = [1, 16, 128];

/// The kind of service, which determines its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerServiceKind {
    Redis,
    /// Redis with HSET, over TLS.
    RedisHashes,
    /// An etcd cluster with three members.
    EtcdCluster,
}

impl PeerServiceKind {
    /// The name of the service's executable.
    pub(crate) fn program(self) -> &'static str {
        match self {
            Self::Redis | Self::RedisHashes => "redis-server",
            Self::EtcdCluster => "etcd",
        }
    }

    /// The name of the measured operation.
    pub(crate) fn operation(self) -> &'static str {
        match self {
            Self::Redis => "Redis SET",
            Self::RedisHashes => "Redis HSET with TLS",
            Self::EtcdCluster => "put to three etcd members",
        }
    }

    /// Describes the durability of an acknowledged write in this configuration.
    pub(crate) fn durability(self) -> &'static str {
        match self {
            Self::Redis | Self::RedisHashes => "AOF with appendfsync always, no RDB snapshots, no AOF rewrites",
            Self::EtcdCluster => "its default: WALs of two members synced before the ack; gRPC to the leader",
        }
    }
}

/// A running peer service.
pub(crate) struct PeerService {
    pub(crate) kind: PeerServiceKind,
    pub(crate) version: String,
    addr: SocketAddr,
    /// The certificate of a peer that uses TLS; otherwise empty.
    certificate: String,
    processes: Vec<PeerProcess>,
    /// Determines the key and the value of each client's writes.
    load: PeerWriteLoad,
}

/// A peer's write load: the documents that Twinmesh's devices report, written to one key per hot twin.
#[derive(Clone)]
pub(crate) struct PeerWriteLoad {
    pub(crate) documents: Arc<ReportDocuments>,
    pub(crate) clients: u32,
    pub(crate) keys_per_client: u32,
}

/// The sequence of writes of one client.
#[derive(Clone)]
pub(crate) struct ClientWriteSequence {
    load: PeerWriteLoad,
    client: u32,
    number: u64,
}

impl ClientWriteSequence {
    /// Calls `put` with the key and the value of the next write.
    pub(crate) fn next<R>(&mut self, put: impl FnOnce(std::fmt::Arguments<'_>, &[u8]) -> R) -> R {
        let key = self.number % u64::from(self.load.keys_per_client);
        let document = self.document_number();
        self.number += 1;
        put(format_args!("hot-{}-{key}", self.client), self.load.documents.json(document))
    }

    /// Returns the index of the next write's document. Consecutive writes to a key use different documents.
    fn document_number(&self) -> u64 {
        let keys = u64::from(self.load.keys_per_client);
        self.number % keys + self.number / keys
    }
}

/// Starts mosquitto with TLS and without a write load, for a benchmark that has its own clients. Returns its process,
/// address and certificate, or `None` if it is not installed.
pub(crate) async fn start_mosquitto(dir: &Path) -> anyhow::Result<Option<(PeerProcess, SocketAddr, String)>> {
    let Some(program) = process::find("mosquitto") else { return Ok(None) };
    mosquitto::start_with_tls(&program, dir).await.map(Some)
}

impl PeerService {
    /// Starts the service in `dir`. Returns `None` if it is not installed.
    pub(crate) async fn start(kind: PeerServiceKind, dir: &Path, load: PeerWriteLoad) -> anyhow::Result<Option<Self>> {
        let Some(program) = process::find(kind.program()) else { return Ok(None) };
        let one = |(process, addr)| (vec![process], addr);
        let mut certificate = String::new();
        let (processes, addr) = match kind {
            PeerServiceKind::Redis => one(redis::start(&program, dir).await?),
            PeerServiceKind::RedisHashes => {
                let (process, addr, pem) = redis::start_with_tls(&program, dir).await?;
                certificate = pem;
                one((process, addr))
            }
            PeerServiceKind::EtcdCluster => etcd::start(&program, dir, 3).await?,
        };
        let version = process::version(&program);
        Ok(Some(Self { kind, version, addr, certificate, processes, load }))
    }

    /// The peer's processes, whose CPU time is charged to it.
    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(PeerProcess::pid)
    }

    /// Writes in a closed loop with `window` requests in flight per client.
    pub(crate) async fn write(
        &self,
        window: usize,
        warm_up: Duration,
        lasting: Duration,
    ) -> anyhow::Result<ClosedLoopMeasurement> {
        let writes =
            (0..self.load.clients).map(|client| ClientWriteSequence { load: self.load.clone(), client, number: 0 });
        macro_rules! load {
            ($connect:path) => {
                load!($connect, self.addr)
            };
            ($connect:path, $server:expr) => {{
                let mut clients = Vec::new();
                for writes in writes {
                    clients.push($connect($server, writes, window).await?);
                }
                Ok(closed_loop(clients, warm_up, lasting, || {}).await?.0)
            }};
        }
        match self.kind {
            PeerServiceKind::Redis => load!(redis::connect),
            PeerServiceKind::RedisHashes => load!(redis::connect_for_hashes, &trusted(self.addr, &self.certificate)?),
            PeerServiceKind::EtcdCluster => load!(etcd::connect),
        }
    }
}
