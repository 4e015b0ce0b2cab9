//! The settings of a client.

use std::fmt;
use std::time::Duration;

use ureq::tls::{Certificate, PemItem, parse_pem};

use crate::limits::{ANSWER_BYTES_MAX, ANSWER_TIMEOUT, CONNECT_TIMEOUT, RETRY_FOR, STREAM_SILENCE_MAX};
use crate::urls::Urls;

/// The settings of a [`Client`](crate::Client). Create them with [`Options::new`], then change the fields that you
/// need.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// The nodes' URLs. Any node can serve any request.
    pub urls: Urls,
    /// An admin token. If empty, no token is sent, which is enough for `/healthz`, `/readyz` and `/metrics`.
    pub token: String,
    /// The only CA certificates to trust. Required for `https`.
    pub ca: Option<Ca>,
    /// The retry period: retries may start for this long after a call's first attempt. If zero, each URL is tried at
    /// most once.
    pub retry_for: Duration,
    /// Timeout for connecting, including the TLS handshake.
    pub connect_timeout: Duration,
    /// Timeout for the start of a response, and for each further read.
    pub answer_timeout: Duration,
    /// Idle timeout of a stream, after which its connection is considered lost.
    pub stream_silence_max: Duration,
    /// Maximum size of a buffered response, in bytes.
    pub answer_bytes_max: u64,
    /// The `User-Agent` header.
    pub user_agent: String,
}

impl Options {
    /// Creates options with the defaults from [`limits`](crate::limits). Whitespace around the token, such as a
    /// trailing newline, is trimmed.
    pub fn new(urls: Urls, token: &str) -> Self {
        Self {
            urls,
            token: token.trim().to_owned(),
            ca: None,
            retry_for: RETRY_FOR,
            connect_timeout: CONNECT_TIMEOUT,
            answer_timeout: ANSWER_TIMEOUT,
            stream_silence_max: STREAM_SILENCE_MAX,
            answer_bytes_max: ANSWER_BYTES_MAX,
            user_agent: concat!("twin-client/", env!("CARGO_PKG_VERSION")).to_owned(),
        }
    }
}

/// Omits the token.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("urls", &self.urls).field("retry_for", &self.retry_for).finish_non_exhaustive()
    }
}

/// Trusted CA certificates: `ca.pem` from a node's data directory, or a bundle.
#[derive(Clone, Debug)]
pub struct Ca(pub(crate) Vec<Certificate<'static>>);

/// An error from parsing CA certificates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaError {
    /// The text is not PEM.
    #[error("{0}")]
    Malformed(String),
    /// The text contains no certificate.
    #[error("no certificate found")]
    Empty,
}

impl Ca {
    /// Parses all certificates in PEM data.
    pub fn from_pem(pem: &[u8]) -> Result<Self, CaError> {
        let mut certificates = Vec::new();
        for item in parse_pem(pem) {
            if let PemItem::Certificate(certificate) = item.map_err(|error| CaError::Malformed(error.to_string()))? {
                certificates.push(certificate);
            }
        }
        if certificates.is_empty() { Err(CaError::Empty) } else { Ok(Self(certificates)) }
    }
}
