//! The last step of a node's startup: the listeners for gateways, REST and MQTT.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use twin_cluster::CellHandle;
use twin_cluster::membership::role::NodeRole;
use twin_mqtt::{MqttServer, MqttStats};
use twin_rest::audit::{AuditLog, SecurityMonitor};
use twin_rest::{ClusterRouting, NodeRouting, RestOptions, RestServer, RestTls, SingleNodeRouting};
use twin_storage::{BackupSource, StorageBudgets, StorageFailure, StorageStats};
use twin_transports::server::{GatewayServer, ServerHandle, ServerOptions, TransportStats};
use twin_transports::tls::NodeCertificates;

use super::files::DataDirFacts;
use crate::addresses::{advertised, names};
use crate::error::NodeError;
use crate::features::features;
use crate::log_queue::LOG;
use crate::mqtt::{self, MqttPorts};
use crate::options::NodeOptions;

/// The components of a node that start before its listeners.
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
    /// When startup began, by the monotonic clock.
    pub(super) started: Duration,
}

/// The bound socket of the REST API, with TLS unless it is on loopback.
pub(super) struct RestSocket {
    pub(super) listener: TcpListener,
    pub(super) tls: Option<RestTls>,
    pub(super) addr: SocketAddr,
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

    /// The base URL of the REST API, with the port actually bound.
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
    /// Binds and starts all listeners. `nodes` overrides how the REST API reaches other nodes; `None` uses the
    /// cluster's links.
    pub(super) async fn start(
        options: &NodeOptions,
        parts: &NodeParts,
        socket: RestSocket,
        nodes: Option<Arc<dyn NodeRouting>>,
    ) -> Result<Self, NodeError> {
        let NodeParts { cluster, certificates, watch, closing, .. } = parts;
        twin_otlp::set_process_attributes([(twin_core::trace::NODE, cluster.node().this_node().name)]);
        let http_url = socket.url();
        let RestSocket { listener, tls, addr } = socket;
        // If the REST API uses TLS and has the same port number as the gateway endpoint, they must share one TCP
        // listener.
        let is_shared = tls.is_some() && addr.port() == options.quic.port();
        let mut quic_options = ServerOptions::new(options.quic, certificates.quic_server_config()?);
        quic_options.tcp = !is_shared;
        quic_options.connections_max = options.connections_max();
        quic_options.reset_key = Some(certificates.reset_key());
        quic_options.serves_gateways = cluster.role().is_active();
        let server = GatewayServer::bind(quic_options, Arc::new(cluster.gateway_backend()))?;
        let quic = server.handle();

        let mqtt_stats = Arc::<MqttStats>::default();
        let rest_options = rest_options(options, parts, nodes, Arc::clone(quic.stats()), Arc::clone(&mqtt_stats));
        let tls = tls.map(|tls| RestTls { gateways: is_shared.then(|| quic.clone()), ..tls });
        let rest = RestServer::start(rest_options, listener, tls).await;
        let rest = rest.map_err(|cause| NodeError::Http { addr: options.http, cause })?;

        let mqtt = options.mqtt.map(|addr| {
            let hub_name = options.tls_names.iter().find(|name| !name.starts_with('*')).cloned();
            let ports =
                MqttPorts { addr, hub_name, https: options.mqtt_https.map(|addr| (addr, rest.azure().clone())) };
            mqtt::start(ports, cluster, certificates, watch.clone(), Arc::clone(&options.clock), mqtt_stats)
        });
        let mqtt = mqtt.transpose()?;

        let forwarded = rest.forwarded().clone();
        cluster.node().on_forwarded(Arc::new(move |(stream, client)| {
            let forwarded = forwarded.clone();
            // If the REST server has stopped, the stream is closed, which the forwarding node notices.
            tokio::spawn(async move { forwarded.serve(stream, client).await });
        }));
        tokio::spawn(server.run());
        cluster.node().reached_at(advertised(options, &http_url), advertised(options, &quic.local_addr().to_string()));
        tokio::spawn(serve_by_role(cluster.clone(), quic.clone(), closing.clone()));
        Ok(Self { quic, mqtt, rest })
    }
}

/// Collects the parts of the node that the REST API needs.
fn rest_options(
    options: &NodeOptions,
    parts: &NodeParts,
    nodes: Option<Arc<dyn NodeRouting>>,
    transport_stats: Arc<TransportStats>,
    mqtt_stats: Arc<MqttStats>,
) -> RestOptions {
    let nodes = nodes.unwrap_or_else(|| match &options.peer {
        Some(_) => Arc::new(ClusterRouting::new(parts.cluster.clone())),
        None => Arc::new(SingleNodeRouting),
    });

    RestOptions {
        cluster: parts.cluster.clone(),
        features: features(),
        nodes,
        node_id: parts.files.id.clone(),
        names: names(options),
        certificates: Arc::clone(&parts.certificates),
        budgets: Arc::clone(&parts.budgets),
        failure: parts.failure.clone(),
        backups: parts.backups.clone(),
        backup_key: options.state_key.clone().filter(|_| parts.files.is_sealed),
        audit: parts.audit.clone(),
        watch: parts.watch.clone(),
        workbook_reader: options.runner.program().into(),
        observers_max: options.observers_max,
        unread_timeout: options.unread_timeout,
        admitted_bytes_max: options.cluster.admitted_bytes_max as u64,
        storage_stats: Arc::clone(&parts.stats),
        transport_stats,
        mqtt_stats,
        log_lines_dropped: || LOG.dropped(),
        random: Arc::clone(&options.cluster.random),
        clock: Arc::clone(&options.clock),
        started: parts.started,
        closing: parts.closing.clone(),
    }
}

/// Accepts or refuses gateways as the node's roles change. With one cell, only the active node accepts gateways. With
/// several cells, every node accepts them, and redirects an authenticated gateway if another node leads its cell.
async fn serve_by_role(cluster: CellHandle, quic: ServerHandle, stop: CancellationToken) {
    let mut roles = cluster.roles();
    let mut leads_further_cell = cluster.node().leads_further_cell();
    let mut redirects = cluster.node().redirects_gateways();
    drop(cluster);

    let mut led_before = false;
    loop {
        let role = roles.borrow_and_update().clone();
        let redirects_now = *redirects.borrow_and_update();
        let leads = *leads_further_cell.borrow_and_update() || role.is_active();

        if leads {
            quic.serve_gateways(true);
        } else if role == NodeRole::TakingOver {
            quic.take_over_gateways();
        } else {
            // A node that no longer leads any cell closes its sessions, even if it goes on accepting gateways to
            // redirect them.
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
