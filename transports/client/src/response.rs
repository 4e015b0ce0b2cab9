//! Buffered and streamed responses.

use std::fmt;
use std::io::{self, Read};

use serde::de::DeserializeOwned;
use ureq::BodyReader;
use ureq::http::{HeaderMap, StatusCode};

use crate::error::Error;
use crate::problem::Problem;

/// A response with its body.
#[derive(Clone, Debug)]
pub struct Response<Body = Vec<u8>> {
    /// The URL that responded.
    pub url: String,
    /// The HTTP status.
    pub status: StatusCode,
    /// All headers.
    pub headers: HeaderMap,
    /// The body: its bytes, or a [`Stream`].
    pub body: Body,
}

impl<Body> Response<Body> {
    /// A header's value, if it is present and valid text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Whether the write had already been applied under the same idempotency key.
    pub fn is_replayed(&self) -> bool {
        self.header("idempotency-replayed") == Some("true")
    }

    /// An upper bound on the staleness of the replica that served a `?consistency=stale` read, in milliseconds. `None`
    /// if the response is up to date.
    pub fn staleness_ms(&self) -> Option<u64> {
        self.header("twinmesh-staleness-ms")?.parse().ok()
    }

    pub(crate) fn not_understood(&self, reason: impl fmt::Display) -> Error {
        Error::Answer { url: self.url.clone(), reason: reason.to_string() }
    }

    /// Builds the `Error::Refused` for this response's status and the given body.
    pub(crate) fn refusal(&self, body: &[u8]) -> Error {
        let retry_after_s = self.header("retry-after").and_then(|text| text.trim().parse().ok());
        Problem::read(self.status.as_u16(), retry_after_s, body).into()
    }
}

impl Response {
    /// Deserializes the body as JSON. Fails with [`Error::Answer`] if the body is not a valid `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| self.not_understood(error))
    }

    /// Returns the response if its status is 200 to 299, and [`Error::Refused`] otherwise.
    pub fn success(self) -> Result<Self, Error> {
        if self.status.is_success() { Ok(self) } else { Err(self.refusal(&self.body)) }
    }
}

/// A streamed body of any length. A read fails if the stream is idle for
/// [`Options::stream_silence_max`](crate::Options::stream_silence_max).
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
