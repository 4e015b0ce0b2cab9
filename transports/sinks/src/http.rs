//! HTTP requests to a receiver, using hyper's pooling client, which does not follow redirects.
//!
//! The client runs on streams that this crate opens, so the allowed hosts, the proxy and TLS are handled in one place.
//! reqwest is not used: it wraps the same client, and would add its own TLS and middleware crates.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::{Request, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout_at};
use twin_core::clock::Clock;
use twin_core::numbers::WallTime;
use twin_transports::http_proxy::HttpProxy;

use crate::connect::{Route, Stream};
use crate::error::{Rejection, SendError, root_cause};
use crate::limits::{BODY_TIMEOUT, IDLE_MAX, RESPONSE_BYTES_MAX};
use crate::reason::Secrets;

pub(crate) struct HttpClient {
    client: Client<Connector, Full<Bytes>>,
    route: Arc<Route>,
    /// Whether the latest request got a response, and so may have left a connection in the pool.
    was_answered: AtomicBool,
}

impl HttpClient {
    pub(crate) fn new(route: Route) -> Self {
        let route = Arc::new(route);
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .build(Connector(route.clone()));
        Self { client, route, was_answered: AtomicBool::new(false) }
    }

    /// Sends a request, and returns the status code if it indicates success.
    pub(crate) async fn send(
        &self,
        request: Request<Full<Bytes>>,
        secrets: &Secrets,
        clock: &dyn Clock,
    ) -> Result<u16, SendError> {
        self.exchange(request, secrets, clock).await.map(|(status, _)| status)
    }

    /// Like [`Self::send`], but also returns the beginning of the response body.
    pub(crate) async fn exchange(
        &self,
        mut request: Request<Full<Bytes>>,
        secrets: &Secrets,
        clock: &dyn Clock,
    ) -> Result<(u16, Vec<u8>), SendError> {
        if let Some(login) = self.route.forwarding_proxy().and_then(HttpProxy::authorization) {
            request
                .headers_mut()
                .insert(header::PROXY_AUTHORIZATION, login.try_into().expect("Base64 is valid in a header"));
        }

        let response = match self.client.request(request.clone()).await {
            // Retry once: the receiver may have closed the idle connection just as it was reused.
            Err(error) if self.was_answered.swap(false, Ordering::Relaxed) && !error.is_connect() => {
                self.client.request(request).await
            }
            response => response,
        };
        let response = response.map_err(|error| {
            let of_connector = error.source().and_then(|source| source.downcast_ref::<SendError>());
            of_connector.cloned().unwrap_or_else(|| SendError::connection("the request failed", root_cause(&error)))
        })?;
        self.was_answered.store(true, Ordering::Relaxed);

        let (head, body) = response.into_parts();
        let body = read_beginning(body).await;
        let reason = || secrets.reason(&String::from_utf8_lossy(&body));
        let retry_after =
            head.headers.get(header::RETRY_AFTER).and_then(|value| pause(value.to_str().ok()?, clock.wall()));

        match head.status.as_u16() {
            status @ 200..=299 => Ok((status, body)),
            status @ (400 | 413 | 422) => Err(SendError::Rejected(Rejection { status, reason: reason() })),
            410 => Err(SendError::Gone(reason())),
            status => Err(SendError::Status { status, retry_after, reason: reason() }),
        }
    }
}

/// Reads `Retry-After`, which holds seconds or a date.
fn pause(text: &str, now: WallTime) -> Option<Duration> {
    let until_date = || {
        let now = UNIX_EPOCH + Duration::from_millis(now.get().try_into().ok()?);
        httpdate::parse_http_date(text).ok()?.duration_since(now).ok()
    };
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

/// Reads a response body up to the size limit. Never fails, because only the status determines a request's success. An
/// oversized, stalled or truncated body just closes the connection.
async fn read_beginning(mut body: Incoming) -> Vec<u8> {
    let deadline = Instant::now() + BODY_TIMEOUT;
    let mut bytes = Vec::new();
    while bytes.len() < RESPONSE_BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
    {
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    bytes.truncate(RESPONSE_BYTES_MAX);
    bytes
}

/// Connects to the route's endpoint, ignoring the request's URI.
#[derive(Clone)]
struct Connector(Arc<Route>);

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<HttpStream>;
    type Error = SendError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, SendError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let route = self.0.clone();
        Box::pin(async move {
            let stream = route.connect().await?;
            Ok(TokioIo::new(HttpStream { stream, is_forwarded: route.forwarding_proxy().is_some() }))
        })
    }
}

/// A stream that tells hyper's client whether the peer is a forwarding proxy. Requests to such a proxy need absolute
/// URLs.
struct HttpStream {
    stream: Box<dyn Stream>,
    is_forwarded: bool,
}

impl Connection for HttpStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl AsyncRead for HttpStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_holds_seconds_or_a_date() {
        let seconds = |text| pause(text, WallTime::new(1_800_000_000_000)).map(|pause| pause.as_secs());
        assert_eq!(seconds("7"), Some(7));
        assert_eq!(seconds("Fri, 15 Jan 2027 08:00:30 GMT"), Some(30));
        assert_eq!(seconds("Fri, 15 Jan 2027 07:00:00 GMT"), None);
    }
}
