//! A client that keeps a window of requests in flight on one TCP connection.

use anyhow::bail;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::measure::ClosedLoopClient;

/// Minimum free buffer space for each read, in bytes.
const READ_BYTES: usize = 64 * 1024;

/// The wire protocol of a service.
pub(crate) trait PipelinedProtocol: Send + 'static {
    /// Appends a request.
    fn put(&mut self, out: &mut Vec<u8>);

    /// Consumes complete replies from the start of `input`. Returns their length in bytes, and the number of requests
    /// that they acknowledge. Fails on an error reply.
    fn take(&mut self, input: &[u8]) -> anyhow::Result<(usize, usize)>;
}

/// A pipelining client. Sends a whole window in one write, once the previous one is acknowledged.
pub(crate) struct PipelinedClient<P, S = TcpStream> {
    stream: S,
    protocol: P,
    window: usize,
    under_way: usize,
    out: Vec<u8>,
    input: Vec<u8>,
}

impl<P: PipelinedProtocol, S: AsyncRead + AsyncWrite + Unpin> PipelinedClient<P, S> {
    pub(crate) const fn new(stream: S, protocol: P, window: usize) -> Self {
        Self { stream, protocol, window, under_way: 0, out: Vec::new(), input: Vec::new() }
    }

    /// Reads the available replies, and returns the number of requests that they acknowledge.
    async fn read(&mut self) -> anyhow::Result<u64> {
        self.input.reserve(READ_BYTES);
        if self.stream.read_buf(&mut self.input).await? == 0 {
            bail!("the peer closed the connection");
        }
        let (bytes, acknowledged) = self.protocol.take(&self.input)?;
        self.input.drain(..bytes);
        if acknowledged > self.under_way {
            bail!("{acknowledged} replies to {} requests", self.under_way);
        }
        self.under_way -= acknowledged;
        Ok(acknowledged as u64)
    }
}

impl<P: PipelinedProtocol, S: AsyncRead + AsyncWrite + Unpin + Send + 'static> ClosedLoopClient
    for PipelinedClient<P, S>
{
    async fn step(&mut self) -> anyhow::Result<u64> {
        if self.under_way == 0 {
            while self.under_way < self.window {
                self.protocol.put(&mut self.out);
                self.under_way += 1;
            }
            self.stream.write_all(&self.out).await?;
            self.stream.flush().await?;
            self.out.clear();
        }
        self.read().await
    }
}

/// Returns the first line without its CRLF, and its length including the CRLF.
pub(crate) fn line(input: &[u8]) -> Option<(&[u8], usize)> {
    let end = input.windows(2).position(|two| two == b"\r\n")?;
    Some((&input[..end], end + 2))
}
