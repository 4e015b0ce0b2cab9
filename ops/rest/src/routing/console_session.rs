//! Authenticates the console's requests, whose token is in a cookie or in the header `Twinmesh-Console`.
//!
//! The console does not set `Authorization`, so that a reverse proxy can use that header for basic authentication. The
//! node that receives a request moves the token into `Authorization`, so other nodes see an ordinary bearer token.
//!
//! **Invariant:** the cookie is accepted only together with `Twinmesh-Console`. A page of another origin cannot add
//! that header, because no node grants a CORS preflight. This is the CSRF check; `SameSite=Strict` alone would admit
//! other ports and sibling hosts.

use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue, WWW_AUTHENTICATE};

/// The console's authentication header. Its value is `session` to use the cookie, or else `Bearer <token>`.
const CONSOLE_HEADER: HeaderName = HeaderName::from_static("twinmesh-console");
const COOKIE_NAME: &str = "twinmesh-session";

/// If the request comes from the console, replaces `Authorization` with the console's token. Returns true if this
/// displaced an existing `Authorization` header, which then held a reverse proxy's credentials.
pub(super) fn authorize(headers: &mut HeaderMap) -> bool {
    let Some(given) = headers.remove(CONSOLE_HEADER).next() else { return false };
    let has_proxy_credentials = headers.remove(AUTHORIZATION).next().is_some();
    let bearer = if given == "session" { bearer_of_cookie(headers) } else { Some(given) };
    if let Some(bearer) = bearer {
        headers.insert(AUTHORIZATION, bearer);
    }
    has_proxy_credentials
}

fn bearer_of_cookie(headers: &HeaderMap) -> Option<HeaderValue> {
    HeaderValue::from_bytes(&["Bearer ".as_bytes(), cookie(headers, COOKIE_NAME)?].concat()).ok()
}

/// Returns the value of the cookie `name`.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    cookies(headers).find_map(|cookie| cookie.strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

/// Iterates over the cookies, each as `NAME=VALUE`. Yields bytes, since other applications' cookies need not be ASCII.
pub(crate) fn cookies(headers: &HeaderMap) -> impl DoubleEndedIterator<Item = &[u8]> {
    headers.get_all(COOKIE).flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii)
}

/// Turns a 401 into a 403 with the same body, because any 401 makes a browser forget the reverse proxy's password and
/// prompt for it again.
pub(super) fn keep_proxy_credentials(response: &mut ServiceResponse) {
    if response.status() == StatusCode::UNAUTHORIZED {
        *response.response_mut().status_mut() = StatusCode::FORBIDDEN;
        response.headers_mut().remove(WWW_AUTHENTICATE);
    }
}

/// The `Set-Cookie` value that stores a token.
///
/// The cookie has no `Path`, so the browser defaults to the request's directory: `/api/v1`, below whatever prefix a
/// proxy adds.
pub(crate) fn session_cookie(token: &str, is_secure: bool) -> String {
    format!("{COOKIE_NAME}={token}; HttpOnly; SameSite=Strict{}", if is_secure { "; Secure" } else { "" })
}

/// The `Set-Cookie` value that deletes the cookie.
pub(crate) fn expired_cookie() -> String {
    format!("{}; Max-Age=0", session_cookie("", false))
}
