//! A running node. Its components start in the order given in the `start` module, and stop in reverse order.

mod files;
mod listeners;
mod start;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use twin_cluster::CellHandle;
use twin_cluster::membership::NodeStopReason;
use twin_cluster::membership::role::NodeRole;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_mqtt::MqttServer;
use twin_rest::RestServer;
use twin_rest::audit::{AuditLog, SecurityMonitor};
use twin_storage::{StorageBudgets, StorageFailure};
use twin_transports::server::{ServerHandle, TransportStats};
use twin_transports::tls::{NodeCertificates, ReloadedCertificates};

use crate::limits::PROGRESS_RETRY;
use crate::reload::{self, ReloadError};
use crate::token::TokenFile;

pub(crate) use files::ca_seal;

/// A running node.
pub struct Node {
    cluster: CellHandle,
    token: Option<TokenFile>,
    audit: AuditLog,
    watch: SecurityMonitor,
    certificates: Arc<NodeCertificates>,
    http_url: String,
    http_addr: SocketAddr,
    quic: ServerHandle,
    mqtt: Option<MqttServer>,
    rest: RestServer,
    closing: CancellationToken,
    budgets: Arc<StorageBudgets>,
    failure: watch::Receiver<Option<StorageFailure>>,
    is_sealed: bool,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("http", &self.http_url).field("quic", &self.quic_addr()).finish_non_exhaustive()
    }
}

impl Node {
    /// The base URL of the REST API, with the port actually bound.
    pub fn http_url(&self) -> &str {
        &self.http_url
    }

    /// The bound address of the REST API.
    pub fn http_addr(&self) -> SocketAddr {
        self.http_addr
    }

    /// The bound address that gateways connect to.
    pub fn quic_addr(&self) -> SocketAddr {
        self.quic.local_addr()
    }

    /// The bound address of the MQTT listener for devices, if enabled.
    pub fn mqtt_addr(&self) -> Option<SocketAddr> {
        self.mqtt.as_ref().map(MqttServer::local_addr)
    }

    /// The bound address of the listener for back offices that use Azure's SDKs, if enabled.
    pub fn mqtt_https_addr(&self) -> Option<SocketAddr> {
        self.mqtt.as_ref().and_then(MqttServer::https_addr)
    }

    /// The admin token that the node started with, for a program that embeds the node. Empty if the data directory has
    /// no token file, as on a node that joined a cluster, or after the operator has removed the file.
    pub fn admin_token(&self) -> &str {
        self.token.as_ref().map_or("", TokenFile::as_str)
    }

    /// PEM text of the CA that signs the node's certificate.
    pub fn ca_pem(&self) -> String {
        self.certificates.ca_pem()
    }

    /// Reloads the certificate files; new connections get the new certificates. If a file is invalid, nothing changes.
    /// `who` names the requester in the audit log.
    pub async fn reload_certificates(&self, who: &str) -> Result<ReloadedCertificates, ReloadError> {
        reload::reload(Arc::clone(&self.certificates), &self.audit, who).await
    }

    /// This node's replica of the first cell, which also gives access to the node and the registry. For a program that
    /// embeds the node.
    pub fn cluster(&self) -> &CellHandle {
        &self.cluster
    }

    /// The counters of the gateway endpoint's transport.
    pub fn transport_stats(&self) -> &Arc<TransportStats> {
        self.quic.stats()
    }

    /// The entry point for REST streams that other nodes forward to this one.
    pub fn forwarded(&self) -> twin_rest::ForwardedStreams {
        self.rest.forwarded().clone()
    }

    /// Resolves once the node is ready. A sole voter is ready when it can commit a write. Any other node is ready
    /// immediately, regardless of which node is the leader.
    pub async fn ready(&self) {
        if self.cluster.is_alone().await {
            self.cluster.ready().await;
        }
    }

    /// Whether all of the node's data is encrypted at rest.
    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// The node's current role in its cluster: `active`, `standby` or `learner`.
    pub fn role(&self) -> &'static str {
        match self.cluster.role() {
            NodeRole::Active => "active",
            NodeRole::Standby { .. } | NodeRole::TakingOver if self.cluster.votes() => "standby",
            NodeRole::Standby { .. } | NodeRole::TakingOver => "learner",
        }
    }

    /// A liveness check for a watchdog: resolves once all writes now in flight are committed, or at once if there are
    /// none. This requires the runtime's threads, the REST workers, the first cell's Raft group and the disk to make
    /// progress. The check writes nothing, so it does not wear an idle node's flash.
    pub async fn progress(&self) {
        self.rest.workers().progress().await;
        let mut again = tokio::time::interval(PROGRESS_RETRY);
        again.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            again.tick().await;
            if !self.cluster.is_alone().await && !self.cluster.role().is_active() {
                // A standby skips the commit check: a lost quorum is not a fault of this process.
                return;
            }
            self.cluster.ready_or_standby().await;
            // Any refusal other than `SiteNotFound` means that the chain of proposed Raft entries broke in the
            // meantime. Retry, because this state is transient: soon this node leads again, or it is not ready, or
            // another node leads.
            if let Ok(_) | Err(Refusal::SiteNotFound { .. }) = self.cluster.sites().site(&SiteId::default_site()).await
            {
                return;
            }
        }
    }

    /// Whether the node is waiting for disk space. A restart would not help.
    pub fn disk_is_full(&self) -> bool {
        self.budgets.disk_is_full()
    }

    /// Resolves with the failure if the storage fails permanently, and never otherwise. The node then acknowledges
    /// nothing more, and should be shut down.
    pub async fn failed(&self) -> StorageFailure {
        let mut failure = self.failure.clone();
        let failed = failure.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        match failed {
            Some(failure) => failure,
            // The storage was shut down.
            None => std::future::pending().await,
        }
    }

    /// Resolves if the cluster continues without this node, for example because the node was removed, or the cluster
    /// was recovered from another disk. The node then no longer takes part, and should be shut down.
    pub async fn given_up(&self) -> NodeStopReason {
        let mut why = self.cluster.node().given_up();
        let why = why.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        match why {
            Some(why) => why,
            None => std::future::pending().await,
        }
    }

    /// Returns a receiver for storage failures. It remains usable after the node has stopped, since closing the files
    /// may reveal a failure.
    pub fn failure(&self) -> watch::Receiver<Option<StorageFailure>> {
        self.failure.clone()
    }

    /// Stops gracefully: transfers leadership if there is another voter, stops accepting requests, finishes in-flight
    /// requests, ends sessions and event streams, and writes a last checkpoint. Takes seconds at most.
    ///
    /// **Invariant:** leadership is transferred first. While this node is stopping, it therefore forwards requests to
    /// the new leader, and the gateways that it refuses can connect to that leader.
    pub async fn shutdown(self) {
        self.cluster.node().hand_over_all().await;
        self.closing.cancel();
        let mqtt = async {
            if let Some(mqtt) = &self.mqtt {
                mqtt.shutdown().await;
            }
        };
        tokio::join!(self.rest.stop(), self.quic.shutdown(), mqtt);
        self.cluster.node().shutdown().await;
        self.watch.gather(true);
        self.audit.stop().await;
        tracing::info!("node stopped");
    }
}
