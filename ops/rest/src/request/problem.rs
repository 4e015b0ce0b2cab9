//! RFC 9457 problem details, the only error format of this API.

use std::fmt;
use std::time::Duration;

use actix_web::error::PayloadError;
use actix_web::http::{StatusCode, header};
use actix_web::{HttpResponse, ResponseError};
use serde::Serialize;
use twin_automation::{FILTER_CODE_PREFIX, STILL_OUTSIDE_CODE};
use twin_cluster::tokens::TokenScope;
use twin_core::loss::LossKind;
use twin_core::refusal::Refusal;
use utoipa::ToSchema;

use crate::limits::ITEM_TEXT_BYTES_MAX;
use crate::routing::caller::{Caller, Credential};

/// Content type of every error.
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

/// An HTTP error. Boxed, so that a `Result` with this error type stays small.
#[derive(Clone, Debug)]
pub(crate) struct HttpProblem(Box<HttpProblemFields>);

#[derive(Clone, Debug)]
struct HttpProblemFields {
    status: StatusCode,
    code: &'static str,
    detail: String,
    rule: Option<String>,
    filter: Option<String>,
    pointer: Option<String>,
    limit: Option<u64>,
    retry_after: Option<Duration>,
    allow: Option<String>,
    scope: Option<&'static str>,
}

/// An error response (RFC 9457).
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Problem)]
pub(crate) struct ProblemBody<'a> {
    /// URN of the problem type; ends with `code`.
    #[schema(example = "urn:twinmesh:problem:twin-not-found")]
    r#type: String,
    /// Human-readable summary of the problem type.
    title: String,
    /// The HTTP status code.
    status: u16,
    /// Human-readable explanation of this error, and of how to resolve it.
    detail: &'a str,
    /// Stable, machine-readable error code.
    #[schema(example = "twin-not-found")]
    code: &'a str,
    /// If `code` is `document-rule`, the rule that was violated. If `code` is `call-refused`, the error code that the
    /// behaviour returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<&'a str>,
    /// The filter that refused the write, if `code` is `filter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    filter: Option<&'a str>,
    /// JSON pointer to the invalid value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pointer: Option<&'a str>,
    /// The value of the limit that was exceeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
    /// How long to wait before retrying, in milliseconds. The `Retry-After` header has the same value in seconds,
    /// rounded up.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    /// The required scope, if `code` is `insufficient-scope`.
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<&'a str>,
}

/// The error for one item of a stream. Like `Problem`, but without the fields that follow from `code`.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ItemProblem<'a> {
    /// The HTTP status that the item would have received as a separate request.
    status: u16,
    /// Stable, machine-readable error code.
    #[schema(example = "twin-not-found")]
    code: &'a str,
    /// Human-readable explanation of this error, and of how to resolve it.
    detail: &'a str,
    /// The document rule that was violated, if `code` is `document-rule`.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<&'a str>,
    /// The filter that refused the write, if `code` is `filter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    filter: Option<&'a str>,
    /// JSON pointer to the invalid value in the item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pointer: Option<&'a str>,
    /// The value of the limit that was exceeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
    /// How long to wait before retrying, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
}

/// Truncates a text that may echo a long input.
fn shorten(text: &mut String) {
    if text.len() > ITEM_TEXT_BYTES_MAX {
        let end = (0..=ITEM_TEXT_BYTES_MAX).rev().find(|&end| text.is_char_boundary(end));
        text.truncate(end.unwrap_or(0));
        text.shrink_to_fit();
    }
}

impl HttpProblem {
    /// Truncates the detail and the pointer, which may echo a long input.
    pub(crate) fn shortened(mut self) -> Self {
        shorten(&mut self.0.detail);
        if let Some(pointer) = &mut self.0.pointer {
            shorten(pointer);
        }
        self
    }

    /// Converts the error to the form that reports the failure of one item in a stream.
    pub(crate) fn of_item(&self) -> ItemProblem<'_> {
        let HttpProblemFields { status, code, detail, rule, filter, pointer, limit, retry_after, .. } = &*self.0;
        ItemProblem {
            status: status.as_u16(),
            code,
            detail,
            rule: rule.as_deref(),
            filter: filter.as_deref(),
            pointer: pointer.as_deref(),
            limit: *limit,
            retry_after_ms: retry_after.map(|after| after.as_millis() as u64),
        }
    }

    pub(crate) fn code(&self) -> &'static str {
        self.0.code
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.0.status
    }

    pub(crate) fn pointer(&self) -> Option<&str> {
        self.0.pointer.as_deref()
    }

    pub(crate) fn detail(&self) -> &str {
        &self.0.detail
    }

    pub(crate) fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        let rule = None;
        let filter = None;
        let pointer = None;
        let limit = None;
        let retry_after = None;
        let allow = None;
        let scope = None;
        Self(Box::new(HttpProblemFields {
            status,
            code,
            detail,
            rule,
            filter,
            pointer,
            limit,
            retry_after,
            allow,
            scope,
        }))
    }

    /// The 403 for an authenticated caller whose scope is insufficient.
    pub(crate) fn scope(caller: &Caller, needed: TokenScope) -> Self {
        let has = caller.scope().as_str();
        let needed = needed.as_str();
        let detail = match &caller.credential {
            Credential::Token(admin) => {
                format!("this request requires a token with scope {needed}, but token {} has scope {has}", admin.name)
            }
            Credential::Session(session, _) => {
                format!("this request requires a role with scope {needed}, but {} has scope {has}", session.name)
            }
        };
        let mut problem = Self::new(StatusCode::FORBIDDEN, "insufficient-scope", detail);
        problem.0.scope = Some(needed);
        problem
    }

    /// The 400 for a malformed path, query, header or body.
    pub(crate) fn bad_request(code: &'static str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, detail)
    }

    /// The 400 for a body that could not be read to its end.
    pub(crate) fn broken_body(error: PayloadError) -> Self {
        let cause = match error {
            PayloadError::Incomplete(_) => "the connection closed before all of it had arrived".to_owned(),
            error => error.to_string(),
        };
        Self::bad_request("broken-body", format!("failed to read the request body: {cause}"))
    }

    /// The 422 for a well-formed body that violates the validation rule named `rule`.
    pub(crate) fn rule(rule: &str, pointer: impl Into<String>, detail: impl Into<String>) -> Self {
        let mut problem = Self::new(StatusCode::UNPROCESSABLE_ENTITY, "document-rule", detail).at(pointer);
        problem.0.rule = Some(rule.to_owned());
        problem
    }

    /// The 409 for a request that must wait for the end of an upgrade.
    pub(crate) fn nodes_too_old(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "nodes-too-old", detail)
    }

    /// The 500 for an internal error, which is never caused by input.
    pub(crate) fn internal(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail)
    }

    pub(crate) fn at(mut self, pointer: impl Into<String>) -> Self {
        self.0.pointer = Some(pointer.into());
        self
    }

    /// Prepends `prefix` to the pointer, if there is one.
    pub(crate) fn below(mut self, prefix: &str) -> Self {
        if let Some(pointer) = &mut self.0.pointer {
            pointer.insert_str(0, prefix);
        }
        self
    }

    pub(crate) fn map_detail(mut self, rewrite: impl FnOnce(&str) -> String) -> Self {
        self.0.detail = rewrite(&self.0.detail);
        self
    }

    pub(crate) fn with_rule(mut self, rule: String) -> Self {
        self.0.rule = Some(rule);
        self
    }

    pub(crate) fn with_limit(mut self, limit: u64) -> Self {
        self.0.limit = Some(limit);
        self
    }

    pub(crate) fn retry_after(mut self, after: Duration) -> Self {
        self.0.retry_after = Some(after);
        self
    }

    pub(crate) fn allowing(mut self, methods: &str) -> Self {
        self.0.allow = Some(methods.to_owned());
        self
    }

    /// Builds the HTTP response for this error.
    pub(crate) fn response(&self) -> HttpResponse {
        let HttpProblemFields { status, code, detail, rule, filter, pointer, limit, retry_after, allow, scope } =
            &*self.0;

        let mut response = HttpResponse::build(*status);
        response.content_type(PROBLEM_JSON);
        if let Some(after) = retry_after {
            // Round up to whole seconds, and to at least 1, since 0 would mean "retry immediately".
            response.insert_header((header::RETRY_AFTER, after.as_millis().div_ceil(1000).max(1).to_string()));
        }
        if let Some(allow) = allow {
            response.insert_header((header::ALLOW, allow.as_str()));
        }
        if *status == StatusCode::UNAUTHORIZED {
            response.insert_header((header::WWW_AUTHENTICATE, "Bearer realm=\"twinmesh\""));
        }
        if let Some(scope) = scope {
            let challenge = format!("Bearer realm=\"twinmesh\", error=\"insufficient_scope\", scope=\"{scope}\"");
            response.insert_header((header::WWW_AUTHENTICATE, challenge));
        }

        let body = ProblemBody {
            r#type: format!("urn:twinmesh:problem:{code}"),
            title: title(code),
            status: status.as_u16(),
            detail,
            code,
            rule: rule.as_deref(),
            filter: filter.as_deref(),
            pointer: pointer.as_deref(),
            limit: *limit,
            retry_after_ms: retry_after.map(|after| after.as_millis() as u64),
            scope: *scope,
        };
        response.body(serde_json::to_vec(&body).expect("plain data always encodes"))
    }
}

/// Converts an error code to a title, such as `twin-not-found` to `Twin not found`.
fn title(code: &str) -> String {
    let mut title = code.replace('-', " ");
    if let Some(first) = title.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    title
}

fn status_of(refusal: &Refusal) -> StatusCode {
    match refusal {
        Refusal::Rule(_) | Refusal::KeyReused { .. } => StatusCode::UNPROCESSABLE_ENTITY,
        Refusal::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        Refusal::NotFound { .. }
        | Refusal::PathNotFound { .. }
        | Refusal::SiteNotFound { .. }
        | Refusal::GatewayNotFound { .. }
        | Refusal::MethodNotFound { .. } => StatusCode::NOT_FOUND,
        Refusal::OtherSite { .. }
        | Refusal::SiteNotEmpty { .. }
        | Refusal::SiteDeleting { .. }
        | Refusal::SiteNeeded { .. }
        | Refusal::GatewayExists { .. }
        | Refusal::KeySpent { .. }
        | Refusal::NotConnected { .. }
        | Refusal::StaleBoot { .. }
        | Refusal::CredentialInUse { .. }
        | Refusal::NotAttached
        | Refusal::Superseded
        | Refusal::Gap { .. }
        | Refusal::Conflict { .. } => StatusCode::CONFLICT,
        Refusal::PreconditionFailed { .. } => StatusCode::PRECONDITION_FAILED,
        Refusal::Busy { .. } | Refusal::KeysUsedUp { .. } => StatusCode::TOO_MANY_REQUESTS,
        Refusal::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        Refusal::TimedOut { .. } | Refusal::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        Refusal::Invalid { .. } => StatusCode::BAD_REQUEST,
    }
}

impl From<Refusal> for HttpProblem {
    fn from(refusal: Refusal) -> Self {
        let mut problem = Self::new(status_of(&refusal), refusal.code(), refusal.to_string());
        problem.0.retry_after = refusal.retry_after();
        match refusal {
            Refusal::Rule(violation) if violation.code == STILL_OUTSIDE_CODE => {
                Self::new(StatusCode::CONFLICT, STILL_OUTSIDE_CODE, violation.message)
            }
            Refusal::Rule(violation) if let Some(loss) = LossKind::of_code(&violation.code) => {
                Self::new(StatusCode::CONFLICT, loss.code(), violation.message)
            }
            Refusal::Rule(violation) => {
                match violation.code.strip_prefix(FILTER_CODE_PREFIX) {
                    Some(filter) => (problem.0.code, problem.0.filter) = ("filter", Some(filter.to_owned())),
                    None => problem.0.rule = Some(violation.code),
                }
                problem.0.limit = violation.limit;
                problem.at(violation.pointer)
            }
            Refusal::TooLarge { pointer, limit_bytes, .. } => problem.at(pointer).with_limit(limit_bytes),
            Refusal::PathNotFound { pointer } => problem.at(pointer),
            Refusal::KeysUsedUp { keys, .. } => problem.with_limit(keys),
            _ => problem,
        }
    }
}

impl fmt::Display for HttpProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.0.code, self.0.detail)
    }
}

impl ResponseError for HttpProblem {
    fn status_code(&self) -> StatusCode {
        self.0.status
    }

    fn error_response(&self) -> HttpResponse {
        self.response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::body::MessageBody as _;
    use twin_core::refusal::RuleViolation;

    fn body(problem: &HttpProblem) -> serde_json::Value {
        let response = problem.response();
        serde_json::from_slice(&response.into_body().try_into_bytes().ok().unwrap()).unwrap()
    }

    #[test]
    fn rule_violation_reports_pointer_limit_and_rule() {
        let problem = HttpProblem::from(Refusal::Rule(RuleViolation {
            code: "depth".into(),
            pointer: "/desired/a".into(),
            message: "too deep".into(),
            limit: Some(10),
        }));
        let body = body(&problem);
        assert_eq!(problem.response().status(), 422);
        assert_eq!(body["code"], "document-rule");
        assert_eq!(body["rule"], "depth");
        assert_eq!(body["pointer"], "/desired/a");
        assert_eq!(body["limit"], 10);
        assert_eq!(body["status"], 422);
        assert_eq!(body["type"], "urn:twinmesh:problem:document-rule");
        assert_eq!(body["title"], "Document rule");
    }

    #[test]
    fn busy_and_unavailable_set_retry_after() {
        for (refusal, status) in [
            (Refusal::Busy { what: "the budget".into(), retry_after_ms: 1500 }, 429),
            (Refusal::Unavailable { message: "no leader".into(), retry_after_ms: 20 }, 503),
        ] {
            let ms = refusal.retry_after().unwrap().as_millis() as u64;
            let problem = HttpProblem::from(refusal);
            let response = problem.response();
            assert_eq!(response.status(), status);
            assert_eq!(response.headers().get("retry-after").unwrap(), ms.div_ceil(1000).to_string().as_str());
            assert_eq!(body(&problem)["retryAfterMs"], ms);
        }
    }

    #[test]
    fn long_item_text_is_truncated_at_a_character_boundary() {
        let problem = HttpProblem::bad_request("bad-id", "\u{20ac}".repeat(1000)).at("/a".repeat(1000)).shortened();
        let item = problem.of_item();
        assert_eq!((item.detail.len(), item.detail.len() % 3, item.pointer.unwrap().len()), (510, 0, 512));
    }

    #[test]
    fn problems_have_the_content_type_of_rfc_9457() {
        let response = HttpProblem::from(Refusal::OutcomeUnknown).response();
        assert_eq!(response.status(), 504);
        assert_eq!(response.headers().get("content-type").unwrap(), PROBLEM_JSON);
    }
}
