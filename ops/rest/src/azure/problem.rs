//! Errors in Azure IoT Hub's format: an error number and name that Azure's SDKs recognise, with this service's own
//! message.

use actix_web::HttpResponse;
use actix_web::body::BoxBody;
use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use serde_json::json;

use crate::request::body::JSON;
use crate::request::problem::HttpProblem;

pub(super) const ERROR_CODE: HeaderName = HeaderName::from_static("iothub-errorcode");

/// Rewrites an error response in Azure's format. Other responses are unchanged.
pub(super) fn in_azures_form(response: ServiceResponse) -> ServiceResponse {
    let error = response.response().error();
    match error.and_then(|error| error.as_error::<HttpProblem>()).cloned() {
        Some(problem) => response.into_response(answer(&problem)),
        None => response,
    }
}

/// Azure's error number and name for a problem. The number's first three digits are the HTTP status.
pub(super) fn code(problem: &HttpProblem) -> (u32, &'static str) {
    match (problem.code(), problem.status().as_u16()) {
        ("not-connected", _) => (404_103, "DeviceNotOnline"),
        ("twin-not-found", _) => (404_001, "DeviceNotFound"),
        ("device-exists" | "other-site", _) => (409_001, "DeviceAlreadyExists"),
        ("change-not-found", _) => (404_002, "JobNotFound"),
        // 403 becomes 401, since Azure's SDKs have no 403 error for missing permissions.
        (_, 401 | 403) => (401_003, "IotHubUnauthorized"),
        (_, 412) => (412_001, "PreconditionFailed"),
        (_, 413) => (413_001, "MessageTooLarge"),
        ("too-many-changes", _) | (_, 429) => (429_001, "ThrottlingException"),
        (_, 503) => (503_001, "ServiceUnavailable"),
        (_, 504) => (504_101, "GatewayTimeout"),
        (_, 500..) => (500_001, "ServerError"),
        (_, 400 | 422) => (400_004, "ArgumentInvalid"),
        // An unsupported path, method or content type.
        (_, status) => (u32::from(status) * 1000, "InvalidOperation"),
    }
}

fn answer(problem: &HttpProblem) -> HttpResponse {
    let (number, name) = code(problem);
    // Build on the problem's own response, to keep headers such as `Retry-After`.
    let mut response = problem.response();
    *response.status_mut() = StatusCode::from_u16((number / 1000) as u16).unwrap_or(problem.status());
    let headers = response.headers_mut();
    headers.remove(WWW_AUTHENTICATE);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    headers.insert(ERROR_CODE, HeaderValue::from_static(name));
    let detail = problem.detail().replace("add the parameter discard=", "use Twinmesh's own API with discard=");
    // Azure IoT Hub has two message formats. Its SDKs expect the error number for `DeviceNotOnline` and
    // `GatewayTimeout`, which method calls fail with, and the error name for all other errors.
    let message = if matches!(number, 404_103 | 504_101) {
        json!({ "errorCode": number, "message": detail }).to_string()
    } else {
        // The SDKs read the message up to the next semicolon.
        format!("ErrorCode:{name};{}", detail.replace(';', ","))
    };
    let body = json!({ "Message": message, "ExceptionMessage": problem.code() }).to_string();
    response.set_body(BoxBody::new(body))
}
