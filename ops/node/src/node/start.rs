//! The order in which a node's parts start.

use std::net::TcpListener;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use twin_automation_engine::{AutomationSettings, RunnerPool};
use twin_cluster::{CellHandle, MQTT_ABILITY, NodeHandle};
use twin_content::ContentSettings;
use twin_core::ids::GatewayName;
use twin_mqtt::{GATEWAY_NAME, PRODUCT_KEY};
use twin_rest::audit::{AuditLog, SecurityMonitor};
use twin_rest::{NodeRouting, answering};
use twin_storage::{StorageOpenStats, StorageStats};

use super::Node;
use super::files::{ca_seal, make_data_dir, open_certificates, open_storage};
use super::listeners::{Listeners, NodeParts, RestSocket};
use crate::bootstrap::wait_for_cluster;
use crate::error::NodeError;
use crate::features::features;
use crate::limits::AUDIT_WINDOW;
use crate::member;
use crate::options::NodeOptions;
use crate::security_events::audit_callback;
use crate::token::TokenFile;

/// The `detail` of the 503 responses sent during a slow startup.
const STARTING: &str = "the node is starting";

impl Node {
    /// Starts a node on the current tokio runtime. The node is listening when this returns; [`Node::ready`] waits until
    /// it is ready.
    pub async fn start(options: NodeOptions) -> Result<Self, NodeError> {
        Self::start_among(options, None).await
    }

    /// Starts a node whose REST API reaches other nodes through `nodes`; `None` uses the cluster's links.
    pub async fn start_among(options: NodeOptions, nodes: Option<Arc<dyn NodeRouting>>) -> Result<Self, NodeError> {
        let disk = options.storage();
        let started = Self::start_boxed(options, nodes).await;
        started.map_err(|error| {
            let needed_bytes = disk.first_start_bytes_left().unwrap_or(disk.disk_reserve_bytes);
            error.or_no_room(&*disk.disk, needed_bytes)
        })
    }

    /// Returns a boxed future, so that the startup code is compiled once, in this crate, instead of in every program
    /// and test that awaits it.
    #[inline(never)]
    fn start_boxed(
        options: NodeOptions,
        nodes: Option<Arc<dyn NodeRouting>>,
    ) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(Self::start_all(options, nodes))
    }

    async fn start_all(options: NodeOptions, nodes: Option<Arc<dyn NodeRouting>>) -> Result<Self, NodeError> {
        let clock = &options.clock;
        let data_dir = &options.data_dir;
        let started = clock.monotonic();

        // 1. Bind the REST port before any file is written, so that a second node on the same address fails here.
        make_data_dir(data_dir)?;
        let listener =
            TcpListener::bind(options.http).map_err(|cause| NodeError::Http { addr: options.http, cause })?;

        // 2. Open the data files. Their lock is taken first, so that two nodes on one directory cannot both create the
        //    token and the CA.
        let (storage, files) = open_storage(&options).await?;
        let token = TokenFile::load(data_dir)?;
        let audit = AuditLog::open(data_dir, options.audit_bytes_max, Arc::clone(clock))
            .map_err(|cause| NodeError::Audit { path: data_dir.clone(), cause })?;
        let watch = SecurityMonitor::new(audit.clone());

        // 3. Establish membership before opening the certificates, because a joining node gets the CA from its cluster.
        let seal = options.state_key.clone().map(ca_seal);
        member::check_addresses(&options)?;
        let invitation = match &options.bootstrap {
            Some(bootstrap) if !files.is_used && !data_dir.join(member::MEMBER_FILE).exists() => {
                wait_for_cluster(&options, bootstrap, &listener, storage.budgets()).await?
            }
            _ => None,
        };
        let stored = (files.is_used, &storage);
        let joined = member::joined(&options, invitation.as_ref(), seal.as_ref(), files.is_sealed, stored).await?;
        let certificates = open_certificates(&options, &files, seal.clone())?;
        let socket = RestSocket::new(listener, &options, &certificates)?;
        let http_url = socket.url();
        let http_addr = socket.addr;

        // 4. Start the Raft groups. A full disk may prevent this node from becoming a group's leader; while startup is
        //    blocked, requests get a 503 with the reason.
        let mut cluster_options = options.cluster.clone();
        cluster_options.on_security_event = Some(audit_callback(watch.clone(), audit.clone()));
        let automation = AutomationSettings {
            sink_hosts: options.sink_hosts.clone(),
            delivery_speedup: options.delivery_speedup,
            skips_loss_checks: options.skips_loss_checks,
            runners: RunnerPool::new(&options.runner),
            ..AutomationSettings::default()
        };
        let delivery = twin_content_delivery::DeliverySettings::new(options.content_rate);
        let content = ContentSettings {
            key: options.state_key.clone().filter(|_| files.is_sealed),
            bytes_max: options.content_bytes_max,
            ..ContentSettings::new(data_dir)
        };
        cluster_options.features = features().with_settings(automation).with_settings(content).with_settings(delivery);
        cluster_options.mqtt_gateway = GatewayName::new(GATEWAY_NAME).ok().map(|name| (name, PRODUCT_KEY));
        let sink_hosts = options.sink_hosts.iter().map(|host| format!("--sink-hosts {host}"));
        cluster_options.abilities = sink_hosts.chain(options.mqtt.map(|_| MQTT_ABILITY.to_owned())).collect();
        if let Some(peer) = &options.peer {
            let peers = member::peers(peer, data_dir, &certificates, seal.as_ref(), files.is_sealed, joined)?;
            cluster_options.peers = Some(peers);
        }
        let stats = storage.stats();
        let budgets = storage.budgets();
        let failure = storage.failure();
        let backups = storage.backups();
        let groups_started = clock.monotonic();
        let groups = Box::pin(NodeHandle::start(storage, cluster_options, Arc::clone(clock)));
        let cluster =
            answering(STARTING, Arc::clone(&budgets), &socket.listener, socket.tls.clone(), groups).await?.first_cell();
        log_recovery(&files.openings, &stats, clock.monotonic().saturating_sub(groups_started));
        audit_restore(&cluster, &audit).await;

        // 5. Register the admin token, and start the listeners for gateways, REST and MQTT.
        let closing = CancellationToken::new();
        let parts = NodeParts {
            files,
            cluster,
            stats,
            budgets,
            failure,
            backups,
            audit,
            watch,
            certificates,
            closing,
            started,
        };
        let served = async {
            let token = Box::pin(hand_over(token, &options, &parts.cluster));
            let token =
                answering(STARTING, Arc::clone(&parts.budgets), &socket.listener, socket.tls.clone(), token).await?;
            Ok::<_, NodeError>((token, Listeners::start(&options, &parts, socket, nodes).await?))
        };
        let served = served.await;
        let NodeParts { files, cluster, budgets, failure, audit, watch, certificates, closing, .. } = parts;
        let (token, Listeners { quic, mqtt, rest }) = match served {
            Ok(served) => served,
            Err(error) => {
                cluster.node().shutdown().await;
                audit.stop().await;
                return Err(error);
            }
        };
        tokio::spawn(gather(watch.clone(), closing.clone()));
        let took_ms = clock.monotonic().saturating_sub(started).as_millis() as u64;
        let is_sealed = files.is_sealed;
        tracing::info!(node = %files.id, http = %http_url, quic = %quic.local_addr(), took_ms, "node started");
        Ok(Self {
            cluster,
            token,
            audit,
            watch,
            certificates,
            http_url,
            http_addr,
            quic,
            mqtt,
            rest,
            closing,
            budgets,
            failure,
            is_sealed,
        })
    }
}

/// Logs the duration of each startup phase. After a clean shutdown there is little to recover.
fn log_recovery(openings: &StorageOpenStats, stats: &StorageStats, groups: Duration) {
    let ms = |took: Duration| took.as_millis() as u64;
    tracing::info!(
        log_ms = ms(openings.log_took),
        log_bytes = openings.log_bytes,
        state_ms = ms(openings.state.took),
        state_walked = openings.state.walked,
        groups_ms = ms(groups),
        entries_read_back = stats.log_disk_reads.get(),
        rows_reapplied = stats.applied_rows.get(),
        "opened storage and replayed the log since the last checkpoint"
    );
}

/// On the active node, registers the data directory's admin token in the cluster. If neither the directory nor the
/// cluster has a token, uses the bootstrap token, or else creates a token; see [`crate::token`].
async fn hand_over(
    file: Option<TokenFile>,
    options: &NodeOptions,
    cluster: &CellHandle,
) -> Result<Option<TokenFile>, NodeError> {
    // A standby gets its tokens by replication.
    if !cluster.role().is_active() {
        return Ok(file);
    }
    let file = match file {
        Some(file) => file,
        None if cluster.registry().has_tokens()? => return Ok(None),
        None => match &options.bootstrap {
            Some(bootstrap) => bootstrap.token.clone(),
            None => TokenFile::create(&options.data_dir)?,
        },
    };
    cluster.registry().import_token(file.as_str()).await?;
    Ok(Some(file))
}

/// Writes the aggregated repeats of security events to the audit log, once per `AUDIT_WINDOW`.
async fn gather(watch: SecurityMonitor, stop: CancellationToken) {
    // The first tick comes after a whole window, not at once: a source's first event already has its own entry.
    let mut windows = tokio::time::interval_at(tokio::time::Instant::now() + AUDIT_WINDOW, AUDIT_WINDOW);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = windows.tick() => watch.gather(false),
        }
    }
}

/// If the cluster was restored from a backup, starts the audit log with an entry that states the period of data loss.
async fn audit_restore(cluster: &twin_cluster::CellHandle, audit: &AuditLog) {
    let registry = cluster.registry();
    let latest = registry.backup_history().ok().and_then(|mut history| history.restores.pop());
    if let Some(restore) = latest.filter(|restore| restore.lineage == registry.lineage()) {
        let [from, until] = [restore.backup_at, restore.at].map(twin_core::time_text::rfc3339);
        let detail = format!(
            "restored from a backup as lineage {}: the data from {from} until {until} is lost",
            restore.lineage
        );
        audit.begin_with("restore", detail).await;
    }
}
