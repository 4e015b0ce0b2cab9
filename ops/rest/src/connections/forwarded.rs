//! Serves HTTP on the streams that standbys open to this node. The streams are served on the REST server's main thread,
//! which is otherwise mostly idle. Connections to the port that MQTT shares with Azure's API are served the same way.
//!
//! **Invariant:** everything that is recorded or limited by address (the audit log, the limit on unauthenticated
//! connections) uses the client's address, not the standby's.

use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};

use actix_http::Protocol;
use actix_server::GracefulShutdownSignal;
use actix_service::{Service as _, ServiceFactory as _};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use twin_cluster::peers::ByteStream;

use super::server::{HttpConnection, ServiceKind, http};
use super::unauthenticated::AnonymousConnection;
use super::workers::HttpWorkers;
use crate::limits::{FORWARDED_QUEUE_MAX, STOP_TIMEOUT};

/// A stream with its client's address. For a stream from a standby, this is the original client's address.
pub(crate) struct ForwardedClientStream {
    stream: Box<dyn ByteStream>,
    client: Option<SocketAddr>,
}

/// Marks a connection whose requests were forwarded by a standby.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FromStandbyMarker;

/// A handle that passes streams to this node's REST server, bypassing its listener. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ForwardedStreams(mpsc::Sender<ForwardedClientStream>);

impl ForwardedStreams {
    pub(crate) fn new() -> (Self, mpsc::Receiver<ForwardedClientStream>) {
        let (sender, streams) = mpsc::channel(FORWARDED_QUEUE_MAX);
        (Self(sender), streams)
    }

    /// Serves HTTP/1.1 over a stream, on behalf of the client at the given address. Returns once the stream is queued,
    /// and waits while the queue is full.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotConnected`]: the REST server has stopped.
    pub async fn serve(&self, stream: Box<dyn ByteStream>, client: Option<SocketAddr>) -> io::Result<()> {
        let sent = self.0.send(ForwardedClientStream { stream, client }).await;
        sent.map_err(|_| io::Error::new(io::ErrorKind::NotConnected, "the REST server has stopped"))
    }
}

/// Serves the queued streams until the REST server stops, and then waits for requests in flight. The streams come from
/// standbys if `BY_STANDBY`, otherwise directly from clients. Must run on a `LocalSet`.
pub(crate) async fn serve<const BY_STANDBY: bool>(
    mut streams: mpsc::Receiver<ForwardedClientStream>,
    serves: ServiceKind,
    stopping: GracefulShutdownSignal,
    workers: HttpWorkers,
) {
    let unauthenticated = serves.unauthenticated();
    let connections = TaskTracker::new();
    // The service is created lazily, since a standalone node may never need it.
    let mut service = None;

    loop {
        let ForwardedClientStream { stream, client } = tokio::select! {
            () = stopping.notified() => break,
            stream = streams.recv() => match stream {
                Some(stream) => stream,
                None => break,
            },
        };

        if service.is_none() {
            workers.enter();
            service = http(serves.clone(), stopping.clone()).new_service(()).await.ok();
        }
        let Some(service) = &service else {
            tracing::error!("failed to start the HTTP service for forwarded requests");
            return;
        };

        let connection = ForwardedConnection::<BY_STANDBY> { stream, client, tracker: unauthenticated.new_tracker() };
        let served = service.call((connection, Protocol::Http1, client));
        connections.spawn_local(async move {
            if let Err(error) = served.await {
                tracing::debug!(%error, "connection for requests forwarded by another node closed with an error");
            }
        });
    }

    // Close the queue, so that new streams fail at once instead of waiting.
    drop(streams);
    connections.close();
    let _cut = timeout(STOP_TIMEOUT, connections.wait()).await;
}

/// A connection that did not arrive at the REST server's own listener: from a standby if `BY_STANDBY`, otherwise from a
/// client of Azure's API.
struct ForwardedConnection<const BY_STANDBY: bool> {
    stream: Box<dyn ByteStream>,
    client: Option<SocketAddr>,
    tracker: AnonymousConnection,
}

impl<const BY_STANDBY: bool> HttpConnection for ForwardedConnection<BY_STANDBY> {
    const IS_FORWARDED: bool = BY_STANDBY;

    fn tracker(&self) -> AnonymousConnection {
        self.tracker.clone()
    }
}

impl<const BY_STANDBY: bool> ForwardedConnection<BY_STANDBY> {
    /// Returns the stream, or an error if the connection was evicted.
    fn stream(self: Pin<&mut Self>, cx: &Context<'_>) -> io::Result<Pin<&mut dyn ByteStream>> {
        let Self { stream, tracker, .. } = self.get_mut();
        tracker.check_not_evicted(cx)?;
        Ok(Pin::new(&mut **stream))
    }
}

impl<const BY_STANDBY: bool> AsyncRead for ForwardedConnection<BY_STANDBY> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // Clients with an unknown address all count as one source.
        let client = self.client.unwrap_or_else(|| (Ipv4Addr::UNSPECIFIED, 0).into());
        self.tracker.note_read(|| Ok(client))?;
        self.stream(cx)?.poll_read(cx, buf)
    }
}

impl<const BY_STANDBY: bool> AsyncWrite for ForwardedConnection<BY_STANDBY> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream(cx)?.poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream(cx)?.poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
