//! One batch request: a line of JSON for each item, and a line for each result, in the same order.

use std::fmt;
use std::io::{BufRead as _, BufReader, Read as _};
use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::limits::BATCH_LINE_BYTES_MAX;
use crate::transport::broken_off;
use crate::{Cause, Client, Error, Request, Response, Stream};

const NDJSON: &str = "application/x-ndjson";

/// An item of a batch request.
#[derive(Clone, Copy, Debug)]
pub struct BatchLine<'a> {
    /// The item on one line, which is sent verbatim. The line break is optional.
    pub json: &'a [u8],
    /// The idempotency key to add to the item, which must then be a non-empty object.
    pub key: Option<&'a str>,
}

impl BatchLine<'_> {
    /// Appends the item to a request body.
    pub fn write(&self, body: &mut Vec<u8>) {
        if let Some(key) = self.key
            && let Some(open) = self.json.trim_ascii_end().strip_suffix(b"}")
        {
            body.extend_from_slice(open);
            body.extend_from_slice(format!(",\"idempotencyKey\":{}}}", Value::from(key)).as_bytes());
        } else {
            body.extend_from_slice(self.json.trim_suffix(b"\n"));
        }
        body.push(b'\n');
    }
}

/// The result of an item, which may be a refusal.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BatchResult<T> {
    /// The parsed result.
    pub fields: T,
    /// The result as the node sent it.
    pub line: Vec<u8>,
}

/// An iterator over the results of one batch request. An error ends the iteration, and leaves the outcomes of the
/// remaining items unknown.
pub struct BatchResults<T> {
    pub(crate) url: String,
    reader: BufReader<Stream>,
    remaining: usize,
    fields: PhantomData<fn() -> T>,
}

impl Client {
    /// Sends `items` as the body of a request to a batch route, and streams their results. Only the request as a whole
    /// is retried, as in [`Self::open`]; [`Self::batch_update`] also splits the items into requests, and retries each.
    ///
    /// All items are sent before the first result is read, so they must stay within the [batch limits](crate::limits).
    pub fn send_batch<'a, T: DeserializeOwned>(
        &self,
        request: Request,
        items: impl IntoIterator<Item = BatchLine<'a>>,
    ) -> Result<BatchResults<T>, Error> {
        let mut body = Vec::new();
        let mut remaining = 0;
        for item in items {
            item.write(&mut body);
            remaining += 1;
        }
        let Response { url, body, .. } = self.open(request.body(NDJSON, body), NDJSON)?;
        Ok(BatchResults { url, reader: BufReader::new(body), remaining, fields: PhantomData })
    }
}

impl<T: DeserializeOwned> BatchResults<T> {
    fn read(&mut self) -> Result<BatchResult<T>, Error> {
        let mut line = Vec::new();
        let read = (&mut self.reader).take(BATCH_LINE_BYTES_MAX).read_until(b'\n', &mut line);
        let length = read.map_err(|error| broken_off(self.url.clone(), error, ""))?;

        let unexpected = |reason: String| Error::Answer { url: self.url.clone(), reason };
        if line.ends_with(b"\n") {
            let fields = serde_json::from_slice(&line).map_err(|error| unexpected(error.to_string()))?;
            Ok(BatchResult { fields, line })
        } else if length as u64 == BATCH_LINE_BYTES_MAX {
            Err(unexpected(format!("a result exceeds the limit of {BATCH_LINE_BYTES_MAX} bytes")))
        } else {
            let reason = "the node's response ended before all items had a result".to_owned();
            Err(Error::Unreachable { url: self.url.clone(), reason, cause: Cause::Connection, was_sent: true })
        }
    }
}

impl<T: DeserializeOwned> Iterator for BatchResults<T> {
    type Item = Result<BatchResult<T>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        let result = self.read();
        if result.is_err() {
            self.remaining = 0;
        } else if self.remaining == 0 {
            // Read to the end of the response, so that the connection can be reused. All results have arrived, so
            // ignore any error.
            let _ = self.reader.fill_buf();
        }
        Some(result)
    }
}

impl<T> fmt::Debug for BatchResults<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchResults").field("url", &self.url).finish_non_exhaustive()
    }
}
