//! Responses, and errors as RFC 9457 problems.

use std::fmt::Display;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use serde_json::{Value, json};
use twin_gateway::{AppendError, GetError, Refusal, ReportError};

pub(super) type Response = hyper::Response<UnsyncBoxBody<Bytes, !>>;

pub(super) fn response(status: StatusCode, media_type: &'static str, body: impl Into<Bytes>) -> Response {
    let body = body.into();
    let has_body = !body.is_empty();
    let mut response = Response::new(Full::new(body).boxed_unsync());
    *response.status_mut() = status;
    if has_body {
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    }
    response
}

pub(super) fn ok(body: &Value) -> Response {
    response(StatusCode::OK, "application/json", format!("{body}\n"))
}

pub(super) fn empty(status: StatusCode) -> Response {
    response(status, "", Bytes::new())
}

#[derive(Debug)]
pub(super) struct Problem {
    status: StatusCode,
    code: &'static str,
    pub(super) detail: String,
    retry_after_s: Option<u64>,
    /// The code that the behaviour itself gave when it refused a call.
    rule: Option<String>,
}

impl Problem {
    pub(super) fn new(status: StatusCode, code: &'static str, detail: impl Display) -> Self {
        let retry_after_s =
            matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE).then_some(1);
        Self { status, code, detail: detail.to_string(), retry_after_s, rule: None }
    }

    pub(super) fn with_rule(self, rule: &str) -> Self {
        Self { rule: Some(rule.to_owned()), ..self }
    }

    pub(super) fn bad_request(detail: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad-request", detail)
    }

    pub(super) fn into_response(self) -> Response {
        let mut body = json!({"status": self.status.as_u16(), "code": self.code, "detail": self.detail});
        if let Some(rule) = self.rule {
            body["rule"] = rule.into();
        }
        let mut response = response(self.status, "application/problem+json", format!("{body}\n"));
        if let Some(seconds) = self.retry_after_s {
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        response
    }
}

impl From<ReportError> for Problem {
    fn from(error: ReportError) -> Self {
        let (status, code) = match &error {
            ReportError::Invalid(refusal) => (StatusCode::UNPROCESSABLE_ENTITY, refusal.code()),
            ReportError::Append(AppendError::PositionNotAbove { .. }) => (StatusCode::CONFLICT, "position-taken"),
            ReportError::Append(
                AppendError::TooLarge { .. } | AppendError::TooManyTwins { .. } | AppendError::TooManySources { .. },
            ) => (StatusCode::UNPROCESSABLE_ENTITY, "too-large"),
            error if error.is_full() => (StatusCode::TOO_MANY_REQUESTS, "outbox-full"),
            ReportError::Append(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            ReportError::NotDurable { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "outcome-unknown"),
        };
        let problem = Self::new(status, code, &error);
        Self {
            retry_after_s: error.retry_after().map(|after| after.as_secs().max(1)).or(problem.retry_after_s),
            ..problem
        }
    }
}

impl From<GetError> for Problem {
    fn from(error: GetError) -> Self {
        match &error {
            GetError::Refused(Refusal::NotFound { .. } | Refusal::OtherSite { .. }) => {
                Self::new(StatusCode::NOT_FOUND, "twin-not-found", error)
            }
            _ => Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error),
        }
    }
}
