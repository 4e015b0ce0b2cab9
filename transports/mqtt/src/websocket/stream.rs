//! A WebSocket as a byte stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::io::{poll_read_buf, poll_write_buf};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::frames::{FrameDecoder, Violation};
use crate::limits::{PONGS_MAX, READ_BYTES, WRITTEN_FRAME_BYTES_MAX};

const CLOSE: OpCode = OpCode::Control(Control::Close);

/// A byte stream carried in binary WebSocket messages. Pings are answered during reads.
///
/// Because a read may also write, both directions must be driven by the same task.
pub(crate) struct WebSocket<S> {
    stream: S,
    decoder: FrameDecoder,
    input: BytesMut,
    output: BytesMut,
    /// The number of pongs in `output`.
    pongs: usize,
    is_read_closed: bool,
    /// Set once a close frame is queued. No frame may be sent after it.
    is_write_closed: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocket<S> {
    /// Wraps a stream after the handshake. `input` holds the bytes that followed the upgrade request.
    pub(super) fn new(stream: S, input: BytesMut) -> Self {
        let decoder = FrameDecoder::default();
        Self {
            stream,
            decoder,
            input,
            output: BytesMut::new(),
            pongs: 0,
            is_read_closed: false,
            is_write_closed: false,
        }
    }

    fn queue(&mut self, opcode: OpCode, payload: &[u8]) {
        if !self.is_write_closed {
            let header = FrameHeader { opcode, ..FrameHeader::default() };
            header.format(payload.len() as u64, &mut (&mut self.output).writer()).expect("the buffer grows");
            self.output.extend_from_slice(payload);
            self.is_write_closed = opcode == CLOSE;
        }
    }

    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            if ready!(poll_write_buf(Pin::new(&mut self.stream), cx, &mut self.output))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        // Free the write buffer, so that an idle connection holds no memory for it.
        self.output = BytesMut::new();
        self.pongs = 0;
        Poll::Ready(Ok(()))
    }

    /// Stops reading, queues a close frame, and tries once to flush it without waiting.
    fn close(&mut self, cx: &mut Context<'_>, code: &[u8]) -> io::Result<()> {
        self.is_read_closed = true;
        self.queue(CLOSE, code);
        let _ = Pin::new(self).poll_flush(cx)?;
        Ok(())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WebSocket<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let room = buf.remaining();
        while room > 0 && buf.remaining() == room && !this.is_read_closed {
            // Stop reading from a client that does not read its pongs, so that the write buffer stays bounded.
            if this.pongs > 0 && Pin::new(&mut *this).poll_flush(cx)?.is_pending() && this.pongs >= PONGS_MAX {
                return Poll::Pending;
            }

            match this.decoder.decode(&mut this.input, room) {
                Ok(None) => {
                    this.input.reserve(READ_BYTES - this.input.len());
                    this.is_read_closed = ready!(poll_read_buf(Pin::new(&mut this.stream), cx, &mut this.input))? == 0;
                }
                Ok(Some((OpCode::Data(_), data))) => buf.put_slice(&data),
                Ok(Some((OpCode::Control(Control::Ping), payload))) => {
                    this.queue(OpCode::Control(Control::Pong), &payload);
                    this.pongs += 1;
                }
                // Echoes the status code, without the reason.
                Ok(Some((CLOSE, payload))) => this.close(cx, &payload[..payload.len().min(2)])?,
                Ok(Some(_)) => {}
                Err(violation) => {
                    tracing::debug!(%violation, "closing WebSocket after a protocol violation");
                    let code = if violation == Violation::Text { CloseCode::Unsupported } else { CloseCode::Protocol };
                    this.close(cx, &u16::from(code).to_be_bytes())?;
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, violation)));
                }
            }
        }

        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WebSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_output(cx))?;
        if self.is_write_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let bytes = &bytes[..bytes.len().min(WRITTEN_FRAME_BYTES_MAX)];
        self.queue(OpCode::Data(Data::Binary), bytes);
        let _ = self.poll_output(cx)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_output(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.queue(CLOSE, &u16::from(CloseCode::Normal).to_be_bytes());
        ready!(self.poll_output(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::time::timeout;

    use super::super::frames::tests::frame;
    use super::*;

    #[tokio::test]
    async fn read_joins_payloads_answers_pings_and_ends_at_close() {
        let (stream, mut client) = duplex(100_000);
        let mut socket = WebSocket::new(stream, frame(0x82, b"early ").as_slice().into());
        client
            .write_all(&[frame(0x89, b"?"), frame(0x82, b"late"), frame(0x88, &[3, 232, b'x'])].concat())
            .await
            .unwrap();
        let mut received = String::new();
        socket.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "early late");
        let mut written = [0; 7];
        client.read_exact(&mut written).await.unwrap();
        assert_eq!(written, [0x8A, 1, b'?', 0x88, 2, 3, 232]);
        assert!(socket.write(b"more").await.is_err(), "nothing may come behind a close");
    }

    #[tokio::test]
    async fn writes_are_split_into_frames_and_shutdown_sends_close() {
        let (stream, mut client) = duplex(100_000);
        let mut socket = WebSocket::new(stream, BytesMut::new());
        let packet = vec![5; WRITTEN_FRAME_BYTES_MAX + 3];
        socket.write_all(&packet).await.unwrap();
        socket.shutdown().await.unwrap();
        drop(socket);
        let mut written = Vec::new();
        client.read_to_end(&mut written).await.unwrap();
        let first = [&[0x82, 126, 64, 0], &packet[3..]].concat();
        assert_eq!(written, [&first, &[0x82, 3, 5, 5, 5, 0x88, 2, 3, 232][..]].concat());
    }

    #[tokio::test]
    async fn a_huge_frame_is_read_in_a_small_buffer() {
        let (stream, mut client) = duplex(100_000);
        let header = [0x82, 0xFF, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let mut socket = WebSocket::new(stream, header.as_slice().into());
        client.write_all(&vec![5; 90_000]).await.unwrap();
        socket.read_exact(&mut vec![0; 90_000]).await.unwrap();
        assert!(socket.input.capacity() <= READ_BYTES && !socket.input.try_reclaim(2 * READ_BYTES));
    }

    #[tokio::test(start_paused = true)]
    async fn unread_pongs_use_bounded_memory() {
        let (stream, mut client) = duplex(4096);
        let mut socket = WebSocket::new(stream, BytesMut::new());
        let ping = frame(0x89, &[1; 100]);
        let pings = async { while client.write_all(&ping).await.is_ok() {} };
        let mut byte = [0];
        let read = async { tokio::join!(pings, socket.read(&mut byte)) };
        assert!(timeout(Duration::from_secs(60), read).await.is_err());
        assert!(socket.output.len() <= PONGS_MAX * 102, "{}", socket.output.len());
    }
}
