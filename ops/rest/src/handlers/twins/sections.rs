//! `/api/v1/twins/{id}/{tags|desired|reported}[/json/pointer]`: access to one section of a twin, or to one property in
//! it.

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_core::command::{ChangeKind, SectionChange, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::path::Path;
use twin_core::value::Value;
use utoipa::openapi::path::Operation;
use utoipa::openapi::{Ref, RefOr};

use super::documents::document_of;
use super::steer::{WriteOptions, steer};
use super::wait::describe_wait;
use crate::RestState;
use crate::declaration::{Route, routes};
use crate::openapi::idempotency::TWIN_KEYS;
use crate::request::body::{AcceptedContentType, read_json, without_reserved};
use crate::request::conditional::precondition;
use crate::request::document::{TwinBody, answer_read};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{section_name, section_path, twin_id};
use crate::request::stale::{CONSISTENCY, StaleReadSource};

routes! {
    GET "/twins/{id}/{section}" => get {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        local_with: CONSISTENCY,
        variants: readable_sections,
        openapi(
            tag = "sections", operation_id = "get{Section}{Property}",
            summary = "Reads this section of a twin, or a property in it",
            params(("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$")),
            responses(
                (status = 200, description = "The value; a whole `desired` or `reported` section includes `$version` and `$metadata`", body = serde_json::Value),
                (status = 304, description = "Not modified (`If-None-Match`)"),
                (status = 404, description = "Twin or property not found"),
                (status = 412, description = "The `If-Match` precondition failed"),
            ),
        )
    }

    PUT "/twins/{id}/{section}" => put {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Keyed(TWIN_KEYS),
        traits: [Conditional],
        loses: [Coverage],
        extend: describe_wait,
        variants: writable_sections,
        openapi(
            tag = "sections", operation_id = "put{Section}{Property}",
            summary = "Replaces this section of a twin, or a property in it",
            request_body(content = twin_api::ValueInput, content_type = "application/json"),
            responses(
                (status = 200, description = "The updated twin", body = TwinBody<'_>),
                (status = 404, description = "Twin not found"),
                (status = 412, description = "The `If-Match` or `If-None-Match` precondition failed"),
            ),
        )
    }

    PATCH "/twins/{id}/{section}" => patch {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Keyed(TWIN_KEYS),
        traits: [Conditional],
        loses: [Coverage],
        extend: describe_wait,
        variants: writable_sections,
        openapi(
            tag = "sections", operation_id = "patch{Section}{Property}",
            summary = "Updates this section of a twin, or a property in it, with an RFC 7396 merge patch",
            request_body(content((twin_api::ValueInput = "application/json"), (twin_api::ValueInput = "application/merge-patch+json"))),
            responses(
                (status = 200, description = "The updated twin", body = TwinBody<'_>),
                (status = 404, description = "Twin not found"),
                (status = 412, description = "The `If-Match` or `If-None-Match` precondition failed"),
            ),
        )
    }

    DELETE "/twins/{id}/{section}" => delete {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Keyed(TWIN_KEYS),
        traits: [Conditional],
        loses: [Coverage],
        extend: describe_wait,
        variants: writable_sections,
        openapi(
            tag = "sections", operation_id = "delete{Section}{Property}",
            summary = "Clears this section of a twin, or removes a property from it",
            responses(
                (status = 200, description = "The updated twin", body = TwinBody<'_>),
                (status = 404, description = "Twin or property not found"),
                (status = 412, description = "The `If-Match` or `If-None-Match` precondition failed"),
            ),
        )
    }
}

fn readable_sections(template: Route) -> Vec<Route> {
    ["tags", "desired", "reported"].map(|section| of_section(&template, section)).concat()
}

fn writable_sections(template: Route) -> Vec<Route> {
    [of_section(&template, "tags"), of_section(&Route { loses: &[], ..template.clone() }, "desired")].concat()
}

/// Expands a route template into two routes: one for the whole section, and one for a property in it.
fn of_section(template: &Route, section: &'static str) -> [Route; 2] {
    let mut whole = template.variant(&[("section", section), ("property", "")]);
    whole.extensions.push(takes_section);
    let mut property = template.variant(&[("section", section), ("property", "property")]);
    property.path.push_str("/{pointer:.*}");
    [whole, property]
}

/// Changes the request body's schema to that of a whole section, which must be an object. A single property may be any
/// value.
fn takes_section(operation: &mut Operation) {
    let Some(RefOr::T(body)) = &mut operation.request_body else { return };
    for content in body.content.values_mut() {
        if let RefOr::T(content) = content {
            content.schema = Some(Ref::from_schema_name(<twin_api::SectionInput as utoipa::ToSchema>::name()).into());
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SectionName {
    Tags,
    Desired,
    Reported,
}

impl SectionName {
    fn of(request: &HttpRequest) -> Result<Self, HttpProblem> {
        // Decode the segment, because the router also matches percent-encoded letters.
        match crate::request::segments::percent_decode(section_name(request))?.as_str() {
            "tags" => Ok(Self::Tags),
            "desired" => Ok(Self::Desired),
            "reported" => Ok(Self::Reported),
            other => {
                Err(HttpProblem::internal(format!("internal error: the route refers to unknown section {other:?}")))
            }
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Tags => "tags",
            Self::Desired => "desired",
            Self::Reported => "reported",
        }
    }

    const fn value(self, document: &TwinDocument) -> &Value {
        match self {
            Self::Tags => &document.tags,
            Self::Desired => &document.desired,
            Self::Reported => &document.reported,
        }
    }
}

/// Finds the value at `path`. The path may index into arrays, although writes can only replace an array as a whole.
fn find<'a>(section: &'a Value, path: &Path) -> Option<&'a Value> {
    path.keys().iter().enumerate().try_fold(section, |value, (depth, key)| match value {
        // `$version` and `$metadata` are not properties.
        Value::Object(_) if depth == 0 && key.starts_with('$') => None,
        Value::Object(members) => members.get(key),
        Value::Array(items) => {
            let canonical = &**key == "0" || (!key.starts_with('0') && key.bytes().all(|b| b.is_ascii_digit()));
            key.parse::<usize>().ok().filter(|_| canonical).and_then(|at| items.get(at))
        }
        _ => None,
    })
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let copy = StaleReadSource::asked(&QueryParameters::of(&request)?, &rest)?;
    let twin = twin_id(&request)?;
    let section = SectionName::of(&request)?;
    let path = section_path(&request)?;
    let document = match &copy {
        Some(copy) => Box::pin(copy.twin(&twin)).await?,
        None => document_of(&rest, &twin, TwinCommand::Read, 0).await?.0,
    };
    let Some(value) = find(section.value(&document), &path) else {
        let pointer = format!("/{}{path}", section.name());
        return Err(twin_core::refusal::Refusal::PathNotFound { pointer }.into());
    };
    let answer = answer_read(&request, &document, value)?;
    Ok(if let Some(copy) = copy { copy.tell(answer) } else { answer })
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    change(request, Some((payload, AcceptedContentType::Json)), rest, ChangeKind::Replace).await
}

async fn patch(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    change(request, Some((payload, AcceptedContentType::MergePatch)), rest, ChangeKind::Merge).await
}

async fn delete(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    change(request, None, rest, |_| ChangeKind::Remove).await
}

async fn change(
    request: HttpRequest,
    body: Option<(Payload, AcceptedContentType)>,
    rest: Data<RestState>,
    kind: impl FnOnce(Value) -> ChangeKind,
) -> Result<HttpResponse, HttpProblem> {
    let how = WriteOptions::read(&request)?;
    let twin = twin_id(&request)?;
    let section = SectionName::of(&request)?;
    let at = section_path(&request)?;
    let precondition = precondition(&request)?;

    let (value, bytes) = match body {
        None => (Value::Null, 0),
        Some((payload, accepts)) => {
            let here = format!("/{}{at}", section.name());
            let body = read_json(&request, payload, accepts).await.map_err(|problem| problem.below(&here))?;
            (without_reserved(body.value), body.bytes)
        }
    };

    let change = Some(SectionChange { at, kind: kind(value) });
    let (tags, desired) = match section {
        SectionName::Tags => (change, None),
        SectionName::Desired => (None, change),
        SectionName::Reported => {
            return Err(HttpProblem::internal(
                "internal error: this route tried to write reported properties, which only devices may write",
            ));
        }
    };

    let command = TwinCommand::Steer { tags, desired, precondition };
    steer(&rest, &twin, command, bytes, how).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pointer_finds_properties_and_array_elements_but_no_metadata() {
        let section = twin_core::json::parse(br#"{"a": {"b": [10, {"c": 1}]}, "$version": 3}"#, "x").unwrap();
        let at = |pointer: &str| find(&section, &Path::from_pointer(pointer).unwrap()).cloned();
        assert_eq!(at(""), Some(section.clone()));
        assert_eq!(at("/a/b/0"), Some(Value::from(10)));
        assert_eq!(at("/a/b/1/c"), Some(Value::from(1)));
        for nothing in ["/a/b/2", "/a/b/00", "/a/b/-", "/a/b/+1", "/a/b/0/x", "/x", "/$version"] {
            assert_eq!(at(nothing), None, "{nothing}");
        }
    }
}
