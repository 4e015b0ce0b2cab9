//! The MQTT server's options.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use twin_core::clock::Clock;
use twin_core::credentials::{DeviceCredentials, GroupCredential, IssuedCertificate};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{OwnerClock, WallTime};
use twin_core::refusal::Refusal;
use twin_core::will::Will;
use twin_transports::auth::CertificateKey;
use twin_transports::link::ByteStream;
use twin_transports::reset::ResetKey;

use crate::keys::MasterKey;
use crate::slots::MqttStats;
use crate::websocket::ReadAhead;

/// An incident that does not occur in normal operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MqttIncident {
    /// A device was not let in.
    Refused {
        /// The id that the client claimed; may be any text.
        device: String,
        /// The client's address.
        peer: SocketAddr,
        /// Why.
        why: String,
    },
    /// TLS with whatever came did not come to be.
    TlsFailed {
        /// The client's address.
        peer: SocketAddr,
        /// The client refused the node's certificate.
        distrusts: bool,
        /// Why.
        why: String,
    },
    /// A device signed in from another address while it was connected: the older connection was closed.
    Replaced {
        /// The device's id.
        device: String,
        /// The address of the newer connection.
        peer: SocketAddr,
        /// The address of the older connection.
        standing: SocketAddr,
    },
}

/// Looks up registered keys and certificates. Called from async tasks, so it must not block.
pub trait CredentialLookup: Send + Sync {
    /// A device's credentials; `None` if they cannot be read now.
    fn of_device(&self, device: &TwinId) -> Option<DeviceCredentials>;

    /// The group credentials; `None` if they cannot be read now.
    fn groups(&self) -> Option<Vec<GroupCredential>> {
        Some(Vec::new())
    }

    /// Prepares a site for its first MQTT device, which a group credential has admitted without an individual registration.
    fn serve_site(&self, _site: &SiteId) -> BoxedFuture<Result<(), Refusal>> {
        Box::pin(async { Ok(()) })
    }

    /// The site of a client of AWS's shadows, by the SHA-256 of its certificate's public key; `None`: the certificate is none's, or there is
    /// nothing more that it might touch.
    fn site_of_client(&self, certificate: &[u8; 32]) -> Option<SiteId>;

    /// May that client read and change this thing?
    fn may_access_thing(&self, certificate: &[u8; 32], thing: &TwinId) -> bool;

    /// The only thing that the client's certificate names; `None` if it names none or several, or covers its whole site.
    fn only_thing(&self, _certificate: &[u8; 32]) -> Option<TwinId> {
        None
    }

    /// The thing that a client is the device of: the one named like the client, if the certificate names it, or else its only one.
    fn thing_of_client(&self, _certificate: &[u8; 32], _client_id: Option<&TwinId>) -> Option<TwinId> {
        None
    }
}

/// Key of a session of AWS's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionKey {
    /// Site of the certificate's things.
    pub site: SiteId,
    /// SHA-256 of the certificate's public key.
    pub certificate: [u8; 32],
    /// The client's own name.
    pub client_id: Arc<str>,
}

/// Subscriptions of a client of AWS's shadows, for its next connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSession {
    /// When the session ends, if the client does not come before.
    pub ends_at: WallTime,
    /// Topic filters.
    pub filters: Vec<String>,
}

/// Keeps sessions of AWS's clients for all nodes.
pub trait ClientSessions: Send + Sync {
    /// The session as it was committed before the call; `None`: there is none, or it has ended.
    fn find(&self, key: SessionKey) -> BoxedFuture<Result<Option<ClientSession>, Refusal>>;

    /// Keeps a session in the place of the one that there was. `false`: there is no room for it.
    fn keep(&self, key: SessionKey, session: ClientSession) -> BoxedFuture<Result<bool, Refusal>>;

    /// Removes a session, if there is one.
    fn forget(&self, key: SessionKey) -> BoxedFuture<Result<(), Refusal>>;

    /// Removes those that have ended, where this node serves their clients.
    fn sweep(&self) -> BoxedFuture<Result<(), Refusal>>;
}

/// A client as TLS identifies it, which is the same whichever node terminated TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsClient {
    /// The client's address.
    pub addr: SocketAddr,
    /// The certificate whose key it has proven to hold; nobody has looked at who that is.
    pub certificate: Option<CertificateKey>,
    /// The protocol that was agreed on by ALPN.
    pub alpn: Option<Vec<u8>>,
    /// The result of verifying the certificate against the group CAs; `None` without a certificate or such a CA.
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
    /// Resolves when that node no longer serves devices.
    pub over: BoxedFuture<()>,
}

/// Whom a CONNECT says that it comes from, before that is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimedIdentity {
    /// A device.
    Device(TwinId),
    /// A client of AWS's shadows, by the SHA-256 of its certificate's public key.
    Client([u8; 32]),
}

/// Wills by device, each with the lead under which this node serves the device's cell.
pub type DeviceWills = Vec<(TwinId, Will, OwnerClock)>;

/// Knowledge of which node serves devices, the way there, and what devices left with it.
pub trait DeviceRouting: Send + Sync {
    /// The routing for one client, if it depends on who the client is; `None` if one node serves all.
    fn of_client(&self, whose: &mut dyn FnMut() -> Option<ClaimedIdentity>) -> Option<Arc<dyn DeviceRouting>> {
        let _ = whose;
        None
    }

    /// Does this node serve devices now? A standby does not.
    fn serves(&self) -> bool;

    /// Resolves once everything can be read here that was registered before the call. Refused where another node may serve devices by now.
    fn committed_before(&self) -> BoxedFuture<Result<(), Refusal>>;

    /// Number of the lead under which this node serves devices, another one with each; `None`: it serves none.
    fn lead(&self) -> Option<u64> {
        self.serves().then_some(0)
    }

    /// The will that is kept of a device.
    fn will(&self, device: &TwinId) -> Option<Will> {
        let _ = device;
        None
    }

    /// Wills that devices left before this node had its lead.
    fn wills_left(&self) -> BoxedFuture<Result<DeviceWills, Refusal>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Opens a connection on behalf of this client, which arrives at [`ForwardedDeviceHandler::serve`](crate::ForwardedDeviceHandler::serve) there.
    fn open(&self, client: TlsClient) -> BoxedFuture<io::Result<ForwardingConnection>>;
}

/// Serves HTTP to a client at this address.
pub type ServeHttp = Arc<dyn Fn(ReadAhead<TlsStream<TcpStream>>, SocketAddr) + Send + Sync>;

/// A second port, for MQTT and HTTP. Who asks for `http/1.1` by ALPN, or for nothing, is served by what the first bytes are: MQTT, a WebSocket for
/// it, or HTTP.
#[derive(Clone)]
pub struct HttpsPort {
    /// The address to listen on; port 0 lets the system choose.
    pub addr: SocketAddr,
    /// Takes the connections that are not MQTT.
    pub serve: ServeHttp,
}

/// Options of an [`MqttServer`](crate::MqttServer).
#[derive(Clone)]
pub struct MqttOptions {
    /// The address to listen on, by TCP and by UDP; port 0 lets the system choose.
    pub addr: SocketAddr,
    /// The key by which devices learn that the node was killed and started again.
    pub reset_key: ResetKey,
    /// `None`: there is no such port.
    pub https: Option<HttpsPort>,
    /// TLS configuration, from
    /// [`NodeCertificates::mqtt_server_config`](twin_transports::tls::NodeCertificates::mqtt_server_config).
    pub tls: rustls::ServerConfig,
    /// The host name that provisioning assigns devices to; `None`: the name that the device asked for, or `localhost`.
    pub hub_name: Option<String>,
    /// The key that devices' keys are derived from; `None` as long as there is none.
    pub master_key: Arc<dyn Fn() -> Option<MasterKey> + Send + Sync>,
    /// Whom a certificate stands for.
    pub certificates: Arc<dyn CredentialLookup>,
    /// Keeps the sessions of AWS's clients.
    pub client_sessions: Arc<dyn ClientSessions>,
    /// The other nodes.
    pub nodes: Arc<dyn DeviceRouting>,
    /// Hears of what should not happen.
    pub on_happened: Arc<dyn Fn(MqttIncident) + Send + Sync>,
    /// The clock by whose wall time tokens end.
    pub clock: Arc<dyn Clock>,
    /// The counters that the server updates.
    pub stats: Arc<MqttStats>,
}

impl std::fmt::Debug for MqttOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MqttOptions").field("addr", &self.addr).finish_non_exhaustive()
    }
}
