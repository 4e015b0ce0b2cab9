//! A node's options.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use twin_automation_engine::{AllowedHost, RunnerCommand};
use twin_cluster::ClusterOptions;
use twin_core::clock::{Clock, SystemClock};
use twin_core::grain::GrainMemory;
use twin_storage::{Disk, StateKey, StorageOptions};
use twin_transports::swap::CertificateFiles;
use twin_transports::tls::SERVER_NAME;

use crate::bootstrap::BootstrapOptions;
use crate::limits::{OBSERVERS_MAX, UNREAD_TIMEOUT};

/// Options of [`Node::start`](crate::Node::start).
#[derive(Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent switches")]
pub struct NodeOptions {
    /// The directory for all durable data: the data files, the CA and the admin token. Created if absent. Each node
    /// needs its own.
    pub data_dir: PathBuf,
    /// The disk of the data files; `None`: the disk of `data_dir`. For programs that inject disk faults.
    pub disk: Option<Arc<dyn Disk>>,
    /// Start empty in a directory that has lost its data files. Refused if a data file exists. Meant for one start
    /// only.
    pub begin_empty: bool,
    /// Replace the directory's lost CA: adopt a different CA if the directory contains one, or else create a new CA.
    /// Refused if the directory's own CA still exists. Meant for one start only.
    pub new_ca: bool,
    /// The key that encrypts (seals) the secrets on disk, such as the CA's key, and decrypts all sealed data.
    pub state_key: Option<StateKey>,
    /// Also encrypt twin values, the log and whole backups. Takes effect only at the directory's first start. A
    /// directory that began encrypted stays so, regardless of this option.
    pub encrypt_state: bool,
    /// Size of the state file's page cache, in bytes.
    pub state_cache_bytes: usize,
    /// Memory budget for committed rows that await a checkpoint, in bytes.
    pub dirty_bytes_max: u64,
    /// Maximum number of open event streams; at most [`OBSERVERS_MAX`].
    pub observers_max: usize,
    /// How long a REST client may leave a response unread before it is disconnected. Backups have a longer timeout.
    pub unread_timeout: Duration,
    /// Maximum total size of the audit log's files; the oldest are deleted first. Values below 12 MiB are raised to 12
    /// MiB.
    pub audit_bytes_max: u64,
    /// The total storage quota for contents, in bytes; `None` means half of the disk.
    pub content_bytes_max: Option<u64>,
    /// The address of the REST API. Port 0 lets the system choose. A non-loopback address is served over TLS only.
    pub http: SocketAddr,
    /// The address that gateways connect to by QUIC. Port 0 lets the system choose.
    pub quic: SocketAddr,
    /// The address that devices connect to by MQTT; `None` disables MQTT. Port 0 lets the system choose.
    pub mqtt: Option<SocketAddr>,
    /// A second MQTT port, which also serves back offices that use Azure's SDKs. Requires `mqtt`. Port 0 lets the
    /// system choose.
    pub mqtt_https: Option<SocketAddr>,
    /// The name that gateways verify in the node's certificate, whatever address they dial.
    pub server_name: String,
    /// Additional names and addresses for the node's certificate, by which REST clients reach the node.
    pub tls_names: Vec<String>,
    /// The certificate for a non-loopback REST address, instead of one from the node's own CA. A reload reads the files
    /// again.
    pub rest_certificate: Option<CertificateFiles>,
    /// Options for links to other nodes; `None`: the node runs by itself.
    pub peer: Option<PeerOptions>,
    /// Lets a node with an empty data directory discover its cluster automatically. With `None`, the node joins only
    /// through [`PeerOptions::join`].
    pub bootstrap: Option<BootstrapOptions>,
    /// The host that this node advertises for REST clients and gateways; `None`: the host of the listen address.
    pub advertise: Option<String>,
    /// The hosts that sinks may connect to.
    pub sink_hosts: Vec<AllowedHost>,
    /// For simulations: the factor by which the delays in delivering notifications are shortened.
    pub delivery_speedup: Option<u32>,
    /// For simulations that test the twins' marks alone: no write is refused as a loss. Has no flag.
    pub skips_loss_checks: bool,
    /// The rate at which the node sends contents to all gateways together, in bytes per second; 0 pauses sending.
    pub content_rate: u64,
    /// The program that runs behaviours and parses workbooks. The default is the current executable, which must then
    /// have the subcommands `behaviour-runner` and `workbook-reader`.
    pub runner: RunnerCommand,
    /// The node's name, limits and budgets. The node fills in the addresses.
    pub cluster: ClusterOptions,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
}

/// Options for links to other nodes.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    /// The address to listen on for other nodes.
    pub addr: SocketAddr,
    /// The `host:port` at which other nodes reach this one; `None` means the listen address.
    pub advertise: Option<String>,
    /// The cluster to join at the first start; `None`: the node founds a cluster.
    pub join: Option<JoinOptions>,
}

impl PeerOptions {
    /// The address at which other nodes reach this one.
    pub(crate) fn advertised(&self) -> String {
        self.advertise.clone().unwrap_or_else(|| self.addr.to_string())
    }
}

/// The cluster that a node joins, and its invitation.
#[derive(Clone)]
pub struct JoinOptions {
    /// The peer address of one of the cluster's nodes, `host:port`.
    pub at: String,
    /// The join token that `twinctl node invite` wrote.
    pub token: String,
}

impl std::fmt::Debug for JoinOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinOptions").field("at", &self.at).finish_non_exhaustive()
    }
}

impl NodeOptions {
    /// Returns the storage options for this node's data files.
    pub(crate) fn storage(&self) -> StorageOptions {
        match &self.disk {
            Some(disk) => StorageOptions::on_disk(Arc::clone(disk)),
            None => StorageOptions::in_directory(&self.data_dir),
        }
    }

    /// Divides a memory budget of `bytes`. After a reserve for fixed overhead is subtracted, seven eighths are shared
    /// by grains, packed twins and dirty rows. The last eighth covers the page cache, and the allocator's fragmentation
    /// when memory shifts between those three uses.
    pub fn set_memory(&mut self, bytes: u64) {
        /// The memory that a saturated node needs regardless of its budget: the log's buffers, requests in flight, and
        /// freed pages.
        const OVERHEAD_BYTES: u64 = 112 << 20;
        const RESERVE_BYTES_MIN: u64 = 32 << 20;
        /// Preferred size of the page cache: roughly that of the B-tree branch pages of a million twins. A larger cache
        /// scatters a checkpoint's writes, and the memory is better spent on packed twins.
        const CACHE_BYTES: u64 = 20 << 20;
        // Half of the last eighth (`bytes / 16`) can absorb part of the overhead, so the reserve is smaller by that
        // amount.
        let reserve = OVERHEAD_BYTES.saturating_sub(bytes / 16).max(RESERVE_BYTES_MIN);
        let bytes = bytes - reserve.min(bytes / 8 * 3);
        self.cluster.grain_memory = GrainMemory::new(bytes / 2);
        self.dirty_bytes_max = bytes / 2;
        self.state_cache_bytes = usize::try_from(CACHE_BYTES.clamp(bytes / 64, bytes / 16)).unwrap_or(usize::MAX);
    }

    /// Maximum number of connected gateways. Grows with the memory budget once that exceeds about 6 GiB.
    pub(crate) fn connections_max(&self) -> usize {
        /// The memory that the twins of a small gateway need as active grains. The gateway's connection needs a further
        /// 25 % of this amount.
        const GRAIN_BYTES_PER_CONNECTION: u64 = 256 << 10;
        twin_transports::limits::CONNECTIONS_MAX
            .max((self.cluster.grain_memory.bytes_max() / GRAIN_BYTES_PER_CONNECTION) as usize)
    }

    /// Returns options for a node on loopback, with ports that the system chooses.
    pub fn local(data_dir: impl Into<PathBuf>) -> Self {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        Self {
            data_dir: data_dir.into(),
            disk: None,
            begin_empty: false,
            new_ca: false,
            state_key: None,
            encrypt_state: false,
            state_cache_bytes: twin_storage::limits::CACHE_BYTES,
            dirty_bytes_max: twin_storage::limits::DIRTY_BYTES_MAX,
            observers_max: OBSERVERS_MAX,
            unread_timeout: UNREAD_TIMEOUT,
            audit_bytes_max: crate::limits::AUDIT_BYTES_DEFAULT,
            content_bytes_max: None,
            http: any,
            quic: any,
            mqtt: None,
            mqtt_https: None,
            server_name: SERVER_NAME.to_owned(),
            tls_names: Vec::new(),
            rest_certificate: None,
            peer: None,
            bootstrap: None,
            advertise: None,
            sink_hosts: Vec::new(),
            delivery_speedup: None,
            skips_loss_checks: false,
            content_rate: twin_content_delivery::limits::NODE_RATE_DEFAULT,
            runner: RunnerCommand::this_program(),
            cluster: ClusterOptions::default(),
            clock: Arc::new(SystemClock::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_budget_keeps_a_larger_reserve() {
        let mut options = NodeOptions::local("data");
        let shared_mib = [64, 256, 1280].map(|mib| {
            options.set_memory(mib << 20);
            options.cluster.grain_memory.shared_bytes_max() >> 20
        });
        assert_eq!(shared_mib, [35, 140, 1092]);
    }

    #[test]
    fn the_limit_of_connections_follows_a_large_memory_budget() {
        let mut options = NodeOptions::local("data");
        let limits = [1, 16].map(|gib| {
            options.set_memory(gib << 30);
            options.connections_max()
        });
        assert_eq!(limits, [12_000, 32_704]);
    }
}
