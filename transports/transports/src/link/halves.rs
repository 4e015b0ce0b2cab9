//! The sending and receiving halves of a link's stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf, ReadHalf, WriteHalf};

use super::byte_stream::BoxedStream;

/// The sending half of a stream.
#[derive(Debug)]
pub enum SendStream {
    /// A stream of a QUIC connection.
    Quic(quinn::SendStream),
    /// A stream of a link over a byte stream.
    Stream(WriteHalf<BoxedStream>),
}

/// The receiving half of a stream.
#[derive(Debug)]
pub enum RecvStream {
    /// A stream of a QUIC connection.
    Quic(quinn::RecvStream),
    /// A stream of a link over a byte stream.
    Stream(ReadHalf<BoxedStream>),
}

impl SendStream {
    /// Ends the stream for writing. The peer reads the remaining data, and then the end of the stream.
    pub async fn finish(&mut self) -> io::Result<()> {
        self.shutdown().await
    }

    /// Waits until the peer has received all data, or is gone. Returns at once over a byte stream, where closing the
    /// link loses nothing.
    pub async fn delivered(&mut self) {
        match self {
            Self::Quic(stream) => drop(stream.stopped().await),
            Self::Stream(_) => {}
        }
    }
}

impl AsyncWrite for SendStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Quic(stream) => AsyncWrite::poll_write(Pin::new(stream), cx, bytes),
            Self::Stream(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Quic(stream) => AsyncWrite::poll_flush(Pin::new(stream), cx),
            Self::Stream(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Quic(stream) => AsyncWrite::poll_shutdown(Pin::new(stream), cx),
            Self::Stream(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

impl AsyncRead for RecvStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Quic(stream) => AsyncRead::poll_read(Pin::new(stream), cx, buf),
            Self::Stream(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}
