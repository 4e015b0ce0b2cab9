//! Accepts the connections of local programs.

use std::fs::Permissions;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use hyper::StatusCode;
use hyper::body::Body as _;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Notify, Semaphore, SetOnce};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use twin_core::ids::GatewayId;
use twin_core::trace::{GATEWAY, SITE, SpanKind};

use super::problem::{Problem, empty};
use super::routes::Api;
use super::span::request_span;
use crate::agent::Agent;
use crate::limits::{CONNECTIONS_MAX, STREAMS_MAX, TICK};
use crate::twin_reader::TwinReader;

/// Binds the socket, with access for the agent's user and group only. Replaces a stale socket that a killed agent has
/// left.
pub(crate) fn listen(path: &Path) -> io::Result<UnixListener> {
    let is_socket = path.symlink_metadata().is_ok_and(|metadata| metadata.file_type().is_socket());
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err() {
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o660))?;
    Ok(listener)
}

/// Accepts and serves the connections of local programs. Never returns.
pub(crate) async fn serve(reader: TwinReader, agent: Arc<SetOnce<Arc<Agent>>>, listener: UnixListener) {
    if let Some(gateway) = GatewayId::of_box_twin(&reader.own_id) {
        twin_otlp::set_process_attributes([(SITE, gateway.site.to_string()), (GATEWAY, gateway.to_string())]);
    }
    let api = Arc::new(Api { reader, agent, streams: Arc::new(Semaphore::new(STREAMS_MAX)) });
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() == CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection on the local API socket");
                sleep_until(Instant::now() + TICK).await;
                continue;
            }
        };
        connections.spawn(serve_connection(Arc::clone(&api), stream));
    }
}

/// Serves a program's connection, even after the program has half-closed it.
async fn serve_connection(api: Arc<Api>, stream: UnixStream) {
    let socket = stream.as_fd().try_clone_to_owned();
    let is_streaming = &Notify::new();
    let service = service_fn(move |request| {
        let api = Arc::clone(&api);
        // Handle the request in its own task, so that a report reaches both the outbox and the cache even if the
        // program disconnects.
        let handled = tokio::spawn(async move {
            let span = request_span(&request);
            let response =
                span.clone().instrument(pin!(api.handle(request))).await.unwrap_or_else(Problem::into_response);
            span.set_http_status(response.status().as_u16(), SpanKind::Server);
            response
        });
        async move {
            let response = handled.await.unwrap_or_else(|_| empty(StatusCode::INTERNAL_SERVER_ERROR));
            if response.size_hint().exact().is_none() {
                is_streaming.notify_one();
            }
            Ok::<_, !>(response)
        }
    });

    let mut builder = http1::Builder::new();
    let connection = builder.header_read_timeout(None).half_close(true).serve_connection(TokioIo::new(stream), service);

    // Detect when a streaming program disconnects. Otherwise its stream would keep its permit, and receive method
    // calls, until the next write to the socket.
    let is_abandoned = async {
        is_streaming.notified().await;
        until_closed(socket?).await
    };
    tokio::select! {
        _ = connection => {}
        Ok(()) = is_abandoned => {}
    }
}

/// Waits until the peer has closed both directions of a Unix socket.
async fn until_closed(socket: OwnedFd) -> io::Result<()> {
    let socket = UnixStream::from_std(socket.into())?;
    while !socket.ready(Interest::WRITABLE).await?.is_write_closed() {
        // Clears the readiness, so that the next wait lasts until the socket's state changes.
        drop(socket.try_io::<()>(Interest::WRITABLE, || Err(io::ErrorKind::WouldBlock.into())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use twin_gateway::TwinId;

    use super::*;
    use crate::twins::LocalTwins;

    #[tokio::test]
    async fn stored_twins_are_served_before_the_outbox_is_open() {
        let (dir, mut twins) = (tempfile::tempdir().unwrap(), LocalTwins::default());
        let label = twins.served(&TwinId::new("label-7").unwrap());
        label.version = 3;
        label.desired.insert("price".to_owned(), 1.49.into());
        let (reader, socket) = (TwinReader::new(TwinId::new("bs-1@s1").unwrap(), twins), dir.path().join("agent.sock"));
        tokio::spawn(serve(reader, Arc::default(), listen(&socket).unwrap()));
        for path in ["/v1/twins/label-7", "/v1/events"] {
            let mut stream = UnixStream::connect(&socket).await.unwrap();
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
            let (mut stream, mut line) = (BufReader::new(stream), String::new());
            while !line.contains('{') {
                let read = tokio::time::timeout(60 * TICK, stream.read_line(&mut line)).await;
                assert!(read.expect(path).unwrap() > 0, "{line}");
            }
            assert!(line.contains(r#""desired":{"price":1.49}"#) && line.contains(r#""revision":3"#), "{line}");
        }
    }
}
