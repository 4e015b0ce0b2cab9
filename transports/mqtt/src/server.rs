//! The MQTT server's listeners, startup and shutdown.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::Endpoint;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use twin_transports::devices::device_endpoint;
use twin_transports::link::ByteStream;
use twin_transports::open_files;
use twin_transports::server::SessionBackend;

use crate::admission;
use crate::aws;
use crate::ended::STOPPING;
use crate::kept_wills;
use crate::limits::{
    BACKLOG, CONNECT_TIMEOUT, DEVICES_MAX, LARGE_PACKETS_BYTES_MAX, LAST_SENT_BYTES_MAX, LEAVE_TIMEOUT,
    UNAUTHENTICATED_MAX, WAITING_MAX,
};
use crate::options::{BoxedFuture, MqttOptions, TlsClient};
use crate::quic;
use crate::serve::{MqttServerState, PortProtocols, PreLoginConnection};
use crate::site::SiteGateways;
use crate::slots::{ClientSlots, RejectionReason};
use crate::unauthenticated::PreLoginLimiter;

/// Serves the connections that other nodes forward to this one. Cheap to clone.
#[derive(Clone)]
pub struct ForwardedDeviceHandler(Arc<dyn Fn(Box<dyn ByteStream>, TlsClient) + Send + Sync>);

impl std::fmt::Debug for ForwardedDeviceHandler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ForwardedDeviceHandler").finish_non_exhaustive()
    }
}

impl ForwardedDeviceHandler {
    /// Serves a forwarded device until its connection ends, on the runtime of the server. Does not block. Closes the
    /// stream if the server is gone.
    pub fn serve(&self, stream: Box<dyn ByteStream>, client: TlsClient) {
        (self.0)(stream, client);
    }
}

/// Disconnects all devices, and returns a future that resolves when their connections have ended.
type DisconnectDevices = Box<dyn Fn() -> BoxedFuture<()> + Send + Sync>;

/// The MQTT server, which serves devices until it is shut down.
pub struct MqttServer {
    addr: SocketAddr,
    https_addr: Option<SocketAddr>,
    stop: CancellationToken,
    tasks: TaskTracker,
    forwarded_handler: ForwardedDeviceHandler,
    disconnect_all: DisconnectDevices,
}

impl std::fmt::Debug for MqttServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MqttServer").field("addr", &self.addr).finish_non_exhaustive()
    }
}

impl MqttServer {
    /// Binds the listeners, and serves on the current tokio runtime.
    ///
    /// # Errors
    /// Returns the address that could not be bound, with the cause.
    pub fn start<B: SessionBackend>(options: MqttOptions, backend: Arc<B>) -> Result<Self, (SocketAddr, io::Error)> {
        let (listener, endpoint) = listen_both(&options).map_err(|cause| (options.addr, cause))?;
        let mut listeners = vec![(listener, PortProtocols { tls: Arc::new(options.tls.clone()).into(), http: None })];
        if let Some(https) = &options.https {
            let mut tls = options.tls.clone();
            tls.alpn_protocols.push(b"http/1.1".to_vec());
            let listener = listen(https.addr).map_err(|cause| (https.addr, cause))?;
            listeners.push((listener, PortProtocols { tls: Arc::new(tls).into(), http: Some(https.serve.clone()) }));
        }

        let bound =
            |(listener, _): &(TcpListener, PortProtocols)| listener.local_addr().map_err(|cause| (options.addr, cause));
        let addr = bound(&listeners[0])?;
        let https_addr = listeners.get(1).map(bound).transpose()?;

        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let server = Arc::new(MqttServerState {
            addr,
            sites: SiteGateways::new(backend.clone()),
            backend,
            slots: ClientSlots::new(DEVICES_MAX, options.stats.clone()),
            messages: Arc::new(Semaphore::new(LARGE_PACKETS_BYTES_MAX)),
            last_sent_budget: Arc::new(Semaphore::new(LAST_SENT_BYTES_MAX)),
            refused_wills: Arc::default(),
            last_unacked: Arc::default(),
            options,
        });

        let unauthenticated = PreLoginLimiter::new(UNAUTHENTICATED_MAX, WAITING_MAX);
        for (listener, port) in listeners {
            let accepting = AcceptLoop {
                port,
                server: server.clone(),
                unauthenticated: unauthenticated.clone(),
                stop: stop.clone(),
                tasks: tasks.clone(),
            };
            tasks.spawn(accepting.run(listener));
        }

        tasks.spawn(quic::run(endpoint, server.clone(), unauthenticated.clone(), stop.clone(), tasks.clone()));
        tasks.spawn(admission::run(server.clone(), stop.clone()));
        tasks.spawn(aws::sweep(server.clone(), stop.clone()));
        tasks.spawn(kept_wills::run(server.clone(), stop.clone()));

        let forwarded_handler = serve_forwarded(&server, unauthenticated, stop.clone(), tasks.clone());
        let disconnect_all = Box::new(move || disconnect_all(server.clone()));
        Ok(Self { addr, https_addr, stop, tasks, forwarded_handler, disconnect_all })
    }

    /// The handle that serves devices forwarded by other nodes.
    pub fn forwarded_handler(&self) -> &ForwardedDeviceHandler {
        &self.forwarded_handler
    }

    /// The address that the server listens on, with the port that was chosen.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// The address of the port that also serves HTTP, if there is one.
    pub fn https_addr(&self) -> Option<SocketAddr> {
        self.https_addr
    }

    /// Closes all connections and listeners. Devices resend the messages for which they got no PUBACK.
    pub async fn shutdown(&self) {
        let _late = timeout(LEAVE_TIMEOUT, (self.disconnect_all)()).await;
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Drop for MqttServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn disconnect_all<B: SessionBackend>(server: Arc<MqttServerState<B>>) -> BoxedFuture<()> {
    server.sites.close(STOPPING);
    Box::pin(async move { server.slots.all_free().await })
}

fn serve_forwarded<B: SessionBackend>(
    server: &Arc<MqttServerState<B>>,
    unauthenticated: PreLoginLimiter,
    stop: CancellationToken,
    tasks: TaskTracker,
) -> ForwardedDeviceHandler {
    let runtime = Handle::current();
    // Hold only a weak reference to the server, because the backend stores this handler. A reference cycle would keep a
    // stopped node's sockets open, so the node could not restart in the same process.
    let server = Arc::downgrade(server);

    ForwardedDeviceHandler(Arc::new(move |stream, client| {
        let Some(server) = server.upgrade() else { return };
        let stop = stop.clone();
        let unauthenticated = unauthenticated.clone();

        let serve = async move {
            // A forwarded connection also takes one of the slots for unauthenticated connections. The forwarding node
            // applies the same limit until this node responds.
            let Some(admitted) = unauthenticated.admit(client.addr.ip()).await else {
                return server.record_eviction(client.addr);
            };
            let slot = admitted.slot().await;
            let until = Instant::now() + CONNECT_TIMEOUT;
            server.serve(PreLoginConnection { stream, client, is_forwarded: true, slot, until }).await;
        };

        let served = async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = serve => {}
            }
        };
        tasks.spawn_on(served, &runtime);
    }))
}

/// Listens for TCP and UDP on the same port number.
fn listen_both(options: &MqttOptions) -> io::Result<(TcpListener, Endpoint)> {
    let mut tls = options.tls.clone();
    tls.alpn_protocols = vec![b"mqtt".to_vec()];
    let listen_once = || {
        let listener = listen(options.addr)?;
        let endpoint = device_endpoint(listener.local_addr()?, tls.clone(), &options.reset_key);
        Ok((listener, endpoint.map_err(io::Error::other)?))
    };
    // With port 0, try several times, because the port that the system chooses for TCP may be in use for UDP.
    let mut attempts_left = if options.addr.port() == 0 { 16 } else { 1 };
    loop {
        attempts_left -= 1;
        match listen_once() {
            Err(_) if attempts_left > 0 => {}
            listening => return listening,
        }
    }
}

fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Lets a restarted node bind its port while old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// The task that accepts a port's connections.
struct AcceptLoop<B: SessionBackend> {
    port: PortProtocols,
    server: Arc<MqttServerState<B>>,
    unauthenticated: PreLoginLimiter,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl<B: SessionBackend> AcceptLoop<B> {
    async fn run(self, listener: TcpListener) {
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // The usual cause is that the process is out of file descriptors. Pause briefly, so that closing
                    // connections can free some descriptors.
                    tracing::warn!(%error, "failed to accept MQTT connection");
                    sleep_until(Instant::now() + Duration::from_millis(100)).await;
                    continue;
                }
            };

            if !open_files::may_keep(&stream) {
                self.server.options.stats.count(RejectionReason::Files);
                continue;
            }
            // Responses are small and the client waits for each, so disable Nagle's algorithm.
            let _ = stream.set_nodelay(true);

            let admitted = tokio::select! {
                () = self.stop.cancelled() => return,
                admitted = self.unauthenticated.admit(peer.ip()) => admitted,
            };
            let Some(admitted) = admitted else {
                self.server.record_eviction(peer);
                continue;
            };

            let server = self.server.clone();
            let port = self.port.clone();
            let stop = self.stop.clone();
            self.tasks.spawn(async move {
                let serve = async {
                    let slot = admitted.slot().await;
                    // Boxed, so that waiting connections do not hold the memory of this large future.
                    Box::pin(server.serve_tcp(&port, stream, peer, slot)).await;
                };
                tokio::select! {
                    () = stop.cancelled() => {}
                    () = serve => {}
                }
            });
        }
    }
}
