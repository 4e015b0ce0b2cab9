//! A streaming client for `POST /api/v1/twins:batchUpdate` and other NDJSON routes, where the test controls each send
//! and read.

use std::io::{BufRead as _, Read, Write as _};
use std::net::{Shutdown, TcpStream};

use serde_json::{Value, json};
use twin_core::command::TwinCommand;
use twin_core::ids::TwinId;
use twin_core::value::Value as TwinValue;
use twin_node::Node;

use crate::http::{Client, Incoming, LAST_CHUNK, write_chunk};

pub const PATH: &str = "twins:batchUpdate";
pub const NDJSON: &str = "application/x-ndjson";

/// Registers `prefix-0`, `prefix-1`, ...
pub async fn register(node: &Node, prefix: &str, twins: usize) {
    let put = |n| async move {
        let twin = TwinId::new(&format!("{prefix}-{n}")).unwrap();
        let (tags, desired) = (TwinValue::empty_object(), TwinValue::empty_object());
        let put = TwinCommand::put(None, tags, desired);
        node.cluster().call(&twin, put, 256).await.unwrap();
    };
    for from in (0..twins).step_by(1000) {
        futures_util::future::join_all((from..twins.min(from + 1000)).map(put)).await;
    }
}

/// A batch request, open in both directions.
pub struct Batch {
    to: TcpStream,
    results: Results<TcpStream>,
}

impl Batch {
    pub fn open(client: &Client) -> Self {
        Self::open_at(client, PATH)
    }

    /// Opens a batch at `path`, relative to `/api/v1/`.
    pub fn open_at(client: &Client, path: &str) -> Self {
        Self::open_on(client.connect(), client, path)
    }

    /// Opens a batch on a connection whose socket buffers hold only a few results. By default, loopback's large
    /// segments make the buffers grow to megabytes.
    pub fn open_with_small_buffers(client: &Client) -> Self {
        let to = client.connect_with(|socket| {
            socket.set_recv_buffer_size(16 << 10).unwrap();
            socket.set_tcp_mss(1_400).unwrap();
        });
        Self::open_on(to, client, PATH)
    }

    fn open_on(to: TcpStream, client: &Client, path: &str) -> Self {
        Self::new(client.request("POST", path).chunked(NDJSON).write(to).unwrap())
    }

    fn new(to: TcpStream) -> Self {
        Self { results: Results::new(to.try_clone().unwrap()), to }
    }

    /// Opens a batch with a `Content-Length`, which the test makes larger than the body that it sends.
    pub fn open_with_length(client: &Client, length: usize) -> Self {
        let request = client.request("POST", PATH).header("Content-Type", NDJSON).header("Content-Length", length);
        Self::new(request.write(client.connect()).unwrap())
    }

    /// Sends the text as one HTTP chunk.
    pub fn send(&mut self, text: &str) {
        write_chunk(&mut self.to, text).unwrap();
    }

    pub fn send_raw(&mut self, text: &[u8]) -> std::io::Result<()> {
        self.to.write_all(text)
    }

    pub fn end(&mut self) {
        self.to.write_all(LAST_CHUNK).unwrap();
    }

    /// Shuts down the write side of the connection. Results can still be read.
    pub fn half_close(&mut self) {
        self.to.shutdown(Shutdown::Write).unwrap();
    }

    pub fn to(&self) -> &TcpStream {
        &self.to
    }

    /// Returns the next result, or `None` at the end of the response.
    pub fn next(&mut self) -> Option<Value> {
        self.results.next()
    }

    /// Sends the whole body while reading, and returns all results.
    pub fn exchange(mut self, body: String) -> Vec<Value> {
        let mut to = self.to.try_clone().unwrap();
        let sender = std::thread::spawn(move || {
            for part in body.as_bytes().chunks(10_000) {
                write_chunk(&mut to, part).unwrap();
            }
            to.write_all(LAST_CHUNK).unwrap();
        });
        let results = std::iter::from_fn(|| self.next()).collect();
        sender.join().unwrap();
        results
    }
}

/// Reads the result lines of a batch response. The HTTP headers are read lazily, with the first line.
pub struct Results<R> {
    unread: Option<R>,
    body: Option<Incoming<R>>,
}

impl<R: Read> Results<R> {
    pub fn new(from: R) -> Self {
        Self { unread: Some(from), body: None }
    }

    pub fn next(&mut self) -> Option<Value> {
        let body = self.body.get_or_insert_with(|| {
            let response = Incoming::new(self.unread.take().unwrap()).unwrap();
            assert_eq!(response.status, 200, "{response:?}");
            assert_eq!(response.header("content-type"), Some(NDJSON));
            response
        });
        let mut line = String::new();
        while line.is_empty() || line == "\n" {
            line.clear();
            if body.read_line(&mut line).unwrap() == 0 {
                return None;
            }
        }
        assert!(line.ends_with('\n'), "{line}");
        Some(serde_json::from_str(&line).unwrap())
    }
}

/// Returns an NDJSON line that sets `desired.n` of the twin `id`.
pub fn setting(id: &str, n: usize) -> String {
    format!("{}\n", json!({"id": id, "desired": {"n": n}}))
}
