//! The read and write halves of a connection. All async methods are cancel-safe.

use std::future::pending;
use std::io;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::error::Error;
use crate::limits::{PACKET_BYTES_MAX, PING_INTERVAL, QUEUED_MAX, READ_BYTES, SILENCE_MAX};

const PINGREQ: [u8; 2] = [0xc0, 0];

/// A connection to a broker, with or without TLS.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// An undecoded packet.
pub(crate) struct Frame {
    pub(crate) type_and_flags: u8,
    /// The body, truncated to [`PACKET_BYTES_MAX`]. A truncated message still has its topic and id, so it can be
    /// acknowledged.
    pub(crate) body: BytesMut,
    pub(crate) is_oversized: bool,
}

pub(crate) struct Reader {
    stream: ReadHalf<Box<dyn Transport>>,
    input: BytesMut,
    /// Bytes of an oversized packet that are still to be discarded.
    excess: usize,
    /// The deadline of the current read. Stored here so that cancelling `fill` does not reset it.
    deadline: Option<Instant>,
}

impl Reader {
    pub(crate) fn new(stream: ReadHalf<Box<dyn Transport>>) -> Self {
        Self { stream, input: BytesMut::new(), excess: 0, deadline: None }
    }

    /// Performs one read from the stream into the input buffer.
    pub(crate) async fn fill(&mut self) -> Result<(), Error> {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + SILENCE_MAX);
        self.input.reserve(READ_BYTES);
        let read = timeout_at(deadline, (&mut self.stream).take(READ_BYTES as u64).read_buf(&mut self.input)).await;
        self.deadline = None;
        if read.map_err(|_| Error::Silent)?? == 0 { Err(Error::Closed) } else { Ok(()) }
    }

    /// Takes the next packet from the input buffer, or returns `None` if more data is needed.
    pub(crate) fn take(&mut self) -> Result<Option<Frame>, Error> {
        let discarded = self.excess.min(self.input.len());
        self.input.advance(discarded);
        self.excess -= discarded;

        // The body's length follows the first byte.
        let Some((length, length_bytes)) = self.input.get(1..).and_then(varint) else {
            return if self.input.len() < 5 { Ok(None) } else { Err(mqtt_proto::Error::InvalidVarByteInt.into()) };
        };
        let header = &self.input[..=length_bytes];
        let kept = length.min(PACKET_BYTES_MAX);
        if self.input.len() < header.len() + kept {
            return Ok(None);
        }
        self.excess = length - kept;
        let header = self.input.split_to(header.len());
        let is_oversized = header.len() + length > PACKET_BYTES_MAX;
        Ok(Some(Frame { type_and_flags: header[0], body: self.input.split_to(kept), is_oversized }))
    }
}

/// Reads a varint: up to four groups of seven bits, least significant first. Returns its value and its size in bytes.
pub(crate) fn varint(bytes: &[u8]) -> Option<(usize, usize)> {
    let size = bytes.iter().take(4).position(|byte| byte & 0x80 == 0)? + 1;
    Some((bytes[..size].iter().rev().fold(0, |value, byte| value << 7 | usize::from(byte & 0x7f)), size))
}

pub(crate) struct Writer {
    stream: WriteHalf<Box<dyn Transport>>,
    output: BytesMut,
    /// Packets queued since `output` was last empty.
    queued: usize,
    last_queued_at: Instant,
    pub(crate) ping_interval: Duration,
    /// Pings queued so far.
    pub(crate) pings: u64,
}

impl Writer {
    pub(crate) fn new(stream: WriteHalf<Box<dyn Transport>>) -> Self {
        Self {
            stream,
            output: BytesMut::new(),
            queued: 0,
            last_queued_at: Instant::now(),
            ping_interval: PING_INTERVAL,
            pings: 0,
        }
    }

    pub(crate) fn queue(&mut self, packet: &[u8]) -> Result<(), Error> {
        if self.queued == QUEUED_MAX {
            return Err(Error::QueueFull);
        }
        self.output.extend_from_slice(packet);
        self.queued += 1;
        self.last_queued_at = Instant::now();
        Ok(())
    }

    pub(crate) fn ping(&mut self) -> Result<(), Error> {
        self.pings += 1;
        self.queue(&PINGREQ)
    }

    /// Writes the queued packets, and then sends pings at the ping interval.
    ///
    /// A write error is ignored, so that the reader can still receive the broker's last messages, such as the will
    /// messages that the broker sends when it shuts down. The reader then detects the failure.
    pub(crate) async fn run(&mut self) -> ! {
        while self.flush().await.is_ok() {
            sleep_until(self.last_queued_at + self.ping_interval).await;
            self.ping().expect("the queue is empty");
        }
        pending().await
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all_buf(&mut self.output).await?;
        self.queued = 0;
        self.stream.flush().await
    }
}
