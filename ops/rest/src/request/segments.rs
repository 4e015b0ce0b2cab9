//! The segments of a request's path, percent-decoded exactly once.
//!
//! actix partially decodes the path for routing. Ids may contain `%`, so this module takes names from the raw path
//! instead. Both agree on the segment boundaries, because actix does not decode `%2F`.

use std::fmt::Write as _;

use actix_web::HttpRequest;
use twin_core::ids::DefinitionName;
use twin_core::ids::{ChangeId, GatewayName, SiteId, TokenName, TwinId};
use twin_core::limits::NAME_BYTES_MAX;
use twin_core::path::Path;

use super::problem::HttpProblem;

/// Index of the path segment that holds the resource's name: `/api/v1/twins/{id}` has its id at 3.
const NAME_AT: usize = 3;

fn segment(request: &HttpRequest, at: usize) -> &str {
    request.uri().path().split('/').skip(1).nth(at).unwrap_or_default()
}

/// Decodes each `%XX` of `text` once.
pub(crate) fn percent_decode(text: &str) -> Result<String, HttpProblem> {
    let malformed = |at: usize| {
        HttpProblem::bad_request(
            "bad-percent-encoding",
            format!(
                "invalid percent-encoding at byte {at} of {text:?}: '%' must be followed by two hexadecimal digits; write a literal \
                 percent sign as %25"
            ),
        )
    };

    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        if *first == b'%' {
            let at = text.len() - rest.len();
            let digits = tail.get(..2).filter(|d| d.iter().all(u8::is_ascii_hexdigit)).ok_or_else(|| malformed(at))?;
            let hex = std::str::from_utf8(digits).map_err(|_| malformed(at))?;
            bytes.push(u8::from_str_radix(hex, 16).map_err(|_| malformed(at))?);
            rest = &tail[2..];
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }

    String::from_utf8(bytes).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        HttpProblem::bad_request(
            "bad-percent-encoding",
            format!("{text:?} is not valid UTF-8 after percent-decoding (byte {at})"),
        )
    })
}

/// Encodes text for a query string, as the inverse of [`percent_decode`].
pub(crate) fn percent_encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => encoded.push(byte.into()),
            _ => _ = write!(encoded, "%{byte:02X}"),
        }
    }
    encoded
}

/// The `{id}` of `/api/v1/twins/{id}...`.
pub(crate) fn twin_id(request: &HttpRequest) -> Result<TwinId, HttpProblem> {
    let text = percent_decode(segment(request, NAME_AT))?;
    TwinId::new(&text).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

/// The `{id}` of `/api/v1/sites/{id}...`.
pub(crate) fn site_id(request: &HttpRequest) -> Result<SiteId, HttpProblem> {
    parse_site(&percent_decode(segment(request, NAME_AT))?)
}

/// Parses a site id from a query or body.
pub(crate) fn parse_site(text: &str) -> Result<SiteId, HttpProblem> {
    SiteId::new(text).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

/// The `{name}` of `/api/v1/sites/{id}/gateways/{name}`.
pub(crate) fn gateway_name(request: &HttpRequest) -> Result<GatewayName, HttpProblem> {
    parse_gateway(&percent_decode(segment(request, NAME_AT + 2))?)
}

/// The `{id}` of `/api/v1/changes/{id}...`.
pub(crate) fn change_id(request: &HttpRequest) -> Result<ChangeId, HttpProblem> {
    let text = percent_decode(segment(request, NAME_AT))?;
    ChangeId::new(&text).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

/// The `{id}` of Azure's `/jobs/v2/{id}`, parsed as a change id.
pub(crate) fn job_id(request: &HttpRequest) -> Result<ChangeId, HttpProblem> {
    let text = percent_decode(segment(request, NAME_AT + 1))?;
    ChangeId::new(&text).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

/// The `{sha256}` of `/api/v1/sites/{id}/aws-certificates/{sha256}`.
pub(crate) fn certificate_sha256(request: &HttpRequest) -> Result<[u8; 32], HttpProblem> {
    let text = percent_decode(segment(request, NAME_AT + 2))?;
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    let digit = |digit: u8| char::from(digit).to_digit(16).map(|value| value as u8);
    let bytes: Option<Vec<u8>> = pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect();
    match bytes.map(<[u8; 32]>::try_from) {
        Some(Ok(sha256)) if rest.is_empty() => Ok(sha256),
        _ => Err(HttpProblem::bad_request(
            "bad-id",
            format!("{text:?} is not a SHA-256 hash: expected 64 hexadecimal digits"),
        )),
    }
}

/// Parses a gateway name from a path or body.
pub(crate) fn parse_gateway(text: &str) -> Result<GatewayName, HttpProblem> {
    GatewayName::new(text).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

/// The `{name}` of `/api/v1/tokens/{name}`.
pub(crate) fn token_name(request: &HttpRequest) -> Result<TokenName, HttpProblem> {
    parse_token(&percent_decode(segment(request, NAME_AT))?)
}

/// Parses a token name from a path or body.
pub(crate) fn parse_token(text: &str) -> Result<TokenName, HttpProblem> {
    TokenName::new(text).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

/// The `{name}` of `/api/v1/nodes/{name}...`.
pub(crate) fn node_name(request: &HttpRequest) -> Result<String, HttpProblem> {
    percent_decode(segment(request, NAME_AT))
}

/// The `{name}` of `/api/v1/cells/{name}`.
pub(crate) fn cell_name(request: &HttpRequest) -> Result<String, HttpProblem> {
    percent_decode(segment(request, NAME_AT))
}

/// The collection of `/api/v1/{collection}...`.
pub(crate) fn collection(request: &HttpRequest) -> Result<String, HttpProblem> {
    percent_decode(segment(request, NAME_AT - 1))
}

/// The `{name}` of `/api/v1/{collection}/{name}`, such as a rule's name, parsed as a definition name.
pub(crate) fn definition_name(request: &HttpRequest) -> Result<DefinitionName, HttpProblem> {
    parse_definition(segment(request, NAME_AT))
}

/// The `{name}` of `/api/v1/twins/{id}/{collection}/{name}`, such as the name of a reminder or a series.
pub(crate) fn twin_item_name(request: &HttpRequest) -> Result<DefinitionName, HttpProblem> {
    parse_definition(segment(request, NAME_AT + 2))
}

fn parse_definition(segment: &str) -> Result<DefinitionName, HttpProblem> {
    DefinitionName::new(&percent_decode(segment)?)
        .map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

/// The `{name}` and `{action}` of `/api/v1/twins/{id}/alarms/{name}/{action}`, or of the same path for a site's alarm.
pub(crate) fn alarm_action(request: &HttpRequest) -> Result<(String, String), HttpProblem> {
    Ok((percent_decode(segment(request, NAME_AT + 2))?, percent_decode(segment(request, NAME_AT + 3))?))
}

/// The `{name}` of `/api/v1/twins/{id}/methods/{name}`.
pub(crate) fn method_name(request: &HttpRequest) -> Result<String, HttpProblem> {
    parse_method(percent_decode(segment(request, NAME_AT + 2))?)
}

/// Validates a method name from a path or body.
pub(crate) fn parse_method(name: String) -> Result<String, HttpProblem> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        let detail = format!(
            "a method name must have 1 to {NAME_BYTES_MAX} bytes and no control characters; this name has {} bytes",
            name.len()
        );
        return Err(HttpProblem::bad_request("bad-id", detail).with_limit(NAME_BYTES_MAX as u64));
    }
    Ok(name)
}

/// The path within the section, from `/api/v1/twins/{id}/{section}[/json/pointer]`.
pub(crate) fn section_path(request: &HttpRequest) -> Result<Path, HttpProblem> {
    let mut pointer = String::new();
    for raw in request.uri().path().split('/').skip(1 + NAME_AT + 2) {
        pointer.push('/');
        // Generated clients percent-encode a whole path parameter, so `%2F` separates keys too. A slash within a key is
        // written `~1`.
        pointer.push_str(&percent_decode(raw)?);
    }
    Path::from_pointer(&pointer)
        .map_err(|error| HttpProblem::bad_request("bad-pointer", error.to_string()).at(pointer.as_str()))
}

/// The name of the section in the request's path.
pub(crate) fn section_name(request: &HttpRequest) -> &str {
    segment(request, NAME_AT + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;

    fn id(path: &str) -> Result<String, u16> {
        let request = TestRequest::with_uri(path).to_http_request();
        twin_id(&request).map(|id| id.as_str().to_owned()).map_err(|p| p.response().status().as_u16())
    }

    #[test]
    fn an_id_is_decoded_exactly_once() {
        assert_eq!(id("/api/v1/twins/%252F"), Ok("%2F".into()));
        assert_eq!(id("/api/v1/twins/%2525"), Ok("%25".into()));
        assert_eq!(id("/api/v1/twins/%25"), Ok("%".into()));
        assert_eq!(id("/api/v1/twins/a%23b%3Fc"), Ok("a#b?c".into()));
        assert_eq!(id("/api/v1/twins/a+b"), Ok("a+b".into()));
        assert_eq!(id("/api/v1/twins/a%2Bb/desired"), Ok("a+b".into()));
    }

    #[test]
    fn invalid_twin_id_is_400() {
        for path in ["a%2Fb", "%2E", "..", "%zz", "%2", "%", "%FF", "a%20b", "%C3%A9", &"x".repeat(129)] {
            assert_eq!(id(&format!("/api/v1/twins/{path}")), Err(400), "{path}");
        }
    }

    #[test]
    fn pointers_are_percent_decoded_then_unescaped_per_segment() {
        let pointer = |path: &str| {
            let request = TestRequest::with_uri(path).to_http_request();
            section_path(&request).map(|p| p.keys().iter().map(|k| k.clone().into_string()).collect::<Vec<_>>())
        };
        assert_eq!(pointer("/api/v1/twins/x/desired").unwrap(), Vec::<String>::new());
        assert_eq!(pointer("/api/v1/twins/x/desired/a/b").unwrap(), ["a", "b"]);
        assert_eq!(pointer("/api/v1/twins/x/desired/a~1b/c%7E0d").unwrap(), ["a/b", "c~d"]);
        assert_eq!(pointer("/api/v1/twins/x/desired/a%2Fb%2fc/d").unwrap(), ["a", "b", "c", "d"]);
        assert_eq!(pointer("/api/v1/twins/x/desired/a~1b%2Fc%7E1d").unwrap(), ["a/b", "c/d"]);
        assert_eq!(pointer("/api/v1/twins/x/desired/%2541").unwrap(), ["%41"]);
        assert!(pointer("/api/v1/twins/x/desired/a~2").is_err());
    }
}
