//! Writing frames to a stream.

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::frame::encode_with;
use super::{Frame, FrameError, encode};
use crate::limits::KEPT_BUFFER_BYTES;

/// A buffered frame writer. Call [`put`](Self::put) to encode any number of frames into the buffer, then
/// [`flush`](Self::flush) to write them all to the stream.
#[derive(Debug)]
pub struct FrameWriter<W> {
    stream: W,
    buffer: BytesMut,
    /// The most bytes that the buffer has held since it was allocated.
    peak_bytes: usize,
    limit_bytes: usize,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    /// Wraps a stream; frames are at most `limit_bytes` long, without their length prefix.
    pub fn new(stream: W, limit_bytes: usize) -> Self {
        Self { stream, buffer: BytesMut::new(), peak_bytes: 0, limit_bytes }
    }

    /// Changes the size limit for subsequent frames.
    pub fn set_limit(&mut self, limit_bytes: usize) {
        self.limit_bytes = limit_bytes;
    }

    /// Encodes a frame into the buffer. On error, the buffer is unchanged.
    pub fn put(&mut self, frame: &Frame) -> Result<(), FrameError> {
        let result = encode(frame, self.limit_bytes, &mut self.buffer);
        self.peak_bytes = self.peak_bytes.max(self.buffer.len());
        result
    }

    /// Buffers a frame like [`put`](Self::put), except that `write` appends the frame's MessagePack directly. On error,
    /// the buffer is unchanged.
    pub fn put_encoded(&mut self, write: impl FnOnce(&mut BytesMut)) -> Result<(), FrameError> {
        let result = encode_with(self.limit_bytes, &mut self.buffer, |out| {
            write(out);
            Ok(())
        });
        self.peak_bytes = self.peak_bytes.max(self.buffer.len());
        result
    }

    /// The number of buffered bytes that have not been flushed.
    pub fn pending_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Writes the buffered frames to the stream. Cancel-safe: written bytes leave the buffer, so a later call continues
    /// where this one stopped.
    pub async fn flush(&mut self) -> Result<(), FrameError> {
        while self.buffer.has_remaining() {
            if self.stream.write_buf(&mut self.buffer).await? == 0 {
                return Err(FrameError::Io(std::io::ErrorKind::WriteZero.into()));
            }
        }
        // Flush the stream too, because its TLS layer may have buffered some of the bytes.
        self.stream.flush().await?;
        if self.peak_bytes > KEPT_BUFFER_BYTES {
            self.buffer = BytesMut::new();
            self.peak_bytes = 0;
        }
        Ok(())
    }

    /// Buffers one frame, and flushes the buffer.
    pub async fn send(&mut self, frame: impl Into<Frame>) -> Result<(), FrameError> {
        self.put(&frame.into())?;
        self.flush().await
    }

    /// The stream.
    pub fn get_mut(&mut self) -> &mut W {
        &mut self.stream
    }

    /// Returns the stream. Frames that were not flushed are lost.
    pub fn into_inner(self) -> W {
        self.stream
    }
}
