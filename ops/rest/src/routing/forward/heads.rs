//! Converts the heads of forwarded requests and responses. Hop-by-hop headers are not forwarded (RFC 9110, 7.6.1).

use actix_web::HttpResponse;
use actix_web::body::{self, BodyStream, SizedStream};
use actix_web::dev::ServiceRequest;
use actix_web::http::StatusCode;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue};
use hyper::http;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::bodies::{ForwardedRequestBody, ForwardedResponseBody};

/// The header with the number of a request's target cell, in a cluster with several cells. Only the forwarding node
/// sets it.
pub(crate) const CELL_HEADER: &str = "twinmesh-cell";

/// The header with which a merging node requests a cell's part of a response. Its value names the kind of part. It is
/// ignored in clients' requests.
pub(crate) const PART_HEADER: &str = "twinmesh-part";
/// The header that accompanies [`PART_HEADER`] to restrict a query to one site.
pub(crate) const PART_SITE_HEADER: &str = "twinmesh-part-site";

/// Headers that are not forwarded: the hop-by-hop headers, `content-length`, and the internal cell and part headers.
/// `expect` is included because this node has already answered it by the time it reads the body's first byte.
const HOP_BY_HOP: [&str; 11] = [
    CELL_HEADER,
    PART_HEADER,
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Whether a header is forwarded. `named` is the value of `Connection`, which lists further hop-by-hop headers.
fn passes(name: &str, named: &str) -> bool {
    !HOP_BY_HOP.contains(&name) && !named.split(',').any(|named| named.trim().eq_ignore_ascii_case(name))
}

/// Converts a client's request for forwarding. actix and hyper use different versions of the `http` crate, so each part
/// is parsed again.
pub(super) fn request_of(
    request: &ServiceRequest,
    body: ForwardedRequestBody,
) -> Result<http::Request<ForwardedRequestBody>, http::Error> {
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let mut sent = http::Request::builder().method(request.method().as_str()).uri(target).body(body)?;
    let given = request.headers();
    let named: Vec<&str> = given.get_all("connection").filter_map(|value| value.to_str().ok()).collect();
    let named = named.join(",");
    let headers = sent.headers_mut();
    for (name, value) in given.iter().filter(|(name, _)| passes(name.as_str(), &named)) {
        headers.append(HeaderName::from_bytes(name.as_str().as_bytes())?, HeaderValue::from_bytes(value.as_bytes())?);
    }
    if !headers.contains_key(HOST) {
        // HTTP/2 has the host in the URI's authority.
        let authority = request.uri().authority().map_or("", |authority| authority.as_str());
        headers.insert(HOST, HeaderValue::from_str(authority)?);
    }
    Ok(sent)
}

/// Converts the active node's response for the client.
pub(super) fn answer_of(
    answer: http::Response<Incoming>,
    connection: AbortOnDropHandle<()>,
    closing: &CancellationToken,
) -> HttpResponse {
    let (head, body) = answer.into_parts();
    let status = StatusCode::from_u16(head.status.as_u16()).unwrap_or(StatusCode::BAD_GATEWAY);
    let mut response = HttpResponse::build(status);
    let named = text(&head.headers, &CONNECTION).unwrap_or_default();
    for (name, value) in head.headers.iter().filter(|(name, _)| passes(name.as_str(), named)) {
        response.append_header((name.as_str(), value.as_bytes()));
    }
    if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        return response.body(body::None::new());
    }
    // Event streams are endless, so end them when this node stops, like the streams that it serves itself.
    let is_endless = text(&head.headers, &CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/event-stream"));
    let body = ForwardedResponseBody::new(body, connection, is_endless.then(|| closing.clone().cancelled_owned()));
    match text(&head.headers, &CONTENT_LENGTH).and_then(|length| length.parse().ok()) {
        Some(length) => response.body(SizedStream::new(length, body)),
        None => response.body(BodyStream::new(body)),
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use actix_web::dev::Payload;
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn hop_by_hop_headers_are_not_forwarded() {
        // The host is in the URI, as with HTTP/2.
        let request = TestRequest::with_uri("https://n2:8080/api/v1/twins?site=a%2Eb")
            .insert_header(("connection", "keep-alive, X-Mine"))
            .append_header(("connection", "te"))
            .insert_header(("x-mine", "1"))
            .insert_header(("te", "trailers"))
            .insert_header(("content-length", "3"))
            .insert_header(("authorization", "Bearer t"))
            .append_header(("accept", "a"))
            .append_header(("accept", "b"))
            .to_srv_request();
        let body = ForwardedRequestBody::new(request.headers(), Payload::None);
        let sent = request_of(&request, body).unwrap();
        assert_eq!(sent.uri(), "/api/v1/twins?site=a%2Eb");
        let mut headers: Vec<_> =
            sent.headers().iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        headers.sort_unstable();
        assert_eq!(headers, [("accept", "a"), ("accept", "b"), ("authorization", "Bearer t"), ("host", "n2:8080")]);
    }
}
