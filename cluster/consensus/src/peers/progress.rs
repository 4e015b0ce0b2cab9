//! Deadlines for progress on streams to other nodes.
//!
//! QUIC notices a dead peer within seconds, but not one that is alive and never responds, as when its disk hangs.
//!
//! **Invariant:** a slow transfer still finishes. Only silence is limited, never a transfer's total time.

use std::io;
use std::mem::DropGuard;
use std::ops::DerefMut;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::SendStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};
use twin_storage::consensus::ReplicaId;

use super::links::{ByteStream, PeerLinks};
use crate::limits::{PEER_PROGRESS_TIMEOUT, PEER_PROGRESS_TIMEOUT_MAX};

pub(super) fn stalled(silence: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the other node has made no progress for {} s", silence.as_secs()))
}

/// The timeout for one step of a snapshot's transfer. The sender sees progress only in steps of a megabyte, so it
/// cannot tell a slow line from a stalled peer. The timeout therefore doubles each time that it expires.
#[derive(Debug)]
pub(super) struct ProgressTimeout(Duration);

impl Default for ProgressTimeout {
    fn default() -> Self {
        Self(PEER_PROGRESS_TIMEOUT)
    }
}

impl ProgressTimeout {
    /// Runs `step`, and fails if that takes longer than `periods` times the timeout.
    pub(super) async fn limit<T>(&mut self, periods: u32, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let limit = self.0 * periods;
        tokio::time::timeout(limit, step).await.unwrap_or_else(|_| {
            self.0 = (self.0 * 2).min(PEER_PROGRESS_TIMEOUT_MAX);
            Err(stalled(limit))
        })
    }
}

/// Resets a stream when it is dropped. QUIC would otherwise still send the data that it has buffered, and on a slow
/// line leave no capacity for the retry.
pub(super) fn reset_on_drop(stream: SendStream) -> impl DerefMut<Target = SendStream> + Send {
    // The reset fails only if the stream is closed already.
    DropGuard::new(stream, |mut stream| _ = stream.reset(0_u32.into()))
}

/// The stream of a forwarded REST request. A read or write fails once no byte has moved in either direction for
/// `silence_max`, or for [`PEER_PROGRESS_TIMEOUT`] while the other node reports a hung disk.
pub(super) struct WatchedStream<S> {
    stream: S,
    links: PeerLinks,
    peer: ReplicaId,
    silence_max: Duration,
    /// When the current wait began; `None` after progress.
    silent_since: Option<Instant>,
    /// The timer of the next check. Created on first use, so that it belongs to the runtime that polls the stream.
    next_check: Option<Pin<Box<Sleep>>>,
}

impl<S: ByteStream> WatchedStream<S> {
    pub(super) fn new(stream: S, links: &PeerLinks, peer: ReplicaId, silence_max: Duration) -> Self {
        Self { stream, links: links.clone(), peer, silence_max, silent_since: None, next_check: None }
    }

    fn watch<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.silent_since = None;
            return polled;
        }

        let since = *self.silent_since.get_or_insert_with(Instant::now);
        let check = self.next_check.get_or_insert_with(|| Box::pin(sleep_until(since + PEER_PROGRESS_TIMEOUT)));
        while check.as_mut().poll(cx).is_ready() {
            let silence = since.elapsed();
            let hangs = self.links.conditions().get(&self.peer).is_some_and(|disk| disk.hangs);
            if silence >= if hangs { PEER_PROGRESS_TIMEOUT } else { self.silence_max } {
                return Poll::Ready(Err(stalled(silence)));
            }
            check.as_mut().reset(Instant::now() + PEER_PROGRESS_TIMEOUT / 4);
        }
        Poll::Pending
    }
}

impl<S: ByteStream> AsyncRead for WatchedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.watch(cx, polled)
    }
}

impl<S: ByteStream> AsyncWrite for WatchedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.watch(cx, polled)
    }

    // A QUIC stream completes these two at once, so they show no progress.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
