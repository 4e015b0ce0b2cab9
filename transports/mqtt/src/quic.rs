//! MQTT over QUIC: the client opens one bidirectional stream, and uses it like a TLS connection.

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, Endpoint, Incoming};
use rustls::pki_types::CertificateDer;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use twin_transports::peers::describe_tls_failure;
use twin_transports::server::SessionBackend;

use crate::limits::{CONNECT_TIMEOUT, LEAVE_TIMEOUT};
use crate::options::TlsClient;
use crate::serve::{MqttServerState, PreLoginConnection};
use crate::tls_failure::TlsFailure;
use crate::unauthenticated::{PreLoginLimiter, PreLoginSlot};

/// Accepts QUIC connections until the server stops.
pub(crate) async fn run<B: SessionBackend>(
    endpoint: Endpoint,
    server: Arc<MqttServerState<B>>,
    unauthenticated: PreLoginLimiter,
    stop: CancellationToken,
    tasks: TaskTracker,
) {
    loop {
        let incoming = tokio::select! {
            () = stop.cancelled() => break,
            incoming = endpoint.accept() => incoming,
        };
        let Some(incoming) = incoming else { return };

        // Under load, validate the source address with a QUIC Retry. That costs a real client one round trip, and keeps
        // spoofed addresses from evicting real clients.
        if unauthenticated.is_crowded() && !incoming.remote_address_validated() && incoming.may_retry() {
            let _retried = incoming.retry();
            continue;
        }

        let admitted = tokio::select! {
            () = stop.cancelled() => break,
            admitted = unauthenticated.admit(incoming.remote_address().ip()) => admitted,
        };
        let Some(admitted) = admitted else {
            server.record_eviction(incoming.remote_address());
            incoming.refuse();
            continue;
        };

        let server = server.clone();
        let stop = stop.clone();
        tasks.spawn(async move {
            let serve = async {
                let slot = admitted.slot().await;
                Box::pin(server.serve_quic(incoming, slot)).await;
            };
            tokio::select! {
                () = stop.cancelled() => {}
                () = serve => {}
            }
        });
    }

    endpoint.close(0_u32.into(), b"the node is shutting down");
    let _idle_or_late = timeout(LEAVE_TIMEOUT, endpoint.wait_idle()).await;
}

impl<B: SessionBackend> MqttServerState<B> {
    /// Serves a connection until it ends.
    async fn serve_quic(&self, incoming: Incoming, slot: PreLoginSlot) {
        let peer = incoming.remote_address();
        let until = Instant::now() + CONNECT_TIMEOUT;
        let opened = async {
            let connection = incoming.await?;
            let stream = connection.accept_bi().await?;
            Ok::<_, quinn::ConnectionError>((connection, stream))
        };
        let opened = tokio::select! {
            () = slot.evicted() => return self.record_eviction(peer),
            opened = timeout_at(until, opened) => opened,
        };

        let (connection, (send, recv)) = match opened {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => {
                tracing::debug!(%peer, %error, "MQTT connection closed during the QUIC handshake");
                let distrusts = matches!(error, quinn::ConnectionError::ConnectionClosed(_));
                return self.tls_failed(peer, describe_tls_failure(&error).map(|why| TlsFailure { distrusts, why }));
            }
            Err(_) => return,
        };

        let stream = Box::new(tokio::io::join(recv, send));
        let client = self.quic_client(&connection, peer);
        self.serve(PreLoginConnection { stream, client, is_forwarded: false, slot, until }).await;

        // Dropping the connection together with its stream would lose the last packets. Wait until the client has read
        // them and closed the connection.
        let _closed_or_late = timeout(LEAVE_TIMEOUT, connection.closed()).await;
    }

    fn quic_client(&self, connection: &Connection, addr: SocketAddr) -> TlsClient {
        let chain = connection.peer_identity().and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
        let agreed = connection.handshake_data().and_then(|data| data.downcast::<HandshakeData>().ok());
        let (alpn, server_name) = agreed.map_or_default(|agreed| (agreed.protocol, agreed.server_name));
        self.tls_client(addr, &chain.unwrap_or_default(), alpn, server_name)
    }
}
