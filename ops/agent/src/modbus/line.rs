//! The byte stream of a bus.

use std::io;
use std::os::fd::OwnedFd;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout_at};
use twin_transports::connector::connect_tcp;

use super::serial;
use super::settings::Transport;
use crate::limits::MODBUS_INPUT_BYTES_MAX;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) struct Line {
    stream: Box<dyn Stream>,
    /// The bytes that were received and not processed yet.
    pub(super) input: Vec<u8>,
    _serial_lock: Option<OwnedFd>,
}

impl Line {
    pub(super) async fn open(transport: &Transport) -> io::Result<Self> {
        match transport {
            Transport::Tcp(host) | Transport::RtuOverTcp(host) => Ok(Self::new(Box::new(connect_tcp(host).await?))),
            Transport::Serial(path, settings) => {
                let lock = serial::lock(path)?;
                Ok(Self { _serial_lock: Some(lock), ..Self::new(Box::new(serial::open(path, *settings)?)) })
            }
        }
    }

    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, input: Vec::new(), _serial_lock: None }
    }

    pub(super) async fn send(&mut self, frame: &[u8], deadline: Instant) -> io::Result<()> {
        timeout_at(deadline, self.stream.write_all(frame)).await?
    }

    /// Appends received bytes to `input`, and returns whether there were any. Bytes that have already arrived are read
    /// even after the deadline.
    pub(super) async fn receive(&mut self, deadline: Instant) -> io::Result<bool> {
        let mut chunk = [0; 512];
        let Ok(received) = timeout_at(deadline, self.stream.read(&mut chunk)).await else { return Ok(false) };
        let bytes = received?;
        if bytes == 0 {
            return Err(io::Error::other("the connection was closed"));
        }
        self.input.extend(&chunk[..bytes]);
        self.input.drain(..self.input.len().saturating_sub(MODBUS_INPUT_BYTES_MAX));
        Ok(true)
    }
}
