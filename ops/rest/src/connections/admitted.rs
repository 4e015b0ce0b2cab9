//! A TCP connection that counts against the limit on unauthenticated connections, starting before the TLS handshake.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::rt::net::{ActixStream, Ready, TcpStream};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::unauthenticated::AnonymousConnection;
use crate::limits::BACKUP_UNREAD_TIMEOUT;

/// A TCP stream, and the tracker that counts it among the unauthenticated connections. Reads and writes fail once the
/// tracker reports that the connection was evicted.
#[derive(Debug)]
pub(crate) struct TrackedStream {
    stream: TcpStream,
    tracker: AnonymousConnection,
}

impl TrackedStream {
    pub(crate) fn new(stream: TcpStream, tracker: AnonymousConnection) -> Self {
        Self { stream, tracker }
    }

    /// Returns the bare stream, which no longer counts as a connection of the REST server.
    pub(crate) fn into_stream(self) -> TcpStream {
        self.stream
    }

    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }

    pub(crate) fn tracker(&self) -> AnonymousConnection {
        self.tracker.clone()
    }

    /// Counts the connection as unauthenticated, and waits for its first byte without consuming it.
    ///
    /// # Errors
    /// The connection was evicted, failed, or was closed before it sent anything.
    pub(crate) async fn first_byte(self) -> io::Result<Self> {
        self.tracker.note_read(|| self.stream.peer_addr())?;
        let first = poll_fn(|cx| {
            self.tracker.check_not_evicted(cx)?;
            self.stream.poll_peek(cx, &mut ReadBuf::new(&mut [0]))
        });
        match first.await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(self),
        }
    }

    /// Returns the stream, or an error if the connection was evicted. If a backup download has just begun, extends the
    /// timeout for a client that does not read.
    fn stream(self: Pin<&mut Self>, cx: &Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        let Self { stream, tracker } = self.get_mut();
        tracker.check_not_evicted(cx)?;
        if tracker.begins_backup() {
            SockRef::from(&*stream).set_tcp_user_timeout(Some(BACKUP_UNREAD_TIMEOUT))?;
        }
        Ok(Pin::new(stream))
    }
}

impl AsyncRead for TrackedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.tracker.note_read(|| self.stream.peer_addr())?;
        let before = buf.filled().len();
        let read = ready!(self.as_mut().stream(cx)?.poll_read(cx, buf));
        if read.is_err() || (buf.filled().len() == before && buf.remaining() > 0) {
            self.tracker.note_half_close();
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for TrackedStream {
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

impl ActixStream for TrackedStream {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<Ready>> {
        ActixStream::poll_read_ready(&self.stream, cx)
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<Ready>> {
        ActixStream::poll_write_ready(&self.stream, cx)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _};
    use std::net::TcpListener;
    use std::time::Duration;

    use crate::connections::unauthenticated::AnonymousConnections;
    use crate::limits::UNAUTHENTICATED_HTTP_MAX;

    #[tokio::test]
    async fn evicted_idle_connection_is_closed_at_once() {
        const SOON: Duration = Duration::from_secs(60);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_read_timeout(Some(SOON)).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        accepted.set_nonblocking(true).unwrap();
        let unauthenticated = AnonymousConnections::default();
        let entered = unauthenticated.enter(tokio::net::TcpStream::from_std(accepted).unwrap());
        let first_byte = tokio::spawn(entered.first_byte());
        // Let this connection start waiting for its first byte, so that it is the oldest unauthenticated connection.
        tokio::task::yield_now().await;
        let crowd: Vec<_> = (0..UNAUTHENTICATED_HTTP_MAX).map(|_| unauthenticated.new_tracker()).collect();
        for place in &crowd {
            place.note_read(|| Ok(([127, 0, 0, 1], 1).into())).unwrap();
        }
        let ended = tokio::time::timeout(SOON, first_byte).await.expect("nobody told it").unwrap();
        assert_eq!(ended.unwrap_err().kind(), ErrorKind::ConnectionAborted);
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
    }
}
