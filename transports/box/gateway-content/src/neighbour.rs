//! Copies a content from another gateway's HTTP server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, HOST, RANGE};
use hyper::{Method, Request, Response, StatusCode};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use twin_core::content::ContentId;

use crate::error::ContentError;
use crate::limits::{CHUNK_TIMEOUT, NEIGHBOUR_TIMEOUT};
use crate::response::{CACHED_BYTES, ONLY_IF_CACHED};
use crate::shared::CacheShared;
use crate::stored::{StoredContent, chunk_at};

/// Queries how many verified bytes of a content a neighbour has. Returns `None` if it lacks the content or does not
/// respond.
pub(crate) async fn cached_bytes(address: SocketAddr, id: ContentId) -> Option<u64> {
    let (response, _connection) = request(address, Method::HEAD, id, 0).await?;
    response.headers().get(CACHED_BYTES)?.to_str().ok()?.parse().ok()
}

/// Copies a content from a neighbour until it is complete, `stop` is cancelled, or the neighbour has no more data.
/// Returns `false` if the neighbour has failed: it was unreachable, refused the request, ended the response early, sent
/// a corrupt chunk, or sent no complete chunk although `is_ahead` says that it has more data than this gateway.
pub(crate) async fn copy(
    shared: &CacheShared,
    stored: &Arc<StoredContent>,
    address: SocketAddr,
    is_ahead: bool,
    stop: &CancellationToken,
) -> Result<bool, ContentError> {
    let start = stored.have_bytes();
    let response = request(address, Method::GET, stored.id, start).await;
    let Some((response, _connection)) =
        response.filter(|(response, _)| response.status() == StatusCode::PARTIAL_CONTENT)
    else {
        return Ok(false);
    };

    let mut body = response.into_body();
    let mut rest = Bytes::new();
    for number in chunk_at(start)..stored.index.chunks() {
        if stop.is_cancelled() {
            break;
        }

        let bytes = stored.index.chunk_bytes(number);
        let Ok(read) = timeout(CHUNK_TIMEOUT, read_chunk(&mut body, &mut rest, bytes)).await else {
            return Ok(!is_ahead || number > chunk_at(start));
        };
        let Some(chunk) = read else { return Ok(false) };

        if !stored.blocking(move |stored| stored.append(number, &chunk)).await? {
            tracing::warn!(content = %stored.id, neighbour = %address, chunk = number, "a neighbouring gateway sent a corrupt content chunk");
            return Ok(false);
        }
        shared.copied_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    Ok(true)
}

/// Reads exactly `bytes` bytes, first from `rest` and then from `body`, and leaves any surplus in `rest`. Returns
/// `None` if the body fails or ends early.
async fn read_chunk(body: &mut Incoming, rest: &mut Bytes, bytes: usize) -> Option<Vec<u8>> {
    let mut chunk = Vec::with_capacity(bytes);
    loop {
        chunk.extend_from_slice(&rest.split_to(rest.len().min(bytes - chunk.len())));
        if chunk.len() == bytes {
            return Some(chunk);
        }
        *rest = body.frame().await?.ok()?.into_data().ok()?;
    }
}

async fn request(
    address: SocketAddr,
    method: Method,
    id: ContentId,
    offset: u64,
) -> Option<(Response<Incoming>, AbortOnDropHandle<()>)> {
    let request = Request::builder()
        .method(method)
        .uri(format!("/content/{id}"))
        .header(HOST, address.to_string())
        .header(CACHE_CONTROL, ONLY_IF_CACHED)
        .header(RANGE, format!("bytes={offset}-"))
        .body(String::new())
        .ok()?;
    let exchange = async { twin_http::client::send(TcpStream::connect(address).await.ok()?, request).await.ok() };
    timeout(NEIGHBOUR_TIMEOUT, exchange).await.ok()?
}
