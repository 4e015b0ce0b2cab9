//! Building blocks for scripted servers and proxies. Each connection carries one request.

use std::io::{self, BufReader, Read, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::Duplex;
use super::head::{content_length, header, read_head};

/// Timeout of each read from a client. It exists only so that a test fails instead of hanging.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A listener on a free port of loopback.
pub struct Listener {
    /// The address.
    pub addr: SocketAddr,
    tcp: TcpListener,
    tls: Option<Arc<ServerConfig>>,
}

impl Listener {
    /// Binds a free loopback port. Connections use TLS if `tls` is given.
    pub fn bind(tls: Option<ServerConfig>) -> Self {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        Self { addr: tcp.local_addr().unwrap(), tcp, tls: tls.map(Arc::new) }
    }

    /// Waits for the next connection.
    pub fn accept(&self) -> Box<dyn Duplex> {
        let (stream, _) = self.tcp.accept().unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        match &self.tls {
            Some(config) => Box::new(StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), stream)),
            None => Box::new(stream),
        }
    }

    /// Starts a listener without TLS, and calls `handle` on a separate thread for each request, until the process
    /// exits. Returns the listener's address.
    ///
    /// Errors are ignored, since either side may disconnect at any time.
    pub fn serve(handle: impl Fn(Received, &TcpStream) -> io::Result<()> + Send + Sync + 'static) -> SocketAddr {
        let Self { addr, tcp, .. } = Self::bind(None);
        let handle = Arc::new(handle);
        thread::spawn(move || {
            for stream in tcp.incoming().flatten() {
                let handle = Arc::clone(&handle);
                thread::spawn(move || {
                    drop(Received::read(&stream).and_then(|request| handle(request, &stream)));
                    // Shut down explicitly, since the handler may have kept a clone of the stream.
                    drop(stream.shutdown(std::net::Shutdown::Both));
                });
            }
        });
        addr
    }
}

/// A request that a client sent.
#[derive(Clone, Debug)]
pub struct Received {
    /// The time at which the request's head was fully received.
    pub at: Instant,
    /// The method and the target: `GET /healthz`.
    pub line: String,
    /// The request line and the headers, as they were sent.
    pub head: String,
    /// The body.
    pub body: Vec<u8>,
}

impl Received {
    /// Reads a request that has a `Content-Length` or no body.
    #[allow(clippy::disallowed_methods, reason = "tests measure the pauses of real clients")]
    pub fn read(stream: impl Read) -> io::Result<Self> {
        let mut reader = BufReader::new(stream);
        let head = read_head(&mut reader)?;
        let at = Instant::now();
        let line = head.lines().next().unwrap_or_default().trim_end_matches(" HTTP/1.1").to_owned();
        let mut body = vec![0; content_length(&head)?];
        reader.read_exact(&mut body)?;
        Ok(Self { at, line, head, body })
    }

    /// The value of the header `name`, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.head, name)
    }

    /// Sends the request to another server with `Connection: close`, and returns the connection to read its response.
    pub fn forward(&self, server: impl ToSocketAddrs) -> io::Result<TcpStream> {
        let is_kept = |line: &&str| !line.is_empty() && !line.to_ascii_lowercase().starts_with("connection:");
        let lines: Vec<&str> = self.head.lines().filter(is_kept).collect();
        let mut stream = TcpStream::connect(server)?;
        stream.write_all(&[lines.join("\r\n").as_bytes(), b"\r\nConnection: close\r\n\r\n", &self.body].concat())?;
        Ok(stream)
    }
}

/// Formats a response with `Connection: close`. `status` is a code and a reason, and each line of `headers` ends with
/// CRLF.
///
/// Without a `body` there is no `Content-Length`: whatever the server writes next is the body.
pub fn response_text(status: &str, headers: &str, body: Option<&str>) -> String {
    let length = body.map_or_default(|body| format!("Content-Length: {}\r\n", body.len()));
    format!("HTTP/1.1 {status}\r\n{headers}{length}Connection: close\r\n\r\n{}", body.unwrap_or_default())
}
