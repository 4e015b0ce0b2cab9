//! The node: starts its parts in order (`start`), and stops them in the opposite one.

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
    /// Base address of the REST, with the port that was chosen.
    pub fn http_url(&self) -> &str {
        &self.http_url
    }

    /// The address of the REST API, with the port that was chosen.
    pub fn http_addr(&self) -> SocketAddr {
        self.http_addr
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
    pub async fn reload_certificates(&self, who: &str) -> Result<ReloadedCertificates, ReloadError> {
        reload::reload(Arc::clone(&self.certificates), &self.audit, who).await
    }

    /// This node's replica of the first cell, which leads to the node and the registry. For a program that runs the node in its own process.
    pub fn cluster(&self) -> &CellHandle {
        &self.cluster
    }

    /// The transport's counters.
    pub fn transport_stats(&self) -> &Arc<TransportStats> {
        self.quic.stats()
    }

    /// The entry point for streams that other nodes open to this REST.
    pub fn forwarded(&self) -> twin_rest::ForwardedStreams {
        self.rest.forwarded().clone()
    }

    /// Resolves once the node serves in its role: alone, once a write would commit; among others at once, whichever node leads.
    pub async fn ready(&self) {
        if self.cluster.is_alone().await {
            self.cluster.ready().await;
        }
    }

    /// Is all that the node stores encrypted?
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

    /// Resolves, for a watchdog, once all that is under way now is committed, at once if nothing is. It needs the threads of the runtime
    /// and of the REST, both groups and the disk to move, and writes nothing itself: an idle node's flash is left alone.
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
            if let Ok(_) | Err(Refusal::SiteNotFound { .. }) = self.cluster.sites().site(&SiteId::default_site()).await
            {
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
    pub async fn given_up(&self) -> NodeStopReason {
        let mut why = self.cluster.node().given_up();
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
        self.cluster.node().hand_over_all().await;
        self.closing.cancel();
        let mqtt = async {
            if let Some(mqtt) = &self.mqtt {
                mqtt.shutdown().await;
            }
        };
        tokio::join!(self.rest.stop(), self.quic.shutdown(), mqtt);
        self.cluster.node().shutdown().await;
        self.watch.gather();
        self.audit.stop().await;
        tracing::info!("node stopped");
    }
}
