//! Sends an object store client's requests through the same HTTP library that is used for nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use twin_blocking_http::{certificates, config, read_body, trusting};
use twin_small_file::trusted_certificates;
use ureq::http::header::{self, HeaderValue};
use ureq::http::request::Parts;
use ureq::http::{Method, Request, Response, StatusCode};
use ureq::tls::Certificate;
use ureq::{Agent, Body, Proxy};

use crate::failure::CommandError;
use crate::limits::{CA_BYTES_MAX, CONNECT_TIMEOUT, STORE_ANSWER_BYTES_MAX, STORE_ANSWER_TIMEOUT, STORE_SILENCE_MAX};

/// Creates HTTP clients that share one `ureq` agent, and thus one connection pool.
#[derive(Clone, Debug)]
pub(super) struct StoreHttpConnector {
    agent: Agent,
    has_lost_answer: Arc<AtomicBool>,
}

impl StoreHttpConnector {
    /// Creates a connector that trusts the certificates in the file named by `AWS_CA_BUNDLE` or `SSL_CERT_FILE`, or
    /// else the system's certificates.
    pub(super) fn new(needs_tls: bool) -> Result<Self, CommandError> {
        let roots = if needs_tls { roots()? } else { Vec::new() };
        let agent = config(trusting(&roots))
            .proxy(Proxy::try_from_env())
            .user_agent(concat!("twinctl/", env!("CARGO_PKG_VERSION")))
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_recv_response(Some(STORE_SILENCE_MAX))
            .timeout_global(Some(STORE_ANSWER_TIMEOUT))
            .build()
            .new_agent();
        Ok(Self { agent, has_lost_answer: Arc::default() })
    }

    /// Returns a flag that is set when a request to create an object has an unknown outcome, so the object may exist.
    pub(super) fn has_lost_answer(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_lost_answer)
    }
}

impl HttpConnector for StoreHttpConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for StoreHttpConnector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut parts, body) = request.into_parts();
        // Buffering the body is safe, since it holds at most one upload part.
        let body = body.collect().await?.to_bytes();
        let agent = self.agent.clone();

        let is_conditional = makes_object(&parts);
        let answered = tokio::task::spawn_blocking(move || {
            if is_conditional {
                parts.headers.insert(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
            }
            let mut answer = send(&agent, parts.clone(), &body)?;
            if is_conditional && answer.status() == StatusCode::NOT_IMPLEMENTED {
                // Some object stores lack conditional writes, so retry without the precondition. Only the node id and
                // timestamp in the name then prevent overwriting a backup.
                parts.headers.remove(header::IF_NONE_MATCH);
                answer = send(&agent, parts, &body)?;
            }
            let (parts, body) = answer.into_parts();
            Ok::<_, ureq::Error>((parts, read_body(body, STORE_ANSWER_BYTES_MAX)?))
        });

        let answered = answered.await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let answered = answered.map_err(|error| HttpError::new(kind_of(&error), error));
        let is_lost = match &answered {
            Ok((parts, _)) => parts.status.is_server_error(),
            Err(error) => !matches!(error.kind(), HttpErrorKind::Connect),
        };
        if is_conditional && is_lost {
            self.has_lost_answer.store(true, Ordering::Relaxed);
        }

        let (parts, bytes) = answered?;
        Ok(HttpResponse::from_parts(parts, HttpResponseBody::from(bytes)))
    }
}

fn send(agent: &Agent, parts: Parts, body: &[u8]) -> Result<Response<Body>, ureq::Error> {
    if matches!(parts.method, Method::GET | Method::HEAD | Method::DELETE) {
        agent.run(Request::from_parts(parts, ()))
    } else {
        agent.run(Request::from_parts(parts, body))
    }
}

/// Returns true if the request creates an object, either with a single PUT or by completing a multipart upload. Such a
/// request gets an `If-None-Match` header, because it must not replace an object, and checking for an existing object
/// would need read permission. The protocol allows this header to be unsigned.
fn makes_object(request: &Parts) -> bool {
    let query = request.uri.query().unwrap_or_default();
    match request.method {
        Method::PUT => !query.contains("partNumber="),
        Method::POST => query.contains("uploadId="),
        _ => false,
    }
}

/// Classifies an error, which decides whether the request is retried.
fn kind_of(error: &ureq::Error) -> HttpErrorKind {
    match error {
        ureq::Error::Timeout(ureq::Timeout::Connect | ureq::Timeout::Resolve)
        | ureq::Error::HostNotFound
        | ureq::Error::ConnectionFailed => HttpErrorKind::Connect,
        ureq::Error::Timeout(_) => HttpErrorKind::Timeout,
        ureq::Error::Io(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => HttpErrorKind::Connect,
        ureq::Error::Io(_) => HttpErrorKind::Interrupted,
        _ => HttpErrorKind::Unknown,
    }
}

fn roots() -> Result<Vec<Certificate<'static>>, CommandError> {
    let trusted = trusted_certificates(&["AWS_CA_BUNDLE", "SSL_CERT_FILE"], CA_BYTES_MAX);
    let (file, pem) = trusted.map_err(|error| CommandError::Usage(error.to_string()))?;
    let certificates = certificates(&pem);
    if certificates.is_empty() {
        return Err(CommandError::Usage(format!("CA bundle {} contains no certificates", file.display())));
    }
    Ok(certificates)
}
