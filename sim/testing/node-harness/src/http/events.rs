//! A node's stream of server-sent events.

use std::io::{BufRead as _, ErrorKind};
use std::net::TcpStream;

use serde_json::Value;

use super::Incoming;

/// An open event stream.
#[derive(Debug)]
pub struct Events {
    body: Incoming<TcpStream>,
    /// The last event id that [`Self::next`] has read.
    pub id: String,
}

impl Events {
    pub(super) fn new(body: Incoming<TcpStream>) -> Self {
        Self { body, id: String::new() }
    }

    /// Checks the head of the response and the comment that starts the stream.
    pub(super) fn begin(body: Incoming<TcpStream>) -> Self {
        assert_eq!(body.status, 200);
        assert_eq!(body.header("content-type"), Some("text/event-stream"));
        let mut events = Self::new(body);
        assert_eq!(events.line(), ": observing");
        events
    }

    /// The next line that is not blank. Empty at the end of the stream.
    pub fn line(&mut self) -> String {
        loop {
            let mut line = String::new();
            // Tolerate an unexpected EOF: a node may close the connection in the middle of a chunk.
            if let Err(error) = self.body.read_line(&mut line) {
                assert_eq!(error.kind(), ErrorKind::UnexpectedEof, "{error}");
            }
            if line != "\n" {
                return line.trim_end().to_owned();
            }
        }
    }

    /// Reads up to the next `id:` line and returns the id, whether or not an event accompanies it.
    pub fn next_id(&mut self) -> String {
        loop {
            let line = self.line();
            assert!(!line.is_empty(), "the stream ended");
            if let Some(id) = line.strip_prefix("id: ") {
                return id.to_owned();
            }
        }
    }

    /// The kind and the data of the next event.
    #[allow(clippy::should_implement_trait, reason = "the end of the stream fails the test")]
    pub fn next(&mut self) -> (String, Value) {
        loop {
            let line = self.line();
            assert!(!line.is_empty(), "the stream ended");
            if let Some(id) = line.strip_prefix("id: ") {
                id.clone_into(&mut self.id);
            }
            if let Some(kind) = line.strip_prefix("event: ") {
                let data = self.line();
                let data = data.strip_prefix("data: ").unwrap_or_else(|| panic!("no data: {data}"));
                return (kind.to_owned(), serde_json::from_str(data).unwrap());
            }
        }
    }
}
