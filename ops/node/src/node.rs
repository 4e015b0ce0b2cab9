//! The node: starts its parts in order, and stops them in the opposite one.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix_web::web::Data;
use tokio::sync::{Semaphore, watch};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use twin_cluster::Cluster;
use twin_cluster::membership::GivenUp;
use twin_cluster::membership::role::Role;
use twin_core::ids::{GatewayName, SiteId};
use twin_core::refusal::Refusal;
use twin_mqtt::{GATEWAY_NAME, MqttServer, MqttStats, PRODUCT_KEY};
use twin_storage::{
    Budgets, OpenedFiles, Openings, Options as StorageOptions, SealOptions, StateKey, StorageFailure, StorageStats,
};
use twin_transports::server::{Server, ServerHandle, ServerOptions, TransportStats};
use twin_transports::tls::{AbsentCa, CA_KEY_FILE, CaOptions, KeySeal, NodeCertificates, Reloaded};

use crate::addresses::{advertised, names, tls_names};
use crate::audit::{Audit, Watch};
use crate::error::NodeError;
use crate::identity;
use crate::limits::{AUDIT_WINDOW, BATCHES_MAX, EXPORTS_MAX, OBSERVERS_MAX, PROGRESS_RETRY};
use crate::member;
use crate::metrics::{Metrics, Sources};
use crate::mqtt::{self, Ports};
use crate::options::NodeOptions;
use crate::rejoin;
use crate::reload::{self, ReloadError};
use crate::rest::Alone;
use crate::rest::Backups;
use crate::rest::ConsoleCodes;
use crate::rest::OfCluster;
use crate::rest::OtherNodes;
use crate::rest::Pace;
use crate::rest::Rest;
use crate::rest::RestServer;
use crate::rest::RestTls;
use crate::rest::Serves;
use crate::rest::SiteSummaries;
use crate::rest::answering;
use crate::security_events::telling;
use crate::telemetry;
use crate::token::TokenFile;

/// A running node.
pub struct Node {
    cluster: Cluster,
    token: Option<TokenFile>,
    audit: Audit,
    watch: Watch,
    certificates: Arc<NodeCertificates>,
    http_url: String,
    quic: ServerHandle,
    mqtt: Option<MqttServer>,
    rest: RestServer,
    closing: CancellationToken,
    budgets: Arc<Budgets>,
    failure: watch::Receiver<Option<StorageFailure>>,
    is_sealed: bool,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("http", &self.http_url).field("quic", &self.quic_addr()).finish_non_exhaustive()
    }
}

impl Node {
    /// Starts a node on the current tokio runtime. It serves when this returns; [`Node::ready`] says when a write would
    /// commit.
    pub async fn start(options: NodeOptions) -> Result<Self, NodeError> {
        Self::start_among(options, None).await
    }

    /// Starts a node whose REST reaches others by `nodes`; `None`: as the cluster does.
    pub(crate) async fn start_among(
        options: NodeOptions,
        nodes: Option<Arc<dyn OtherNodes>>,
    ) -> Result<Self, NodeError> {
        let disk = options.storage();
        let started = Box::pin(Self::start_all(options, nodes)).await;
        started.map_err(|error| {
            let needed_bytes = disk.first_start_bytes_left().unwrap_or(disk.disk_reserve_bytes);
            error.or_no_room(&*disk.disk, needed_bytes)
        })
    }

    async fn start_all(options: NodeOptions, nodes: Option<Arc<dyn OtherNodes>>) -> Result<Self, NodeError> {
        let clock = Arc::clone(&options.clock);
        let started = clock.monotonic();
        let data_dir = options.data_dir.clone();
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&data_dir)
            .map_err(|cause| NodeError::DataDir { path: data_dir.clone(), cause })?;
        let http_error = |cause| NodeError::Http { addr: options.http, cause };
        // Bound before anything is written: a second node on the same address fails here.
        let listener = TcpListener::bind(options.http).map_err(http_error)?;
        let http = listener.local_addr().map_err(http_error)?;

        // The files' lock comes before the token and the CA: two nodes on one directory must not both make them.
        let mut storage_options = options.storage();
        storage_options.state_cache_bytes = options.state_cache_bytes;
        let random = Arc::clone(&options.cluster.random);
        let is_wanted = options.encrypt_state;
        let new_life = rejoin::begin(&data_dir, &*storage_options.disk)?;
        let (is_wanted, begin_empty) = (is_wanted || new_life.is_sealed, options.begin_empty || new_life.begins);
        storage_options.seal = options.state_key.clone().map(|key| SealOptions { key, is_wanted, random });
        identity::check(&data_dir, &*storage_options.disk, begin_empty)?;
        first_start_fits(&data_dir, &storage_options)?;
        let identity_dir = data_dir.clone();
        let opening = tokio::task::spawn_blocking(move || {
            let mut files = OpenedFiles::open(storage_options)?;
            let id = identity::load_or_create(&identity_dir, begin_empty, files.node())?;
            files.claim(&id)?;
            let (openings, is_used, is_sealed) = (files.openings(), files.have_groups(), files.are_sealed());
            Ok::<_, NodeError>((files.start()?, id, openings, is_used, is_sealed))
        });
        let (storage, id, openings, is_used, is_sealed) = opening.await??;
        rejoin::has_begun(&data_dir)?;
        let (stats, budgets, failure) = (storage.stats(), storage.budgets(), storage.failure());
        let token = TokenFile::load(&data_dir)?;
        let audit = Audit::open(&data_dir, options.audit_bytes_max, Arc::clone(&clock))
            .map_err(|cause| NodeError::Audit { path: data_dir.clone(), cause })?;
        let watch = Watch::new(audit.clone());
        let backups = storage.backups();
        let seal = options.state_key.clone().map(ca_seal);
        member::check_addresses(&options)?;
        let joined = member::joined(&options, seal.as_ref(), is_sealed, (is_used, &storage)).await?;
        let absent_ca = match (options.new_ca, is_used) {
            (true, _) => AbsentCa::IsGivenUp,
            // Groups run only after the CA is there, durably: it was lost.
            (false, true) => AbsentCa::IsRefused,
            (false, false) => AbsentCa::IsMade,
        };
        let own = Arc::new(identity::CaOfNode::new(&data_dir));
        let ca = CaOptions { absent: absent_ca, seal: seal.clone(), own: Some(own) };
        let mut certificates = NodeCertificates::open(&data_dir, &options.server_name, &tls_names(&options), ca)?;
        if let Some(files) = options.rest_certificate.clone() {
            certificates = certificates.with_rest_files(files)?;
        }
        let certificates = Arc::new(certificates);
        let tls = if http.ip().is_loopback() {
            None
        } else {
            Some(RestTls { config: Arc::new(certificates.https_server_config()?), gateways: None })
        };
        let http_url = format!("{}://{http}", if tls.is_some() { "https" } else { "http" });

        let mut cluster_options = options.cluster.clone();
        cluster_options.on_security_event = Some(telling(watch.clone(), audit.clone()));
        cluster_options.mqtt_gateway = GatewayName::new(GATEWAY_NAME).ok().map(|name| (name, PRODUCT_KEY));
        if let Some(peer) = &options.peer {
            let peers = member::peers(peer, &data_dir, &certificates, seal.as_ref(), is_sealed, joined)?;
            cluster_options.peers = Some(peers);
        }
        let groups_started = clock.monotonic();
        // A full disk may keep a group from leading: meanwhile requests are answered with the reason.
        let groups = Box::pin(Cluster::start(storage, cluster_options, Arc::clone(&clock)));
        let cluster = answering(Arc::clone(&budgets), &listener, tls.clone(), groups).await?;
        tell_of_recovery(&openings, &stats, clock.monotonic().saturating_sub(groups_started));
        let closing = CancellationToken::new();
        let served = async {
            // A standby has tokens by its copy of the directory.
            let token = if cluster.role().is_active() {
                let token = Box::pin(hand_over(token, &data_dir, &cluster));
                answering(Arc::clone(&budgets), &listener, tls.clone(), token).await?
            } else {
                token
            };
            let mut quic_options = ServerOptions::new(options.quic, certificates.quic_server_config()?);
            // Then one listener has to do for both.
            let is_shared = tls.is_some() && http.port() == options.quic.port();
            quic_options.tcp = !is_shared;
            quic_options.reset_key = Some(certificates.reset_key());
            quic_options.serves_gateways = cluster.role().is_active();
            quic_options.on_traceparent = Some(telemetry::continue_trace);
            let server = Server::bind(quic_options, Arc::new(cluster.clone()))?;
            let quic = server.handle();
            let observers_max = options.observers_max.min(OBSERVERS_MAX);
            let observers = Arc::new(Semaphore::new(observers_max));
            let batches = Arc::new(Semaphore::new(BATCHES_MAX));
            let mqtt_stats = Arc::<MqttStats>::default();
            let sources = Sources {
                cluster: cluster.clone(),
                storage: stats,
                budgets: Arc::clone(&budgets),
                admitted_bytes_max: options.cluster.admitted_bytes_max as u64,
                transport: Arc::clone(quic.stats()),
                mqtt: Arc::clone(&mqtt_stats),
                observers: Arc::clone(&observers),
                observers_max,
                batches: Arc::clone(&batches),
                clock: Arc::clone(&clock),
                started,
            };
            let nodes = nodes.unwrap_or_else(|| match &options.peer {
                Some(_) => Arc::new(OfCluster(cluster.clone())),
                None => Arc::new(Alone),
            });
            let metrics = Metrics::new(sources, audit.clone(), &watch);
            let own = Arc::<OnceLock<_>>::default();
            let rest = Rest {
                pace: Pace::new(metrics.batches.window.clone()),
                cluster: cluster.clone(),
                names: names(&options),
                nodes,
                budgets: Arc::clone(&budgets),
                failure: failure.clone(),
                audit: audit.clone(),
                watch: watch.clone(),
                certificates: Arc::clone(&certificates),
                observers,
                observers_of_all_cells: Arc::new(Semaphore::new(observers_max)),
                observers_max,
                batches,
                split_batches: Arc::new(Semaphore::new(BATCHES_MAX)),
                long_lists: Arc::new(Semaphore::new(crate::limits::LONG_LISTS_MAX)),
                exports: Arc::new(Semaphore::new(EXPORTS_MAX)),
                backups: Arc::new(Backups {
                    source: backups,
                    node: id.clone(),
                    key: options.state_key.clone().filter(|_| is_sealed),
                    random: Arc::clone(&options.cluster.random),
                }),
                codes: Arc::new(ConsoleCodes::new(Arc::clone(&options.cluster.random))),
                summaries: SiteSummaries::default(),
                runtime: tokio::runtime::Handle::current(),
                metrics: Arc::new(metrics),
                clock: Arc::clone(&clock),
                closing: closing.clone(),
                cell: None,
                is_for_all_cells: false,
                own: Arc::clone(&own),
            };
            let tls = tls.map(|tls| RestTls { gateways: is_shared.then(|| quic.clone()), ..tls });
            let rest = RestServer::start(Serves::Node(Data::new(rest)), listener, tls).await.map_err(http_error)?;
            let mqtt = options.mqtt.map(|addr| {
                let https = options.mqtt_https.map(|addr| (addr, rest.azure().clone()));
                mqtt::start(
                    Ports { addr, https },
                    &cluster,
                    &certificates,
                    watch.clone(),
                    Arc::clone(&clock),
                    mqtt_stats,
                )
            });
            let mqtt = mqtt.transpose()?;
            let forwarded = rest.forwarded().clone();
            let _only_here = own.set(forwarded.clone());
            cluster.on_forwarded(Arc::new(move |(stream, client)| {
                let forwarded = forwarded.clone();
                // Where the REST has stopped, the stream ends, and the standby hears of it.
                tokio::spawn(async move { forwarded.serve(stream, client).await });
            }));
            tokio::spawn(server.run());
            cluster.reached_at(advertised(&options, &http_url), advertised(&options, &quic.local_addr().to_string()));
            tokio::spawn(serve_by_role(cluster.clone(), quic.clone(), closing.clone()));
            tokio::spawn(gather(watch.clone(), closing.clone()));
            Ok::<_, NodeError>((quic, mqtt, rest, token))
        };
        let (quic, mqtt, rest, token) = match served.await {
            Ok(served) => served,
            Err(error) => {
                cluster.shutdown().await;
                audit.stop().await;
                return Err(error);
            }
        };
        let took = clock.monotonic().saturating_sub(started);
        tracing::info!(node = %id, http = %http_url, quic = %quic.local_addr(), took_ms = took.as_millis() as u64, "node started");
        Ok(Self {
            cluster,
            token,
            audit,
            watch,
            certificates,
            http_url,
            quic,
            mqtt,
            rest,
            closing,
            budgets,
            failure,
            is_sealed,
        })
    }

    /// Base address of the REST, with the port that was chosen.
    pub fn http_url(&self) -> &str {
        &self.http_url
    }

    /// The address that gateways connect to, with the port that was chosen.
    pub fn quic_addr(&self) -> SocketAddr {
        self.quic.local_addr()
    }

    /// The address that devices connect to by MQTT, if enabled, with the port that was chosen.
    pub fn mqtt_addr(&self) -> Option<SocketAddr> {
        self.mqtt.as_ref().map(MqttServer::local_addr)
    }

    /// The address that Azure's back offices connect to, if enabled, with the port that was chosen.
    pub fn mqtt_https_addr(&self) -> Option<SocketAddr> {
        self.mqtt.as_ref().and_then(MqttServer::https_addr)
    }

    /// The token that was in the data directory when the node started, for a program that runs the node in its own process; empty if its
    /// operator has taken it away.
    pub fn admin_token(&self) -> &str {
        self.token.as_ref().map_or("", TokenFile::as_str)
    }

    /// PEM text of the CA that signs the node's certificate.
    pub fn ca_pem(&self) -> String {
        self.certificates.ca_pem()
    }

    /// Reads the certificate files again; new connections are shown the new certificates. What is bad is refused, and all stays as it
    /// was. `who` asked for it, for the audit log.
    pub async fn reload_certificates(&self, who: &str) -> Result<Reloaded, ReloadError> {
        reload::reload(Arc::clone(&self.certificates), &self.audit, who).await
    }

    /// The cluster part, for a program that runs the node in its own process.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The transport's counters.
    pub fn transport_stats(&self) -> &Arc<TransportStats> {
        self.quic.stats()
    }

    /// The entry point for streams that other nodes open to this REST.
    #[cfg(test)]
    pub(crate) fn forwarded(&self) -> crate::rest::ForwardedStreams {
        self.rest.forwarded().clone()
    }

    /// Resolves once the node serves in its role: alone, once a write would commit; among others at once, whichever node leads.
    pub async fn ready(&self) {
        if self.cluster.is_alone().await {
            self.cluster.ready().await;
        }
    }

    /// Is all sealed that it stores?
    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// The node's current role in its cluster: `active`, `standby` or `learner`.
    pub fn role(&self) -> &'static str {
        match self.cluster.role() {
            Role::Active => "active",
            Role::Standby { .. } | Role::TakingOver if self.cluster.votes() => "standby",
            Role::Standby { .. } | Role::TakingOver => "learner",
        }
    }

    /// For a watchdog: resolves once all that is under way now is committed, at once if nothing is. It needs the threads of the runtime and
    /// of the REST, both groups and the disk to move, and writes nothing itself: an idle node's flash is left alone.
    pub async fn progress(&self) {
        self.rest.workers().progress().await;
        let mut again = tokio::time::interval(PROGRESS_RETRY);
        again.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            again.tick().await;
            if !self.cluster.is_alone().await && !self.cluster.role().is_active() {
                // Whether there is a quorum is no matter of this process.
                return;
            }
            self.cluster.ready_or_standby().await;
            // Any other refusal: the chain broke meanwhile. A moment later it leads again, or is not ready, or another node leads.
            if let Ok(_) | Err(Refusal::SiteNotFound { .. }) = self.cluster.site(&SiteId::default_site()).await {
                return;
            }
        }
    }

    /// Does the node wait for room on its disk? A restart makes none.
    pub fn disk_is_full(&self) -> bool {
        self.budgets.disk_is_full()
    }

    /// Resolves if the storage fails for good (with what failed); the node acknowledges nothing from then on and should be
    /// shut down. Never resolves otherwise.
    pub async fn failed(&self) -> StorageFailure {
        let mut failure = self.failure.clone();
        let failed = failure.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        match failed {
            Some(failure) => failure,
            // The storage was shut down.
            None => std::future::pending().await,
        }
    }

    /// Resolves if this node's cluster goes on without it: it was removed, or the cluster was recovered from another disk. It takes no part any
    /// more and should be shut down.
    pub async fn given_up(&self) -> GivenUp {
        let mut why = self.cluster.given_up();
        let why = why.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        match why {
            Some(why) => why,
            None => std::future::pending().await,
        }
    }

    /// Watches for a storage failure, also after the node has stopped, since closing the files may reveal one.
    pub fn failure(&self) -> watch::Receiver<Option<StorageFailure>> {
        self.failure.clone()
    }

    /// Stops gracefully: gives the lead to another node if one votes, takes nothing new, finishes what is under way, ends sessions and
    /// event streams, and writes a last checkpoint. Takes seconds at most.
    ///
    /// **Invariant:** the lead goes first. Until this node has stopped it sends requests on, and gateways that it turns away are served.
    pub async fn shutdown(self) {
        self.cluster.hand_over_all().await;
        self.closing.cancel();
        let mqtt = async {
            if let Some(mqtt) = &self.mqtt {
                mqtt.shutdown().await;
            }
        };
        tokio::join!(self.rest.stop(), self.quic.shutdown(), mqtt);
        self.cluster.shutdown().await;
        self.watch.gather();
        self.audit.stop().await;
        tracing::info!("node stopped");
    }
}

/// A first start is refused where the disk is too small to take its first write, also where one before was cut short, or a backup was
/// restored; later ones do with what there is.
fn first_start_fits(data_dir: &Path, options: &StorageOptions) -> Result<(), NodeError> {
    let Some(needed_bytes) = options.first_start_bytes_left() else { return Ok(()) };
    // A disk whose free space is not known is tried.
    let free_bytes = options.disk.free_bytes().ok().flatten().unwrap_or(u64::MAX);
    if free_bytes < needed_bytes {
        return Err(NodeError::TooSmall { path: data_dir.to_owned(), free_bytes, needed_bytes });
    }
    Ok(())
}

/// Seals the CA's key, each time under a key derived for that alone.
pub(crate) fn ca_seal(key: StateKey) -> KeySeal {
    KeySeal::new(move |salt| key.derived(salt, CA_KEY_FILE))
}

/// Logs what startup spent its time on. After a clean stop there is little to log.
fn tell_of_recovery(openings: &Openings, stats: &StorageStats, groups: Duration) {
    let ms = |took: Duration| took.as_millis() as u64;
    tracing::info!(
        log_ms = ms(openings.log_took),
        log_bytes = openings.log_bytes,
        state_ms = ms(openings.state.took),
        state_walked = openings.state.walked,
        groups_ms = ms(groups),
        entries_read_back = stats.log_disk_reads.get(),
        rows_reapplied = stats.applied_rows.get(),
        "storage opened, and the log behind the last checkpoint applied again"
    );
}

/// Hands the data directory's token over to the cluster, and makes one where there is none at all; see [`crate::token`].
async fn hand_over(
    file: Option<TokenFile>,
    data_dir: &Path,
    cluster: &Cluster,
) -> Result<Option<TokenFile>, NodeError> {
    let file = match file {
        Some(file) => file,
        None if cluster.has_tokens()? => return Ok(None),
        None => TokenFile::create(data_dir)?,
    };
    cluster.hand_over_token(file.as_str()).await?;
    Ok(Some(file))
}

/// Gateways are served by nodes that lead a cell; the others send them to the active one. Each of the former sends those on whose cell another one
/// leads, once they have proven who they are.
async fn serve_by_role(cluster: Cluster, quic: ServerHandle, stop: CancellationToken) {
    let (mut roles, mut leads_further_cell) = (cluster.roles(), cluster.leads_further_cell());
    drop(cluster);
    loop {
        let leads_further_cell_now = *leads_further_cell.borrow_and_update();
        match *roles.borrow_and_update() {
            _ if leads_further_cell_now => quic.serve_gateways(true),
            Role::Active => quic.serve_gateways(true),
            Role::Standby { .. } => quic.serve_gateways(false),
            Role::TakingOver => quic.take_over_gateways(),
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = roles.changed() => if changed.is_err() { return },
            changed = leads_further_cell.changed() => if changed.is_err() { return },
        }
    }
}

/// Writes, once in a while, what security events came after each first one.
async fn gather(watch: Watch, stop: CancellationToken) {
    // The first ends when it is over, not at once: what came first has its line already.
    let mut windows = tokio::time::interval_at(tokio::time::Instant::now() + AUDIT_WINDOW, AUDIT_WINDOW);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = windows.tick() => watch.gather(),
        }
    }
}
