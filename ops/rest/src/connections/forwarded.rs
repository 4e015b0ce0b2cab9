//! Streams that standbys open are served like the listener's connections, on the
//! REST's own thread, which has little else to do. So are those that come to the port that MQTT shares with Azure's back offices.
//!
//! **Invariant:** whatever is held against an address (audit log, bounds of connections without a token) is held against the client's, not
//! the standby's.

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

/// A stream, and the client who came by it: on whose behalf a standby opened it, or its own.
pub(crate) struct ForwardedClientStream {
    stream: Box<dyn ByteStream>,
    client: Option<SocketAddr>,
}

/// Marks a connection whose requests were forwarded by a standby.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FromStandbyMarker;

/// Gives streams that did not come to its listener to this node's REST. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ForwardedStreams(mpsc::Sender<ForwardedClientStream>);

impl ForwardedStreams {
    pub(crate) fn new() -> (Self, mpsc::Receiver<ForwardedClientStream>) {
        let (sender, streams) = mpsc::channel(FORWARDED_QUEUE_MAX);
        (Self(sender), streams)
    }

    /// Serves HTTP/1.1 over a stream, on behalf of a client at this address. Returns as soon as the REST will look
    /// at it, and waits while it has too many to look at.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotConnected`]: the REST has stopped.
    pub async fn serve(&self, stream: Box<dyn ByteStream>, client: Option<SocketAddr>) -> io::Result<()> {
        let sent = self.0.send(ForwardedClientStream { stream, client }).await;
        sent.map_err(|_| io::Error::new(io::ErrorKind::NotConnected, "the REST server has stopped"))
    }
}

/// Serves what comes, by standbys or from clients themselves, until the REST stops, and then waits for requests under way. To be run on a
/// `LocalSet`.
pub(crate) async fn serve<const BY_STANDBY: bool>(
    mut streams: mpsc::Receiver<ForwardedClientStream>,
    serves: ServiceKind,
    stopping: GracefulShutdownSignal,
    workers: HttpWorkers,
) {
    let strangers = serves.strangers();
    let connections = TaskTracker::new();
    // A node by itself never needs it.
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
        let connection = ForwardedConnection::<BY_STANDBY> { stream, client, stranger: strangers.stranger() };
        let served = service.call((connection, Protocol::Http1, client));
        connections.spawn_local(async move {
            if let Err(error) = served.await {
                tracing::debug!(%error, "connection for requests forwarded by another node closed with an error");
            }
        });
    }
    // A client that comes now is answered at once.
    drop(streams);
    connections.close();
    let _cut = timeout(STOP_TIMEOUT, connections.wait()).await;
}

/// A forwarded connection, which the REST reads and writes.
struct ForwardedConnection<const BY_STANDBY: bool> {
    stream: Box<dyn ByteStream>,
    client: Option<SocketAddr>,
    stranger: AnonymousConnection,
}

impl<const BY_STANDBY: bool> HttpConnection for ForwardedConnection<BY_STANDBY> {
    const IS_FORWARDED: bool = BY_STANDBY;

    fn stranger(&self) -> AnonymousConnection {
        self.stranger.clone()
    }
}

impl<const BY_STANDBY: bool> ForwardedConnection<BY_STANDBY> {
    /// The stream, while it may stay.
    fn stream(self: Pin<&mut Self>, cx: &Context<'_>) -> io::Result<Pin<&mut dyn ByteStream>> {
        let Self { stream, stranger, .. } = self.get_mut();
        stranger.may_stay(cx)?;
        Ok(Pin::new(&mut **stream))
    }
}

impl<const BY_STANDBY: bool> AsyncRead for ForwardedConnection<BY_STANDBY> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // Clients whose address nobody knows are held against each other.
        let client = self.client.unwrap_or_else(|| (Ipv4Addr::UNSPECIFIED, 0).into());
        self.stranger.is_heard(|| Ok(client))?;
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
