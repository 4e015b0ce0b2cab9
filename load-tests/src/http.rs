//! A minimal HTTP/1.1 client: sequential requests on one keep-alive connection. [`twin_client`] is not used, since the
//! load generator shares its cores with the node, so that client's CPU cost would distort the node's figures.

use std::net::SocketAddr;

use anyhow::{Context as _, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use twin_node_harness::http::Request;

use crate::measure::ClosedLoopClient;

/// A connection with the prepared requests that it sends in turn.
pub(crate) struct HttpClient {
    stream: TcpStream,
    requests: Vec<Vec<u8>>,
    next: usize,
    input: Vec<u8>,
}

/// A GET request.
pub(crate) fn get_request(addr: SocketAddr, path: &str, token: &str) -> Vec<u8> {
    Request::to_host(addr, format_args!("GET {path}")).bearer(token).keep_alive().to_bytes()
}

impl HttpClient {
    pub(crate) async fn connect(addr: SocketAddr, requests: Vec<Vec<u8>>) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, requests, next: 0, input: Vec::with_capacity(16 * 1024) })
    }

    /// Sends the next prepared request, and returns the response's body.
    pub(crate) async fn get(&mut self) -> anyhow::Result<&[u8]> {
        let request = self.requests.get(self.next).context("no request")?;
        self.next = (self.next + 1) % self.requests.len();
        self.stream.write_all(request).await?;
        self.read_answer().await
    }

    /// Sends an arbitrary request, and returns the response's body.
    pub(crate) async fn send(&mut self, request: &[u8]) -> anyhow::Result<&[u8]> {
        self.stream.write_all(request).await?;
        self.read_answer().await
    }

    /// Reads a response, and returns its body. Fails unless the status is 200 or 202.
    async fn read_answer(&mut self) -> anyhow::Result<&[u8]> {
        self.input.clear();
        loop {
            if self.stream.read_buf(&mut self.input).await? == 0 {
                bail!("the server closed the connection");
            }
            if let Some((head, body)) = answer(&self.input)? {
                return Ok(&self.input[head..head + body]);
            }
        }
    }
}

impl ClosedLoopClient for HttpClient {
    async fn step(&mut self) -> anyhow::Result<u64> {
        self.get().await?;
        Ok(1)
    }
}

/// Returns the lengths of the response's headers and body, or `None` if the response is incomplete.
fn answer(input: &[u8]) -> anyhow::Result<Option<(usize, usize)>> {
    let Some(end) = input.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
    let head = std::str::from_utf8(&input[..end]).context("the head of an answer")?;
    if !head.starts_with("HTTP/1.1 200") && !head.starts_with("HTTP/1.1 202") {
        bail!("the server answered {}", head.lines().next().unwrap_or_default());
    }
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim())
    });
    let length: usize = length.context("an answer without a length")?.parse()?;
    Ok((input.len() >= end + 4 + length).then_some((end + 4, length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_ends_with_its_body() {
        let text = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc";
        assert_eq!(answer(&text[..text.len() - 1]).unwrap(), None);
        assert_eq!(answer(text).unwrap(), Some((text.len() - 3, 3)));
    }

    #[test]
    fn a_refusal_is_an_error() {
        assert!(answer(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n").is_err());
        assert!(answer(b"HTTP/1.1 200 OK\r\n\r\n").is_err(), "no length");
    }
}
