//! The state that the handlers share, and the node components that it is built from.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ring::rand::SecureRandom;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use twin_cluster::CellHandle;
use twin_cluster::feature::Features;
use twin_core::clock::Clock;
use twin_core::numbers::CellId;
use twin_mqtt::MqttStats;
use twin_storage::{BackupSource, StateKey, StorageBudgets, StorageFailure, StorageStats};
use twin_transports::server::TransportStats;
use twin_transports::tls::NodeCertificates;

use crate::audit::{AuditLog, SecurityMonitor};
use crate::connections::forwarded::ForwardedStreams;
use crate::handlers::bulk::batch::BatchPacer;
use crate::handlers::cluster::backup::BackupContext;
use crate::handlers::console::codes::ConsoleCodes;
use crate::limits::{BATCHES_MAX, CONTENT_DOWNLOADS_MAX, EXPORTS_MAX, LIST_FILES_MAX, LONG_LISTS_MAX, OBSERVERS_MAX};
use crate::metrics::{MetricSources, Metrics};
use crate::response_memory::AnswerMemory;
use crate::routing::access::{ClusterAccess, SiteSummaries};
use crate::routing::forward::{ActiveNode, NodeRouting};
use crate::routing::site_streams::SiteStreams;

/// The node components and settings that the REST API uses.
pub struct RestOptions {
    /// This node's replica of the first cell.
    pub cluster: CellHandle,
    /// The node's features.
    pub features: Features,
    /// Finds the active node, and opens streams to other nodes.
    pub nodes: Arc<dyn NodeRouting>,
    /// The node's id, which its backups record.
    pub node_id: String,
    /// The names by which clients reach this node.
    pub names: Vec<String>,
    /// The certificates that this node presents.
    pub certificates: Arc<NodeCertificates>,
    /// The storage's memory and disk usage, with their budgets.
    pub budgets: Arc<StorageBudgets>,
    /// The storage's permanent failure, if any.
    pub failure: watch::Receiver<Option<StorageFailure>>,
    /// The source of the rows for backups.
    pub backups: BackupSource,
    /// The key that encrypts backups, if the state is encrypted.
    pub backup_key: Option<StateKey>,
    /// The audit log.
    pub audit: AuditLog,
    /// The monitor that records security events.
    pub watch: SecurityMonitor,
    /// Path of the program that parses xlsx workbooks.
    pub workbook_reader: Arc<Path>,
    /// Maximum concurrent event streams, capped at [`OBSERVERS_MAX`].
    pub observers_max: usize,
    /// How long the server waits for a client that has stopped reading its response.
    pub unread_timeout: Duration,
    /// The cells' memory budget for admitted commands, in bytes. Used only for the metrics.
    pub admitted_bytes_max: u64,
    /// The storage's counters.
    pub storage_stats: Arc<StorageStats>,
    /// The counters of gateways' sessions.
    pub transport_stats: Arc<TransportStats>,
    /// The counters of MQTT devices.
    pub mqtt_stats: Arc<MqttStats>,
    /// Reads the number of log lines that were dropped.
    pub log_lines_dropped: fn() -> u64,
    /// The node's source of random numbers.
    pub random: Arc<dyn SecureRandom + Send + Sync>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// When the node began to start, by the monotonic clock.
    pub started: Duration,
    /// Cancelled when the node begins to stop.
    pub closing: CancellationToken,
}

/// The state that the handlers work on.
#[derive(Clone)]
pub(crate) struct RestState {
    /// Access to the cell that serves the request, limited to the caller's sites.
    pub(crate) cluster: ClusterAccess,
    /// The cell that the request is for; `None` if the request is for all cells, or was not routed by cell because the
    /// cluster has only one.
    pub(crate) cell: Option<CellId>,
    /// Whether the cluster has several cells and the request is for all of them.
    pub(crate) is_for_all_cells: bool,
    /// Finds the active node of the request's cell, and opens streams to other nodes.
    pub(crate) nodes: Arc<dyn NodeRouting>,
    pub(crate) shared: Arc<SharedState>,
}

impl std::ops::Deref for RestState {
    type Target = SharedState;

    fn deref(&self) -> &SharedState {
        &self.shared
    }
}

/// The part of the state that is the same for all requests. It is shared, not copied, when a request's state is bound
/// to a cell or limited to sites.
pub(crate) struct SharedState {
    /// The entry point to this node's own REST server, through which the node requests its own cells' parts of a merged
    /// response.
    pub(crate) own: Arc<OnceLock<ForwardedStreams>>,
    /// The names by which clients reach this node.
    pub(crate) names: Vec<String>,
    /// The storage's memory and disk usage, with their budgets.
    pub(crate) budgets: Arc<StorageBudgets>,
    /// The storage's permanent failure, if any.
    pub(crate) failure: watch::Receiver<Option<StorageFailure>>,
    /// The audit log of changes.
    pub(crate) audit: AuditLog,
    /// The monitor that records security events, such as refused tokens.
    pub(crate) watch: SecurityMonitor,
    /// The certificates that this node presents. New gateways' credentials include their CA.
    pub(crate) certificates: Arc<NodeCertificates>,
    /// Bounds the open event streams.
    pub(crate) observers: Arc<Semaphore>,
    /// Bounds the event streams that this node merges from all cells. Separate from `observers`, because the stream of
    /// each cell needs a permit from `observers`.
    pub(crate) observers_of_all_cells: Arc<Semaphore>,
    /// The number of permits of `observers`, and of `observers_of_all_cells`.
    pub(crate) observers_max: usize,
    /// How long the server waits for a client that has stopped reading its response.
    pub(crate) unread_timeout: Duration,
    /// Bounds the event streams and exports of each site's tokens.
    pub(crate) site_streams: SiteStreams,
    /// Bounds the batches in progress.
    pub(crate) batches: Arc<Semaphore>,
    /// Bounds the batches that this node splits among cells. Separate from `batches`, because each cell's part needs a
    /// permit from `batches`.
    pub(crate) split_batches: Arc<Semaphore>,
    /// Bounds the concurrent NDJSON updates of sites' device lists, which are held in memory.
    pub(crate) long_lists: Arc<Semaphore>,
    /// Bounds the exports in progress.
    pub(crate) exports: Arc<Semaphore>,
    /// Bounds the number of uploaded list files, such as price lists for bulk changes, that are held in memory.
    pub(crate) list_files: Arc<Semaphore>,
    /// Path of the program that parses xlsx workbooks.
    pub(crate) workbook_reader: Arc<Path>,
    /// Bounds the concurrent authenticated downloads of content files.
    pub(crate) content_downloads: Arc<Semaphore>,
    /// Bounds the concurrent downloads of public content files.
    pub(crate) public_downloads: Arc<Semaphore>,
    /// Bounds the memory of responses to queries and lists.
    pub(crate) answers: Arc<AnswerMemory>,
    /// Bounds the items in flight of all batches together.
    pub(crate) pace: Arc<BatchPacer>,
    pub(crate) backups: Arc<BackupContext>,
    /// The one-time codes for signing in to the console.
    pub(crate) codes: Arc<ConsoleCodes>,
    /// The cached summary of each cell's sites, shared by all callers.
    pub(crate) summaries: SiteSummaries,
    /// The node's main runtime, for work that must not run on the REST threads.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Cancelled when the node stops, which ends event streams and batches.
    pub(crate) closing: CancellationToken,
}

impl RestState {
    /// Creates the state. Work that must not run on the REST server's threads is later spawned on the current runtime.
    pub(crate) fn new(options: RestOptions) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        let observers_max = options.observers_max.min(OBSERVERS_MAX);
        let observers = permits(observers_max);
        let batches = permits(BATCHES_MAX);
        let last_backup_ms = Arc::default();

        let sources = MetricSources {
            cluster: options.cluster.clone(),
            storage: options.storage_stats,
            budgets: Arc::clone(&options.budgets),
            admitted_bytes_max: options.admitted_bytes_max,
            transport: options.transport_stats,
            mqtt: options.mqtt_stats,
            observers: Arc::clone(&observers),
            observers_max,
            batches: Arc::clone(&batches),
            log_lines_dropped: options.log_lines_dropped,
            certificates: Arc::clone(&options.certificates),
            last_backup_ms: Arc::clone(&last_backup_ms),
            clock: Arc::clone(&options.clock),
            started: options.started,
        };
        let metrics = Metrics::new(sources, options.audit.clone(), &options.watch);

        let shared = SharedState {
            own: Arc::default(),
            names: options.names,
            budgets: options.budgets,
            failure: options.failure,
            audit: options.audit,
            watch: options.watch,
            certificates: options.certificates,
            observers,
            observers_of_all_cells: permits(observers_max),
            observers_max,
            unread_timeout: options.unread_timeout,
            site_streams: SiteStreams::default(),
            batches,
            split_batches: permits(BATCHES_MAX),
            long_lists: permits(LONG_LISTS_MAX),
            exports: permits(EXPORTS_MAX),
            list_files: permits(LIST_FILES_MAX),
            workbook_reader: options.workbook_reader,
            content_downloads: permits(CONTENT_DOWNLOADS_MAX),
            public_downloads: permits(CONTENT_DOWNLOADS_MAX),
            answers: Arc::default(),
            pace: BatchPacer::new(metrics.batches.window.clone()),
            backups: Arc::new(BackupContext {
                source: options.backups,
                node: options.node_id,
                key: options.backup_key,
                features: options.features,
                random: Arc::clone(&options.random),
                parts: <_>::default(),
                last_backup_ms,
            }),
            codes: Arc::new(ConsoleCodes::new(options.random)),
            summaries: SiteSummaries::default(),
            runtime: tokio::runtime::Handle::current(),
            metrics: Arc::new(metrics),
            clock: options.clock,
            closing: options.closing,
        };

        Self {
            cluster: ClusterAccess::new(options.cluster),
            cell: None,
            is_for_all_cells: false,
            nodes: options.nodes,
            shared: Arc::new(shared),
        }
    }

    /// Whether this node is the active one. Only the active node knows which devices are connected.
    pub(crate) fn is_active(&self) -> bool {
        self.nodes.active() == ActiveNode::Here
    }
}
