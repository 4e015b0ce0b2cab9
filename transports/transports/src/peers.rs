//! QUIC between nodes. It has its own endpoint, so that gateways' traffic never delays messages between nodes.
//!
//! A standby relays devices to the active node on one side channel (a separate connection), and REST requests on a
//! second. If data arrives faster than the node commits it or a client reads it, it fills the windows of that side
//! channel, not those of Raft's connection. Backups and exports use a third side channel, with windows large enough for
//! long round trips. The large windows are affordable because such downloads are few, whereas any number of clients may
//! read other responses slowly.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    Connecting, Connection, ConnectionError, ConnectionId, Endpoint, EndpointConfig, IdleTimeout, Incoming,
    ServerConfig, TokioRuntime, TransportConfig, VarInt,
};
use rustls_pki_types::CertificateDer;

use crate::auth::read_certificate;
use crate::endpoint::{EndpointError, with_large_packets};
use crate::entropy::{SystemEntropy, random_array};
use crate::limits::{
    DEVICE_STREAM_WINDOW_BYTES, DEVICE_STREAMS_MAX, DEVICE_STREAMS_WINDOW_BYTES, DOWNLOAD_STREAM_WINDOW_BYTES,
    DOWNLOAD_STREAMS_WINDOW_BYTES, PEER_IDLE_TIMEOUT, PEER_KEEP_ALIVE_INTERVAL, PEER_STREAMS_MAX, PEER_WINDOW_BYTES,
    PEER_WINDOWS_BYTES, REQUEST_STREAM_WINDOW_BYTES, REQUEST_STREAMS_WINDOW_BYTES,
};
use crate::refuse::is_certificate_alert;
use crate::tls::{PeerTls, SERVER_NAME};

/// Prefixes of the connection id in a client's first packet. They mark the connection as one for devices, for REST
/// requests, or for backups and exports. A prefix only selects the flow-control windows; a node that does not know it
/// uses the default windows.
const FOR_DEVICES: [u8; 8] = *b"devices/";
const FOR_REQUESTS: [u8; 8] = *b"requests";
const FOR_DOWNLOADS: [u8; 8] = *b"download";
/// The QUIC error codes that carry TLS alerts.
const TLS_ALERTS: std::ops::Range<u64> = 0x100..0x200;

/// Creates an endpoint that both accepts connections from other nodes and connects to them. If the port is 0, the
/// system chooses a free port.
pub fn peer_endpoint(addr: SocketAddr, tls: &PeerTls) -> Result<Endpoint, EndpointError> {
    let server = server(tls, transport())?;
    let bind = |source| EndpointError::Bind { addr, source };
    let socket = crate::endpoint::socket(addr).map_err(bind)?;
    let config = with_large_packets(EndpointConfig::default());
    let mut endpoint = Endpoint::new(config, Some(server), socket, Arc::new(TokioRuntime)).map_err(bind)?;
    endpoint.set_default_client_config(client(tls)?);
    Ok(endpoint)
}

/// An endpoint that only connects, for a node that belongs to no cluster yet.
pub fn guest_endpoint(peer: SocketAddr, tls: &PeerTls) -> Result<Endpoint, EndpointError> {
    let mut endpoint = crate::endpoint::client_endpoint(peer)?;
    endpoint.set_default_client_config(client(tls)?);
    Ok(endpoint)
}

/// Connects to a node of the cluster.
pub async fn connect_peer(endpoint: &Endpoint, addr: SocketAddr) -> Result<Connection, EndpointError> {
    let connecting = endpoint.connect(addr, SERVER_NAME).map_err(|source| EndpointError::Connect { addr, source })?;
    connecting.await.map_err(|source| EndpointError::Connection { addr, source })
}

/// Describes why an incoming TLS handshake on the peer port failed. `None` if the error is not a TLS alert, as when the
/// peer disconnected.
pub fn describe_tls_failure(error: &ConnectionError) -> Option<String> {
    match error {
        ConnectionError::TransportError(ours) if TLS_ALERTS.contains(&ours.code.into()) => {
            Some(format!("the peer's TLS handshake is not compatible with this port: {}", ours.reason))
        }
        ConnectionError::ConnectionClosed(theirs) if TLS_ALERTS.contains(&theirs.error_code.into()) => {
            Some(format!("the peer refused this node's certificate: {}", String::from_utf8_lossy(&theirs.reason)))
        }
        _ => None,
    }
}

/// Whether the peer refused this node's certificate, usually because it trusts another CA.
pub fn distrusts_certificate(error: &ConnectionError) -> bool {
    matches!(error, ConnectionError::ConnectionClosed(theirs) if is_certificate_alert(theirs.error_code))
}

/// Client and server configuration for a side channel: a connection between nodes, separate from Raft's, with windows
/// sized for one kind of traffic.
#[derive(Debug)]
pub struct SideChannelConfig {
    mark: [u8; 8],
    server: Arc<ServerConfig>,
    client: quinn::ClientConfig,
}

impl SideChannelConfig {
    /// Configures the channel for devices that reached a standby. `tls` is the node's TLS identity towards other nodes.
    pub fn for_devices(tls: &PeerTls) -> Result<Self, EndpointError> {
        let windows = (DEVICE_STREAMS_MAX, DEVICE_STREAM_WINDOW_BYTES, DEVICE_STREAMS_WINDOW_BYTES);
        Self::new(FOR_DEVICES, tls, windows)
    }

    /// Configures the channel for REST requests that reached a standby.
    pub fn for_requests(tls: &PeerTls) -> Result<Self, EndpointError> {
        let windows = (PEER_STREAMS_MAX, REQUEST_STREAM_WINDOW_BYTES, REQUEST_STREAMS_WINDOW_BYTES);
        Self::new(FOR_REQUESTS, tls, windows)
    }

    /// Configures the channel for backups and exports that clients fetch through a standby.
    pub fn for_downloads(tls: &PeerTls) -> Result<Self, EndpointError> {
        let windows = (PEER_STREAMS_MAX, DOWNLOAD_STREAM_WINDOW_BYTES, DOWNLOAD_STREAMS_WINDOW_BYTES);
        Self::new(FOR_DOWNLOADS, tls, windows)
    }

    fn new(
        mark: [u8; 8],
        tls: &PeerTls,
        (streams_max, stream_window_bytes, window_bytes): (u32, u32, u32),
    ) -> Result<Self, EndpointError> {
        let mut client = client(tls)?;
        client.transport_config(Arc::new(transport_of(streams_max, stream_window_bytes, window_bytes)));
        let mut serving = transport_of(streams_max, stream_window_bytes, window_bytes);
        // The peer's key is checked only after the connection is accepted. So an unverified peer gets no larger receive
        // window here than on a Raft connection.
        serving.receive_window(VarInt::from_u32(window_bytes.min(PEER_WINDOWS_BYTES)));
        Ok(Self { mark, server: Arc::new(server(tls, Arc::new(serving))?), client })
    }

    /// Whether the incoming connection belongs to this channel.
    pub fn matches_incoming(&self, incoming: &Incoming) -> bool {
        incoming.orig_dst_cid().starts_with(&self.mark)
    }

    /// Accepts an incoming connection of this channel.
    pub fn accept(&self, incoming: Incoming) -> Result<Connecting, ConnectionError> {
        incoming.accept_with(self.server.clone())
    }

    /// Connects to a node of the cluster.
    pub async fn connect(&self, endpoint: &Endpoint, addr: SocketAddr) -> io::Result<Connection> {
        // QUIC requires at least 8 unpredictable bytes in the first connection id.
        let random: [u8; 12] = random_array(&SystemEntropy::new()).map_err(io::Error::other)?;
        let id = ConnectionId::new(&[&self.mark[..], &random].concat());
        let mut client = self.client.clone();
        client.initial_dst_cid_provider(Arc::new(move || id));
        let connecting = endpoint.connect_with(client, addr, SERVER_NAME).map_err(io::Error::other)?;
        connecting.await.map_err(|source| io::Error::other(EndpointError::Connection { addr, source }))
    }
}

/// The peer's certificate, whose key it has proven to hold. `None` if it presented none.
pub fn peer_certificate(connection: &Connection) -> Option<CertificateDer<'static>> {
    let shown = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    shown.into_iter().next()
}

/// SHA-256 of the public key in the peer's certificate.
pub fn peer_key(connection: &Connection) -> Option<[u8; 32]> {
    Some(read_certificate(&peer_certificate(connection)?).ok()?.sha256)
}

fn client(tls: &PeerTls) -> Result<quinn::ClientConfig, EndpointError> {
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls.client_config()?)?));
    config.transport_config(transport());
    Ok(config)
}

fn server(tls: &PeerTls, transport: Arc<TransportConfig>) -> Result<ServerConfig, EndpointError> {
    let mut config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls.server_config()?)?));
    config.transport_config(transport);
    Ok(config)
}

fn transport() -> Arc<TransportConfig> {
    Arc::new(transport_of(PEER_STREAMS_MAX, PEER_WINDOW_BYTES.get() as u32, PEER_WINDOWS_BYTES))
}

fn transport_of(streams_max: u32, stream_window_bytes: u32, window_bytes: u32) -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(streams_max))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(stream_window_bytes))
        .receive_window(VarInt::from_u32(window_bytes))
        .send_window(window_bytes.into())
        .datagram_receive_buffer_size(None)
        .initial_rtt(Duration::from_millis(50))
        .keep_alive_interval(Some(PEER_KEEP_ALIVE_INTERVAL));
    // A timeout of this size always fits in QUIC's 62-bit millisecond field.
    config.max_idle_timeout(IdleTimeout::try_from(PEER_IDLE_TIMEOUT).ok());
    config
}
