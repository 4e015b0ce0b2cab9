//! `/api/v1/twins/{id}/methods/{name}`: calls a method on the device, at most once.

use serde::de::IgnoredAny;
use std::time::Duration;
use twin_api::twins as api;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio_util::sync::CancellationToken;
use twin_cluster::{IdempotentCallAnswer, MethodCall};
use twin_core::ids::TwinId;
use twin_core::json::{parse, to_compact};
use twin_core::payload::Payload as SentPayload;
use utoipa::ToSchema;

use crate::RestState;
use crate::declaration::routes;
use crate::limits::{METHOD_TIMEOUT_DEFAULT, METHOD_TIMEOUT_MAX, METHOD_TIMEOUT_MIN};
use crate::request::body::{AcceptedContentType, malformed, read_text};
use crate::request::call_body::split;
use crate::request::document::json;
use crate::request::idempotency::{keyed, tell_outcome};
use crate::request::problem::HttpProblem;
use crate::request::segments::{method_name, twin_id};
use crate::request::typed::{decode, seconds};

routes! {
    POST "/twins/{id}/methods/{name}" => call {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Keyed(KEYS),
        openapi(
            tag = "twins", operation_id = "callMethod",
            summary = "Calls a method on the device and waits for the response",
            params(("name" = String, Path, description = "The method's name", min_length = 1, max_length = 128, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")),
            request_body(content = api::MethodCall, content_type = "application/json"),
            responses(
                (status = 200, description = "The device responded", body = AnswerBody<'_>),
                (status = 404, description = "Twin not found, or the device's gateway has no such method"),
                (status = 409, description = "The device is not connected; nothing was sent"),
                (status = 504, description = "The call timed out or the connection was lost; whether the device executed the method is unknown"),
            ),
        )
    }
}

/// The effect of an idempotency key, for the OpenAPI description.
const KEYS: &str = "A client-chosen key that makes this call safe to retry: the device is called at most once. A retry waits for the call in \
     progress, or gets its outcome: the device's response (with a payload of up to 1,024 bytes), or 504 `outcome-unknown`. A call \
     that never reached the device is not recorded. `timeoutSeconds` may differ between attempts. A twin keeps eight keys for calls \
     in addition to those for writes, each for at least five minutes";

/// A device's response to a method call.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = MethodAnswer)]
pub(crate) struct AnswerBody<'a> {
    /// The status returned by the device, usually an HTTP-style code.
    status: i32,
    /// The payload returned by the device, verbatim.
    #[schema(value_type = Option<serde_json::Value>)]
    payload: &'a RawValue,
    /// True in the response to a retry if the device's payload was too large to be stored for retries.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    payload_cut: bool,
}

pub(crate) async fn call(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let method = method_name(&request)?;
    let body = read_text(&request, payload, AcceptedContentType::Json).await?;
    let value = parse(&body, "the body").map_err(|error| malformed(&error))?;
    let timeout = method_timeout(decode::<api::MethodCall<IgnoredAny>>(&value)?.timeout_seconds)?;
    let (_, payload) = split(&body)?;
    call_device(
        &request,
        &rest,
        &twin,
        MethodCall { method, payload, timeout, sent: CancellationToken::new(), site_limit: None },
    )
    .await
}

/// Calls the device, and responds with the device's answer. With an idempotency key, retries do not call the device
/// again.
pub(crate) async fn call_device(
    request: &HttpRequest,
    rest: &RestState,
    twin: &TwinId,
    call: MethodCall,
) -> Result<HttpResponse, HttpProblem> {
    // The timeout is not part of the idempotency fingerprint, so a retry may use a different timeout.
    let asked = call.payload.to_value().map_or_else(|_| call.payload.to_text(), |value| to_compact(&value));
    let once = keyed(request, "call 1", &[&call.method, &asked])?;
    let Some(once) = once else {
        let answer = rest.cluster.call_method(twin, call).await?;
        let payload = raw(&answer.payload)?;
        let body = AnswerBody { status: answer.status, payload: &payload, payload_cut: false };
        return json(StatusCode::OK, &body);
    };
    let IdempotentCallAnswer { call, replayed, answer } = rest.cluster.call_method_once(twin, call, once).await?;
    let payload = raw(&answer.payload)?;
    let body = AnswerBody { status: answer.status, payload: &payload, payload_cut: answer.is_cut };
    let mut response = json(StatusCode::OK, &body)?;
    tell_outcome(&mut response, &format!("call={call}"), replayed);
    Ok(response)
}

/// Converts a payload to raw JSON, for embedding in a response.
pub(crate) fn raw(payload: &SentPayload) -> Result<Box<RawValue>, HttpProblem> {
    RawValue::from_string(payload.to_text()).map_err(|error| HttpProblem::internal(error.to_string()))
}

/// Converts a method call's member `timeoutSeconds`.
pub(crate) fn method_timeout(given: Option<f64>) -> Result<Duration, HttpProblem> {
    Ok(seconds("timeoutSeconds", given, METHOD_TIMEOUT_MIN..=METHOD_TIMEOUT_MAX)?.unwrap_or(METHOD_TIMEOUT_DEFAULT))
}
