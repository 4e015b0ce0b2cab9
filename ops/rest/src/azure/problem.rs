//! Refusals in Azure IoT Hub's form: a number and a name that its SDKs know, and our own message.

use actix_web::HttpResponse;
use actix_web::body::BoxBody;
use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use serde_json::json;

use crate::request::body::JSON;
use crate::request::problem::HttpProblem;

pub(super) const ERROR_CODE: HeaderName = HeaderName::from_static("iothub-errorcode");

/// The answer, with a problem in Azure's form.
pub(super) fn in_azures_form(response: ServiceResponse) -> ServiceResponse {
    let error = response.response().error();
    match error.and_then(|error| error.as_error::<HttpProblem>()).cloned() {
        Some(problem) => response.into_response(answer(&problem)),
        None => response,
    }
}

/// The number begins with the status.
pub(super) fn code(problem: &HttpProblem) -> (u32, &'static str) {
    match (problem.code(), problem.status().as_u16()) {
        ("not-connected", _) => (404_103, "DeviceNotOnline"),
        ("twin-not-found", _) => (404_001, "DeviceNotFound"),
        ("device-exists" | "other-site", _) => (409_001, "DeviceAlreadyExists"),
        ("change-not-found", _) => (404_002, "JobNotFound"),
        // Azure's SDKs know no 403 of this kind.
        (_, 401 | 403) => (401_003, "IotHubUnauthorized"),
        (_, 412) => (412_001, "PreconditionFailed"),
        (_, 413) => (413_001, "MessageTooLarge"),
        ("too-many-changes", _) | (_, 429) => (429_001, "ThrottlingException"),
        (_, 503) => (503_001, "ServiceUnavailable"),
        (_, 504) => (504_101, "GatewayTimeout"),
        (_, 500..) => (500_001, "ServerError"),
        (_, 400 | 422) => (400_004, "ArgumentInvalid"),
        // An address, a method or a content type that is not served.
        (_, status) => (u32::from(status) * 1000, "InvalidOperation"),
    }
}

fn answer(problem: &HttpProblem) -> HttpResponse {
    let (number, name) = code(problem);
    // What else it says of itself, such as when to come again, stays.
    let mut response = problem.response();
    *response.status_mut() = StatusCode::from_u16((number / 1000) as u16).unwrap_or(problem.status());
    let headers = response.headers_mut();
    headers.remove(WWW_AUTHENTICATE);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    headers.insert(ERROR_CODE, HeaderValue::from_static(name));
    let detail = problem.detail();
    // A hub has two forms, and its SDKs look for the number of what became of a method and for the name of all else.
    let message = if matches!(number, 404_103 | 504_101) {
        json!({ "errorCode": number, "message": detail }).to_string()
    } else {
        // They read up to the next semicolon.
        format!("ErrorCode:{name};{}", detail.replace(';', ","))
    };
    let body = json!({ "Message": message, "ExceptionMessage": problem.code() }).to_string();
    response.set_body(BoxBody::new(body))
}
