//! The MQTT server's options.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use twin_core::clock::Clock;
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials, GroupCredential, IssuedCertificate};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{OwnerClock, Version, WallTime};
use twin_core::refusal::Refusal;
use twin_core::will::Will;
use twin_transports::auth::CertificateKey;
use twin_transports::link::ByteStream;
use twin_transports::reset::ResetKey;

use crate::keys::MasterKey;
use crate::slots::MqttStats;
use crate::websocket::ReadAhead;

/// A security event, for the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MqttIncident {
    /// A client's connection was refused.
    Refused {
        /// The id that the client claimed; may be any text.
        device: String,
        /// The client's address.
        peer: SocketAddr,
        /// The reason for the refusal.
        why: String,
    },
    /// The TLS handshake failed.
    TlsFailed {
        /// The client's address.
        peer: SocketAddr,
        /// Whether the client refused the node's certificate.
        distrusts: bool,
        /// The reason for the failure.
        why: String,
    },
    /// Two devices seem to share one id: a connection was replaced from another IP address, or twice in a short time.
    /// The older connection was closed.
    Replaced {
        /// The device's id.
        device: String,
        /// The address of the newer connection.
        peer: SocketAddr,
        /// The address of the older connection.
        previous_peer: SocketAddr,
    },
}

/// A function that returns the subset of a device's imported keys or thumbprints that depend on ("follow") a group
/// credential, or `None` if the data is temporarily unavailable. If the device's site is not given, the result also
/// includes the keys of groups that do not cover the device.
pub type FollowingCredentials =
    Box<dyn Fn(&TwinId, Option<&SiteId>, &AuthenticationMethod) -> Option<Vec<Vec<u8>>> + Send + Sync>;

/// Looks up registered keys and certificates. Called from async tasks, so it must not block.
pub trait CredentialLookup: Send + Sync {
    /// A device's credentials; `None` if they cannot be read now.
    fn of_device(&self, device: &TwinId) -> Option<DeviceCredentials>;

    /// The group credentials; `None` if they cannot be read now.
    fn groups(&self) -> Option<Vec<GroupCredential>> {
        Some(Vec::new())
    }

    /// Returns a function that determines which of a device's imported credentials depend on a group credential.
    /// Returns `None` if the data for that function is temporarily unavailable.
    fn following(&self) -> Option<FollowingCredentials> {
        Some(Box::new(|_, _, _| Some(Vec::new())))
    }

    /// Records that a device's certificate, identified by these thumbprints, now depends on a group credential: the
    /// certificate stays valid only while a group credential admits it.
    fn follow(&self, _device: &TwinId, _thumbprints: Vec<Vec<u8>>) -> BoxedFuture<Result<(), Refusal>> {
        Box::pin(async { Ok(()) })
    }

    /// Prepares a site to serve MQTT devices. Called when a group credential admits a device, because the site may have
    /// no individually registered MQTT device yet.
    fn serve_site(&self, _site: &SiteId) -> BoxedFuture<Result<(), Refusal>> {
        Box::pin(async { Ok(()) })
    }

    /// The site of an AWS client, by the SHA-256 of its certificate's public key. `None` if the certificate is not
    /// registered, or all of its things are deleted or disabled.
    fn site_of_client(&self, certificate: &[u8; 32]) -> Option<SiteId>;

    /// Whether the AWS client with this certificate may read and change the thing.
    fn may_access_thing(&self, certificate: &[u8; 32], thing: &TwinId) -> bool;

    /// The only thing that the client's certificate is registered for; `None` if it is registered for none, for
    /// several, or for its whole site.
    fn only_thing(&self, _certificate: &[u8; 32]) -> Option<TwinId> {
        None
    }

    /// Returns the thing whose device this client is. That is the thing named by the client id, if the certificate is
    /// registered for that thing; otherwise it is the certificate's only thing.
    fn thing_of_client(&self, _certificate: &[u8; 32], _client_id: Option<&TwinId>) -> Option<TwinId> {
        None
    }
}

/// The key of an AWS client's persistent session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionKey {
    /// Site of the certificate's things.
    pub site: SiteId,
    /// SHA-256 of the certificate's public key.
    pub certificate: [u8; 32],
    /// The MQTT client id.
    pub client_id: Arc<str>,
}

/// An AWS client's persistent session: the subscriptions for its next connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSession {
    /// The time at which the session expires, unless it is renewed.
    pub ends_at: WallTime,
    /// Topic filters.
    pub filters: Vec<String>,
    /// The pending jobs that the client knows of, each as its thing and the version of `desired` that wrote the job.
    pub known_jobs: Vec<(TwinId, Version)>,
}

/// Stores the persistent sessions of AWS clients, so that they can resume on any node.
pub trait ClientSessions: Send + Sync {
    /// Reads a session. The read reflects all writes committed before the call. Returns `None` if the session does not
    /// exist or has expired.
    fn find(&self, key: SessionKey) -> BoxedFuture<Result<Option<ClientSession>, Refusal>>;

    /// Stores a session, replacing any earlier one. Returns `false` if the limit of stored sessions is reached.
    fn keep(&self, key: SessionKey, session: ClientSession) -> BoxedFuture<Result<bool, Refusal>>;

    /// Removes a session, if there is one.
    fn forget(&self, key: SessionKey) -> BoxedFuture<Result<(), Refusal>>;

    /// Deletes the expired sessions of the clients that this node is responsible for.
    fn sweep(&self) -> BoxedFuture<Result<(), Refusal>>;
}

/// The results of a client's TLS handshake. They are the same whichever node terminated TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsClient {
    /// The client's address.
    pub addr: SocketAddr,
    /// The certificate whose private key the client has proven to hold. Whether it is registered has not been checked.
    pub certificate: Option<CertificateKey>,
    /// The protocol that ALPN negotiated.
    pub alpn: Option<Vec<u8>>,
    /// The result of verifying the certificate against the group CAs; `None` if the client has no certificate, there is
    /// no group CA, or the group credentials could not be read.
    pub issued: Option<IssuedCertificate>,
    /// The host name that the client asked for (SNI).
    pub server_name: Option<String>,
}

/// A boxed future that can be sent between threads.
pub type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A connection to the node that serves devices.
pub struct ForwardingConnection {
    /// The byte stream to and from the device.
    pub stream: Box<dyn ByteStream>,
    /// Resolves when the node at the other end stops serving devices.
    pub over: BoxedFuture<()>,
}

/// The identity that a CONNECT claims, before authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimedIdentity {
    /// A device.
    Device(TwinId),
    /// An AWS client, by the SHA-256 of its certificate's public key.
    Client([u8; 32]),
}

/// A list of stored wills, each with its device and the `OwnerClock` of this node's leadership of the device's cell.
pub type DeviceWills = Vec<(TwinId, Will, OwnerClock)>;

/// The server's view of the cluster: which node serves devices, how to forward connections to it, and the stored wills.
pub trait DeviceRouting: Send + Sync {
    /// Returns the routing for one client, if routing depends on the client's identity; `None` if one node serves all
    /// clients.
    fn of_client(
        &self,
        claimed_identity: &mut dyn FnMut() -> Option<ClaimedIdentity>,
    ) -> Option<Arc<dyn DeviceRouting>> {
        let _ = claimed_identity;
        None
    }

    /// Returns whether this node currently serves devices. A standby does not.
    fn serves(&self) -> bool;

    /// Resolves once everything that was committed before the call can be read on this node. Refused if another node
    /// may have become the leader.
    fn committed_before(&self) -> BoxedFuture<Result<(), Refusal>>;

    /// Returns a number that identifies this node's current period of leadership; `None` if the node serves no devices.
    fn lead(&self) -> Option<u64> {
        self.serves().then_some(0)
    }

    /// A device's stored will.
    fn will(&self, device: &TwinId) -> Option<Will> {
        let _ = device;
        None
    }

    /// Returns the wills that were stored before this node's current period of leadership began.
    fn wills_left(&self) -> BoxedFuture<Result<DeviceWills, Refusal>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Forwards a client's connection to the node that serves it, where it arrives at
    /// [`ForwardedDeviceHandler::serve`](crate::ForwardedDeviceHandler::serve).
    fn open(&self, client: TlsClient) -> BoxedFuture<io::Result<ForwardingConnection>>;
}

/// A handler for HTTP connections, which is given the stream and the client's address.
pub type ServeHttp = Arc<dyn Fn(ReadAhead<TlsStream<TcpStream>>, SocketAddr) + Send + Sync>;

/// A second port, which serves both MQTT and HTTP.
///
/// If ALPN selects `http/1.1` or nothing, the client's first bytes decide between MQTT, MQTT over WebSockets, and HTTP.
#[derive(Clone)]
pub struct HttpsPort {
    /// The address to listen on; port 0 lets the system choose.
    pub addr: SocketAddr,
    /// The handler for connections that are not MQTT.
    pub serve: ServeHttp,
}

/// Options of an [`MqttServer`](crate::MqttServer).
#[derive(Clone)]
pub struct MqttOptions {
    /// The address to listen on, by TCP and by UDP; port 0 lets the system choose.
    pub addr: SocketAddr,
    /// The key for QUIC stateless resets, which tell devices that the node has restarted and lost their connections.
    pub reset_key: ResetKey,
    /// The second port, which also serves HTTP, if there is one.
    pub https: Option<HttpsPort>,
    /// TLS configuration, from
    /// [`NodeCertificates::mqtt_server_config`](twin_transports::tls::NodeCertificates::mqtt_server_config).
    pub tls: rustls::ServerConfig,
    /// The host name to which provisioning assigns devices. If `None`, the name that the device sent by SNI is used, or
    /// `localhost` if it sent none.
    pub hub_name: Option<String>,
    /// Returns the key that device keys are derived from, or `None` until one exists.
    pub master_key: Arc<dyn Fn() -> Option<MasterKey> + Send + Sync>,
    /// The registered credentials of devices and AWS clients.
    pub certificates: Arc<dyn CredentialLookup>,
    /// The store for the persistent sessions of AWS clients.
    pub client_sessions: Arc<dyn ClientSessions>,
    /// Routes each client to the node that serves it.
    pub nodes: Arc<dyn DeviceRouting>,
    /// Called for each security event.
    pub on_incident: Arc<dyn Fn(MqttIncident) + Send + Sync>,
    /// The clock for checking the expiry of tokens and certificates, for timestamps, and for scheduling wills.
    pub clock: Arc<dyn Clock>,
    /// The counters that the server updates.
    pub stats: Arc<MqttStats>,
}

impl std::fmt::Debug for MqttOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MqttOptions").field("addr", &self.addr).finish_non_exhaustive()
    }
}
