//! The settings of a client.

use std::fmt;
use std::time::Duration;

use ureq::tls::{Certificate, PemItem, parse_pem};

use crate::limits::{ANSWER_BYTES_MAX, ANSWER_TIMEOUT, CONNECT_TIMEOUT, RETRY_FOR, STREAM_SILENCE_MAX};
use crate::urls::Urls;

/// The settings of a [`Client`](crate::Client).
#[derive(Clone)]
pub struct Options {
    /// The nodes. Any of them answers for all.
    pub urls: Urls,
    /// An admin token. Empty: none is sent, which is enough for `/healthz`, `/readyz` and `/metrics`.
    pub token: String,
    /// The only certificates that are trusted. Needed for `https`.
    pub ca: Option<Ca>,
    /// Time from a call's first try in which further ones begin. Zero: each address is tried once at most.
    pub retry_for: Duration,
    /// Longest wait for a connection, with its TLS.
    pub connect_timeout: Duration,
    /// Longest wait for an answer to begin, and for each further piece of it.
    pub answer_timeout: Duration,
    /// Longest silence on a stream, after which its connection counts as lost.
    pub stream_silence_max: Duration,
    /// Largest answer that is read into memory, in bytes.
    pub answer_bytes_max: u64,
    /// The `User-Agent` header.
    pub user_agent: String,
}

impl Options {
    /// The defaults of [`limits`](crate::limits). White space around the token, such as its file's line end, is left out.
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

/// Leaves the token out.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("urls", &self.urls).field("retry_for", &self.retry_for).finish_non_exhaustive()
    }
}

/// Certificates that may sign a node's: `ca.pem` of a node's data directory, or a bundle.
#[derive(Clone, Debug)]
pub struct Ca(pub(crate) Vec<Certificate<'static>>);

/// Why a text is no CA.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaError {
    /// The text is not PEM.
    #[error("{0}")]
    Malformed(String),
    /// The text holds no certificate.
    #[error("it holds no certificate")]
    Empty,
}

impl Ca {
    /// Reads all certificates of a PEM file's contents.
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
