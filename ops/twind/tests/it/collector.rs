//! A collector of traces, as far as an exporter looks at it.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};

use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Takes exports, one for each connection.
pub struct Collector {
    pub url: String,
    /// The certificate that a client must trust to reach the collector; empty without TLS.
    pub ca_pem: String,
    /// Each request as it came.
    pub exports: Receiver<Vec<u8>>,
}

impl Collector {
    pub fn start() -> Self {
        Self::run(None, 0)
    }

    /// Refuses the first so many exports for good.
    pub fn refusing(exports: usize) -> Self {
        Self::run(None, exports)
    }

    pub fn start_tls() -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = made.signing_key.serialize_der().try_into().unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .unwrap();
        Self { ca_pem: made.cert.pem(), ..Self::run(Some(Arc::new(config)), 0) }
    }

    fn run(tls: Option<Arc<ServerConfig>>, refused: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let (sender, exports) = mpsc::channel();
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().enumerate() {
                let mut stream = stream.unwrap();
                let status = if number < refused { "400 Bad Request" } else { "200 OK" };
                match &tls {
                    None => take(&mut stream, &sender, status),
                    Some(config) => {
                        let session = ServerConnection::new(Arc::clone(config)).unwrap();
                        take(&mut StreamOwned::new(session, stream), &sender, status);
                    }
                }
            }
        });
        Self { url, ca_pem: String::new(), exports }
    }
}

fn take(stream: &mut (impl Read + Write), sender: &mpsc::Sender<Vec<u8>>, status: &str) {
    let mut seen = Vec::new();
    let mut buffer = [0; 8_192];
    loop {
        let n = stream.read(&mut buffer).unwrap_or(0);
        seen.extend_from_slice(&buffer[..n]);
        let text = String::from_utf8_lossy(&seen);
        let Some((head, _)) = text.split_once("\r\n\r\n") else {
            if n == 0 {
                return;
            }
            continue;
        };
        let length = head.to_ascii_lowercase().lines().find_map(|l| l.strip_prefix("content-length: ")?.parse().ok());
        if n == 0 || seen.len() >= head.len() + 4 + length.unwrap_or(0) {
            // In this order: a node that has its answer may end, and then there is nothing more to wait for.
            let _ = sender.send(seen);
            let _ = write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            let _ = stream.flush();
            return;
        }
    }
}
