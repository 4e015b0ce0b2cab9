//! QUIC between nodes: an endpoint of its own, so that nothing gateways do delays what the nodes say to each other.
//!
//! Devices that reached a standby have a connection of their own to the active node, and so have REST requests: what is sent faster than it is
//! committed, or than a client reads it, fills the windows of that one, and not those of Raft. Backups and exports have a third one, with
//! windows for long ways: there are few of them, while any number of clients may read other answers slowly.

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
use crate::refuse::is_of_certificate;
use crate::tls::{PeerTls, SERVER_NAME};

/// Prefixes of the connection id in a client's first packet, which mark a connection as for devices, for requests, or for backups and
/// exports. They only select the windows; nodes that do not know a prefix use the usual ones.
const FOR_DEVICES: [u8; 8] = *b"devices/";
const FOR_REQUESTS: [u8; 8] = *b"requests";
const FOR_DOWNLOADS: [u8; 8] = *b"download";
/// Codes of QUIC for TLS alerts.
const TLS_ALERTS: std::ops::Range<u64> = 0x100..0x200;

/// An endpoint that accepts other nodes and connects to them. Port 0 lets the system choose.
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

/// Why TLS with whatever came to a node's port for others did not come to be. `None`: it went, or was cut off.
pub fn refusal_of_tls(error: &ConnectionError) -> Option<String> {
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

/// Did the other side refuse this node's certificate? It trusts another CA.
pub fn distrusts_certificate(error: &ConnectionError) -> bool {
    matches!(error, ConnectionError::ConnectionClosed(theirs) if is_of_certificate(theirs.error_code))
}

/// Client and server configuration of connections between nodes that carry one kind of traffic beside Raft, with
/// windows sized for it.
#[derive(Debug)]
pub struct SideChannelConfig {
    mark: [u8; 8],
    server: Arc<ServerConfig>,
    client: quinn::ClientConfig,
}

impl SideChannelConfig {
    /// Configures the channel for devices that reached a standby. `tls` is what the node shows other nodes.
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
        // Whose key it is shows later, so it may send no more at once than on any other connection.
        serving.receive_window(VarInt::from_u32(window_bytes.min(PEER_WINDOWS_BYTES)));
        Ok(Self { mark, server: Arc::new(server(tls, Arc::new(serving))?), client })
    }

    /// Is the incoming connection one of this channel?
    pub fn are_begun(&self, incoming: &Incoming) -> bool {
        incoming.orig_dst_cid().starts_with(&self.mark)
    }

    /// Accepts an incoming connection of this channel.
    pub fn accept(&self, incoming: Incoming) -> Result<Connecting, ConnectionError> {
        incoming.accept_with(self.server.clone())
    }

    /// Connects to a node of the cluster.
    pub async fn connect(&self, endpoint: &Endpoint, addr: SocketAddr) -> io::Result<Connection> {
        // QUIC wants 8 bytes that nobody can guess.
        let random: [u8; 12] = random_array(&SystemEntropy::new()).map_err(io::Error::other)?;
        let id = ConnectionId::new(&[&self.mark[..], &random].concat());
        let mut client = self.client.clone();
        client.initial_dst_cid_provider(Arc::new(move || id));
        let connecting = endpoint.connect_with(client, addr, SERVER_NAME).map_err(io::Error::other)?;
        connecting.await.map_err(|source| io::Error::other(EndpointError::Connection { addr, source }))
    }
}

/// The certificate that the other side has proven to hold the key of; `None`: it showed none.
pub fn peer_certificate(connection: &Connection) -> Option<CertificateDer<'static>> {
    let shown = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    shown.into_iter().next()
}

/// SHA-256 of that key.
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
    Arc::new(transport_of(PEER_STREAMS_MAX, PEER_WINDOW_BYTES, PEER_WINDOWS_BYTES))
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
    // A constant of seconds always fits QUIC's 62 bits of milliseconds.
    config.max_idle_timeout(IdleTimeout::try_from(PEER_IDLE_TIMEOUT).ok());
    config
}
