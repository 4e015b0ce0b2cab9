//! `/api/v1/people`: the people who have signed in.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::access as api;
use twin_core::time_text::rfc3339;
use twin_people::PersonView;

use crate::RestState;
use crate::declaration::routes;
use crate::request::body::bodiless;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::definition_name;
use crate::routing::guard::audit_detail;

routes! {
    GET "/people" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "access", operation_id = "listPeople", summary = "Lists the people who have signed in within 90 days",
            params(("cursor" = Option<String>, Query, description = "`next` from the previous page", pattern = "^([0-9a-f]{32})?$")),
            responses((status = 200, description = "One page of results", body = api::People)),
        )
    }

    DELETE "/people/{person}" => delete {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Refused("deleting a person (a retry gets 404 once the person is deleted)"),
        openapi(
            tag = "access", operation_id = "deletePerson", summary = "Ends a person's sessions, and forgets their claims",
            description = "A person who still has a role can sign in again.",
            params(("person" = String, Path, description = "The person's id", pattern = "^[0-9a-f]{32}$")),
            responses((status = 204, description = "Deleted"), (status = 404, description = "There is no such person")),
        )
    }
}

fn person_body(person: PersonView) -> api::Person {
    api::Person {
        id: person.id,
        name: person.name,
        address: person.address,
        issuer: person.issuer,
        signed_in_at: rfc3339(person.signed_in_at),
        sessions: person.sessions,
        roles: person.roles.iter().map(ToString::to_string).collect(),
    }
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let after = QueryParameters::of(&request)?.get("cursor").map(str::to_owned);
    if after
        .as_ref()
        .is_some_and(|id| id.len() != 32 || !id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')))
    {
        return Err(HttpProblem::bad_request("bad-cursor", "invalid cursor: use `next` from the previous page"));
    }
    let (people, has_more) = rest.cluster.people()?.list(after).await?;
    let next = people.last().filter(|_| has_more).map(|last| last.id.clone());
    json(StatusCode::OK, &api::People { items: people.into_iter().map(person_body).collect(), next })
}

async fn delete(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "deleting a person").await?;
    let id = definition_name(&request)?;
    let name = rest.cluster.people()?.forget(id.as_str()).await?;
    audit_detail(
        &request,
        name.ok_or_else(|| {
            HttpProblem::new(StatusCode::NOT_FOUND, "person-not-found", format!("person {id} not found"))
        })?,
    );
    Ok(HttpResponse::NoContent().finish())
}
