//! A mock OTLP collector that records the requests of a trace exporter.

use std::io::Write as _;
use std::sync::mpsc::{self, Receiver};

use rustls::ServerConfig;
use twin_node_harness::http::{Listener, Received, response_text};

/// Accepts one export request per connection.
pub struct Collector {
    pub url: String,
    /// The certificate that a client must trust to reach the collector; empty without TLS.
    pub ca_pem: String,
    /// The raw bytes of each request, head and body.
    pub exports: Receiver<Vec<u8>>,
}

impl Collector {
    pub fn start() -> Self {
        Self::run(None, 0)
    }

    /// Starts a collector that answers the first `exports` requests with 400, a permanent failure.
    pub fn refusing(exports: usize) -> Self {
        Self::run(None, exports)
    }

    pub fn start_tls() -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = made.signing_key.serialize_der().try_into().unwrap();
        let config = ServerConfig::builder_with_provider(twin_tls_client::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .unwrap();
        Self { ca_pem: made.cert.pem(), ..Self::run(Some(config), 0) }
    }

    fn run(tls: Option<ServerConfig>, refused: usize) -> Self {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let listener = Listener::bind(tls);
        let url = format!("{scheme}://{}", listener.addr);
        let (sender, exports) = mpsc::channel();
        std::thread::spawn(move || {
            for number in 0..usize::MAX {
                let mut stream = listener.accept();
                let Ok(request) = Received::read(&mut stream) else { continue };
                // Records the request before responding. Otherwise the node could exit, and the test stop waiting,
                // before the request is recorded.
                let _ = sender.send([request.head.into_bytes(), request.body].concat());
                let status = if number < refused { "400 Bad Request" } else { "200 OK" };
                let _ = stream.write_all(response_text(status, "", Some("")).as_bytes());
                let _ = stream.flush();
            }
        });
        Self { url, ca_pem: String::new(), exports }
    }
}
