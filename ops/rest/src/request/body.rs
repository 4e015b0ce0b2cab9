//! Reads request bodies. The content type, the size and the JSON are checked in that order.

use actix_web::http::{StatusCode, header};
use actix_web::web::Payload;
use actix_web::{HttpMessage, HttpRequest, dev};
use futures_util::StreamExt as _;
use twin_core::json::{self, JsonError};
use twin_core::merge::strip_reserved;
use twin_core::path::Path;
use twin_core::value::{Members, Value};

use super::problem::HttpProblem;
use crate::limits::{BODY_BYTES_MAX, BODY_DISCARDED_BYTES_MAX, BODY_TIMEOUT};

/// The media type of plain JSON bodies.
pub(crate) const JSON: &str = "application/json";
/// The media type of RFC 7396, which PATCH accepts besides plain JSON.
pub(crate) const MERGE_PATCH: &str = "application/merge-patch+json";

/// The media type with one JSON text per line.
pub(crate) const NDJSON: &str = "application/x-ndjson";

/// The content types that a route accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcceptedContentType {
    /// `application/json`.
    Json,
    /// `application/json` or `application/merge-patch+json`.
    MergePatch,
    /// `application/x-ndjson` alone.
    Ndjson,
}

impl AcceptedContentType {
    const fn types(self) -> &'static [&'static str] {
        match self {
            Self::Json => &[JSON],
            Self::MergePatch => &[JSON, MERGE_PATCH],
            Self::Ndjson => &[NDJSON],
        }
    }
}

/// A parsed body, with its size in bytes for admission control.
#[derive(Debug)]
pub(crate) struct JsonBody {
    pub(crate) value: Value,
    pub(crate) bytes: usize,
}

/// Reads and parses the body of a request.
pub(crate) async fn read_json(
    request: &HttpRequest,
    payload: Payload,
    accepts: AcceptedContentType,
) -> Result<JsonBody, HttpProblem> {
    let bytes = read_text(request, payload, accepts).await?;
    let value = json::parse(&bytes, "the body").map_err(|error| malformed(&error))?;
    Ok(JsonBody { value, bytes: bytes.len() })
}

/// Reads a JSON body without parsing it, after checking its content type. Refuses a body that starts with a byte order
/// mark.
pub(crate) async fn read_text(
    request: &HttpRequest,
    payload: Payload,
    accepts: AcceptedContentType,
) -> Result<Vec<u8>, HttpProblem> {
    check_content_type(request, accepts)?;
    let bytes = read_bytes(request, payload.into_inner()).await?;
    if let Some(mark) = byte_order_mark(&bytes) {
        let detail = format!(
            "the body starts with a byte order mark ({mark}), which is not valid JSON: send UTF-8 without a byte order mark"
        );
        return Err(HttpProblem::bad_request("malformed-json", detail));
    }
    Ok(bytes)
}

/// Reads the whole body of a request, within the size limit and the timeout.
pub(crate) async fn read_bytes(request: &impl HttpMessage, payload: dev::Payload) -> Result<Vec<u8>, HttpProblem> {
    tokio::time::timeout(BODY_TIMEOUT, read(request, payload)).await.map_err(|_| {
        let detail = format!("the request body was not received within {} s", BODY_TIMEOUT.as_secs());
        HttpProblem::new(StatusCode::REQUEST_TIMEOUT, "request-timeout", detail)
    })?
}

/// Describes the byte order mark at the start of `bytes`, if any. Some editors and shells add this invisible mark, so
/// an error at "line 1, column 1" would not help.
fn byte_order_mark(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0xef, 0xbb, 0xbf, ..] => Some("UTF-8, EF BB BF"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("UTF-16"),
        _ => None,
    }
}

/// The error for text that is not JSON (400), or is JSON that the document rules forbid (422).
pub(crate) fn malformed(error: &JsonError) -> HttpProblem {
    let mut problem = match error {
        JsonError::Utf8 { .. } | JsonError::Syntax { .. } | JsonError::NotFinite { .. } => {
            HttpProblem::bad_request("malformed-json", error.to_string())
        }
        // Well-formed JSON that the document rules forbid.
        JsonError::Nesting { .. } | JsonError::Integer { .. } | JsonError::Duplicate { .. } => {
            HttpProblem::rule(error.code(), error.pointer().unwrap_or_default(), error.to_string())
        }
    };
    if let Some(pointer) = error.pointer() {
        problem = problem.at(pointer);
    }
    match error.limit() {
        Some(limit) => problem.with_limit(limit),
        None => problem,
    }
}

pub(crate) fn check_content_type(request: &HttpRequest, accepts: AcceptedContentType) -> Result<(), HttpProblem> {
    let expected = accepts.types().join(" or ");
    let refused =
        |detail: String| Err(HttpProblem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported-media-type", detail));
    let Some(value) = request.headers().get(header::CONTENT_TYPE) else {
        return refused(format!("the Content-Type header is missing; send {expected}"));
    };

    let text = String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase();
    let mut parts = text.split(';').map(str::trim);
    let essence = parts.next().unwrap_or_default();
    if !accepts.types().contains(&essence) {
        return refused(format!("Content-Type {text:?} is not supported for this route; send {expected}"));
    }

    for parameter in parts {
        if let Some(charset) = parameter.strip_prefix("charset=")
            && charset.trim_matches('"') != "utf-8"
        {
            return refused(format!("charset {charset:?} is not supported; JSON must be UTF-8"));
        }
    }

    match request.headers().get(header::CONTENT_ENCODING) {
        Some(encoding) if encoding.as_bytes() != b"identity" => {
            refused("Content-Encoding is not supported: send the body uncompressed".to_owned())
        }
        _ => Ok(()),
    }
}

/// Refuses a request that has a body on a route that takes no body, since the client would expect the body to have an
/// effect.
pub(crate) async fn bodiless(payload: Payload, what: &str) -> Result<(), HttpProblem> {
    let mut payload = payload.into_inner();
    while let Some(Ok(chunk)) = tokio::time::timeout(BODY_TIMEOUT, payload.next()).await.ok().flatten() {
        if !chunk.is_empty() {
            discard(&mut payload, BODY_DISCARDED_BYTES_MAX).await;
            return Err(HttpProblem::bad_request(
                "body-not-taken",
                format!("a request body is not allowed for {what}"),
            ));
        }
    }
    Ok(())
}

async fn read(request: &impl HttpMessage, mut payload: dev::Payload) -> Result<Vec<u8>, HttpProblem> {
    let too_large = |found: String| {
        let detail = format!("the body has {found} bytes, which exceeds the limit of {BODY_BYTES_MAX}");
        HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail).with_limit(BODY_BYTES_MAX as u64)
    };

    let declared = request.get_header::<actix_web::http::header::ContentLength>().map(|length| *length);
    if let Some(length) = declared
        && length > BODY_BYTES_MAX
    {
        if length <= BODY_DISCARDED_BYTES_MAX {
            discard(&mut payload, length).await;
        }
        return Err(too_large(length.to_string()));
    }

    let mut bytes = Vec::with_capacity(declared.unwrap_or(0));
    while let Some(chunk) = payload.next().await {
        let chunk = chunk.map_err(HttpProblem::broken_body)?;
        if bytes.len() + chunk.len() > BODY_BYTES_MAX {
            discard(&mut payload, BODY_DISCARDED_BYTES_MAX).await;
            return Err(too_large(format!("more than {BODY_BYTES_MAX}")));
        }
        bytes.extend_from_slice(&chunk);
    }

    Ok(bytes)
}

/// Reads and discards up to `most` bytes of the body. Closing the connection while the client is still sending would
/// keep the client from seeing the response.
async fn discard(payload: &mut dev::Payload, most: usize) {
    let mut seen = 0;
    while let Some(Ok(chunk)) = payload.next().await {
        seen += chunk.len();
        if seen >= most {
            return;
        }
    }
}

/// Removes `$version` and `$metadata` from a document or a part of one, because a client may send them back from an
/// earlier read. They are removed at any depth, since no property can have these names.
pub(crate) fn without_reserved(mut value: Value) -> Value {
    match &mut value {
        Value::Object(members) => {
            strip_reserved(members);
            for member in members.values_mut() {
                *member = without_reserved(std::mem::take(member));
            }
        }
        Value::Array(items) => {
            for item in items {
                *item = without_reserved(std::mem::take(item));
            }
        }
        _ => {}
    }
    value
}

/// Checks that a body is an object with only `known` members, and returns its members.
pub(crate) fn members(value: Value, known: &[&str], what: &str) -> Result<Members, HttpProblem> {
    members_at(&Path::root(), value, known, what)
}

/// Checks that the value at `path` in a body is an object with only `known` members, and returns its members.
pub(crate) fn members_at(path: &Path, value: Value, known: &[&str], what: &str) -> Result<Members, HttpProblem> {
    let Value::Object(members) = value else {
        return Err(HttpProblem::rule("not-an-object", path.to_string(), format!("{what} must be a JSON object")));
    };
    if let Some(unknown) = members.keys().find(|key| !known.contains(&&***key)) {
        let pointer = path.child(unknown).to_string();
        let detail = format!("unknown member {unknown:?} in {what}; allowed members: {}", known.join(", "));
        return Err(HttpProblem::rule("unknown-member", pointer, detail));
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;

    fn content_type(value: Option<&str>, accepts: AcceptedContentType) -> Result<(), u16> {
        let request = value.map_or_else(TestRequest::put, |v| TestRequest::put().insert_header(("content-type", v)));
        check_content_type(&request.to_http_request(), accepts).map_err(|p| p.response().status().as_u16())
    }

    #[test]
    fn missing_or_unaccepted_content_type_is_415() {
        assert_eq!(content_type(Some("application/json"), AcceptedContentType::Json), Ok(()));
        assert_eq!(content_type(Some("Application/JSON; charset=\"UTF-8\""), AcceptedContentType::Json), Ok(()));
        assert_eq!(content_type(Some(MERGE_PATCH), AcceptedContentType::MergePatch), Ok(()));
        assert_eq!(content_type(Some(MERGE_PATCH), AcceptedContentType::Json), Err(415));
        for bad in ["text/plain", "application/json; charset=latin1", "application/jsonp", ""] {
            assert_eq!(content_type(Some(bad), AcceptedContentType::MergePatch), Err(415), "{bad}");
        }
        assert_eq!(content_type(None, AcceptedContentType::Json), Err(415));
        assert_eq!(content_type(Some("application/x-ndjson; charset=utf-8"), AcceptedContentType::Ndjson), Ok(()));
        assert_eq!(content_type(Some(JSON), AcceptedContentType::Ndjson), Err(415));
        assert_eq!(content_type(Some(NDJSON), AcceptedContentType::MergePatch), Err(415));
    }

    async fn parsed(body: &'static [u8]) -> Result<Value, u16> {
        read_body(body).await.map_err(|problem| problem.response().status().as_u16())
    }

    async fn read_body(body: &'static [u8]) -> Result<Value, HttpProblem> {
        let (request, payload) =
            TestRequest::put().insert_header(("content-type", JSON)).set_payload(body).to_http_parts();
        let payload = <Payload as actix_web::FromRequest>::from_request(&request, &mut { payload }).await.unwrap();
        read_json(&request, payload, AcceptedContentType::Json).await.map(|body| body.value)
    }

    #[tokio::test]
    async fn error_names_the_byte_order_mark() {
        for (body, mark) in
            [(&b"\xef\xbb\xbf{}"[..], "UTF-8"), (b"\xff\xfe{\0}\0", "UTF-16"), (b"\xfe\xff\0{\0}", "UTF-16")]
        {
            let problem = read_body(body).await.unwrap_err();
            let told = problem.to_string();
            assert!(
                problem.code() == "malformed-json" && told.contains("byte order mark") && told.contains(mark),
                "{told}"
            );
        }
    }

    #[tokio::test]
    async fn malformed_json_is_400_and_rule_violations_are_422() {
        assert!(parsed(b"{\"a\": 1}").await.is_ok());
        for bad in [&b"{"[..], b"", b"{\"a\": 1e999}", b"\xff", b"{} x", b"NaN", b"01"] {
            assert_eq!(parsed(bad).await, Err(400), "{bad:?}");
        }
        let unquoted = read_body(b"{\"since\": 2026-01-05}").await.unwrap_err();
        assert!(unquoted.to_string().contains("line 1, column 15"), "{unquoted}");
        assert_eq!(unquoted.code(), "malformed-json");
        assert_eq!(parsed(b"[99999999999999999999]").await, Err(422));
        assert_eq!(parsed(br#"{"a": 1, "a": 2}"#).await, Err(422));
    }

    #[test]
    fn reserved_members_are_removed_at_any_depth() {
        let value =
            json::parse(br#"{"$version": 3, "a": {"$metadata": {}, "b": [{"$version": 1, "c": 2}]}}"#, "x").unwrap();
        assert_eq!(without_reserved(value), json::parse(br#"{"a": {"b": [{"c": 2}]}}"#, "x").unwrap());
    }

    #[test]
    fn an_unknown_member_is_named_by_its_pointer() {
        let value = json::parse(br#"{"tags": {}, "a/b": 1}"#, "x").unwrap();
        let problem = members(value, &["tags"], "a twin").unwrap_err();
        assert_eq!(problem.response().status(), 422);
        assert!(problem.to_string().contains("a/b"));
    }
}
