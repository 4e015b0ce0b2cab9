//! An HTTP server on loopback that records the requests it accepts.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;

/// A request that was accepted.
#[derive(Clone, Debug)]
pub struct Received {
    /// The request line and the headers.
    pub head: Vec<String>,
    /// The body.
    pub body: String,
    /// The time at which the request's head was fully received.
    pub at: Instant,
}

impl Received {
    /// The value of the header `name`, which must be given in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

/// The server. It runs until the process ends.
#[derive(Clone, Debug)]
pub struct Receiver {
    /// The address.
    pub addr: SocketAddr,
    status: Arc<AtomicU16>,
    rejected_text: Arc<Mutex<Option<String>>>,
    response: Arc<Mutex<String>>,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Receiver {
    /// Starts a server that answers with status 200.
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let receiver = Self {
            addr: listener.local_addr()?,
            status: Arc::new(AtomicU16::new(200)),
            rejected_text: Arc::default(),
            response: Arc::default(),
            received: Arc::default(),
        };
        let server = receiver.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = server.clone();
                thread::spawn(move || server.serve(&stream));
            }
        });
        Ok(receiver)
    }

    /// Sets the status of all further responses. Requests are recorded only while it is 200. A 429 asks the client to
    /// retry after five minutes.
    pub fn answer_with(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    /// Sets the body of all further responses.
    pub fn answer_body(&self, body: &str) {
        body.clone_into(&mut self.response.lock());
    }

    /// Answers with status 400 to every request whose body contains this text.
    pub fn reject_bodies_with(&self, text: &str) {
        *self.rejected_text.lock() = Some(text.to_owned());
    }

    /// The requests accepted so far, in order of arrival.
    pub fn received(&self) -> Vec<Received> {
        self.received.lock().clone()
    }

    /// Removes and returns the requests received so far, in order of arrival.
    pub fn take(&self) -> Vec<Received> {
        std::mem::take(&mut self.received.lock())
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let head = reader.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
            let mut request =
                Received { head: head.collect::<io::Result<_>>()?, body: String::new(), at: Instant::now() };
            let is_get = request.head.first().is_some_and(|line| line.starts_with("GET "));
            let length = request.header("content-length").and_then(|length| length.parse().ok());
            let Some(length) = length.or(is_get.then_some(0)) else {
                return Ok(());
            };
            if reader.by_ref().take(length).read_to_string(&mut request.body)? as u64 != length {
                return Ok(());
            }

            let is_rejected = self.rejected_text.lock().as_ref().is_some_and(|text| request.body.contains(text));
            let status = if is_rejected { 400 } else { self.status.load(Ordering::SeqCst) };
            let header = if status == 429 { "retry-after: 300" } else { "location: /elsewhere" };
            if status == 200 {
                self.received.lock().push(request);
            }

            let body = self.response.lock().clone();
            stream.write_all(
                format!("HTTP/1.1 {status} Status\r\n{header}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                    .as_bytes(),
            )?;
        }
    }
}
