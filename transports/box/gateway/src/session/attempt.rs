//! A single attempt to connect to one address: over QUIC with a fallback to TCP, or through an HTTP proxy.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::{ConnectionError, Endpoint};
use tokio::time::{Instant, sleep_until, timeout};
use twin_transports::auth::Credentials;
use twin_transports::endpoint::{EndpointError, client_endpoint, connect_with};
use twin_transports::link::{HandshakeFailure, Link, LinkError};
use twin_transports::refuse::RefusalCode;

use crate::lan::ProxyGateway;
use crate::limits::{QUIC_HEAD_START, TURNED_AWAY_PAUSE, WELCOME_CONNECTS};
use crate::session::address::NodeAddress;
use crate::session::end::SessionEnd;
use crate::session::transport_choice::{QuicSettings, TransportChoice};

/// A connected link to a node, before the session handshake.
pub(crate) struct FreshLink {
    /// The QUIC endpoint; `None` for a TCP or relayed link.
    endpoint: Option<Endpoint>,
    pub(crate) link: Link,
    pub(crate) address: NodeAddress,
    /// The gateway that relays the link, if any.
    pub(crate) through: Option<ProxyGateway>,
    /// The credentials that the connection was made with.
    pub(crate) credentials: Arc<Credentials>,
    /// When the attempt began.
    pub(crate) begun: Instant,
    /// The time taken to establish the connection.
    pub(crate) took: Duration,
}

impl FreshLink {
    /// Wraps a link that is relayed by another gateway.
    pub(crate) fn carried(link: Link, through: ProxyGateway, credentials: Arc<Credentials>, begun: Instant) -> Self {
        let address = NodeAddress::Socket(through.address);
        let took = begun.elapsed();
        Self { endpoint: None, link, address, through: Some(through), credentials, begun, took }
    }

    /// The node's address, if the link is the TCP fallback for QUIC.
    pub(crate) fn fallback_address(&self) -> Option<SocketAddr> {
        match self.address {
            NodeAddress::Socket(address) if self.endpoint.is_none() && self.through.is_none() => Some(address),
            _ => None,
        }
    }

    /// Waits until a closed link has finished sending.
    pub(crate) async fn gone(&self) {
        match &self.endpoint {
            Some(endpoint) => endpoint.wait_idle().await,
            None => self.link.gone().await,
        }
    }
}

/// Why a connection attempt failed.
pub(crate) enum ConnectFailure {
    /// The node responded, but the connection was refused or failed.
    Answered(SessionEnd),
    /// No usable response arrived from the node: it was silent, or a socket or network error occurred.
    Silent(SessionEnd),
}

impl From<ConnectFailure> for SessionEnd {
    fn from(unreached: ConnectFailure) -> Self {
        let (ConnectFailure::Answered(end) | ConnectFailure::Silent(end)) = unreached;
        end
    }
}

/// Connects to the node at `address`, with a timeout.
pub(crate) async fn reach(
    address: &NodeAddress,
    credentials: Arc<Credentials>,
    attempt_timeout: Duration,
    transport_choice: Arc<Mutex<TransportChoice>>,
) -> Result<FreshLink, SessionEnd> {
    let begun = Instant::now();
    let connect = async {
        match address {
            NodeAddress::Socket(address) => reach_by_either(*address, &credentials, &transport_choice).await,
            NodeAddress::Tunnel { .. } => Ok(by_tcp(address, &credentials).await?),
        }
    };
    match timeout(attempt_timeout, connect).await {
        Ok(Ok(reached)) => Ok(FreshLink { begun, ..reached }),
        Ok(Err(end)) => Err(end),
        Err(_) => Err(SessionEnd::Failed(format!("{address} did not respond within {attempt_timeout:?}"))),
    }
}

async fn reach_by_either(
    address: SocketAddr,
    credentials: &Arc<Credentials>,
    transport_choice: &Mutex<TransportChoice>,
) -> Result<FreshLink, SessionEnd> {
    let tcp_at = transport_choice.lock().asked(address, Instant::now());
    let mut quic = pin!(by_quic(address, credentials, transport_choice));
    let mut tcp = pin!(async {
        sleep_until(tcp_at).await;
        by_tcp(&NodeAddress::Socket(address), credentials).await
    });

    let (quic, tcp) = tokio::select! {
        biased;
        quic = &mut quic => match quic {
            Err(ConnectFailure::Silent(_)) => (quic, tcp.await),
            answered => {
                transport_choice.lock().answered(address);
                return answered.map_err(Into::into);
            }
        },
        tcp = &mut tcp => match tcp {
            // TCP connected first, but perhaps only because the node restarted after the QUIC attempt began. So try
            // QUIC once more.
            Ok(reached) if !transport_choice.lock().is_blocked() => {
                let attempt_timeout = QUIC_HEAD_START.max(reached.took * WELCOME_CONNECTS);
                let again = timeout(attempt_timeout, by_quic(address, credentials, transport_choice)).await;
                (again.unwrap_or_else(|late| Err(ConnectFailure::Silent(SessionEnd::failed(late)))), Ok(reached))
            }
            Err(ConnectFailure::Silent(_)) => (quic.await, tcp),
            answered => return answered.map_err(Into::into),
        },
    };

    match (quic, tcp) {
        (Err(ConnectFailure::Silent(_)), Ok(reached)) => {
            tracing::info!(%address, "node responds over TCP but not over QUIC; falling back to TCP");
            transport_choice.lock().blocked(Instant::now());
            Ok(reached)
        }
        (Err(ConnectFailure::Silent(_)), Err(ConnectFailure::Answered(end)))
        | (Err(ConnectFailure::Silent(end)), Err(ConnectFailure::Silent(_))) => Err(end),
        (answered, _) => {
            transport_choice.lock().answered(address);
            answered.map_err(Into::into)
        }
    }
}

/// Connects over QUIC. The caller sets the timeout.
pub(crate) async fn by_quic(
    address: SocketAddr,
    credentials: &Arc<Credentials>,
    transport_choice: &Mutex<TransportChoice>,
) -> Result<FreshLink, ConnectFailure> {
    let begun = Instant::now();
    let QuicSettings { large_packets, endpoint } = transport_choice.lock().quic.clone();
    let endpoint = endpoint
        .map_or_else(|| client_endpoint(address), Ok)
        .map_err(|error| ConnectFailure::Silent(SessionEnd::failed(error)))?;
    match connect_with(&endpoint, address, credentials, large_packets).await {
        Ok(connection) => Ok(FreshLink {
            endpoint: Some(endpoint),
            link: Link::Quic(connection),
            address: NodeAddress::Socket(address),
            through: None,
            credentials: Arc::clone(credentials),
            begun,
            took: begun.elapsed(),
        }),
        Err(error) => Err(not_connected(address, error)),
    }
}

async fn by_tcp(address: &NodeAddress, credentials: &Arc<Credentials>) -> Result<FreshLink, ConnectFailure> {
    let begun = Instant::now();
    let connect = async {
        let stream = address.connect_tcp().await?;
        let peer = stream.peer_addr()?;
        Link::connect_on(stream, peer, credentials).await
    };

    match connect.await {
        Ok(link) => {
            let took = begun.elapsed();
            Ok(FreshLink {
                endpoint: None,
                link,
                address: address.clone(),
                through: None,
                credentials: Arc::clone(credentials),
                begun,
                took,
            })
        }
        Err(HandshakeFailure::Standby) => Err(ConnectFailure::Answered(standby(address))),
        Err(HandshakeFailure::NotTrusted(error)) => Err(ConnectFailure::Answered(not_trusted(&error))),
        Err(error) => {
            Err(ConnectFailure::Silent(SessionEnd::Failed(format!("connection to {address} failed: {error}"))))
        }
    }
}

fn standby(address: impl std::fmt::Display) -> SessionEnd {
    SessionEnd::Standby(format!("{address} is a standby"))
}

fn not_trusted(error: &dyn std::fmt::Display) -> SessionEnd {
    SessionEnd::Failed(format!("{error}; the CA in the credentials does not match the node at this address"))
}

/// The TLS alerts that the gateway raises when it does not trust the node's certificate: bad certificate, unknown CA,
/// and invalid signature. A certificate from the wrong CA causes the last alert, because every node's CA has the same
/// name.
const NOT_TRUSTED: [u8; 3] = [42, 48, 51];

/// Classifies a failed QUIC connection. A node at its connection limit refuses with a QUIC error code, and a standby
/// refuses in the TLS handshake.
fn not_connected(address: SocketAddr, error: EndpointError) -> ConnectFailure {
    if error.is_standby_refusal() {
        return ConnectFailure::Answered(standby(address));
    }

    ConnectFailure::Answered(match &error {
        EndpointError::Connection { source: ConnectionError::TransportError(failed), .. }
            if NOT_TRUSTED.iter().any(|alert| failed.code == quinn::TransportErrorCode::crypto(*alert)) =>
        {
            not_trusted(&error)
        }
        EndpointError::Connection { source: ConnectionError::ConnectionClosed(close), .. }
            if close.error_code == quinn::TransportErrorCode::CONNECTION_REFUSED =>
        {
            SessionEnd::Refused {
                code: RefusalCode::Busy.as_str().to_owned(),
                message: error.to_string(),
                retry_after: Some(TURNED_AWAY_PAUSE),
                next: None,
            }
        }
        EndpointError::Connection { source, .. } if *source != ConnectionError::TimedOut => {
            match LinkError::from(source.clone()).into() {
                refused @ SessionEnd::Refused { .. } => refused,
                _ => SessionEnd::failed(error),
            }
        }
        _ => return ConnectFailure::Silent(SessionEnd::failed(error)),
    })
}
