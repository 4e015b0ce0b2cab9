//! The HTTP response to a `GET` or `HEAD` of a content.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::Frame;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Response, StatusCode};
use twin_core::content::chunk_offset;
use twin_http::{ByteRange, EtagCondition, media_type};

use crate::error::ContentError;
use crate::limits::READ_BYTES;
use crate::shared::CacheShared;
use crate::stored::{StoredContent, chunk_at};

/// The `Cache-Control` directive in a neighbour's request. Such a request must not cause a fetch.
pub(crate) const ONLY_IF_CACHED: &str = "only-if-cached";
/// The response header that says how many bytes of the content the gateway has cached so far.
pub(crate) const CACHED_BYTES: &str = "twin-cached-bytes";

/// An HTTP response for hyper. If the content stalls or is damaged, the body ends before its `Content-Length`.
pub type ContentResponse = Response<UnsyncBoxBody<Bytes, !>>;

/// Responds with the requested byte range, streaming bytes that are not cached yet as they arrive.
pub(crate) fn respond(
    shared: &Arc<CacheShared>,
    stored: Arc<StoredContent>,
    request: &Parts,
    may_fetch: bool,
) -> ContentResponse {
    let size = stored.size_bytes();
    let etag = format!("\"{}\"", stored.id);

    let mut response = Response::new(Empty::<Bytes>::new().boxed_unsync());
    let failed = failed_precondition(&request.headers, &etag);
    if let Ok(etag) = HeaderValue::try_from(&etag) {
        response.headers_mut().insert(header::ETAG, etag);
    }
    if failed != Some(StatusCode::PRECONDITION_FAILED) {
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("max-age=31536000, immutable"));
    }
    if let Some(status) = failed {
        *response.status_mut() = status;
        return response;
    }

    let range = lines(&request.headers, header::RANGE).next();
    let (status, range, content_range) =
        match ByteRange::requested(range, lines(&request.headers, header::IF_RANGE), &etag, size) {
            None => (StatusCode::OK, 0..size, None),
            Some(ByteRange { bytes, content_range }) => {
                let status =
                    if bytes.is_empty() { StatusCode::RANGE_NOT_SATISFIABLE } else { StatusCode::PARTIAL_CONTENT };
                (status, bytes, Some(content_range))
            }
        };

    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_LENGTH, (range.end - range.start).into());
    headers.insert(CACHED_BYTES, stored.have_bytes().into());
    for (name, value) in [
        (header::CONTENT_TYPE, media_type(request.uri.path())),
        (header::ACCEPT_RANGES, "bytes"),
        (header::CONTENT_SECURITY_POLICY, "sandbox"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if let Some(value) = content_range.and_then(|value| HeaderValue::try_from(value).ok()) {
        headers.insert(header::CONTENT_RANGE, value);
    }

    if request.method != Method::HEAD && !range.is_empty() {
        let reader = BodyReader { shared: Arc::clone(shared), stored, range, verified: None, may_fetch };
        let frames = futures_util::stream::unfold(reader, |mut reader| async move {
            let bytes = reader.next_part().await.ok()??;
            Some((Ok::<_, !>(Frame::data(bytes)), reader))
        });
        *response.body_mut() = StreamBody::new(frames).boxed_unsync();
    }

    response
}

/// Returns the response status if the request's `If-Match` or `If-None-Match` precondition fails. A malformed condition
/// matches nothing.
fn failed_precondition(headers: &HeaderMap, etag: &str) -> Option<StatusCode> {
    let condition = |name| EtagCondition::parse(lines(headers, name));
    if !condition(header::IF_MATCH).is_ok_and(|tags| tags.is_none_or(|tags| tags.matches_strongly(etag))) {
        return Some(StatusCode::PRECONDITION_FAILED);
    }
    condition(header::IF_NONE_MATCH).ok()??.matches_weakly(etag).then_some(StatusCode::NOT_MODIFIED)
}

fn lines(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    headers.get_all(name).into_iter().map(HeaderValue::as_bytes)
}

struct BodyReader {
    shared: Arc<CacheShared>,
    stored: Arc<StoredContent>,
    /// The bytes still to send.
    range: Range<u64>,
    verified: Option<u32>,
    may_fetch: bool,
}

impl BodyReader {
    async fn next_part(&mut self) -> Result<Option<Bytes>, ContentError> {
        if self.range.is_empty() {
            return Ok(None);
        }
        let start = self.range.start;
        let chunk = chunk_at(self.range.start);
        let end = self.range.end.min(chunk_offset(chunk + 1)).min(start + READ_BYTES as u64);
        self.shared.until_have(&self.stored, end, self.may_fetch).await?;
        let is_verified = self.verified.replace(chunk) == Some(chunk);
        self.range.start = end;
        let read = move |stored: &StoredContent| {
            if !is_verified {
                stored.verify_chunk(chunk, |_| {})?;
            }
            stored.read(start, (end - start) as usize)
        };
        self.stored.blocking(read).await.map(Some)
    }
}
