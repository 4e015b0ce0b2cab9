//! Requests to a receiver, through hyper's pooling client, which follows no redirect.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::connect::{Route, Stream};
use crate::error::{Rejection, SendError, root_cause};
use crate::limits::{IDLE_MAX, RESPONSE_BYTES_MAX};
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

    /// Sends a request, and returns its successful status.
    pub(crate) async fn send(&self, mut request: Request<Full<Bytes>>, secrets: &Secrets) -> Result<u16, SendError> {
        if let Some(login) = self.route.forwarding_proxy().and_then(Intercept::basic_auth) {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, login.clone());
        }
        let response = match self.client.request(request.clone()).await {
            // The receiver may have closed the idle connection just as it was reused.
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
        let seconds = head.headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        match head.status.as_u16() {
            status @ 200..=299 => Ok(status),
            status @ (400 | 413 | 422) => Err(SendError::Rejected(Rejection { status, reason: reason() })),
            410 => Err(SendError::Gone(reason())),
            status => {
                Err(SendError::Status { status, retry_after: seconds.map(Duration::from_secs), reason: reason() })
            }
        }
    }
}

/// Reads a body up to the limit. The status decides: a body that is too long or breaks off only ends the connection.
async fn read_beginning(mut body: Incoming) -> Vec<u8> {
    let mut bytes = Vec::new();
    while bytes.len() < RESPONSE_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    bytes.truncate(RESPONSE_BYTES_MAX);
    bytes
}

/// Connects by the route, whatever a request's URI says.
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

/// A stream that tells the client whether its requests must name the whole URL, for a proxy.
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
