//! Problem details (RFC 9457): why a request was refused, and whether to retry it.

use std::fmt;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use crate::limits::EXCERPT_CHARS_MAX;

/// The error code returned by a node that is not the leader and knows of no leader.
pub const NO_ACTIVE_NODE: &str = "no-active-node";
/// The error code for a query whose node failed while running the query.
pub(crate) const QUERY_INTERRUPTED: &str = "query-interrupted";
/// The error code returned when a twin or a site has reached its limit of remembered idempotency keys.
pub(crate) const KEYS_USED_UP: &str = "idempotency-keys-used-up";
/// The 503 error codes which guarantee that the request changed nothing.
const NOTHING_CHANGED: [&str; 6] =
    [NO_ACTIVE_NODE, QUERY_INTERRUPTED, "node-unreachable", "audit-unavailable", "staleness-unknown", "not-ready"];
/// The message for a 413 response without a problem body. Nodes never send such a response, so it must come from a
/// proxy.
const PROXY_BODY_LIMIT: &str = "the request exceeds the body size limit of a proxy in front of the node; raise that limit (nginx: client_max_body_size)";

/// The problem details of a refused request.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// The HTTP status, taken from the status line rather than the body.
    pub status: u16,
    /// A human-readable summary of the problem type.
    pub title: Option<String>,
    /// The explanation for this particular request.
    pub detail: Option<String>,
    /// The machine-readable error code.
    pub code: Option<String>,
    /// The document rule that was violated, or a behaviour's own code for refusing a call.
    pub rule: Option<String>,
    /// A JSON pointer to the invalid value.
    pub pointer: Option<String>,
    /// The limit that was exceeded.
    pub limit: Option<Value>,
    /// The `Retry-After` header, in seconds.
    #[serde(skip)]
    pub retry_after_s: Option<u64>,
    /// The retry delay from the body, in milliseconds. Batch items use it because they have no headers.
    #[serde(rename = "retryAfterMs")]
    pub retry_after_ms: Option<u64>,
    /// Whether an earlier attempt of the same write had an unknown outcome, and so may have taken effect despite this
    /// refusal.
    #[serde(skip)]
    pub follows_unknown_outcome: bool,
}

impl Problem {
    /// Parses a response body as problem details. A body in another format, such as a proxy's HTML page, is kept as an
    /// excerpt in `detail`.
    pub fn read(status: u16, retry_after_s: Option<u64>, body: &[u8]) -> Self {
        let mut problem: Self = serde_json::from_slice(body).unwrap_or_else(|_| {
            if status == 413 {
                return Self { detail: Some(PROXY_BODY_LIMIT.to_owned()), ..Self::default() };
            }
            let text = String::from_utf8_lossy(body);
            let excerpt: String = text.trim().chars().take(EXCERPT_CHARS_MAX).collect();
            Self { detail: (!excerpt.is_empty()).then_some(excerpt), ..Self::default() }
        });
        problem.status = status;
        problem.retry_after_s = retry_after_s;
        problem
    }

    /// Whether the status is 429 or 503, so that a later retry may succeed. False, however, for storage failures, which
    /// persist across restarts, and for a query that may have crashed its node.
    pub fn is_transient(&self) -> bool {
        matches!(self.status, 429 | 503) && !self.is("storage-failed") && !self.is(QUERY_INTERRUPTED)
    }

    /// Whether the problem has this `code`.
    pub fn is(&self, code: &str) -> bool {
        self.code.as_deref() == Some(code)
    }

    /// The retry delay that the server requested, or zero if there is none.
    pub fn retry_after(&self) -> Duration {
        let header = Duration::from_secs(self.retry_after_s.unwrap_or(0));
        header.max(Duration::from_millis(self.retry_after_ms.unwrap_or(0)))
    }

    /// Returns true if the write may have taken effect despite the refusal. This includes any server error (5xx), even
    /// from a proxy, unless its error code guarantees that nothing was changed.
    pub fn may_have_taken_effect(&self) -> bool {
        let is_unclear = self.status >= 500 && !NOTHING_CHANGED.iter().any(|code| self.is(code));
        // `twin-deleted` means that the twin was deleted after the write, while the request waited for the device.
        self.follows_unknown_outcome || is_unclear || self.is("twin-deleted")
    }
}

/// Replaces control characters, which a server could use to manipulate a terminal or forge log lines.
fn printable(text: &str) -> String {
    let is_bidi_control = |c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().map(|c| if c.is_control() || is_bidi_control(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "refused: {}", self.status)?;
        if let Some(title) = &self.title {
            write!(f, " {}", printable(title))?;
        }
        if let Some(code) = &self.code {
            let rule = self.rule.as_ref().map_or_default(|rule| format!(": {}", printable(rule)));
            write!(f, " [{}{rule}]", printable(code))?;
        }
        if let Some(detail) = &self.detail {
            write!(f, "\n  {}", printable(detail))?;
        }
        if let Some(pointer) = self.pointer.as_deref().filter(|pointer| !pointer.is_empty()) {
            write!(f, "\n  at     {}", printable(pointer))?;
        }
        if let Some(limit) = &self.limit {
            write!(f, "\n  limit  {}", printable(&limit.to_string()))?;
        }
        if let Some(seconds) = self.retry_after_s {
            write!(f, "\n  retry  after {seconds} s")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_shows_what_where_and_by_how_much() {
        let body = br#"{"type":"about:blank","title":"Document rule","status":422,"code":"document-rule",
            "rule":"depth","detail":"nested 11 deep","pointer":"/desired/a","limit":10,"later":"unknown"}"#;
        assert_eq!(
            Problem::read(422, None, body).to_string(),
            "refused: 422 Document rule [document-rule: depth]\n  nested 11 deep\n  at     /desired/a\n  limit  10"
        );
    }

    #[test]
    fn a_wait_is_shown_in_seconds() {
        let problem = Problem::read(429, Some(2), br#"{"title":"Too Many Requests","code":"busy"}"#);
        assert_eq!(problem.to_string(), "refused: 429 Too Many Requests [busy]\n  retry  after 2 s");
        assert!(problem.is_transient());
    }

    #[test]
    fn a_body_that_is_no_problem_is_shown_without_its_control_characters() {
        let problem = Problem::read(502, None, b"<h1>Bad\x1b[31m Gateway</h1>\n");
        assert_eq!(problem.to_string(), "refused: 502\n  <h1>Bad\u{fffd}[31m Gateway</h1>");
        assert!(Problem::read(502, None, "a\u{202e}b".as_bytes()).to_string().ends_with("a\u{fffd}b"));
        assert_eq!(Problem::read(500, None, b"").to_string(), "refused: 500");
    }

    #[test]
    fn a_proxys_413_points_at_its_body_limit() {
        assert!(Problem::read(413, None, b"<html>\r\n").to_string().contains("client_max_body_size"));
    }

    #[test]
    fn the_status_line_wins_over_the_body() {
        assert_eq!(Problem::read(409, None, br#"{"status":200}"#).status, 409);
    }
}
