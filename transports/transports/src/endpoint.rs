//! Creates QUIC endpoints with Twinmesh's stream and window limits.
//!
//! The defaults of QUIC libraries are made for browsers and file transfers: 100 streams and megabytes of window per
//! connection. A gateway needs only a handful of long-lived streams, and the lower limits let a node hold ten thousand
//! connections in little memory.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use quinn::crypto::rustls::{NoInitialCipherSuite, QuicClientConfig, QuicServerConfig};
use quinn::{
    Connection, ConnectionError, Endpoint, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, Runtime as _, TokioRuntime,
    TransportConfig, VarInt,
};
use socket2::SockRef;

use crate::auth::{ClientCertificate, Credentials};
use crate::limits::{
    CLIENT_INITIAL_RTT, CONNECTION_WINDOW_BYTES, DATAGRAM_BUFFER_BYTES, IDLE_TIMEOUT, INCOMING_CONNECTIONS_MAX,
    KEEP_ALIVE_INTERVAL, PACKET_BYTES_MAX, PACKET_PROBE_STEP_BYTES, SEND_WINDOW_BYTES, SOCKET_BUFFER_BYTES,
    STREAM_WINDOW_BYTES, STREAMS_MAX,
};
use crate::refuse::{is_certificate_alert, is_standby_refusal};
use crate::server::{GuardedSocket, TransportStats};
use crate::tls::{TlsError, client_config_as};

/// Why creating an endpoint or a connection failed.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// The UDP socket could not be bound.
    #[error("cannot bind UDP {addr}: {source}")]
    Bind {
        /// The address that could not be bound.
        addr: SocketAddr,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The TLS configuration could not be built from the certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The TLS configuration lacks the cipher suite that QUIC needs for its Initial packets.
    #[error("the TLS configuration is incompatible with QUIC: {0}")]
    CipherSuite(#[from] NoInitialCipherSuite),
    /// The connection attempt could not be started.
    #[error("cannot connect to {addr}: {source}")]
    Connect {
        /// The node's address.
        addr: SocketAddr,
        /// The underlying QUIC error.
        source: quinn::ConnectError,
    },
    /// The connection attempt failed.
    #[error("connection to {addr} failed: {source}")]
    Connection {
        /// The node's address.
        addr: SocketAddr,
        /// The underlying QUIC error.
        source: quinn::ConnectionError,
    },
}

impl EndpointError {
    /// Whether the node refused the gateway protocol in ALPN, as a standby does. See [`crate::tls::STANDBY_ALPN`].
    pub fn is_standby_refusal(&self) -> bool {
        let Self::Connection { source: ConnectionError::ConnectionClosed(close), .. } = self else { return false };
        is_standby_refusal(close.error_code)
    }

    /// Whether this side refused the peer's certificate, usually because another CA issued it.
    pub fn is_untrusted_certificate(&self) -> bool {
        let Self::Connection { source: ConnectionError::TransportError(failed), .. } = self else { return false };
        is_certificate_alert(failed.code)
    }
}

/// Creates the node's endpoint. Port 0 lets the system choose. `quic` holds the settings for stateless resets, see
/// [`crate::reset`]. `stats` counts the QUIC Initial packets that the rate limit drops.
pub fn server_endpoint(
    addr: SocketAddr,
    tls: rustls::ServerConfig,
    quic: EndpointConfig,
    stats: Arc<TransportStats>,
) -> Result<Endpoint, EndpointError> {
    let config = server_config(tls)?;
    let bind = |source| EndpointError::Bind { addr, source };
    let socket = socket(addr).and_then(|socket| TokioRuntime.wrap_udp_socket(socket)).map_err(bind)?;
    let socket = Arc::new(GuardedSocket::new(socket, stats));
    Endpoint::new_with_abstract_socket(with_large_packets(quic), Some(config), socket, Arc::new(TokioRuntime))
        .map_err(bind)
}

/// The node's QUIC server configuration.
pub(crate) fn server_config(tls: rustls::ServerConfig) -> Result<quinn::ServerConfig, EndpointError> {
    let crypto = QuicServerConfig::try_from(tls)?;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(Arc::new(transport(STREAMS_MAX, false)));
    config.max_incoming(INCOMING_CONNECTIONS_MAX);
    Ok(config)
}

/// Creates a gateway's endpoint on a free port, for any number of connections. The endpoint does not accept large
/// packets, because its receive buffers hold 2,048 packets of the maximum accepted size, and a gateway's box has little
/// memory.
pub fn client_endpoint(peer: SocketAddr) -> Result<Endpoint, EndpointError> {
    let addr = match peer {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let bind = |source| EndpointError::Bind { addr, source };
    let socket = socket(addr).map_err(bind)?;
    Endpoint::new(EndpointConfig::default(), None, socket, Arc::new(TokioRuntime)).map_err(bind)
}

/// Connects, and verifies the node's certificate against the credentials' CA and server name. Presents the gateway's
/// certificate if it has one. The gateway is authenticated later, by the handshake on the control stream.
pub async fn connect(
    endpoint: &Endpoint,
    addr: SocketAddr,
    credentials: &Credentials,
) -> Result<Connection, EndpointError> {
    connect_with(endpoint, addr, credentials, false).await
}

/// Like [`connect`]. With `large_packets`, MTU discovery probes for packets of up to [`PACKET_BYTES_MAX`]. The probes
/// add about 50 KB of traffic per connection.
pub async fn connect_with(
    endpoint: &Endpoint,
    addr: SocketAddr,
    credentials: &Credentials,
    large_packets: bool,
) -> Result<Connection, EndpointError> {
    let config = client_config(&credentials.ca, credentials.identity.certificate(), large_packets)?;
    let connecting = endpoint
        .connect_with(config, addr, &credentials.server_name)
        .map_err(|source| EndpointError::Connect { addr, source })?;
    connecting.await.map_err(|source| EndpointError::Connection { addr, source })
}

/// A gateway's QUIC client configuration with large packets, for callers that do not use [`connect`].
pub fn quic_client_config(ca_pem: &str) -> Result<quinn::ClientConfig, EndpointError> {
    client_config(ca_pem, None, true)
}

/// The QUIC client configuration of a gateway that presents the certificate `shown`, if any.
fn client_config(
    ca_pem: &str,
    shown: Option<&ClientCertificate>,
    large_packets: bool,
) -> Result<quinn::ClientConfig, EndpointError> {
    let crypto = QuicClientConfig::try_from(client_config_as(ca_pem, shown)?)?;
    let mut config = quinn::ClientConfig::new(Arc::new(crypto));
    // The node opens no streams.
    let mut transport = transport(0, large_packets);
    transport.initial_rtt(CLIENT_INITIAL_RTT);
    config.transport_config(Arc::new(transport));
    Ok(config)
}

/// Binds a UDP socket with a large receive buffer, as far as the system allows.
///
/// One socket receives from all gateways. With the usual default buffer of 208 KiB, a node drops packets when thousands
/// of gateways send at once, and repeated drops cost a gateway its connection.
pub(crate) fn socket(addr: SocketAddr) -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind(addr)?;
    let options = SockRef::from(&socket);
    let given = options.set_recv_buffer_size(SOCKET_BUFFER_BYTES).and_then(|()| options.recv_buffer_size());
    if !given.as_ref().is_ok_and(|bytes| *bytes >= SOCKET_BUFFER_BYTES) {
        tracing::info!(
            ?given,
            wanted = SOCKET_BUFFER_BYTES,
            "UDP receive buffer is smaller than requested; raise net.core.rmem_max to serve thousands of gateways"
        );
    }
    Ok(socket)
}

/// Configures the endpoint to accept packets up to `PACKET_BYTES_MAX`, the largest size that MTU discovery probes for
/// in [`transport`].
pub(crate) fn with_large_packets(mut config: EndpointConfig) -> EndpointConfig {
    let taken = config.max_udp_payload_size(PACKET_BYTES_MAX).is_ok();
    debug_assert!(taken, "every size from 1200 bytes up is allowed");
    config
}

fn transport(peer_streams_max: u32, large_packets: bool) -> TransportConfig {
    let mut config = TransportConfig::default();
    let mut packets = MtuDiscoveryConfig::default();
    if large_packets {
        packets.upper_bound(PACKET_BYTES_MAX);
    } else {
        packets.minimum_change(PACKET_PROBE_STEP_BYTES);
    }
    config.mtu_discovery_config(Some(packets));
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(peer_streams_max))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(SEND_WINDOW_BYTES)
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_BYTES))
        .datagram_send_buffer_size(DATAGRAM_BUFFER_BYTES)
        .keep_alive_interval(Some(KEEP_ALIVE_INTERVAL));
    // A timeout of this size always fits in QUIC's 62-bit millisecond field.
    config.max_idle_timeout(IdleTimeout::try_from(IDLE_TIMEOUT).ok());
    config
}
