//! The last step of a node's start: the listeners of gateways, the REST and MQTT.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use actix_web::web::Data;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use twin_cluster::CellHandle;
use twin_cluster::membership::role::NodeRole;
use twin_mqtt::{MqttServer, MqttStats};
use twin_storage::{BackupSource, StorageBudgets, StorageFailure, StorageStats};
use twin_transports::server::{GatewayServer, ServerHandle, ServerOptions, TransportStats};
use twin_transports::tls::NodeCertificates;

use super::files::DataDirFacts;
use crate::addresses::{advertised, names};
use crate::audit::{AuditLog, SecurityMonitor};
use crate::error::NodeError;
use crate::limits::{BATCHES_MAX, EXPORTS_MAX, LONG_LISTS_MAX, OBSERVERS_MAX};
use crate::metrics::{MetricSources, Metrics};
use crate::mqtt::{self, MqttPorts};
use crate::options::NodeOptions;
use crate::rest::ClusterAccess;
use crate::rest::{
    BackupContext, BatchPacer, ClusterRouting, ConsoleCodes, NodeRouting, RestServer, RestState, RestTls, ServiceKind,
    SingleNodeRouting, SiteStreams, SiteSummaries,
};
use crate::telemetry;

/// The parts of a node that run before its listeners do.
pub(super) struct NodeParts {
    pub(super) files: DataDirFacts,
    pub(super) cluster: CellHandle,
    pub(super) stats: Arc<StorageStats>,
    pub(super) budgets: Arc<StorageBudgets>,
    pub(super) failure: watch::Receiver<Option<StorageFailure>>,
    pub(super) backups: BackupSource,
    pub(super) audit: AuditLog,
    pub(super) watch: SecurityMonitor,
    pub(super) certificates: Arc<NodeCertificates>,
    /// Cancelled when the node begins to stop.
    pub(super) closing: CancellationToken,
    /// When the start began, by the monotonic clock.
    pub(super) started: Duration,
}

/// The bound socket of the REST, with TLS unless it is on loopback.
pub(super) struct RestSocket {
    pub(super) listener: TcpListener,
    pub(super) tls: Option<RestTls>,
    addr: SocketAddr,
}

impl RestSocket {
    pub(super) fn new(
        listener: TcpListener,
        options: &NodeOptions,
        certificates: &Arc<NodeCertificates>,
    ) -> Result<Self, NodeError> {
        let addr = listener.local_addr().map_err(|cause| NodeError::Http { addr: options.http, cause })?;
        let tls = if addr.ip().is_loopback() {
            None
        } else {
            Some(RestTls { config: Arc::new(certificates.https_server_config()?), gateways: None })
        };
        Ok(Self { listener, tls, addr })
    }

    /// Base address of the REST, with the port that was chosen.
    pub(super) fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.addr)
    }
}

/// The running listeners of a node.
pub(super) struct Listeners {
    pub(super) quic: ServerHandle,
    pub(super) mqtt: Option<MqttServer>,
    pub(super) rest: RestServer,
}

impl Listeners {
    /// Binds and starts all listeners. `nodes`: how the REST reaches other nodes; `None`: as the cluster does.
    pub(super) async fn start(
        options: &NodeOptions,
        parts: &NodeParts,
        socket: RestSocket,
        nodes: Option<Arc<dyn NodeRouting>>,
    ) -> Result<Self, NodeError> {
        let NodeParts { cluster, certificates, watch, closing, .. } = parts;
        let (http_url, RestSocket { listener, tls, addr }) = (socket.url(), socket);
        // Then one listener has to do for both.
        let is_shared = tls.is_some() && addr.port() == options.quic.port();
        let mut quic_options = ServerOptions::new(options.quic, certificates.quic_server_config()?);
        quic_options.tcp = !is_shared;
        quic_options.reset_key = Some(certificates.reset_key());
        quic_options.serves_gateways = cluster.role().is_active();
        quic_options.on_traceparent = Some(telemetry::continue_trace);
        let server = GatewayServer::bind(quic_options, Arc::new(cluster.gateway_backend()))?;
        let quic = server.handle();

        let mqtt_stats = Arc::<MqttStats>::default();
        let state = rest_state(options, parts, nodes, (Arc::clone(quic.stats()), Arc::clone(&mqtt_stats)));
        let own = Arc::clone(&state.own);
        let tls = tls.map(|tls| RestTls { gateways: is_shared.then(|| quic.clone()), ..tls });
        let rest = RestServer::start(ServiceKind::Node(Data::new(state)), listener, tls).await;
        let rest = rest.map_err(|cause| NodeError::Http { addr: options.http, cause })?;

        let mqtt = options.mqtt.map(|addr| {
            let ports = MqttPorts { addr, https: options.mqtt_https.map(|addr| (addr, rest.azure().clone())) };
            mqtt::start(ports, cluster, certificates, watch.clone(), Arc::clone(&options.clock), mqtt_stats)
        });
        let mqtt = mqtt.transpose()?;

        let forwarded = rest.forwarded().clone();
        let _only_here = own.set(forwarded.clone());
        cluster.node().on_forwarded(Arc::new(move |(stream, client)| {
            let forwarded = forwarded.clone();
            // Where the REST has stopped, the stream ends, and the standby hears of it.
            tokio::spawn(async move { forwarded.serve(stream, client).await });
        }));
        tokio::spawn(server.run());
        cluster.node().reached_at(advertised(options, &http_url), advertised(options, &quic.local_addr().to_string()));
        tokio::spawn(serve_by_role(cluster.clone(), quic.clone(), closing.clone()));
        Ok(Self { quic, mqtt, rest })
    }
}

/// The state that the REST's handlers share, with the node's metrics.
fn rest_state(
    options: &NodeOptions,
    parts: &NodeParts,
    nodes: Option<Arc<dyn NodeRouting>>,
    (transport, mqtt): (Arc<TransportStats>, Arc<MqttStats>),
) -> RestState {
    let NodeParts { files, cluster, stats, budgets, failure, backups, audit, watch, certificates, closing, started } =
        parts;
    let observers_max = options.observers_max.min(OBSERVERS_MAX);
    let observers = Arc::new(Semaphore::new(observers_max));
    let batches = Arc::new(Semaphore::new(BATCHES_MAX));
    let sources = MetricSources {
        cluster: cluster.clone(),
        storage: Arc::clone(stats),
        budgets: Arc::clone(budgets),
        admitted_bytes_max: options.cluster.admitted_bytes_max as u64,
        transport,
        mqtt,
        observers: Arc::clone(&observers),
        observers_max,
        batches: Arc::clone(&batches),
        clock: Arc::clone(&options.clock),
        started: *started,
    };
    let nodes = nodes.unwrap_or_else(|| match &options.peer {
        Some(_) => Arc::new(ClusterRouting(cluster.clone())),
        None => Arc::new(SingleNodeRouting),
    });
    let metrics = Metrics::new(sources, audit.clone(), watch);
    RestState {
        pace: BatchPacer::new(metrics.batches.window.clone()),
        cluster: ClusterAccess::new(cluster.clone()),
        names: names(options),
        nodes,
        budgets: Arc::clone(budgets),
        failure: failure.clone(),
        audit: audit.clone(),
        watch: watch.clone(),
        certificates: Arc::clone(certificates),
        observers,
        observers_of_all_cells: Arc::new(Semaphore::new(observers_max)),
        observers_max,
        unread_timeout: options.unread_timeout,
        site_streams: SiteStreams::default(),
        batches,
        split_batches: Arc::new(Semaphore::new(BATCHES_MAX)),
        answers: Arc::default(),
        long_lists: Arc::new(Semaphore::new(LONG_LISTS_MAX)),
        exports: Arc::new(Semaphore::new(EXPORTS_MAX)),
        list_files: Arc::new(Semaphore::new(crate::limits::LIST_FILES_MAX)),
        workbook_reader: options.runner.program().into(),
        content_downloads: Arc::new(Semaphore::new(crate::limits::CONTENT_DOWNLOADS_MAX)),
        public_downloads: Arc::new(Semaphore::new(crate::limits::CONTENT_DOWNLOADS_MAX)),
        backups: Arc::new(BackupContext {
            source: backups.clone(),
            node: files.id.clone(),
            key: options.state_key.clone().filter(|_| files.is_sealed),
            random: Arc::clone(&options.cluster.random),
            parts: <_>::default(),
        }),
        codes: Arc::new(ConsoleCodes::new(Arc::clone(&options.cluster.random))),
        summaries: SiteSummaries::default(),
        runtime: tokio::runtime::Handle::current(),
        metrics: Arc::new(metrics),
        clock: Arc::clone(&options.clock),
        closing: closing.clone(),
        cell: None,
        is_for_all_cells: false,
        own: Arc::default(),
    }
}

/// Lets gateways in by the node's roles. With one cell only the active node takes them. With several every node does, and redirects those whose
/// cell another node leads, once they have proven who they are.
async fn serve_by_role(cluster: CellHandle, quic: ServerHandle, stop: CancellationToken) {
    let (mut roles, mut leads_further_cell) = (cluster.roles(), cluster.node().leads_further_cell());
    let mut redirects = cluster.node().redirects_gateways();
    drop(cluster);
    let mut led_before = false;
    loop {
        let (role, redirects_now) = (roles.borrow_and_update().clone(), *redirects.borrow_and_update());
        let leads = *leads_further_cell.borrow_and_update() || role.is_active();
        if leads {
            quic.serve_gateways(true);
        } else if role == NodeRole::TakingOver {
            quic.take_over_gateways();
        } else {
            // The sessions of a node that leads no cell any more end in any case.
            if led_before {
                quic.serve_gateways(false);
            }
            quic.serve_gateways(redirects_now);
        }
        led_before = leads;
        tokio::select! {
            () = stop.cancelled() => return,
            changed = roles.changed() => if changed.is_err() { return },
            changed = leads_further_cell.changed() => if changed.is_err() { return },
            changed = redirects.changed() => if changed.is_err() { return },
        }
    }
}
