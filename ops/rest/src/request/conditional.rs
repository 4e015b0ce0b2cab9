//! Conditional requests (RFC 9110 section 13).
//!
//! An ETag header is `"<steering>.<hash of the representation>"`, where the steering part covers only `tags` and
//! `desired`. A read's `If-None-Match` compares the whole tag, so that a cache notices every change. `If-Match`
//! compares only the steering part, so that a device's reports never cause a conditional write to fail. The body's
//! `etag` member is the steering part alone, and `If-Match` accepts either form, with or without quotes.

use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use twin_core::command::Precondition;
use twin_http::{EntityTag, EtagCondition};

use super::problem::HttpProblem;

/// Number of hexadecimal digits of the representation's hash in an ETag.
const HASH_DIGITS: usize = 16;

/// The ETag header of a representation.
pub(crate) fn etag(steering: &str, representation: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, representation);
    let mut tag = String::with_capacity(steering.len() + 3 + HASH_DIGITS);
    tag.push('"');
    tag.push_str(steering);
    tag.push('.');
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    tag.extend(digits.take(HASH_DIGITS).map(|digit| char::from_digit(u32::from(digit), 16).unwrap_or('0')));
    tag.push('"');
    tag
}

fn condition<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<EtagCondition<'a>>, HttpProblem> {
    EtagCondition::parse(headers.get_all(name).map(HeaderValue::as_bytes))
        .map_err(|why| malformed(&format!("header {name}"), why))
}

fn malformed(what: &str, why: &str) -> HttpProblem {
    let detail = format!("invalid {what}: {why}; expected `*` or a list of entity tags such as \"abc\", \"def\"");
    HttpProblem::bad_request("bad-condition", detail)
}

/// Returns the steering part of an entity tag, by removing the trailing hash if there is one.
fn steering_part(opaque: &str) -> &str {
    match opaque.rsplit_once('.') {
        Some((steering, hash)) if hash.len() == HASH_DIGITS && hash.bytes().all(|b| b.is_ascii_hexdigit()) => steering,
        _ => opaque,
    }
}

/// Parses a body's `ifMatch` member, which has the syntax of the `If-Match` header.
pub(crate) fn precondition_of_text(text: &str) -> Result<Precondition, HttpProblem> {
    match EtagCondition::parse([text.as_bytes()]).map_err(|why| malformed("ifMatch", why))? {
        Some(EtagCondition::Tags(tags)) => Ok(any_of(&tags)),
        _ => Ok(Precondition::Exists),
    }
}

/// Builds the precondition that one of `tags` matches the current etag. Comparison is strong: a weak tag matches
/// nothing (RFC 9110 section 13.1.1).
fn any_of(tags: &[EntityTag<'_>]) -> Precondition {
    let strong = tags.iter().filter(|tag| !tag.is_weak);
    Precondition::AnyOf(strong.map(|tag| steering_part(tag.opaque).to_owned()).collect())
}

/// Parses a write's `If-Match` and `If-None-Match` headers.
pub(crate) fn precondition(request: &HttpRequest) -> Result<Precondition, HttpProblem> {
    let if_match = condition(request.headers(), &header::IF_MATCH)?;
    let if_none_match = condition(request.headers(), &header::IF_NONE_MATCH)?;
    match (if_match, if_none_match) {
        (None, None) => Ok(Precondition::None),
        (Some(EtagCondition::Any), None) => Ok(Precondition::Exists),
        (Some(EtagCondition::Tags(tags)), None) => Ok(any_of(&tags)),
        (None, Some(EtagCondition::Any)) => Ok(Precondition::Absent),
        // The twin would have to both exist and not exist, so the condition always fails.
        (Some(_), Some(EtagCondition::Any)) => Ok(Precondition::AnyOf(Vec::new())),
        (_, Some(EtagCondition::Tags(_))) => Err(HttpProblem::bad_request(
            "bad-condition",
            "on a write, If-None-Match must be `*` (the target must not exist); use If-Match to require a specific etag",
        )),
    }
}

/// Refuses conditional headers on a write that cannot honour them. Ignoring them would give the client a false
/// guarantee.
pub(crate) fn refuse_conditions(request: &HttpRequest) -> Result<(), HttpProblem> {
    for name in [header::IF_MATCH, header::IF_NONE_MATCH] {
        if request.headers().contains_key(&name) {
            let detail = format!("header {name} is not supported for this request; remove the header");
            return Err(HttpProblem::bad_request("bad-condition", detail));
        }
    }
    Ok(())
}

/// The result of evaluating a read's conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConditionalRead {
    /// Respond with the representation.
    Full,
    /// Respond with 304, since the caller has the current representation.
    NotModified,
}

/// Compares a read's conditions with the representation's ETag header.
pub(crate) fn read_condition(request: &HttpRequest, etag: &str) -> Result<ConditionalRead, HttpProblem> {
    let current = etag.trim_matches('"');
    if let Some(EtagCondition::Tags(tags)) = condition(request.headers(), &header::IF_MATCH)?
        && !tags.iter().any(|tag| !tag.is_weak && steering_part(tag.opaque) == steering_part(current))
    {
        let detail = format!("If-Match does not match the current etag {etag}");
        return Err(HttpProblem::new(StatusCode::PRECONDITION_FAILED, "precondition-failed", detail));
    }
    let is_cached = condition(request.headers(), &header::IF_NONE_MATCH)?.is_some_and(|tags| tags.matches_weakly(etag));
    Ok(if is_cached { ConditionalRead::NotModified } else { ConditionalRead::Full })
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;

    fn request(headers: &[(&'static str, &str)]) -> HttpRequest {
        headers.iter().fold(TestRequest::get(), |r, (name, value)| r.append_header((*name, *value))).to_http_request()
    }

    fn written(headers: &[(&'static str, &str)]) -> Option<Precondition> {
        precondition(&request(headers)).ok()
    }

    fn tags(tags: &[&str]) -> Precondition {
        Precondition::AnyOf(tags.iter().map(|&t| t.to_owned()).collect())
    }

    #[test]
    fn if_match_accepts_the_etag_header_and_the_bodys_etag() {
        let header = etag("s1", b"{}");
        assert_eq!(written(&[("if-match", &header)]), Some(tags(&["s1"])));
        assert_eq!(written(&[("if-match", "\"s1\"")]), Some(tags(&["s1"])));
        assert_eq!(written(&[("if-match", "s1")]), Some(tags(&["s1"])));
        assert_eq!(written(&[("if-match", "\"a\", W/\"b\" ,\"c,d\"")]), Some(tags(&["a", "c,d"])));
        assert_eq!(written(&[("if-match", "\"a\""), ("if-match", "\"b\"")]), Some(tags(&["a", "b"])));
        assert_eq!(written(&[("if-match", "W/\"a\"")]), Some(tags(&[])));
    }

    #[test]
    fn wildcard_conditions_require_existence_or_absence() {
        assert_eq!(written(&[]), Some(Precondition::None));
        assert_eq!(written(&[("if-match", "*")]), Some(Precondition::Exists));
        assert_eq!(written(&[("if-none-match", "*")]), Some(Precondition::Absent));
        assert_eq!(written(&[("if-match", "*"), ("if-none-match", "*")]), Some(tags(&[])));
    }

    #[test]
    fn if_match_in_a_body_parses_like_the_header() {
        for text in ["*", "\"s1\"", "s1", "\"a\", W/\"b\" ,\"c,d\"", "W/\"a\"", "", " ", "\"a", "*, \"a\"", "a b"] {
            assert_eq!(precondition_of_text(text).ok(), written(&[("if-match", text)]), "{text:?}");
        }
    }

    #[test]
    fn malformed_conditions_are_refused() {
        for bad in ["", " ", "\"a", "\"a\" \"b\"", "*, \"a\"", "W/a", "\"a b\""] {
            assert_eq!(written(&[("if-match", bad)]), None, "{bad:?}");
        }
        assert_eq!(written(&[("if-none-match", "\"a\"")]), None);
    }

    #[test]
    fn read_compares_if_none_match_with_the_whole_etag_and_if_match_with_its_steering_part() {
        let tag = etag("s1", b"one");
        let outcome = |headers: &[(&'static str, &str)]| read_condition(&request(headers), &tag).ok();
        assert_eq!(outcome(&[("if-none-match", &tag)]), Some(ConditionalRead::NotModified));
        assert_eq!(outcome(&[("if-none-match", &format!("W/{tag}"))]), Some(ConditionalRead::NotModified));
        assert_eq!(outcome(&[("if-none-match", "*")]), Some(ConditionalRead::NotModified));
        assert_eq!(outcome(&[("if-none-match", &etag("s1", b"two"))]), Some(ConditionalRead::Full));
        assert_eq!(outcome(&[("if-none-match", "\"s1\"")]), Some(ConditionalRead::Full));
        assert_eq!(outcome(&[("if-match", &etag("s1", b"two"))]), Some(ConditionalRead::Full));
        assert_eq!(outcome(&[("if-match", &etag("s2", b"one"))]), None);
    }
}
