//! The HTTP server for neighbours and devices. Any client that knows a content's hash can read that content.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use http::request::Parts;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{ALLOW, CACHE_CONTROL, HeaderValue, RETRY_AFTER};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use twin_core::content::ContentId;

use crate::error::ContentError;
use crate::host_limit::HostLimit;
use crate::limits::{CONNECTIONS_MAX, HEAD_TIMEOUT, HOST_CONNECTIONS_MAX, HTTP_BUFFER_BYTES, TICK};
use crate::response::{ContentResponse, ONLY_IF_CACHED, respond};
use crate::shared::CacheShared;

/// Tries to bind immediately, so that the listen address is known on return. The returned future retries the bind if it
/// failed, then serves connections, and never completes.
pub(crate) fn start(shared: Arc<CacheShared>, address: SocketAddr) -> impl Future<Output = ()> {
    let mut bound = bind(&shared, address);
    if let Err(error) = &bound {
        tracing::warn!(%address, %error, "cannot start the HTTP server for cached content files on the LAN; retrying every second");
    }
    async move {
        loop {
            if let Ok(listener) = &bound {
                return serve(&shared, listener).await;
            }
            sleep_until(Instant::now() + TICK).await;
            bound = bind(&shared, address);
        }
    }
}

fn bind(shared: &CacheShared, address: SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    *shared.address.lock() = Some(listener.local_addr()?);
    TcpListener::from_std(listener)
}

async fn serve(shared: &Arc<CacheShared>, listener: &TcpListener) {
    let mut connections = JoinSet::new();
    let mut hosts = HostLimit::new(HOST_CONNECTIONS_MAX);
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() == CONNECTIONS_MAX {
            connections.join_next().await;
        }

        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection to the content cache's HTTP server");
                sleep_until(Instant::now() + TICK).await;
                continue;
            }
        };
        let Some(permit) = hosts.admit(peer.ip()) else { continue };

        drop(stream.set_nodelay(true));
        // Frees the connection slot of a device that has vanished or stopped reading.
        #[cfg(target_os = "linux")]
        drop(socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(crate::limits::STALL_TIMEOUT)));

        let shared = Arc::clone(shared);
        let service = service_fn(move |request: Request<Incoming>| {
            let shared = Arc::clone(&shared);
            let (request, _) = request.into_parts();
            async move { Ok::<_, !>(handle(&shared, &request).await) }
        });

        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HTTP_BUFFER_BYTES);
        // Simple clients shut down their sending side after the request, and compare header names case-sensitively.
        builder.half_close(true).title_case_headers(true);
        let connection = builder.serve_connection(TokioIo::new(stream), service);

        connections.spawn(async move {
            drop(connection.await);
            drop(permit);
        });
    }
}

async fn handle(shared: &Arc<CacheShared>, request: &Parts) -> ContentResponse {
    let hash = request.uri.path().strip_prefix("/content/").and_then(|rest| rest.split('/').next());
    let Some(id) = hash.and_then(|hash| hash.parse::<ContentId>().ok()) else {
        return text(StatusCode::NOT_FOUND, "the path must be /content/SHA256 or /content/SHA256/NAME");
    };
    if request.method != Method::GET && request.method != Method::HEAD {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "the method must be GET or HEAD");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }

    if request.headers.get(CACHE_CONTROL).is_some_and(|value| value == ONLY_IF_CACHED) {
        let stored = shared.state.lock().open(id);
        return match stored {
            Some(stored) => respond(shared, stored, request, false),
            None => text(StatusCode::GATEWAY_TIMEOUT, "the content is not cached"),
        };
    }

    match shared.admitted(id).await {
        Ok(stored) => respond(shared, stored, request, true),
        Err(error @ (ContentError::NotNamed | ContentError::Missing)) => {
            text(StatusCode::NOT_FOUND, &error.to_string())
        }
        Err(error @ ContentError::NoRoom { .. }) => text(StatusCode::INSUFFICIENT_STORAGE, &error.to_string()),
        Err(error) => {
            let mut response = text(StatusCode::SERVICE_UNAVAILABLE, &error.to_string());
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("5"));
            response
        }
    }
}

fn text(status: StatusCode, message: &str) -> ContentResponse {
    let mut response = Response::new(Full::<bytes::Bytes>::from(format!("{message}\n")).boxed_unsync());
    *response.status_mut() = status;
    response
}
