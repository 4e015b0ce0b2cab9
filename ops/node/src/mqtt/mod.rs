//! Connects the MQTT server of `twin-mqtt` to the cluster, and records its security events in the audit log.

mod cells;
mod client_sessions;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use twin_cluster::membership::role::NodeRole;
use twin_cluster::peers::DeviceConnectionInfo;
use twin_cluster::{CellHandle, DeviceCells, GroupCredentials};
use twin_core::clock::Clock;
use twin_core::credentials::{DeviceCredentials, GroupCredential};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::will::Will;
use twin_mqtt::{
    BoxedFuture, ClaimedIdentity, CredentialLookup, DeviceRouting, DeviceWills, FollowingCredentials,
    ForwardingConnection, HttpsPort, MasterKey, MqttIncident, MqttOptions, MqttServer, MqttStats, ReadAhead, ServeHttp,
    TlsClient,
};
use twin_rest::ForwardedStreams;
use twin_rest::audit::{SecurityEventKind, SecurityMonitor};
use twin_transports::auth::{CertificateKey, Thumbprints};
use twin_transports::tls::NodeCertificates;

use crate::error::NodeError;
use crate::limits::{UNAUTHENTICATED_HTTP_MAX, UNREAD_TIMEOUT};
use client_sessions::StoredClientSessions;

/// The addresses to listen on.
pub(crate) struct MqttPorts {
    pub(crate) addr: SocketAddr,
    /// The address shared by MQTT and Azure's service SDKs, and the handle that passes HTTP connections to the REST
    /// server.
    pub(crate) https: Option<(SocketAddr, ForwardedStreams)>,
    /// See [`MqttOptions::hub_name`].
    pub(crate) hub_name: Option<String>,
}

/// Starts the MQTT server. It serves the devices of the cells that this node leads, and forwards other devices'
/// connections to their cell's leader.
pub(crate) fn start(
    MqttPorts { addr, https, hub_name }: MqttPorts,
    cluster: &CellHandle,
    certificates: &NodeCertificates,
    watch: SecurityMonitor,
    clock: Arc<dyn Clock>,
    stats: Arc<MqttStats>,
) -> Result<MqttServer, NodeError> {
    let keys = cluster.clone();
    let cells = DeviceCells::new(cluster.node());
    let options = MqttOptions {
        addr,
        reset_key: certificates.reset_key(),
        https: https.map(|(addr, rest)| HttpsPort { addr, serve: rest_handler(rest) }),
        tls: certificates.mqtt_server_config()?,
        hub_name,
        master_key: Arc::new(move || master_key(&keys).ok().flatten()),
        certificates: Arc::new(RegisteredCredentials(cells.clone(), cluster.feature())),
        client_sessions: Arc::new(StoredClientSessions(cluster.clone())),
        nodes: Arc::new(ClusterMqttRouting(cluster.clone())),
        on_incident: Arc::new(move |incident| audit_incident(&watch, incident)),
        clock,
        stats,
    };

    let server = MqttServer::start(options, Arc::new(cells));
    let server = server.map_err(|(addr, cause)| NodeError::Mqtt { addr, cause })?;

    let forwarded_handler = server.forwarded_handler().clone();
    cluster.node().on_device(Arc::new(move |stream, client| {
        let DeviceConnectionInfo { addr, certificate, alpn, thumbprints, issued, server_name } = client;
        // If the forwarding node sends no thumbprints, they default to zeros, which match no registered device.
        let thumbprints = thumbprints.map_or_default(|(sha1, sha256)| Thumbprints { sha1, sha256 });
        let certificate = certificate.map(|(sha256, ends_at)| CertificateKey {
            sha256,
            ends_at: ends_at.map(WallTime::new),
            thumbprints,
        });
        forwarded_handler.serve(stream, TlsClient { addr, certificate, alpn, issued, server_name });
    }));

    Ok(server)
}

/// Finds the node that serves a device, and forwards connections to it over the links between nodes.
struct ClusterMqttRouting(CellHandle);

impl DeviceRouting for ClusterMqttRouting {
    fn of_client(
        &self,
        claimed_identity: &mut dyn FnMut() -> Option<ClaimedIdentity>,
    ) -> Option<Arc<dyn DeviceRouting>> {
        if !self.0.registry().has_further_cells() {
            return None;
        }
        let cells = DeviceCells::new(self.0.node());
        let (cell, certificate) = match claimed_identity()? {
            ClaimedIdentity::Device(device) => (cells.cell_of_device(&device), None),
            ClaimedIdentity::Client(sha256) => (cells.cell_of_certificate(&sha256), Some(sha256)),
        };
        Some(Arc::new(cells::CellMqttRouting { cluster: self.0.clone(), cells, cell, certificate }))
    }

    fn serves(&self) -> bool {
        self.0.with_role(NodeRole::is_active)
    }

    fn committed_before(&self) -> BoxedFuture<Result<(), Refusal>> {
        let cluster = self.0.clone();
        Box::pin(async move {
            if cluster.node().is_mistaken_for_member() {
                let message =
                    "this node cannot authenticate devices, because it runs separately from a cluster that lists it as a member (see \
                     `twinctl doctor`)"
                        .to_owned();
                return Err(Refusal::Unavailable { message, retry_after_ms: 1000 });
            }
            cluster.committed_before().await
        })
    }

    fn lead(&self) -> Option<u64> {
        DeviceCells::new(self.0.node()).lead()
    }

    fn will(&self, device: &TwinId) -> Option<Will> {
        DeviceCells::new(self.0.node()).will(device).ok().flatten()
    }

    fn wills_left(&self) -> BoxedFuture<Result<DeviceWills, Refusal>> {
        let cells = DeviceCells::new(self.0.node());
        Box::pin(async move { cells.wills_left().await })
    }

    fn open(&self, client: TlsClient) -> BoxedFuture<io::Result<ForwardingConnection>> {
        let cluster = self.0.clone();
        Box::pin(async move {
            let (stream, over) = cluster.open_device(connection_info(client)).await?;
            Ok(ForwardingConnection { stream, over: Box::pin(over) })
        })
    }
}

/// Converts a client's TLS details into the form in which they are forwarded to another node.
fn connection_info(TlsClient { addr, certificate, alpn, issued, server_name }: TlsClient) -> DeviceConnectionInfo {
    let thumbprints = certificate.map(|key| (key.thumbprints.sha1, key.thumbprints.sha256));
    let certificate = certificate.map(|key| (key.sha256, key.ends_at.map(WallTime::get)));
    DeviceConnectionInfo { addr, certificate, alpn, thumbprints, issued, server_name }
}

fn master_key(cluster: &CellHandle) -> Result<Option<MasterKey>, Refusal> {
    let former = cluster.registry().former_device_master_key()?;
    Ok(cluster.registry().device_master_key()?.map(|key| MasterKey::new(&key).with_previous(former.as_ref())))
}

/// Looks up credentials in the cluster. If they cannot be read, authentication fails.
struct RegisteredCredentials(DeviceCells, GroupCredentials);

impl CredentialLookup for RegisteredCredentials {
    fn of_device(&self, device: &TwinId) -> Option<DeviceCredentials> {
        self.0.credentials(device).ok()
    }

    fn groups(&self) -> Option<Vec<GroupCredential>> {
        self.1.local().ok()
    }

    fn following(&self) -> Option<FollowingCredentials> {
        let membership = self.1.membership().ok()?;
        Some(Box::new(move |device, site, proof| membership.following(device, site, proof).ok()))
    }

    fn follow(&self, device: &TwinId, thumbprints: Vec<Vec<u8>>) -> BoxedFuture<Result<(), Refusal>> {
        let groups = self.1.clone();
        let device = device.clone();
        Box::pin(async move { groups.follow(device, thumbprints).await })
    }

    fn serve_site(&self, site: &SiteId) -> BoxedFuture<Result<(), Refusal>> {
        let cells = self.0.clone();
        let site = site.clone();
        Box::pin(async move { cells.serve_site(&site).await })
    }

    fn site_of_client(&self, certificate: &[u8; 32]) -> Option<SiteId> {
        self.0.site_of_aws_client(certificate).ok().flatten()
    }

    fn may_access_thing(&self, certificate: &[u8; 32], thing: &TwinId) -> bool {
        self.0.may_access_thing(certificate, thing).unwrap_or(false)
    }

    fn only_thing(&self, certificate: &[u8; 32]) -> Option<TwinId> {
        self.0.only_thing(certificate, None).ok().flatten()
    }

    fn thing_of_client(&self, certificate: &[u8; 32], client_id: Option<&TwinId>) -> Option<TwinId> {
        self.0.only_thing(certificate, client_id).ok().flatten()
    }
}

/// Returns a handler that passes HTTP connections to the REST server.
fn rest_handler(rest: ForwardedStreams) -> ServeHttp {
    // Limits the number of connections waiting to be accepted by the REST server. Once they are accepted, the server's
    // own limit on unauthenticated connections applies.
    let waiting = Arc::new(Semaphore::new(UNAUTHENTICATED_HTTP_MAX));
    Arc::new(move |stream: ReadAhead<TlsStream<TcpStream>>, peer| {
        // The TCP user timeout closes the connection of a client that stops reading.
        let bounded = SockRef::from(stream.get_ref().get_ref().0).set_tcp_user_timeout(Some(UNREAD_TIMEOUT));
        let (Ok(()), Ok(place)) = (bounded, waiting.clone().try_acquire_owned()) else { return };
        let rest = rest.clone();
        tokio::spawn(async move {
            // If the REST server has stopped, the connection is dropped.
            let _stopped = rest.serve(Box::new(stream), Some(peer)).await;
            drop(place);
        });
    })
}

fn audit_incident(watch: &SecurityMonitor, incident: MqttIncident) {
    match incident {
        MqttIncident::Refused { device, peer, why } => {
            let from = peer.ip().to_string();
            watch.seen(SecurityEventKind::CredentialRefused, from.clone(), |record| {
                record.detail = Some(format!("over MQTT: {why}"));
                record.from = Some(from);
                record.target = Some(device);
            });
        }
        MqttIncident::TlsFailed { peer, distrusts, why } => {
            let event =
                if distrusts { SecurityEventKind::CertificateDistrusted } else { SecurityEventKind::CredentialRefused };
            let from = peer.ip().to_string();
            watch.seen(event, from.clone(), |record| {
                record.detail = Some(format!("over MQTT: {why}"));
                record.from = Some(from);
            });
        }
        MqttIncident::Replaced { device, peer, previous_peer } => {
            watch.seen(SecurityEventKind::CredentialConflict, device.clone(), |record| {
                let previous_peer = previous_peer.ip();
                record.detail = Some(format!(
                    "over MQTT: the device was already connected from {previous_peer}; that connection was closed"
                ));
                record.from = Some(peer.ip().to_string());
                record.target = Some(device);
            });
        }
    }
}
