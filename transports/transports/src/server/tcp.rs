//! Gateways that connect over byte streams: over TCP where QUIC is blocked, or over the link of another gateway of
//! their site.
//!
//! TCP uses the same port number as QUIC. Both transports share the same limits: the slots for unauthenticated
//! connections, the total number of connections, and the rate of new connections per source.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use quinn::{Endpoint, EndpointConfig};
use rustls::server::{Accepted, Acceptor, ClientHello};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};
use tracing::Instrument as _;
use twin_core::ids::GatewayId;

use super::accept::{ConnectionSlots, GatewayServer, ServerError};
use super::backend::SessionBackend;
use super::handshake::with_relay;
use super::options::ServerOptions;
use super::stats::TransportStats;
use crate::endpoint::server_endpoint;
use crate::limits::{ACCEPT_PAUSE, PORT_TRIES, TCP_BACKLOG};
use crate::link::{BoxedStream, HandshakeFailure, Link, ProxyUplinkPermit, set_tcp_options};
use crate::open_files;
use crate::refuse::RefusalCode;
use crate::tls::ALPN;

/// A TCP connection that another listener on the port has accepted, and whose TLS client hello names the gateway
/// protocol.
pub struct GatewayTcpConnection {
    /// The TLS client hello that was read.
    pub hello: Accepted,
    /// The connection.
    pub stream: std::net::TcpStream,
}

/// Whether a TLS client hello names the gateway protocol in ALPN.
pub fn is_for_gateways(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut names| names.any(|name| name == ALPN))
}

/// An accepted byte stream, before its TLS handshake is complete.
pub(super) struct IncomingConnection {
    pub(super) stream: BoxedStream,
    pub(super) peer: SocketAddr,
    pub(super) hello: Option<Accepted>,
    /// The proxy that relays the stream; `None` for a TCP connection.
    pub(super) carried: Option<RelayOrigin>,
}

/// The proxy gateway whose link carries a relayed byte stream.
pub(super) struct RelayOrigin {
    pub(super) by: GatewayId,
    pub(super) _place: ProxyUplinkPermit,
}

impl IncomingConnection {
    /// Wraps a TCP connection. Returns `None` if its options cannot be set, which means that it is already closed.
    fn by_tcp(stream: TcpStream, peer: SocketAddr, hello: Option<Accepted>) -> Option<Self> {
        set_tcp_options(&stream).ok()?;
        Some(Self { stream: Box::new(stream), peer, hello, carried: None })
    }
}

/// The sources of incoming byte-stream connections.
pub(super) struct StreamListeners {
    /// The TCP listener; `None` if TCP is disabled, another listener has the port, or binding failed.
    listener: Option<TcpListener>,
    handed_over: mpsc::Receiver<GatewayTcpConnection>,
    /// Proxied connections, handed over by the sessions of proxy gateways.
    carried: mpsc::Receiver<IncomingConnection>,
}

impl StreamListeners {
    pub(super) fn new(
        listener: Option<TcpListener>,
        handed_over: mpsc::Receiver<GatewayTcpConnection>,
        carried: mpsc::Receiver<IncomingConnection>,
    ) -> Self {
        Self { listener, handed_over, carried }
    }

    /// Waits for the next connection.
    pub(super) async fn next(&mut self) -> IncomingConnection {
        loop {
            let arrived = tokio::select! {
                (stream, peer) = accepted(self.listener.as_ref()) => IncomingConnection::by_tcp(stream, peer, None),
                Some(handed_over) = self.handed_over.recv() => TcpStream::from_std(handed_over.stream)
                    .and_then(|stream| Ok((stream.peer_addr()?, stream)))
                    .ok()
                    .and_then(|(peer, stream)| IncomingConnection::by_tcp(stream, peer, Some(handed_over.hello))),
                Some(carried) = self.carried.recv() => Some(carried),
            };
            if let Some(arrived) = arrived {
                return arrived;
            }
        }
    }
}

/// Binds the QUIC endpoint, and a TCP listener on the same port number.
pub(super) fn bind(
    options: &ServerOptions,
    quic: &EndpointConfig,
    stats: &Arc<TransportStats>,
) -> Result<(Endpoint, Option<TcpListener>), ServerError> {
    let mut tries = if options.addr.port() == 0 { PORT_TRIES } else { 1 };
    loop {
        let endpoint = server_endpoint(options.addr, options.tls.clone(), quic.clone(), stats.clone())?;
        if !options.tcp {
            return Ok((endpoint, None));
        }
        let address = endpoint.local_addr().map_err(ServerError::Address)?;
        tries -= 1;
        match listen(address) {
            Ok(listener) => return Ok((endpoint, Some(listener))),
            Err(_) if tries > 0 => {}
            Err(error) => {
                tracing::warn!(%address, %error, "failed to bind TCP port; gateways can reach this node over UDP only");
                return Ok((endpoint, None));
            }
        }
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    // Call `listen` again, because the standard library's backlog is short.
    socket2::SockRef::from(&listener).listen(TCP_BACKLOG)?;
    TcpListener::from_std(listener)
}

/// Accepts the next TCP connection. Waits forever if there is no listener.
async fn accepted(listener: Option<&TcpListener>) -> (TcpStream, SocketAddr) {
    let Some(listener) = listener else { return std::future::pending().await };
    loop {
        match listener.accept().await {
            Ok(accepted) if open_files::may_keep(&accepted.0) => return accepted,
            Ok((_, peer)) => tracing::warn!(%peer, "gateway connection refused: too many open files"),
            Err(error) => {
                // The connection is already gone, or file descriptors have run out. Pause so that other connections can
                // close.
                tracing::debug!(%error, "failed to accept TCP connection");
                sleep_until(Instant::now() + ACCEPT_PAUSE).await;
            }
        }
    }
}

impl<B: SessionBackend> GatewayServer<B> {
    /// Runs the TLS handshake on a byte stream, and serves the resulting link.
    pub(super) async fn on_byte_stream(self: Arc<Self>, arrived: IncomingConnection, place: ConnectionSlots) {
        let IncomingConnection { stream, peer, hello, carried } = arrived;
        let stats = self.handle().stats().clone();
        let serving = self.serving();
        serving.wait_for_takeover(&place.unauthenticated).await;
        let period = serving.period();
        let tls = serving.tls();
        let carrier = carried.as_ref().map(|carried| carried.by.clone());

        let span = tracing::info_span!(
            "session",
            %peer,
            through = carrier.as_ref().map(tracing::field::display),
            gateway = tracing::field::Empty,
            session = tracing::field::Empty
        );

        async {
            let linking = async {
                let hello = match hello {
                    Some(hello) => StartHandshake::from_parts(hello, stream),
                    None => LazyConfigAcceptor::new(Acceptor::default(), stream).await?,
                };
                Link::accept_hello(hello, peer, carrier.clone(), tls).await
            };
            let Ok(linked) = timeout(self.handshake_timeout(), linking).await else { return };
            let link = match linked {
                Ok(link) => link,
                Err(HandshakeFailure::NotTrusted(error)) => {
                    tracing::info!(%error, "connection refused: client certificate not accepted");
                    return stats.count_refusal(RefusalCode::BadCertificate);
                }
                Err(HandshakeFailure::Standby) => return stats.standby_refusals.add(1),
                Err(HandshakeFailure::Refused(error)) => {
                    stats.distrust.seen(peer.ip());
                    let how = with_relay(&error.to_string(), carrier.as_ref());
                    return self.backend().certificate_distrusted(peer, &how);
                }
                Err(_) => return,
            };

            let (all, open) = match &carried {
                None => (&stats.tcp_connections, &stats.tcp_connections_open),
                Some(_) => (&stats.carried_links, &stats.carried_links_open),
            };
            all.add(1);
            let _open = open.enter();
            self.serve(&link, place.unauthenticated, &period).await;
            link.gone().await;
        }
        .instrument(span)
        .await;
    }
}
