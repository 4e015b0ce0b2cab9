//! `/twins/{id}`: the admin API's twin operations, in Azure's format. A twin is created by registering its device,
//! never by a PUT on this route.

use actix_web::http::StatusCode;
use actix_web::http::header::IF_MATCH;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_core::command::TwinCommand;
use twin_core::value::Value;

use super::document::{answered, shown};
use crate::RestState;
use crate::handlers::twins::documents;
use crate::handlers::twins::documents::document_of;
use crate::request::body::{AcceptedContentType, JsonBody, read_json};
use crate::request::document::answer_read;
use crate::request::problem::HttpProblem;
use crate::request::segments::twin_id;

/// Returns a twin.
pub(super) async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (document, _) = document_of(&rest, &twin_id(&request)?, TwinCommand::Read, 0).await?;
    answer_read(&request, &document, &shown(&rest, &document)?)
}

/// Changes `tags` and `desired` by a merge patch.
pub(super) async fn patch(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let any = has_wildcard_if_match(&request);
    let body = read(&request, payload, AcceptedContentType::MergePatch).await?;
    let answer =
        documents::patch_with(request, body, &rest).await.map_err(|problem| missing_twin_as_not_found(problem, any))?;
    answered(&rest, answer).await
}

/// Replaces `tags` and `desired` of an existing twin.
pub(super) async fn put(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let any = has_wildcard_if_match(&request);
    // Check that the twin exists, since the admin API's PUT would create it.
    document_of(&rest, &twin_id(&request)?, TwinCommand::Read, 0).await?;
    let body = read(&request, payload, AcceptedContentType::Json).await?;
    let answer =
        documents::put_with(request, body, &rest).await.map_err(|problem| missing_twin_as_not_found(problem, any))?;
    answered(&rest, answer).await
}

/// The twin members that are read from a request; all others are ignored. `site` and `incarnation` are present if the
/// client sends back a document that it read from this service.
const KNOWN: [&str; 7] = ["deviceId", "etag", "tags", "properties", "desired", "site", "incarnation"];

async fn read(request: &HttpRequest, payload: Payload, accepts: AcceptedContentType) -> Result<JsonBody, HttpProblem> {
    let JsonBody { value, bytes } = read_json(request, payload, accepts).await?;
    Ok(JsonBody { value: without_ignored_members(value), bytes })
}

/// Removes unknown and null members, as Azure IoT Hub does: some SDKs send every field of their classes. The exception
/// is `properties.desired`, where null removes all properties.
fn without_ignored_members(mut value: Value) -> Value {
    if let Value::Object(members) = &mut value {
        members.retain(|name, member| KNOWN.contains(&&**name) && *member != Value::Null);
        if let Some(Value::Object(properties)) = members.get_mut("properties") {
            properties.retain(|name, _| name.as_ref() == "desired");
        }
    }
    value
}

fn has_wildcard_if_match(request: &HttpRequest) -> bool {
    request.headers().get(IF_MATCH).is_some_and(|given| given == "*")
}

/// Turns a failed `If-Match: *` into a 404, as Azure does, since that condition fails only if the twin does not exist.
/// `any` is true if the request had that header.
fn missing_twin_as_not_found(problem: HttpProblem, any: bool) -> HttpProblem {
    if any && problem.code() == "precondition-failed" {
        return HttpProblem::new(StatusCode::NOT_FOUND, "twin-not-found", "device not found");
    }
    problem
}

#[cfg(test)]
mod tests {
    use twin_core::json::{parse, to_compact};

    use super::*;

    #[test]
    fn unknown_and_null_members_are_dropped_but_removals_are_kept() {
        for (sent, read) in [
            (
                r#"{"deviceId":"a","moduleId":null,"tags":null,"properties":{"desired":{"x":null},"reported":null},"x":1}"#,
                r#"{"deviceId":"a","properties":{"desired":{"x":null}}}"#,
            ),
            (r#"{"tags":{"a":null},"properties":null}"#, r#"{"tags":{"a":null}}"#),
            (r#"{"tags":null,"properties":{"desired":null}}"#, r#"{"properties":{"desired":null}}"#),
            ("[1]", "[1]"),
        ] {
            assert_eq!(to_compact(&without_ignored_members(parse(sent.as_bytes(), "test").unwrap())), read);
        }
    }
}
