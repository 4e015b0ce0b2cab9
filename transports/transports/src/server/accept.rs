//! The server: accepts connections within its limits, and turns them into sessions.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::{ConnectionError, Endpoint, EndpointConfig, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;
use twin_core::refusal::Refusal;

use super::backend::{SessionBackend, VerifiedHello};
use super::crediting::{expected_sessions, first_credit};
use super::downlink::SessionDownlink;
use super::enrolment::send_answer;
use super::handshake::{HandshakeError, ProofVerifier};
use super::options::ServerOptions;
use super::outgoing::outgoing;
use super::proxied::RelayedLinkAcceptor;
use super::readings::QueuedViewBytes;
use super::serving::{ServingSwitch, spread};
use super::session::{ServerSession, SessionCloseGuard, run_session, send_refusal};
use super::shedding::LoadShedder;
use super::silence::SilenceMonitor;
use super::slots::{HandshakeSlot, HandshakeSlots};
use super::stats::TransportStats;
use super::tcp::{GatewayTcpConnection, IncomingConnection, StreamListeners, bind};
use crate::auth::GatewayKey;
use crate::codec::{FrameReader, FrameWriter};
use crate::endpoint::EndpointError;
use crate::entropy::{EntropyError, random_array};
use crate::frames::session::Welcome;
use crate::limits::{
    BACKGROUND_ATTACHES_MAX, FAREWELL_TIMEOUT, FRAME_BYTES_MAX, FRAME_BYTES_MAX_UNAUTHENTICATED, HANDED_OVER_MAX,
    SHUTDOWN_TIMEOUT, SILENCE_CHECK_INTERVAL,
};
use crate::link::{Link, LinkError};
use crate::refuse::{RefusalCode, SessionRefusal, is_certificate_alert, is_standby_refusal};

/// Why a server did not start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The endpoint could not be created.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The socket's local address could not be read.
    #[error("cannot get the socket's local address: {0}")]
    Address(std::io::Error),
    /// The operating system's random number generator failed.
    #[error(transparent)]
    Entropy(#[from] EntropyError),
}

/// The server that accepts gateway connections. Bind it, keep a [`ServerHandle`], and [`run`](GatewayServer::run) it.
pub struct GatewayServer<B: SessionBackend> {
    options: ServerOptions,
    backend: Arc<B>,
    endpoint: Endpoint,
    arrivals: tokio::sync::Mutex<StreamListeners>,
    /// Hands relayed connections from sessions to the accept loop.
    carried: mpsc::Sender<IncomingConnection>,
    verifier: ProofVerifier,
    handle: ServerHandle,
    views_waiting: Arc<QueuedViewBytes>,
    attach_quotas: Arc<Semaphore>,
    silence: SilenceMonitor,
    shedder: LoadShedder,
}

/// The slots that a connection occupies in the server's connection limits.
pub(super) struct ConnectionSlots {
    /// Held until the connection has authenticated.
    pub(super) unauthenticated: HandshakeSlot,
    _all: OwnedSemaphorePermit,
}

/// A handle to read a server's address and counters, and to control and stop it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ServerHandle {
    local_addr: SocketAddr,
    stats: Arc<TransportStats>,
    serving: Arc<ServingSwitch>,
    handed_over: mpsc::Sender<GatewayTcpConnection>,
    stop: CancellationToken,
    stopped: CancellationToken,
}

impl ServerHandle {
    /// The address that the server listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// The server's counters.
    pub fn stats(&self) -> &Arc<TransportStats> {
        &self.stats
    }

    /// Starts or stops serving gateways. Cheap and idempotent.
    ///
    /// A standby refuses gateways in the TLS handshake, so that they try the next node at once. When a node becomes a
    /// standby, its open sessions end with [`RefusalCode::Unavailable`] and a short retry time, which is spread out if
    /// there are thousands of sessions.
    pub fn serve_gateways(&self, serves: bool) {
        if self.serving.set(serves) {
            tracing::info!(serves, "node {} accepting gateway connections", if serves { "started" } else { "stopped" });
        }
    }

    /// Announces that this node is about to serve gateways. Arriving gateways then wait for up to a quarter of a second
    /// instead of trying another node. Once half of the slots for unauthenticated connections are taken, further
    /// gateways are refused at once.
    pub fn take_over_gateways(&self) {
        self.serving.take_over();
    }

    /// Hands a gateway's TCP connection from the REST listener over to this server, when both share a port. The
    /// connection is closed if the server's queue is full.
    pub fn hand_over(&self, connection: GatewayTcpConnection) {
        drop(self.handed_over.try_send(connection));
    }

    /// Stops the server: accepts no new connections, and ends every session with `shutting-down`. Returns when all
    /// sessions have ended, or at the latest after [`SHUTDOWN_TIMEOUT`] plus [`FAREWELL_TIMEOUT`].
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.stopped.cancelled().await;
    }
}

impl<B: SessionBackend> GatewayServer<B> {
    /// Binds the endpoint. Incoming connections queue up, within QUIC's limit, until the server runs.
    pub fn bind(options: ServerOptions, backend: Arc<B>) -> Result<Self, ServerError> {
        let quic = match &options.reset_key {
            Some(key) => key.endpoint_config(random_array(&*options.entropy)?),
            None => EndpointConfig::default(),
        };
        let stats = Arc::<TransportStats>::default();
        let stop = CancellationToken::new();
        let serving = Arc::new(ServingSwitch::new(&options.tls, stats.clone(), stop.clone())?);
        serving.set(options.serves_gateways);

        let (endpoint, tcp) = bind(&options, &quic, &stats)?;
        let local_addr = endpoint.local_addr().map_err(ServerError::Address)?;
        let verifier = ProofVerifier::new(&*options.entropy)?;
        serving.bound(endpoint.clone());

        let (handed_over, arriving) = mpsc::channel(HANDED_OVER_MAX);
        let (carried, carried_arriving) = mpsc::channel(HANDED_OVER_MAX);
        let arrivals = StreamListeners::new(tcp, arriving, carried_arriving).into();
        let handle = ServerHandle { local_addr, stats, serving, handed_over, stop, stopped: CancellationToken::new() };
        Ok(Self {
            options,
            backend,
            endpoint,
            arrivals,
            carried,
            verifier,
            handle,
            views_waiting: Arc::default(),
            attach_quotas: Arc::new(Semaphore::new(BACKGROUND_ATTACHES_MAX)),
            silence: SilenceMonitor::default(),
            shedder: LoadShedder::default(),
        })
    }

    /// Returns a handle to the server.
    pub fn handle(&self) -> ServerHandle {
        self.handle.clone()
    }

    pub(super) fn serving(&self) -> &ServingSwitch {
        &self.handle.serving
    }

    pub(super) fn backend(&self) -> &B {
        &self.backend
    }

    pub(super) fn handshake_timeout(&self) -> Duration {
        self.options.handshake_timeout
    }

    /// Accepts connections until the handle stops the server.
    pub async fn run(self) {
        let stopped = self.handle.stopped.clone();
        let _on_any_way_out = stopped.drop_guard();

        let slots = HandshakeSlots::new(self.options.unauthenticated_max);
        let connections = Arc::new(Semaphore::new(self.options.connections_max));
        let tasks = TaskTracker::new();
        let endpoint = self.endpoint.clone();
        let server = Arc::new(self);
        let mut arrivals = server.arrivals.lock().await;
        let mut sweeps = tokio::time::interval(SILENCE_CHECK_INTERVAL);
        sweeps.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        loop {
            // The select is unbiased, so that a flood over QUIC cannot starve byte streams, or the reverse.
            let incoming = tokio::select! {
                () = server.handle.stop.cancelled() => break,
                _ = sweeps.tick() => {
                    server.silence.sweep();
                    continue;
                }
                incoming = endpoint.accept() => incoming,
                arrived = arrivals.next() => {
                    // If the source exceeds its rate limit or no slot is free, the connection is closed, and the
                    // gateway retries later.
                    if server.handle.stats.first_packets.take(arrived.peer.ip())
                        && let Some(place) = server.place(arrived.peer.ip(), &slots, &connections)
                    {
                        tasks.spawn(server.clone().on_byte_stream(arrived, place));
                    }
                    continue;
                }
            };
            let Some(incoming) = incoming else { break };

            // Under load, validate the source address with a QUIC Retry. This costs a genuine client one round trip.
            if slots.are_crowded(incoming.remote_address().ip())
                && !incoming.remote_address_validated()
                && incoming.may_retry()
            {
                server.handle.stats.retries.add(1);
                let _retried = incoming.retry();
                continue;
            }

            match server.place(incoming.remote_address().ip(), &slots, &connections) {
                Some(place) => drop(tasks.spawn(server.clone().connection(incoming, place))),
                None => incoming.refuse(),
            }
        }

        tasks.close();
        let _ended_or_late = tokio::time::timeout(SHUTDOWN_TIMEOUT, tasks.wait()).await;
        let refusal = SessionRefusal::new(RefusalCode::ShuttingDown, "the node is shutting down");
        endpoint.close(refusal.code.close_number().into(), refusal.code.as_str().as_bytes());
        let _idle_or_late = tokio::time::timeout(FAREWELL_TIMEOUT, endpoint.wait_idle()).await;
    }

    /// Takes the slots for a connection from this address. If none is free, or the node is overloaded, counts a `busy`
    /// refusal and returns `None`.
    fn place(&self, from: IpAddr, slots: &HandshakeSlots, connections: &Arc<Semaphore>) -> Option<ConnectionSlots> {
        // A standby does not shed load, since a `busy` refusal would make gateways mistake it for the active node.
        let is_shed = self.handle.serving.serves() && !self.shedder.admits(slots.taken());
        let place = (!is_shed).then(|| (slots.take(from), connections.clone().try_acquire_owned()));
        let Some((Some(unauthenticated), Ok(all))) = place else {
            self.handle.stats.count_refusal(RefusalCode::Busy);
            return None;
        };
        Some(ConnectionSlots { unauthenticated, _all: all })
    }

    async fn connection(self: Arc<Self>, incoming: Incoming, place: ConnectionSlots) {
        let stats = self.handle.stats.clone();
        let peer = incoming.remote_address();
        self.handle.serving.wait_for_takeover(&place.unauthenticated).await;
        let period = self.handle.serving.period();

        let span =
            tracing::info_span!("session", %peer, gateway = tracing::field::Empty, session = tracing::field::Empty);
        let timeout = self.options.handshake_timeout;

        async {
            // The TLS handshake. QUIC checks certificates and ALPN, and sends its own refusals.
            let connecting = async { incoming.accept_with(Arc::new(self.handle.serving.quic()))?.await };
            let Ok(connected) = tokio::time::timeout(timeout, connecting).await else { return };
            let connection = match connected {
                Ok(connection) => connection,
                Err(ConnectionError::TransportError(error)) if is_certificate_alert(error.code) => {
                    tracing::info!(%error, "connection refused: client certificate not accepted");
                    return stats.count_refusal(RefusalCode::BadCertificate);
                }
                Err(ConnectionError::TransportError(error)) if is_standby_refusal(error.code) => {
                    return stats.standby_refusals.add(1);
                }
                Err(ConnectionError::ConnectionClosed(close)) if is_certificate_alert(close.error_code) => {
                    stats.distrust.seen(peer.ip());
                    return self.backend.certificate_distrusted(peer, &close.to_string());
                }
                Err(_) => return,
            };

            stats.connections.add(1);
            let _open = stats.connections_open.enter();
            self.serve(&Link::Quic(connection), place.unauthenticated, &period).await;
        }
        .instrument(span)
        .await;
    }

    pub(super) async fn serve(&self, link: &Link, unauthenticated: HandshakeSlot, period: &CancellationToken) {
        let stats = &self.handle.stats;
        let handshaking = stats.handshakes_open.enter();
        let deadline = tokio::time::Instant::now() + self.options.handshake_timeout;
        let too_late = || SessionRefusal::new(RefusalCode::HandshakeTimeout, "the handshake timed out");
        let serving = &self.handle.serving;
        let refuse = |refusal: &SessionRefusal| {
            tracing::info!(
                code = refusal.code.as_str(),
                message = refusal.message,
                "incoming gateway connection refused"
            );
            stats.count_refusal(refusal.code);
        };

        let first = tokio::select! {
            biased;
            () = period.cancelled() => Err(serving.over(0)),
            first = tokio::time::timeout_at(deadline, link.accept()) => match first {
                Ok(Ok(streams)) => Ok(streams),
                Ok(Err(_gone)) => return,
                Err(_) => Err(too_late()),
            },
        };
        let (send, recv) = match first {
            Ok(streams) => streams,
            Err(refusal) => {
                refuse(&refusal);
                return link.refuse(&refusal);
            }
        };
        let mut reader = FrameReader::new(recv, FRAME_BYTES_MAX_UNAUTHENTICATED);
        let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX);
        let (out, queue) = outgoing();
        let downlink = Arc::new(SessionDownlink::new(out, stats.clone()));
        let handshake = async {
            let (hello, uses_credit) =
                self.verifier.handshake(&*self.backend, &*self.options.entropy, link, &mut reader, &mut writer).await?;
            let by_certificate = matches!(hello.key, GatewayKey::Certificate(_));
            let carrying = (hello.lan.is_some() && link.carried_by().is_none())
                .then(|| RelayedLinkAcceptor::new(link, &self.carried));
            let (session, open) = self.open(hello, downlink.clone(), uses_credit, carrying).await?;
            Ok((session, open, by_certificate))
        };
        let opened = tokio::select! {
            biased;
            () = period.cancelled() => Err(serving.over(0).into()),
            opened = tokio::time::timeout_at(deadline, handshake) => opened.unwrap_or_else(|_| Err(too_late().into())),
            // No second stream is allowed before the handshake is complete.
            second = link.accept() => Err(match second {
                Ok(_) => {
                    let message = "protocol violation: a second stream was opened before the handshake completed";
                    SessionRefusal::new(RefusalCode::NotAuthenticated, message).into()
                }
                Err(_) => HandshakeError::Gone,
            }),
        };
        let (session, open, by_certificate) = match opened {
            Ok(opened) => opened,
            Err(HandshakeError::Gone) => return link.close(""),
            Err(HandshakeError::Enrolment(answer)) => {
                let _read_or_slow =
                    tokio::time::timeout_at(deadline, Box::pin(send_answer(reader, writer, *answer))).await;
                return link.close("");
            }
            Err(HandshakeError::Refused(refusal)) => {
                refuse(&refusal);
                send_refusal(writer, &refusal).await;
                return link.refuse(&refusal);
            }
        };
        drop(handshaking);
        let _share = unauthenticated.into_session();
        stats.first_packets.refund(link.remote_address().ip());
        tracing::Span::current().record("gateway", tracing::field::display(&session.gateway));
        tracing::Span::current().record("session", session.grant.session);
        tracing::info!(by_certificate, "gateway session opened");
        reader.set_limit(FRAME_BYTES_MAX);
        let welcome = Welcome {
            session: session.grant.session,
            owner: session.grant.owner,
            heartbeat_ms: u32::try_from(self.options.heartbeat_interval.as_millis()).unwrap_or(u32::MAX),
            frame_bytes_max: FRAME_BYTES_MAX as u32,
            alarms: true,
            credit: session.first_credit,
            nodes: session.backend.gateway_addresses(),
            feature_requests: true,
            time: self.backend.wall_time(),
            history: true,
            spread_ms: spread(expected_sessions(&*session.backend, stats)).as_millis() as u32,
            attach_quotas: true,
        };
        let welcomed = async {
            writer.send(welcome).await.map_err(|error| LinkError::Lost(error.to_string()))?;
            link.welcomed(reader, writer).await
        };
        let Ok(Ok((reader, writer))) = tokio::time::timeout_at(deadline, welcomed).await else {
            return link.close("");
        };
        stats.sessions.add(1);
        if by_certificate {
            stats.sessions_by_certificate.add(1);
        }
        let _open = stats.sessions_open.enter();
        self.silence.watch(link);
        let downlink = session.downlink.clone();
        let number = session.grant.session;
        tokio::select! {
            biased;
            () = run_session(session, open, link, reader, writer, queue) => {}
            () = async {
                period.cancelled().await;
                downlink.ending.refuse(serving.over(number));
                std::future::pending::<()>().await;
            } => {}
        }
    }

    /// Opens the session at the backend. This runs in its own task, so that the backend's session is still closed if
    /// the gateway disconnects meanwhile.
    async fn open(
        &self,
        hello: VerifiedHello,
        downlink: Arc<SessionDownlink>,
        uses_credit: bool,
        carrying: Option<RelayedLinkAcceptor>,
    ) -> Result<(Arc<ServerSession<B>>, SessionCloseGuard<B>), HandshakeError> {
        let gateway = hello.gateway.clone();
        let backend = self.backend.serving(&gateway.site).unwrap_or_else(|| self.backend.clone());
        let outbox = hello.outbox;
        let boot = hello.boot;

        let told = downlink.clone();
        let opening = tokio::spawn(async move {
            let gateway = hello.gateway.clone();
            let grant = backend.open_session(hello, told).await?;
            Ok(SessionCloseGuard { backend, gateway, grant })
        });
        let open = match opening.await {
            Ok(Ok(open)) => open,
            Ok(Err(refusal)) => return Err(session_refusal(refusal).into()),
            Err(failed) => {
                tracing::error!(error = %failed, "failed to open a gateway session");
                return Err(SessionRefusal::new(RefusalCode::Internal, "the node failed to open the session").into());
            }
        };

        downlink.granted(&open.grant);
        let first_credit = uses_credit.then(|| first_credit(&*open.backend, &self.handle.stats));
        let session = ServerSession {
            backend: open.backend.clone(),
            gateway,
            outbox,
            boot,
            grant: open.grant,
            downlink,
            views_waiting: self.views_waiting.clone(),
            attach_quotas: self.attach_quotas.clone(),
            first_credit,
            carrying,
        };
        Ok((Arc::new(session), open))
    }
}

impl<B: SessionBackend> Drop for GatewayServer<B> {
    fn drop(&mut self) {
        // Handles may outlive the server, and must not keep its socket open.
        self.handle.serving.closed();
    }
}

/// Converts the backend's refusal into a refusal of the session.
pub(super) fn session_refusal(refusal: Refusal) -> SessionRefusal {
    let code = match &refusal {
        Refusal::GatewayNotFound { .. } | Refusal::SiteNotFound { .. } => return SessionRefusal::bad_credential(),
        Refusal::Busy { .. } => RefusalCode::Busy,
        Refusal::Unavailable { .. } => RefusalCode::Unavailable,
        Refusal::OtherSite { .. } => RefusalCode::OtherSite,
        Refusal::StaleBoot { .. } => RefusalCode::StaleBoot,
        Refusal::CredentialInUse { .. } => RefusalCode::CredentialInUse,
        _ => RefusalCode::Internal,
    };
    let mut session = SessionRefusal::new(code, refusal.to_string());
    session.retry_after = refusal.retry_after().or(session.retry_after);
    session
}
