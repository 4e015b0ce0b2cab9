//! A response whose body is still arriving.

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};

use serde_json::Value;

use super::Response;
use super::head::{content_length, header, read_head};

/// A response whose head has been read. Reading from it yields the body, with any chunked encoding removed.
///
/// If the connection closes inside a chunk, the read fails. If it closes between two chunks, the body ends.
pub struct Incoming<S> {
    /// The status code.
    pub status: u16,
    head: String,
    reader: BufReader<S>,
    /// Whether another chunk may follow the current one.
    has_chunks: bool,
    /// Unread bytes of the current chunk, or of the body.
    left_bytes: usize,
}

impl<S: Read> Incoming<S> {
    /// Reads the head of a response. If the body is not chunked, it extends until the connection closes.
    pub fn new(stream: S) -> io::Result<Self> {
        let mut reader = BufReader::new(stream);
        let head = read_head(&mut reader)?;
        let status = head.strip_prefix("HTTP/1.").and_then(|rest| rest.split_whitespace().nth(1)?.parse().ok());
        let status = status.ok_or_else(|| io::Error::other(format!("no status line: {head:?}")))?;
        let has_chunks = header(&head, "transfer-encoding") == Some("chunked");
        Ok(Self { status, head, reader, has_chunks, left_bytes: if has_chunks { 0 } else { usize::MAX } })
    }

    /// Ends a non-chunked body at its `Content-Length`, as a keep-alive connection requires.
    pub(super) fn ending_at_content_length(mut self) -> io::Result<Self> {
        if !self.has_chunks {
            self.left_bytes = content_length(&self.head)?;
        }
        Ok(self)
    }

    /// The value of the header `name`, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.head, name)
    }

    /// Reads the rest of the body.
    pub fn finish(mut self) -> io::Result<Response> {
        let mut body = Vec::new();
        self.read_to_end(&mut body)?;
        Ok(Response { status: self.status, head: self.head, body })
    }

    /// Reads as much of the body as arrives, ignoring errors: the server may abort the response, or close without TLS's
    /// `close_notify`.
    pub fn finish_partial(mut self) -> Response {
        let mut body = Vec::new();
        drop(self.read_to_end(&mut body));
        Response { status: self.status, head: self.head, body }
    }

    /// The next chunk of a chunked body, or `None` at its end.
    pub fn chunk(&mut self) -> Option<Vec<u8>> {
        let mut chunk = vec![0; self.next_length().unwrap()];
        self.read_exact(&mut chunk).unwrap();
        (!chunk.is_empty()).then_some(chunk)
    }

    /// The complete lines of an NDJSON body, until it ends or its connection breaks.
    pub fn json_lines(mut self) -> impl Iterator<Item = Value> {
        std::iter::from_fn(move || {
            let mut line = String::new();
            self.read_line(&mut line).ok()?;
            line.ends_with('\n').then(|| serde_json::from_str(&line).unwrap())
        })
    }

    /// Returns the underlying connection, for reading the remaining bytes without decoding the chunks.
    pub fn into_raw(self) -> BufReader<S> {
        self.reader
    }

    /// Starts the next chunk if the current chunk is exhausted, and returns the number of unread bytes. Returns 0 at
    /// the end of the body.
    fn next_length(&mut self) -> io::Result<usize> {
        while self.has_chunks && self.left_bytes == 0 {
            let mut line = String::new();
            self.reader.read_line(&mut line)?;
            // Skip the CRLF that terminates the previous chunk.
            if line == "\r\n" {
                continue;
            }
            if line.ends_with('\n') {
                self.left_bytes = usize::from_str_radix(line.trim_end(), 16).map_err(io::Error::other)?;
            }
            if self.left_bytes == 0 {
                self.has_chunks = false;
                // The body is complete even if its final line break is lost.
                drop(self.reader.read_line(&mut line));
            }
        }
        Ok(self.left_bytes)
    }
}

impl<S: Read> Read for Incoming<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = self.next_length()?.min(buffer.len());
        if wanted == 0 {
            return Ok(0);
        }
        let length = self.reader.read(&mut buffer[..wanted])?;
        if length == 0 && self.has_chunks {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.left_bytes -= length;
        Ok(length)
    }
}

impl<S: Read> BufRead for Incoming<S> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let left_bytes = self.next_length()?;
        if left_bytes == 0 {
            return Ok(&[]);
        }
        let bytes = self.reader.fill_buf()?;
        if bytes.is_empty() && self.has_chunks {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(&bytes[..bytes.len().min(left_bytes)])
    }

    fn consume(&mut self, length: usize) {
        self.reader.consume(length);
        self.left_bytes -= length;
    }
}

impl<S> fmt::Debug for Incoming<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.head)
    }
}
