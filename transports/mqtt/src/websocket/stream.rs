//! A WebSocket as a byte stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::{self, Opcode, WebSocketDecoder, WebSocketEvent};
use crate::limits::{PONGS_MAX, READ_BYTES, WRITTEN_FRAME_BYTES_MAX};

/// Status code of a close for no other reason than that all is said.
const DONE: u16 = 1000;

/// A byte stream in binary messages. Pings are answered while it is read.
///
/// Both directions belong to one task: who waits for the one is woken by the other as well.
pub(crate) struct WebSocket<S> {
    stream: S,
    frames: WebSocketDecoder,
    /// Bytes that have come and were not looked at.
    came: BytesMut,
    /// Payload that was not taken.
    data: BytesMut,
    /// Frames that are under way to the client.
    out: BytesMut,
    /// The number of pongs among the frames under way.
    pongs: usize,
    /// Nothing more is read.
    is_over: bool,
    /// A close frame was sent, behind which there may be none.
    is_closed: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocket<S> {
    /// `came` is what the client said behind its request.
    pub(super) fn new(stream: S, came: BytesMut) -> Self {
        let (data, out) = (BytesMut::new(), BytesMut::new());
        Self {
            stream,
            frames: WebSocketDecoder::default(),
            came,
            data,
            out,
            pongs: 0,
            is_over: false,
            is_closed: false,
        }
    }

    fn say(&mut self, opcode: Opcode, payload: &[u8]) {
        if self.is_closed {
            return;
        }
        // Never more than a frame that is written may have.
        let (head, head_bytes) = frames::head(opcode, payload.len() as u16);
        self.out.extend_from_slice(&head[..head_bytes]);
        self.out.extend_from_slice(payload);
        self.is_closed = opcode == Opcode::Close;
    }

    /// Gives the stream below all that is to be sent.
    fn poll_out(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.out.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.out))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.out.advance(written);
        }
        // Most connections are quiet for most of the time, and need no room then.
        self.out = BytesMut::new();
        self.pongs = 0;
        Poll::Ready(Ok(()))
    }

    /// Looks at what has come.
    fn look(&mut self) -> io::Result<()> {
        let (used, said) = match self.frames.read(&mut self.came) {
            Ok(read) => read,
            Err(violation) => {
                tracing::debug!(%violation, "closing WebSocket after a protocol violation");
                self.is_over = true;
                self.say(Opcode::Close, &violation.code().to_be_bytes());
                return Err(io::Error::new(io::ErrorKind::InvalidData, violation));
            }
        };
        let mut used = self.came.split_to(used);
        match said {
            WebSocketEvent::Nothing => {}
            WebSocketEvent::Data(bytes) => {
                used.advance(used.len() - bytes);
                self.data = used;
            }
            WebSocketEvent::Ping => {
                let payload = self.frames.control().to_vec();
                self.say(Opcode::Pong, &payload);
                self.pongs += 1;
            }
            WebSocketEvent::Close => {
                // Its status code, without the words behind it.
                let code: Vec<u8> = self.frames.control().iter().take(2).copied().collect();
                self.is_over = true;
                self.say(Opcode::Close, &code);
            }
        }
        Ok(())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WebSocket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            if !this.data.is_empty() {
                let bytes = this.data.len().min(buf.remaining());
                buf.put_slice(&this.data.split_to(bytes));
                return Poll::Ready(Ok(()));
            }
            if this.is_over {
                return Poll::Ready(Ok(()));
            }
            if this.pongs >= PONGS_MAX {
                // It asks, and does not read the answers.
                ready!(this.poll_out(cx))?;
            }
            if this.came.is_empty() {
                this.came.resize(READ_BYTES, 0);
                let mut came = ReadBuf::new(&mut this.came);
                let read = Pin::new(&mut this.stream).poll_read(cx, &mut came);
                let bytes = came.filled().len();
                this.came.truncate(bytes);
                ready!(read)?;
                this.is_over = bytes == 0;
                continue;
            }
            let looked = this.look();
            if !this.out.is_empty() {
                // It leaves while other things are waited for.
                let _ = Pin::new(&mut *this).poll_flush(cx)?;
            }
            looked?;
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WebSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_out(cx))?;
        if self.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let bytes = &bytes[..bytes.len().min(WRITTEN_FRAME_BYTES_MAX)];
        self.say(Opcode::Binary, bytes);
        let _ = self.poll_out(cx)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_out(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.say(Opcode::Close, &DONE.to_be_bytes());
        ready!(self.poll_out(cx))?;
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
    async fn payloads_are_a_stream_pings_are_answered_and_a_close_is_its_end() {
        let (stream, mut client) = duplex(100_000);
        let mut socket = WebSocket::new(stream, frame(0x82, b"early ").as_slice().into());
        client
            .write_all(&[frame(0x89, b"?"), frame(0x82, b"late"), frame(0x88, &[3, 232, b'x'])].concat())
            .await
            .unwrap();
        let mut said = String::new();
        socket.read_to_string(&mut said).await.unwrap();
        assert_eq!(said, "early late");
        let mut heard = [0; 7];
        client.read_exact(&mut heard).await.unwrap();
        assert_eq!(heard, [0x8A, 1, b'?', 0x88, 2, 3, 232]);
        assert!(socket.write(b"more").await.is_err(), "nothing may come behind a close");
    }

    #[tokio::test]
    async fn what_is_written_comes_in_frames_and_then_a_close() {
        let (stream, mut client) = duplex(100_000);
        let mut socket = WebSocket::new(stream, BytesMut::new());
        let packet = vec![5; WRITTEN_FRAME_BYTES_MAX + 3];
        socket.write_all(&packet).await.unwrap();
        socket.shutdown().await.unwrap();
        drop(socket);
        let mut heard = Vec::new();
        client.read_to_end(&mut heard).await.unwrap();
        let first = [&[0x82, 126, 64, 0], &packet[3..]].concat();
        assert_eq!(heard, [&first, &[0x82, 3, 5, 5, 5, 0x88, 2, 3, 232][..]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_pings_and_never_reads_takes_no_room() {
        let (stream, mut client) = duplex(4096);
        let mut socket = WebSocket::new(stream, BytesMut::new());
        let ping = frame(0x89, &[1; 100]);
        let pings = async { while client.write_all(&ping).await.is_ok() {} };
        let mut byte = [0];
        let read = async { tokio::join!(pings, socket.read(&mut byte)) };
        assert!(timeout(Duration::from_secs(60), read).await.is_err());
        assert!(socket.out.len() <= PONGS_MAX * 102, "{}", socket.out.len());
    }
}
