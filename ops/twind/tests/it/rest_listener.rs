//! The way to a node's REST: plain on loopback, TLS elsewhere.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use twin_client::{Ca, Client, Options};
use twin_transports::tls::SERVER_NAME;

/// A connection.
pub trait Duplex: Read + Write {}
impl<T: Read + Write> Duplex for T {}

#[derive(Clone)]
pub struct RestEndpoint {
    pub addr: SocketAddr,
    /// `None`: plain.
    tls: Option<Arc<ClientConfig>>,
    ca: Option<Ca>,
}

impl RestEndpoint {
    /// By what the node printed, and the certificate that gateways trust.
    pub fn of(url: &str, ca_pem: &str) -> Self {
        let Some(addr) = url.strip_prefix("https://") else {
            return Self { addr: url.strip_prefix("http://").unwrap().parse().unwrap(), tls: None, ca: None };
        };
        let mut addr: SocketAddr = addr.parse().unwrap();
        // It listens everywhere.
        addr.set_ip([127, 0, 0, 1].into());
        let mut config = twin_transports::tls::client_config(ca_pem).unwrap();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self { addr, tls: Some(Arc::new(config)), ca: Some(Ca::from_pem(ca_pem.as_bytes()).unwrap()) }
    }

    /// A client with connections of its own and without retries: a test sees each refusal. No single wait is longer than `timeout`.
    pub fn client(&self, token: &str, timeout: Duration) -> Client {
        let url = format!("{}://{}", if self.ca.is_some() { "https" } else { "http" }, self.addr);
        let options = Options {
            ca: self.ca.clone(),
            retry_for: Duration::ZERO,
            connect_timeout: timeout,
            answer_timeout: timeout,
            stream_silence_max: timeout,
            ..Options::new(url.parse().unwrap(), token)
        };
        Client::new(options).unwrap()
    }

    /// The client's side of TLS, before it said anything.
    pub fn tls(&self) -> ClientConnection {
        let config = self.tls.clone().expect("a node that listens beyond loopback");
        ClientConnection::new(config, ServerName::try_from(SERVER_NAME).unwrap()).unwrap()
    }

    /// A client that knows the node by this name believes what it is shown.
    pub fn shows(&self, name: &str) {
        let name = ServerName::try_from(name.to_owned()).unwrap();
        let mut tls = ClientConnection::new(self.tls.clone().unwrap(), name).unwrap();
        let mut stream = TcpStream::connect(self.addr).unwrap();
        while tls.is_handshaking() {
            tls.complete_io(&mut stream).unwrap();
        }
    }

    /// Connects; no single wait is longer than this.
    pub fn connect(&self, timeout: Duration) -> io::Result<Box<dyn Duplex>> {
        let stream = TcpStream::connect_timeout(&self.addr, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        if self.tls.is_none() {
            return Ok(Box::new(stream));
        }
        Ok(Box::new(StreamOwned::new(self.tls(), stream)))
    }
}
