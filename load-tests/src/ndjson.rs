//! A client of `POST /api/v1/twins:batchUpdate` and similar routes, which sends lines and reads results concurrently
//! over one connection. [`twin_client`] sends slices sequentially and parses each result, so it would not keep the
//! node's window of in-flight lines full, as the measurement requires.

use std::net::SocketAddr;

use anyhow::{Context as _, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use twin_node_harness::http::{LAST_CHUNK, Request};

/// Size of the HTTP chunks in which the request's lines are sent, in bytes.
const CHUNK_BYTES: usize = 32 * 1024;

/// Posts these lines as updates. Returns the number of successful results, and fails on any other result.
pub(crate) async fn batch_update(
    addr: SocketAddr,
    token: &str,
    lines: impl Iterator<Item = String> + Send,
) -> anyhow::Result<u64> {
    batch(addr, token, "/api/v1/twins:batchUpdate", lines).await
}

/// Posts these lines to `path`. Returns the number of successful results, and fails on any other result.
pub(crate) async fn batch(
    addr: SocketAddr,
    token: &str,
    path: &str,
    lines: impl Iterator<Item = String> + Send,
) -> anyhow::Result<u64> {
    let mut stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    let (mut recv, mut send) = stream.split();
    let head = Request::to_host(addr, format_args!("POST {path}")).bearer(token).chunked("application/x-ndjson");
    let head = head.keep_alive().to_bytes();

    let write = async {
        send.write_all(&head).await?;
        let mut chunk = String::with_capacity(CHUNK_BYTES * 2);
        let mut lines = lines.peekable();
        while let Some(line) = lines.next() {
            chunk.push_str(&line);
            chunk.push('\n');
            if chunk.len() >= CHUNK_BYTES || lines.peek().is_none() {
                send.write_all(format!("{:x}\r\n{chunk}\r\n", chunk.len()).as_bytes()).await?;
                chunk.clear();
            }
        }
        send.write_all(LAST_CHUNK).await?;
        anyhow::Ok(())
    };

    let read = async {
        let mut results = BatchResultReader::default();
        let mut input = Vec::new();
        while !results.ended {
            if recv.read_buf(&mut input).await? == 0 {
                bail!("the node closed the connection after {} results", results.done);
            }
            let taken = results.take(&input)?;
            input.drain(..taken);
        }
        Ok(results.done)
    };

    let ((), done) = tokio::try_join!(write, read)?;
    Ok(done)
}

/// Reads a chunked response incrementally.
#[derive(Default)]
struct BatchResultReader {
    head_read: bool,
    ended: bool,
    /// The incomplete line received so far.
    line: Vec<u8>,
    done: u64,
}

impl BatchResultReader {
    /// Consumes the HTTP response head and all complete chunks, and returns the number of bytes consumed.
    fn take(&mut self, input: &[u8]) -> anyhow::Result<usize> {
        let mut taken = 0;
        if !self.head_read {
            let Some(end) = input.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(0) };
            if !input.starts_with(b"HTTP/1.1 200") {
                bail!("the node answered {}", String::from_utf8_lossy(&input[..input.len().min(500)]));
            }
            self.head_read = true;
            taken = end + 4;
        }
        while !self.ended {
            let rest = &input[taken..];
            let Some(end) = rest.windows(2).position(|two| two == b"\r\n") else { break };
            let size = std::str::from_utf8(&rest[..end])?;
            let size = usize::from_str_radix(size, 16).with_context(|| format!("the size {size:?} of a chunk"))?;
            if rest.len() < end + 2 + size + 2 {
                break;
            }
            self.lines(&rest[end + 2..end + 2 + size])?;
            self.ended = size == 0;
            taken += end + 2 + size + 2;
        }
        Ok(taken)
    }

    fn lines(&mut self, mut bytes: &[u8]) -> anyhow::Result<()> {
        while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
            self.line.extend_from_slice(&bytes[..end]);
            bytes = &bytes[end + 1..];
            // Search instead of parsing, to keep the client's cost for a million lines low.
            if !self.line.windows(11).any(|part| part == b"\"status\":20") {
                bail!("an item was refused: {}", String::from_utf8_lossy(&self.line));
            }
            self.line.clear();
            self.done += 1;
        }
        self.line.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &[u8] = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

    #[test]
    fn results_are_counted_wherever_the_chunks_are_cut() {
        let body = b"1a\r\n{\"id\":\"a\",\"status\":200}\n{\"\r\n17\r\nid\":\"b\",\"status\":200}\n\n\r\n0\r\n\r\n";
        let whole = [HEAD, &body[..body.len()]].concat();
        // The response body above contains an empty line, which is not a result and must cause an error.
        let mut results = BatchResultReader::default();
        assert!(results.take(&whole).is_err());
        let body = b"1a\r\n{\"id\":\"a\",\"status\":200}\n{\"\r\n16\r\nid\":\"b\",\"status\":200}\n\r\n0\r\n\r\n";
        let whole = [HEAD, &body[..]].concat();
        let mut results = BatchResultReader::default();
        let mut input = Vec::new();
        for byte in &whole {
            input.push(*byte);
            let taken = results.take(&input).unwrap();
            input.drain(..taken);
        }
        assert!(results.ended);
        assert_eq!(results.done, 2);
    }

    #[test]
    fn a_refused_item_is_an_error() {
        let mut results = BatchResultReader { head_read: true, ..BatchResultReader::default() };
        assert!(results.take(b"1c\r\n{\"id\":\"a\",\"status\":404,\"x\":\n\r\n").is_err());
    }
}
