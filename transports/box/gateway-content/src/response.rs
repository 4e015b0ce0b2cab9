//! The HTTP response to a `GET` or `HEAD` of a content.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::Frame;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Response, StatusCode};
use twin_core::content::chunk_offset;

use crate::conditions::{allows_range, failed_precondition};
use crate::error::ContentError;
use crate::limits::READ_BYTES;
use crate::shared::CacheShared;
use crate::stored::{StoredContent, chunk_at};

/// The `Cache-Control` of a neighbour's request, which must not cause a fetch.
pub(crate) const ONLY_IF_CACHED: &str = "only-if-cached";
/// The response header with the number of bytes that the gateway has so far.
pub(crate) const CACHED_BYTES: &str = "twin-cached-bytes";

/// An HTTP response for hyper. If the content stalls or is damaged, the body ends before its `Content-Length`.
pub type ContentResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// Responds with the bytes that a request asks for, also those that have not arrived yet.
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
    let asked = request.headers.get(header::RANGE).filter(|_| allows_range(&request.headers, &etag));
    let asked = asked.and_then(|range| parse_range(range.to_str().ok()?, size));
    let (status, range, content_range) = match asked {
        None => (StatusCode::OK, 0..size, None),
        Some(range) if range.is_empty() => (StatusCode::RANGE_NOT_SATISFIABLE, 0..0, Some(format!("bytes */{size}"))),
        Some(range) => {
            let content_range = format!("bytes {}-{}/{size}", range.start, range.end - 1);
            (StatusCode::PARTIAL_CONTENT, range, Some(content_range))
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
            Some((Ok::<_, Infallible>(Frame::data(bytes)), reader))
        });
        *response.body_mut() = StreamBody::new(frames).boxed_unsync();
    }
    response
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
        let (start, chunk) = (self.range.start, chunk_at(self.range.start));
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

/// Parses a single byte range; it is empty if it cannot be satisfied. `None`: the header is ignored, as RFC 9110 allows.
fn parse_range(header: &str, size: u64) -> Option<Range<u64>> {
    let number = |text: &str| text.parse::<u64>().ok().filter(|_| !text.starts_with('+'));
    Some(match header.strip_prefix("bytes=")?.trim().split_once('-')? {
        ("", suffix) => size.saturating_sub(number(suffix)?)..size,
        (first, "") => number(first)?..size,
        (first, last) => {
            let first = number(first)?;
            first..number(last).filter(|last| *last >= first)?.saturating_add(1).min(size)
        }
    })
}

/// The media type by the extension of the name behind the hash. Players need it, since sniffing is forbidden.
fn media_type(path: &str) -> &'static str {
    match path.rsplit_once('.').map_or_else(String::new, |(_, extension)| extension.to_ascii_lowercase()).as_str() {
        "mp4" => "video/mp4",
        "webm" => "video/webm",
        "mp3" => "audio/mpeg",
        "png" => "image/png",
        "jpg" | "jpeg" => "image/jpeg",
        "gif" => "image/gif",
        "webp" => "image/webp",
        "svg" => "image/svg+xml",
        "html" => "text/html",
        "json" => "application/json",
        "pdf" => "application/pdf",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clamped_unsatisfiable_or_ignored() {
        for (header, range) in [("bytes=2-4", 2..5), ("bytes=2-", 2..10), ("bytes=-3", 7..10), ("bytes=-30", 0..10)] {
            assert_eq!(parse_range(header, 10), Some(range), "{header}");
        }
        assert_eq!(parse_range("bytes=9-18446744073709551615", 10), Some(9..10));
        for header in ["bytes=10-", "bytes=11-12", "bytes=-0"] {
            assert!(parse_range(header, 10).unwrap().is_empty(), "{header}");
        }
        for header in ["bytes=4-2", "bytes=0-1,3-4", "bytes=-", "bytes=+1-2", "lines=1-2"] {
            assert_eq!(parse_range(header, 10), None, "{header}");
        }
    }
}
