//! Runs the REST server on dedicated threads, so that it can never delay sessions, grains or the log.

use std::future::ready;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{HttpService, Protocol};
use actix_server::{GracefulShutdownSignal, Server, ServerHandle};
use actix_service::{IntoServiceFactory as _, ServiceFactory, ServiceFactoryExt as _, fn_service, map_config};
use actix_tls::accept::TlsError;
use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::dev::AppConfig;
use actix_web::rt::net::TcpStream;
use actix_web::web::Data;
use futures_util::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use twin_transports::server::{GatewayTcpConnection, ServerHandle as Gateways, is_for_gateways};

use super::admitted::TrackedStream;
use super::forwarded::{self, ForwardedClientStream, ForwardedStreams, FromStandbyMarker};
use super::starting::StartupState;
use super::unauthenticated::{AnonymousConnection, AnonymousConnections};
use super::workers::HttpWorkers;
use crate::application::application;
use crate::limits::{
    BACKLOG, BODY_TIMEOUT, CONNECTIONS_MAX, HEAD_TIMEOUT, KEEP_ALIVE, STOP_TIMEOUT, TLS_TIMEOUT, UNREAD_TIMEOUT,
    WORKERS,
};
use crate::{RestOptions, RestState};

/// The running REST server.
#[derive(Debug)]
pub struct RestServer {
    handle: ServerHandle,
    workers: HttpWorkers,
    forwarded: ForwardedStreams,
    azure: ForwardedStreams,
    /// `None` once the server has been stopped.
    thread: Option<JoinHandle<io::Result<()>>>,
}

/// Forces a stop if `stop` has not completed, so that no threads or sockets are leaked.
impl Drop for RestServer {
    fn drop(&mut self) {
        if self.thread.is_some() {
            // The call itself triggers the stop; its future need not be awaited.
            drop(self.handle.stop(false));
        }
    }
}

/// The TLS settings of the REST server.
#[derive(Clone)]
pub struct RestTls {
    /// The server's configuration.
    pub config: Arc<rustls::ServerConfig>,
    /// The gateway server, if it uses the same port number. Gateways that connect over TCP are handed over to it.
    pub gateways: Option<Gateways>,
}

/// The service that answers requests.
#[derive(Clone)]
pub(crate) enum ServiceKind {
    /// The full REST API.
    Node(Data<RestState>),
    /// The API for back offices that use Azure's SDKs.
    Azure(Data<RestState>),
    /// The placeholder that answers while the node starts.
    Starting(Data<StartupState>),
}

impl ServiceKind {
    pub(crate) fn unauthenticated(&self) -> AnonymousConnections {
        match self {
            Self::Node(rest) | Self::Azure(rest) => rest.metrics.unauthenticated.clone(),
            Self::Starting(starting) => starting.unauthenticated.clone(),
        }
    }

    fn unread_timeout(&self) -> Duration {
        match self {
            Self::Node(rest) | Self::Azure(rest) => rest.unread_timeout,
            Self::Starting(_) => UNREAD_TIMEOUT,
        }
    }

    /// Returns the service for clients that connect to the port of Azure's API.
    fn for_azure(&self) -> Self {
        match self {
            Self::Node(rest) => Self::Azure(rest.clone()),
            other => other.clone(),
        }
    }
}

impl RestServer {
    /// Serves the API on a bound listener, over TLS if `tls` is given.
    pub async fn start(options: RestOptions, listener: TcpListener, tls: Option<RestTls>) -> io::Result<Self> {
        let state = Data::new(RestState::new(options));
        let server = Self::start_service(ServiceKind::Node(state.clone()), listener, tls).await?;
        let _set_once = state.own.set(server.forwarded.clone());
        Ok(server)
    }

    pub(super) async fn start_service(
        serves: ServiceKind,
        listener: TcpListener,
        tls: Option<RestTls>,
    ) -> io::Result<Self> {
        let (started, handle) = oneshot::channel();
        let workers = HttpWorkers::default();
        let theirs = workers.clone();
        let (forwarded, of_standbys) = ForwardedStreams::new();
        let (azure, of_azure) = ForwardedStreams::new();

        let thread = std::thread::Builder::new().name("twinmesh-rest".to_owned()).spawn(move || {
            actix_web::rt::System::new().block_on(serve(
                serves,
                listener,
                tls,
                (of_standbys, of_azure),
                theirs,
                started,
            ))
        })?;

        match handle.await {
            Ok(handle) => Ok(Self { handle, workers, forwarded, azure, thread: Some(thread) }),
            Err(_) => Err(match thread.join() {
                Ok(Err(error)) => error,
                Ok(Ok(())) | Err(_) => io::Error::other("the REST server thread exited during startup"),
            }),
        }
    }

    /// The server's worker threads.
    pub fn workers(&self) -> &HttpWorkers {
        &self.workers
    }

    /// The entry point for streams that other nodes open to this REST server.
    pub fn forwarded(&self) -> &ForwardedStreams {
        &self.forwarded
    }

    /// The entry point for connections from back offices that use Azure's SDKs.
    pub fn azure(&self) -> &ForwardedStreams {
        &self.azure
    }

    /// Stops accepting connections, lets requests in flight finish, and ends the server's threads.
    pub async fn stop(mut self) {
        self.handle.stop(true).await;
        let Some(thread) = self.thread.take() else { return };
        let joined = tokio::task::spawn_blocking(|| thread.join()).await;
        if !matches!(joined, Ok(Ok(Ok(())))) {
            tracing::warn!(?joined, "the REST server did not stop cleanly");
        }
    }
}

async fn serve(
    serves: ServiceKind,
    listener: TcpListener,
    tls: Option<RestTls>,
    (of_standbys, of_azure): (mpsc::Receiver<ForwardedClientStream>, mpsc::Receiver<ForwardedClientStream>),
    workers: HttpWorkers,
    started: oneshot::Sender<ServerHandle>,
) -> io::Result<()> {
    configure(&listener, serves.unread_timeout())?;

    let builder = Server::build()
        .workers(WORKERS)
        .worker_max_blocking_threads(1)
        .max_concurrent_connections(CONNECTIONS_MAX / WORKERS)
        .shutdown_timeout(STOP_TIMEOUT.as_secs())
        .disable_signals();
    let stopping = builder.graceful_shutdown_signal();

    let forwarded = forwarded::serve::<true>(of_standbys, serves.clone(), stopping.clone(), workers.clone());
    let azure = forwarded::serve::<false>(of_azure, serves.for_azure(), stopping.clone(), workers.clone());
    let is_stopping = stopping.clone();

    let server = match tls {
        None => builder.listen("rest", listener, move || {
            workers.enter();
            plain(&serves, stopping.clone())
        })?,
        Some(tls) => builder.listen("rest", listener, move || {
            workers.enter();
            over_tls(&serves, stopping.clone(), tls.clone())
        })?,
    }
    .run();

    // Sending fails only if the caller has stopped waiting for the server to start.
    let _ = started.send(server.handle());
    let forwarded = actix_web::rt::spawn(async { tokio::join!(forwarded, azure) });
    let served = server.await;

    // Wait for forwarded requests and requests to Azure's API only if the stop is graceful.
    if is_stopping.notified().now_or_never().is_some() {
        let _ended = forwarded.await;
    }
    served
}

/// Sets the listener's options, which accepted sockets inherit.
fn configure(listener: &TcpListener, unread_timeout: Duration) -> io::Result<()> {
    let socket = socket2::SockRef::from(listener);
    // Without this timeout, actix would wait for ever for a client that does not read.
    socket.set_tcp_user_timeout(Some(unread_timeout))?;
    // Without `TCP_NODELAY`, a response that is sent in two writes would wait 40 ms for the client's delayed ACK.
    socket.set_tcp_nodelay(true)?;
    // Call `listen` again to enlarge the accept backlog. The standard library's backlog is small, and a client that
    // finds it full retries only after a second.
    socket.listen(BACKLOG)
}

/// Builds the HTTP service for connections without TLS. Like actix-web's own, except that each connection is
/// [tracked](super::admitted) first.
fn plain(
    serves: &ServiceKind,
    stopping: GracefulShutdownSignal,
) -> impl ServiceFactory<TcpStream, Config = (), Response = (), Error = DispatchError, InitError = ()> + use<> {
    let unauthenticated = serves.unauthenticated();
    fn_service(move |stream: TcpStream| {
        let stream = unauthenticated.enter(stream);
        let peer = stream.peer();
        ready(Ok((stream, Protocol::Http1, peer)))
    })
    .and_then(http(serves.clone(), stopping))
}

/// Builds the HTTP service for connections over TLS.
///
/// **Invariant:** a connection that never completes its handshake counts as unauthenticated like any other. No TLS
/// state is allocated before the connection's first byte arrives, because in a flood most connections send nothing, or
/// are closed by the time they are accepted.
fn over_tls(
    serves: &ServiceKind,
    stopping: GracefulShutdownSignal,
    tls: RestTls,
) -> impl ServiceFactory<TcpStream, Config = (), Response = (), Error = TlsError<io::Error, DispatchError>, InitError = ()>
+ use<> {
    let unauthenticated = serves.unauthenticated();
    fn_service(move |stream: TcpStream| {
        let first_byte = timeout(TLS_TIMEOUT, unauthenticated.enter(stream).first_byte());
        let tls = tls.clone();
        async move {
            let entered = first_byte.await.map_err(|_| TlsError::Timeout)?.map_err(TlsError::Tls)?;
            let agreed = timeout(TLS_TIMEOUT, handshake(entered, tls)).await;
            agreed.map_err(|_| TlsError::Timeout)?.map_err(TlsError::Tls)
        }
    })
    .and_then(|stream: TlsStream<TrackedStream>| {
        let (entered, tls) = stream.get_ref();
        let protocol = if tls.alpn_protocol() == Some(b"h2") { Protocol::Http2 } else { Protocol::Http1 };
        let peer = entered.peer();
        ready(Ok((stream, protocol, peer)))
    })
    .and_then(http(serves.clone(), stopping).map_err(TlsError::Service))
}

/// Performs the TLS handshake with a client.
///
/// # Errors
/// The handshake failed, or the client is a gateway, whose connection has been handed over to the gateway server.
async fn handshake(entered: TrackedStream, tls: RestTls) -> io::Result<TlsStream<TrackedStream>> {
    let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), entered).await?;
    if let Some(gateways) = tls.gateways.filter(|_| is_for_gateways(&hello.client_hello())) {
        let stream = hello.io.into_stream().into_std()?;
        gateways.hand_over(GatewayTcpConnection { hello: hello.accepted, stream });
        return Err(io::Error::other("the connection was handed over to the gateway listener"));
    }
    Ok(hello.into_stream(tls.config).await?.into())
}

/// Marks a connection with TLS.
pub(crate) struct TlsMarker;

/// A connection that HTTP is served on.
pub(crate) trait HttpConnection: AsyncRead + AsyncWrite + Unpin + 'static {
    /// Whether a standby forwards requests over this connection. A standby closes its sending side only when its client
    /// has disconnected, so a half-close cancels the request in flight.
    const IS_FORWARDED: bool = false;
    /// Whether the client connects with TLS.
    const IS_TLS: bool = false;

    /// Returns the connection's tracker, which enforces the limit on unauthenticated connections.
    fn tracker(&self) -> AnonymousConnection;
}

impl HttpConnection for TrackedStream {
    fn tracker(&self) -> AnonymousConnection {
        self.tracker()
    }
}

impl HttpConnection for TlsStream<TrackedStream> {
    const IS_TLS: bool = true;

    fn tracker(&self) -> AnonymousConnection {
        self.get_ref().0.tracker()
    }
}

/// Builds the service that speaks HTTP over a connection.
pub(crate) fn http<T: HttpConnection>(
    serves: ServiceKind,
    stopping: GracefulShutdownSignal,
) -> impl ServiceFactory<(T, Protocol, Option<SocketAddr>), Config = (), Response = (), Error = DispatchError, InitError = ()>
{
    let application = application(serves).into_factory().map_err(|error| error.error_response());

    HttpService::build()
        .graceful_shutdown_signal(move || {
            let stopping = stopping.clone();
            async move { stopping.notified().await }
        })
        .keep_alive(KEEP_ALIVE)
        .client_request_timeout(HEAD_TIMEOUT)
        .client_disconnect_timeout(BODY_TIMEOUT)
        .h1_allow_half_closed(!T::IS_FORWARDED)
        .on_connect_ext(move |connection: &T, extensions| {
            extensions.insert(connection.tracker());
            if T::IS_TLS {
                extensions.insert(TlsMarker);
            }
            if T::IS_FORWARDED {
                extensions.insert(FromStandbyMarker);
            }
        })
        .finish(map_config(application, |()| AppConfig::default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_sockets_send_without_delay() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        configure(&listener, UNREAD_TIMEOUT).unwrap();
        let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert!(listener.accept().unwrap().0.nodelay().unwrap());
    }
}
