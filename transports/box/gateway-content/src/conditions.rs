//! The preconditions of a `GET` or `HEAD` (RFC 9110, section 13). A content has no modification date, so only its entity tag counts.

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH, IF_RANGE};

/// The status with which `If-Match` or `If-None-Match` ends a request, if one does. `etag` includes its quotes.
pub(crate) fn failed_precondition(headers: &HeaderMap, etag: &str) -> Option<StatusCode> {
    let matches = |tag: &[u8]| tag == b"*" || tag == etag.as_bytes();
    if headers.contains_key(IF_MATCH) && !tags(headers, IF_MATCH).any(matches) {
        return Some(StatusCode::PRECONDITION_FAILED);
    }
    let matches_weakly = |tag: &[u8]| matches(tag) || tag.strip_prefix(b"W/") == Some(etag.as_bytes());
    tags(headers, IF_NONE_MATCH).any(matches_weakly).then_some(StatusCode::NOT_MODIFIED)
}

/// Does `If-Range` allow a partial response? A date or a weak tag never does.
pub(crate) fn allows_range(headers: &HeaderMap, etag: &str) -> bool {
    headers.get_all(IF_RANGE).iter().all(|value| value == etag)
}

/// The members of a header's list, from all of its lines. A quoted tag may contain commas.
fn tags(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    headers.get_all(name).into_iter().flat_map(|value| {
        let mut is_quoted = false;
        let is_separator = move |byte: &u8| {
            is_quoted ^= *byte == b'"';
            *byte == b',' && !is_quoted
        };
        value.as_bytes().split(is_separator).map(<[u8]>::trim_ascii)
    })
}
