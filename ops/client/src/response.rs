//! Answers: read whole, or as they come.

use std::fmt;
use std::io::{self, Read};

use serde::de::DeserializeOwned;
use ureq::BodyReader;
use ureq::http::{HeaderMap, StatusCode};

use crate::error::Error;
use crate::problem::Problem;

/// An answer with its body.
#[derive(Clone, Debug)]
pub struct Response<Body = Vec<u8>> {
    /// The URL that answered.
    pub url: String,
    /// The HTTP status.
    pub status: StatusCode,
    /// All headers.
    pub headers: HeaderMap,
    /// The body: its bytes, or a [`Stream`].
    pub body: Body,
}

impl<Body> Response<Body> {
    /// A header's value, if it is there and is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Was the change carried out before, under the same idempotency key?
    pub fn is_replayed(&self) -> bool {
        self.header("idempotency-replayed") == Some("true")
    }

    /// The greatest age of the node's copy, in milliseconds, for `?consistency=stale`. `None`: the answer is what holds now.
    pub fn staleness_ms(&self) -> Option<u64> {
        self.header("twinmesh-staleness-ms")?.parse().ok()
    }

    pub(crate) fn not_understood(&self, reason: impl fmt::Display) -> Error {
        Error::Answer { url: self.url.clone(), reason: reason.to_string() }
    }

    /// The refusal that this answer with these bytes is.
    pub(crate) fn refusal(&self, body: &[u8]) -> Error {
        let retry_after_s = self.header("retry-after").and_then(|text| text.trim().parse().ok());
        Problem::read(self.status.as_u16(), retry_after_s, body).into()
    }
}

impl Response {
    /// The body, read as JSON. Fails with [`Error::Answer`].
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| self.not_understood(error))
    }

    /// The answer if its status is 200 to 299, and otherwise [`Error::Refused`].
    pub fn success(self) -> Result<Self, Error> {
        if self.status.is_success() { Ok(self) } else { Err(self.refusal(&self.body)) }
    }
}

/// A body that is read as it comes, of any length. Silence for [`Options::stream_silence_max`](crate::Options::stream_silence_max) is an error.
pub struct Stream(pub(crate) BodyReader<'static>);

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stream")
    }
}
