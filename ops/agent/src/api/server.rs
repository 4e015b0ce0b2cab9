//! Accepts the connections of local programs.

use std::convert::Infallible;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::UnixListener;
use tokio::sync::{Semaphore, SetOnce};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::problem::Problem;
use super::routes::Api;
use crate::agent::Agent;
use crate::limits::{CONNECTIONS_MAX, STREAMS_MAX, TICK};
use crate::twin_reader::TwinReader;

/// Binds the socket for the agent's user and group, in place of one that a killed agent has left.
pub(crate) fn listen(path: &Path) -> io::Result<UnixListener> {
    let is_socket = path.symlink_metadata().is_ok_and(|metadata| metadata.file_type().is_socket());
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err() {
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o660))?;
    Ok(listener)
}

/// Never returns.
pub(crate) async fn serve(reader: TwinReader, agent: Arc<SetOnce<Arc<Agent>>>, listener: UnixListener) {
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
        let api = Arc::clone(&api);
        let service = service_fn(move |request| {
            let api = Arc::clone(&api);
            // In a task of its own, so that a report reaches the outbox and the cache together even if the program disconnects.
            let handled = tokio::spawn(async move { api.handle(request).await.unwrap_or_else(Problem::into_response) });
            async {
                Ok::<_, Infallible>(
                    handled.await.unwrap_or_else(|_| super::problem::empty(hyper::StatusCode::INTERNAL_SERVER_ERROR)),
                )
            }
        });
        connections
            .spawn(http1::Builder::new().header_read_timeout(None).serve_connection(TokioIo::new(stream), service));
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::UnixStream;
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
