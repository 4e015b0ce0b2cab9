//! The byte stream that underlies a non-QUIC link, and its traffic counters.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// A bidirectional byte stream: a TCP connection, or a stream that another link carries.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

impl fmt::Debug for dyn ByteStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ByteStream")
    }
}

/// A boxed byte stream of any kind.
pub(crate) type BoxedStream = Box<dyn ByteStream>;

/// Traffic and round-trip measurements of a byte stream.
#[derive(Debug)]
pub(super) struct TrafficMeter {
    begun: Instant,
    sent: AtomicU64,
    received: AtomicU64,
    heard_us: AtomicU64,
    round_trip_us: AtomicU64,
}

impl TrafficMeter {
    pub(super) fn new() -> Self {
        Self {
            begun: Instant::now(),
            sent: AtomicU64::new(0),
            received: AtomicU64::new(0),
            heard_us: AtomicU64::new(0),
            round_trip_us: AtomicU64::new(0),
        }
    }

    /// The current time, as a stamp for a ping that the peer echoes.
    pub(super) fn stamp(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records a round-trip sample from the stamp that a pong echoed. The smoothed round-trip time moves an eighth of
    /// the way towards the sample, as in TCP.
    pub(super) fn record_round_trip(&self, stamp: u64) {
        let took = self.stamp().saturating_sub(stamp).max(1);
        let usual = match self.round_trip_us.load(Ordering::Relaxed) {
            0 => took,
            usual => (usual * 7 + took) / 8,
        };
        self.round_trip_us.store(usual, Ordering::Relaxed);
    }

    pub(super) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(super) fn round_trip(&self) -> Duration {
        Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed))
    }

    /// When the peer was last known to be alive.
    pub(super) fn heard_at(&self) -> Instant {
        self.begun + Duration::from_micros(self.heard_us.load(Ordering::Relaxed))
    }

    fn hear(&self) {
        self.received.fetch_add(1, Ordering::Relaxed);
        self.heard_us.store(self.stamp(), Ordering::Relaxed);
    }
}

/// The ping that Yamux writes before anything else. `MeteredStream` discards it, so Yamux waits forever for the pong
/// and never pings again. Yamux needs pings only to grow its windows, but our windows are fixed, and on an idle link
/// the pings would be half of the traffic.
const FIRST_PING: [u8; 12] = [0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];

/// A byte stream that records its traffic in a [`TrafficMeter`].
pub(super) struct MeteredStream {
    stream: BoxedStream,
    /// Bytes that were already read from the stream, and are returned first.
    ahead: BytesMut,
    traffic: Arc<TrafficMeter>,
    /// Whether a write has returned `Pending`, and no write has succeeded since.
    is_full: bool,
    /// Whether anything was written.
    has_begun: bool,
}

impl MeteredStream {
    pub(super) fn new(stream: BoxedStream, ahead: BytesMut, traffic: Arc<TrafficMeter>) -> Self {
        Self { stream, ahead, traffic, is_full: false, has_begun: false }
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.ahead.is_empty() {
            let taken = this.ahead.split_to(this.ahead.len().min(buf.remaining()));
            buf.put_slice(&taken);
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
        if buf.filled().len() > before {
            this.traffic.hear();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredStream {
    /// A write that succeeds after the stream was full counts as a sign of life, since the peer must have received
    /// earlier data.
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if !std::mem::replace(&mut this.has_begun, true) && bytes.starts_with(&FIRST_PING) {
            return Poll::Ready(Ok(FIRST_PING.len()));
        }
        let polled = Pin::new(&mut this.stream).poll_write(cx, bytes);
        match &polled {
            Poll::Pending => this.is_full = true,
            Poll::Ready(Ok(written)) if *written > 0 => {
                this.traffic.sent.fetch_add(1, Ordering::Relaxed);
                if std::mem::take(&mut this.is_full) {
                    this.traffic.hear();
                }
            }
            Poll::Ready(_) => {}
        }
        polled
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    /// Shuts down writing, then discards input until the peer shuts down too. Otherwise TCP would answer late data with
    /// a reset, which can make the peer lose this side's last frames.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        loop {
            let mut unread = [0; 1024];
            let mut buf = ReadBuf::new(&mut unread);
            match ready!(Pin::new(&mut this.stream).poll_read(cx, &mut buf)) {
                Ok(()) if !buf.filled().is_empty() => {}
                Ok(()) | Err(_) => return Poll::Ready(Ok(())),
            }
        }
    }
}
