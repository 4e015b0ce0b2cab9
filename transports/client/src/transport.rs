//! A single attempt of a request at one node.

use std::io::{self, Read as _};
use std::time::Duration;

use twin_blocking_http::{read_body, trusting};
use ureq::http::{self, Method, StatusCode, header};
use ureq::{Agent, AsSendBody, Body, SendBody};

use crate::error::{Cause, Error};
use crate::key::RetrySafety;
use crate::options::Options;
use crate::progress::ProgressReader;
use crate::request::Request;
use crate::response::{Response, Stream};

/// A connection pool, and the options that apply to every request.
#[derive(Debug)]
pub(crate) struct Transport {
    agent: Agent,
    pub(crate) options: Options,
}

impl Transport {
    /// Creates a transport that trusts only the configured CA, uses no proxy and follows no redirects, so that the
    /// token is sent only to the configured addresses.
    pub(crate) fn new(options: Options) -> Self {
        let roots = options.ca.as_ref().map_or(&[][..], |ca| &ca.0);
        let agent = twin_blocking_http::config(trusting(roots))
            .user_agent(&options.user_agent)
            .timeout_connect(Some(options.connect_timeout))
            .build()
            .new_agent();
        Self { agent, options }
    }

    /// Sends the request and reads the whole response, whatever its status.
    pub(crate) fn exchange(&self, base: &str, request: &Request) -> Result<Response, Error> {
        let Response { url, status, headers, body } = self.run(base, request, None)?;
        match read_body(body, self.options.answer_bytes_max) {
            Ok(body) => Ok(Response { url, status, headers, body }),
            Err(error) => Err(broken_off(url, error, unknown_outcome(request))),
        }
    }

    /// Sends the request and reads the response head, whatever its status. The body is streamed.
    pub(crate) fn begin(&self, base: &str, request: &Request) -> Result<Response<Stream>, Error> {
        let Response { url, status, headers, body } = self.run(base, request, Some(self.options.stream_silence_max))?;
        Ok(Response { url, status, headers, body: Stream(body.into_reader()) })
    }

    /// Like `begin`, but fails unless the response has status 200 and the media type `wanted`.
    pub(crate) fn open(&self, base: &str, request: &Request, wanted: &str) -> Result<Response<Stream>, Error> {
        let mut response = self.begin(base, request)?;
        if response.status != StatusCode::OK {
            let mut bytes = Vec::new();
            // Ignore read errors: the status can be reported even if the body is truncated.
            let _ = (&mut response.body).take(self.options.answer_bytes_max).read_to_end(&mut bytes);
            return Err(response.refusal(&bytes));
        }
        let media_type = response.header("content-type").unwrap_or("none");
        if !media_type.starts_with(wanted) {
            return Err(response.not_understood(format!("content type is {media_type}, expected {wanted}")));
        }
        Ok(response)
    }

    fn run(&self, base: &str, request: &Request, silence: Option<Duration>) -> Result<Response<Body>, Error> {
        let url = format!("{base}{}", request.path.as_str());
        let mut builder = http::Request::builder().method(request.method.clone()).uri(&url);
        if !self.options.token.is_empty() {
            builder = builder.header(header::AUTHORIZATION, format!("Bearer {}", self.options.token));
        }
        if let Some(key) = request.safety.key() {
            builder = builder.header("idempotency-key", format!("\"{key}\""));
        }
        for (name, value) in &request.headers {
            builder = builder.header(name, value);
        }

        let unsendable = |reason: &dyn std::fmt::Display| Error::Invalid(format!("invalid request to {url}: {reason}"));
        let timeout = request.timeout.unwrap_or(self.options.answer_timeout).saturating_add(request.longer);
        let result = if let Some(path) = &request.file {
            let file =
                std::fs::File::open(path).map_err(|error| Error::Invalid(format!("{}: {error}", path.display())))?;
            if let Some(callback) = request.progress.clone() {
                let builder =
                    builder.header(header::CONTENT_LENGTH, file.metadata().map_err(|error| unsendable(&error))?.len());
                let body = SendBody::from_owned_reader(ProgressReader { file, sent_bytes: 0, callback });
                self.run_within(builder.body(body).map_err(|error| unsendable(&error))?, timeout, silence)
            } else {
                self.run_within(builder.body(file).map_err(|error| unsendable(&error))?, timeout, silence)
            }
        } else if !matches!(request.method, Method::GET | Method::HEAD | Method::DELETE) {
            self.run_within(builder.body(&request.body[..]).map_err(|error| unsendable(&error))?, timeout, silence)
        } else if request.body.is_empty() {
            self.run_within(builder.body(()).map_err(|error| unsendable(&error))?, timeout, silence)
        } else {
            return Err(unsendable(&format!("a {} request cannot have a body", request.method)));
        };

        match result.map(http::Response::into_parts) {
            Ok((head, body)) => Ok(Response { url, status: head.status, headers: head.headers, body }),
            Err(error) => {
                let was_sent = !never_sent(&error);
                let note = if was_sent { unknown_outcome(request) } else { "" };
                Err(Error::Unreachable { url, reason: format!("{error}{note}"), cause: cause(&error), was_sent })
            }
        }
    }

    fn run_within(
        &self,
        request: http::Request<impl AsSendBody>,
        timeout: Duration,
        silence: Option<Duration>,
    ) -> Result<http::Response<Body>, ureq::Error> {
        let config = self.agent.configure_request(request).timeout_recv_response(Some(timeout));
        let config = config.timeout_per_write(Some(timeout.max(self.options.stream_silence_max)));
        self.agent.run(config.timeout_per_read(Some(silence.unwrap_or(timeout))).build())
    }
}

/// Builds the error for a response body that could not be read completely.
pub(crate) fn broken_off(url: String, error: io::Error, note: &str) -> Error {
    let reason = format!("the response was interrupted: {error}{note}");
    Error::Unreachable { url, reason, cause: cause(&error.into()), was_sent: true }
}

/// Returns the note to append to the error message when the response to this request is lost.
fn unknown_outcome(request: &Request) -> &'static str {
    match (request.safety == RetrySafety::Reads, request.is_costly) {
        (true, false) => "",
        (true, true) => "; the request is not retried, because it may have stopped the node",
        (false, _) => "; whether the request took effect is unknown",
    }
}

/// Returns true if the error proves that the request was not sent.
fn never_sent(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Io(error) => error.kind() == io::ErrorKind::ConnectionRefused,
        ureq::Error::Timeout(phase) => matches!(phase, ureq::Timeout::Resolve | ureq::Timeout::Connect),
        ureq::Error::HostNotFound | ureq::Error::ConnectionFailed | ureq::Error::Rustls(_) | ureq::Error::Tls(_) => {
            true
        }
        _ => false,
    }
}

fn cause(error: &ureq::Error) -> Cause {
    let of_tls = match error {
        ureq::Error::Timeout(_) => return Cause::Timeout,
        ureq::Error::BodyExceedsLimit(_) => return Cause::TooLarge,
        ureq::Error::Rustls(error) => Some(error),
        ureq::Error::Io(error) => error.get_ref().and_then(|inner| inner.downcast_ref()),
        _ => None,
    };
    if matches!(of_tls, Some(rustls::Error::InvalidCertificate(_))) { Cause::Untrusted } else { Cause::Connection }
}
