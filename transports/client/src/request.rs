//! A request to any route.

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use ureq::http::Method;

use crate::api_path::ApiPath;
use crate::key::{Key, RetrySafety};
use crate::progress::{BoxedReport, ProgressCallback};

/// A request to any route, for [`Client::send`](crate::Client::send).
///
/// After a lost response, only a GET is retried, unless [`Self::key`] or [`Self::repeatable`] marks the request as safe
/// to retry. A request marked with [`Self::only_reads`] is retried after a node's refusal, but not after a lost
/// response: the request may have crashed that node, and would crash the next node too.
#[derive(Clone, Debug)]
pub struct Request {
    pub(crate) method: Method,
    pub(crate) path: ApiPath,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
    /// A file to send instead of `body`, reopened for each attempt.
    pub(crate) file: Option<PathBuf>,
    pub(crate) progress: Option<ProgressCallback>,
    pub(crate) safety: RetrySafety,
    /// Whether the request may be expensive for the node, because its body determines the amount of work, as in a
    /// query.
    pub(crate) is_costly: bool,
    /// Overrides the client's response timeout.
    pub(crate) timeout: Option<Duration>,
    /// Extra time added to the response timeout.
    pub(crate) longer: Duration,
}

impl Request {
    /// Creates a request without a body.
    pub fn new(method: Method, path: ApiPath) -> Self {
        let safety = if method == Method::GET { RetrySafety::Reads } else { RetrySafety::Unsafe };
        Self {
            method,
            path,
            headers: Vec::new(),
            body: Vec::new(),
            file: None,
            progress: None,
            safety,
            is_costly: false,
            timeout: None,
            longer: Duration::ZERO,
        }
    }

    /// Creates a GET request.
    pub fn get(path: ApiPath) -> Self {
        Self::new(Method::GET, path)
    }

    /// Sets a JSON body: a `serde_json::Value`, or already serialized JSON.
    pub fn json(self, body: impl Display) -> Self {
        self.body("application/json", body.to_string())
    }

    /// Sets a JSON body from its type, such as a request of `twin-api`.
    ///
    /// # Panics
    /// If `body` has no JSON form, such as a map whose keys are not strings.
    pub fn json_of(self, body: &impl Serialize) -> Self {
        self.body("application/json", serde_json::to_vec(body).expect("the body has a JSON form"))
    }

    /// Sets a body of this media type.
    pub fn body(mut self, media_type: &str, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self.header("content-type", media_type)
    }

    /// Sends a regular file as the body of a POST or PUT, without holding it in memory.
    pub fn file(mut self, media_type: &str, path: impl Into<PathBuf>) -> Self {
        self.file = Some(path.into());
        self.header("content-type", media_type)
    }

    /// Calls `report` with the number of bytes of the [`Self::file`] sent so far. A retry starts again at zero.
    pub fn on_progress(mut self, report: impl Fn(u64) + Send + Sync + 'static) -> Self {
        // Keeps `Request` unwind-safe.
        let report: AssertUnwindSafe<BoxedReport> = AssertUnwindSafe(Box::new(report));
        self.progress = Some(ProgressCallback(Arc::new(report)));
        self
    }

    /// Adds a query parameter to a write, if there is a `value`. A read is unchanged. `discard` accepts a loss.
    pub fn query_of_write(mut self, key: &str, value: Option<&str>) -> Self {
        self.path = self.path.query_if(key, value.filter(|_| self.safety != RetrySafety::Reads));
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: impl AsRef<str>, value: impl Into<String>) -> Self {
        self.headers.push((name.as_ref().to_owned(), value.into()));
        self
    }

    /// Sets an `Idempotency-Key`, for routes that accept one. For [`Key::Generated`], this call generates the key,
    /// which is reused whenever this request is sent.
    pub fn key(mut self, key: &Key) -> Self {
        self.safety = key.into();
        self
    }

    /// Marks a request other than GET as read-only, such as a query or a preview.
    pub fn only_reads(mut self) -> Self {
        self.is_costly |= self.method != Method::GET;
        self.safety = RetrySafety::Reads;
        self
    }

    /// Marks a write as safe to apply twice. Replaces any [`Self::key`].
    pub fn repeatable(mut self) -> Self {
        self.safety = RetrySafety::Repeatable;
        self
    }

    /// Sets the response timeout, overriding [`Options::answer_timeout`](crate::Options::answer_timeout).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Extends the response timeout by this duration.
    pub fn wait_longer(mut self, by: Duration) -> Self {
        self.longer = by;
        self
    }
}
