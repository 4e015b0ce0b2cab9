//! `/api/v1/twins` and `/api/v1/twins/{id}`.

use std::sync::Arc;

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_api::MissingCell;
use twin_cluster::TwinQuery;
use twin_core::command::{CommandAnswer, Precondition, SectionChange, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_core::view::ViewAudience;
use twin_query::ParsedQuery;
use twin_query_engine::QueryRequest;
use utoipa::ToSchema;

use super::queries::{bad_query_problem, run_query, write_page};
use super::steer::{WriteOptions, steer};
use super::twin_formats::{TwinRequestBody, as_patch, export_precondition, normalize_twin, of_twin, tell_ignored};
use super::wait::describe_wait;
use crate::RestState;
use crate::all_cells::PARTIAL;
use crate::all_cells::{CellQueryRequest, ask_all_cells, list_twins};
use crate::declaration::routes;
use crate::handlers::twins::history::writer;
use crate::limits::{CURSOR_BYTES_MAX, PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX, REQUEST_BYTES};
use crate::openapi::idempotency::TWIN_KEYS;
use crate::request::body::{AcceptedContentType, JsonBody, members, read_json, without_reserved};
use crate::request::conditional::precondition;
use crate::request::document::{TwinBody, answer_bytes, answer_read, render, render_view};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{parse_site, twin_id};
use crate::request::stale::{CONSISTENCY, StaleReadSource};
use crate::response_memory::{answer_slot, counted_response};
use crate::routing::site_tokens::{site_of_put, without_other_site};

routes! {
    GET "/twins" => list {
        scope: Read, cell: List, site_tokens: SiteParameter, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "twins", operation_id = "listTwins",
            summary = "Lists twins, ordered by site and id",
            params(
                ("site" = Option<String>, Query, description = "Only twins of this site", max_length = 64, pattern = "^[A-Za-z0-9._-]*$"),
                ("where" = Option<String>, Query, description = "Only twins that match this condition, ordered by id. The syntax is that of `WHERE` in `POST /api/v1/query`", max_length = 8192, example = "tags.kind = 'label' AND properties.reported.battery < 20"),
                ("limit" = Option<u64>, Query, description = "Maximum number of twins per page (default: 100)", minimum = 1, maximum = 1000),
                ("cursor" = Option<String>, Query, description = "`next` from the previous page", max_length = 512),
                ("partial" = Option<bool>, Query, description = "`true`: return partial results if cells (Raft groups) are unavailable, and list those in `missingCells`"),
                ("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$"),
            ),
            responses((status = 200, description = "One page of results", body = PageBody<'_>), (status = 404, description = "Site not found")),
        )
    }

    GET "/twins/{id}" => get {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "twins", operation_id = "getTwin",
            summary = "Reads a twin",
            params(("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$")),
            responses(
                (status = 200, description = "The twin", body = TwinBody<'_>),
                (status = 304, description = "Not modified (`If-None-Match`)"),
                (status = 404, description = "Twin not found"),
                (status = 412, description = "The `If-Match` precondition failed"),
            ),
        )
    }

    PUT "/twins/{id}" => put {
        scope: Steer, cell: NewTwin, site_tokens: ClusterAccess, idempotency: Keyed(TWIN_KEYS),
        traits: [Conditional],
        loses: [Coverage],
        extend: describe_wait,
        openapi(
            tag = "twins", operation_id = "putTwin",
            summary = "Registers a twin, or replaces its tags, its desired properties or both; an omitted section stays as it is",
            request_body(content = ref("#/components/schemas/TwinPut"), content_type = "application/json"),
            responses(
                (status = 200, description = "Replaced", body = TwinBody<'_>, headers(("Twinmesh-Ignored" = String, description = "Fields of the request body that were ignored, if it was an Azure twin or an AWS shadow"))),
                (status = 201, description = "Registered", body = TwinBody<'_>, headers(("Twinmesh-Ignored" = String, description = "Fields of the request body that were ignored, if it was an Azure twin or an AWS shadow"))),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The twin belongs to another site, or the site is being deleted"),
                (status = 412, description = "The `If-Match` or `If-None-Match` precondition failed"),
            ),
        )
    }

    PATCH "/twins/{id}" => patch {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Keyed(TWIN_KEYS),
        traits: [Conditional],
        loses: [Coverage],
        extend: describe_wait,
        openapi(
            tag = "twins", operation_id = "patchTwin",
            summary = "Updates tags and desired with an RFC 7396 merge patch",
            request_body(content((ref("#/components/schemas/TwinPatch") = "application/json"), (ref("#/components/schemas/TwinPatch") = "application/merge-patch+json"))),
            responses(
                (status = 200, description = "The updated twin", body = TwinBody<'_>, headers(("Twinmesh-Ignored" = String, description = "Fields of the request body that were ignored, if it was an Azure twin or an AWS shadow"))),
                (status = 404, description = "Twin not found"),
                (status = 412, description = "The `If-Match` or `If-None-Match` precondition failed"),
            ),
        )
    }

    DELETE "/twins/{id}" => delete {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess,
        // An idempotency key would be deleted with the twin, so a retry could delete a later incarnation.
        idempotency: Refused("deleting a twin (send the etag in If-Match to avoid deleting a recreated twin)"),
        traits: [Conditional],
        openapi(
            tag = "twins", operation_id = "deleteTwin",
            summary = "Deletes a twin; a twin that is later registered with the same id inherits no state",
            responses(
                (status = 204, description = "Deleted"),
                (status = 404, description = "Twin not found"),
                (status = 412, description = "The `If-Match` or `If-None-Match` precondition failed"),
            ),
        )
    }
}

/// A page of twins.
#[derive(Serialize, ToSchema)]
#[schema(as = TwinPage)]
pub(crate) struct PageBody<'a> {
    twins: Vec<TwinBody<'a>>,
    /// Cursor for the next page; null on the last page.
    next: Option<String>,
    /// The unavailable cells whose data is missing from the result of a request with `partial`. Absent if no cell is
    /// missing.
    #[serde(rename = "missingCells", skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    missing: Vec<MissingCell>,
}

/// Sends a command to a twin's grain. Returns the twin's document, and whether the command created the twin.
pub(crate) async fn document_of(
    rest: &RestState,
    twin: &TwinId,
    command: TwinCommand,
    body_bytes: usize,
) -> Result<(Box<TwinDocument>, bool), HttpProblem> {
    match rest.cluster.call(twin, command, REQUEST_BYTES + body_bytes).await? {
        CommandAnswer::Document { document, created } => Ok((document, created)),
        other => {
            Err(HttpProblem::internal(format!("unexpected reply from the twin: expected a document, got {other:?}")))
        }
    }
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    query.flag(PARTIAL)?;
    let copy = StaleReadSource::asked(&query, &rest)?;
    let site = query.get("site").map(parse_site).transpose()?;
    let limit = query.number("limit", 1..=PAGE_LIMIT_MAX)?.unwrap_or(PAGE_LIMIT_DEFAULT);
    let after = query.get("cursor").map(str::to_owned);

    if let Some(condition) = query.get("where") {
        let query = ParsedQuery::parse_condition(condition).map_err(|error| bad_query_problem(&error))?;
        let ask = QueryRequest { query: Arc::new(query), site, after, is_azure_form: false, limit: limit as usize };
        if rest.is_for_all_cells {
            let asking = CellQueryRequest::condition(condition, copy.is_some());
            let answer = Box::pin(ask_all_cells(&request, &rest, asking, &ask)).await?;
            let mut page = vec![b'{'];
            answer.write_page("twins", &mut page)?;
            return Ok(answer.staleness.tell(counted_response(&rest, page)?));
        }

        // Box this large future, so that it does not enlarge the future of every list request.
        let answer = Box::pin(run_query(&request, &rest, copy.as_ref(), ask.clone())).await?;
        let mut page = vec![b'{'];
        write_page(&rest, copy.as_ref(), "twins", &ask, answer, &mut page)?;
        let answer = counted_response(&rest, page)?;
        return Ok(if let Some(copy) = copy { copy.tell(answer) } else { answer });
    }

    if after.as_ref().is_some_and(|cursor| cursor.len() > CURSOR_BYTES_MAX) {
        let detail = format!(
            "cursor exceeds the limit of {CURSOR_BYTES_MAX} bytes; send `next` from the previous page unchanged"
        );
        return Err(HttpProblem::bad_request("bad-cursor", detail).with_limit(CURSOR_BYTES_MAX as u64));
    }

    let _slot = answer_slot(&rest, (!rest.is_for_all_cells).then(|| rest.cluster.id()), copy.is_some()).await?;
    if rest.is_for_all_cells {
        return Box::pin(list_twins(&request, &rest, (limit, after.as_deref()), copy.is_some())).await;
    }

    let wanted = TwinQuery { site, after, limit: limit as usize };
    let page = match &copy {
        Some(copy) => copy.twins(wanted).await,
        None => rest.cluster.list_twins(wanted).await,
    };
    let page = page.map_err(|refusal| {
        match refusal {
            // Only the cursor can be invalid, because all other parameters were validated above.
            Refusal::Invalid { message } => HttpProblem::bad_request("bad-cursor", message),
            other => other.into(),
        }
    })?;

    let Some(copy) = copy else {
        let twins = page.twins.iter().map(|twin| TwinBody::new(twin, rest.cluster.is_connected(twin))).collect();
        return counted_response(&rest, render(&PageBody { twins, next: page.next, missing: Vec::new() })?);
    };
    let twins = page.twins.iter().map(|twin| copy.body(twin)).collect();
    counted_response(&rest, render(&PageBody { twins, next: page.next, missing: Vec::new() })?)
        .map(|answer| copy.tell(answer))
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let copy = StaleReadSource::asked(&QueryParameters::of(&request)?, &rest)?;
    let twin = twin_id(&request)?;
    if let Some(copy) = copy {
        // Box this large future, so that it does not enlarge the future of every read.
        let document = Box::pin(copy.twin(&twin)).await?;
        return answer_read(&request, &document, &copy.body(&document)).map(|answer| copy.tell(answer));
    }
    let command = TwinCommand::View { audience: ViewAudience::BackOffice };
    let (view, last_activity) = match rest.cluster.call(&twin, command, REQUEST_BYTES).await? {
        CommandAnswer::View { view, last_activity } => (view, last_activity),
        other => {
            return Err(HttpProblem::internal(format!(
                "unexpected reply from the twin: expected its state, got {other:?}"
            )));
        }
    };
    let view = view.open()?;
    let steering = view.steering_etag();
    let is_connected = |gateway: &_| rest.cluster.is_connected_through(gateway, &twin);
    let bytes = render_view(&twin, &view, &steering, last_activity, is_connected)?;
    answer_bytes(&request, &steering, bytes)
}

/// Sets the problem's JSON pointer to `/site`, if the problem concerns the site.
pub(crate) fn at_site(problem: HttpProblem) -> HttpProblem {
    if matches!(problem.code(), "site-not-found" | "site-deleting" | "other-site") {
        problem.at("/site")
    } else {
        problem
    }
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    put_with(request, body, &rest).await
}

/// Handles a PUT of a twin, given the already parsed request body.
pub(crate) async fn put_with(
    request: HttpRequest,
    body: JsonBody,
    rest: &RestState,
) -> Result<HttpResponse, HttpProblem> {
    let how = WriteOptions::read(&request)?;
    let twin = twin_id(&request)?;
    let precondition = precondition(&request)?;

    let written = normalize_twin(without_reserved(body.value));
    let TwinRequestBody { value, precondition, ignored } = of_twin(&twin, written, precondition)?;
    let mut given = members(value, &["site", "tags", "desired"], "the body of a twin PUT")?;

    let site = match given.remove("site") {
        None | Some(Value::Null) => None,
        Some(Value::String(text)) => Some(parse_site(&text).map_err(|problem| problem.at("/site"))?),
        Some(_) => return Err(HttpProblem::rule("not-a-string", "/site", "site must be a string (a site id)")),
    };
    let [tags, desired] = ["tags", "desired"].map(|name| given.remove(name).filter(|section| *section != Value::Null));

    let command = TwinCommand::Put { site: site_of_put(rest, &twin, site).await?, tags, desired, precondition };
    let answer = steer(rest, &twin, command, body.bytes, how).await;
    let answer = answer.map_err(|problem| at_site(without_other_site(rest, problem)))?;
    Ok(tell_ignored(answer, &ignored))
}

async fn patch(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let body = read_json(&request, payload, AcceptedContentType::MergePatch).await?;
    patch_with(request, body, &rest).await
}

/// Handles a PATCH of a twin, given the already parsed request body.
pub(crate) async fn patch_with(
    request: HttpRequest,
    body: JsonBody,
    rest: &RestState,
) -> Result<HttpResponse, HttpProblem> {
    let how = WriteOptions::read(&request)?;
    let twin = twin_id(&request)?;
    let precondition = match precondition(&request)? {
        Precondition::None => export_precondition(&body.value),
        asked => asked,
    };
    let written = as_patch(without_reserved(body.value));
    let TwinRequestBody { value, precondition, ignored } = of_twin(&twin, written, precondition)?;
    let mut given = members(value, &["tags", "desired"], "a twin patch")?;
    let [tags, desired] = ["tags", "desired"].map(|name| given.remove(name).map(SectionChange::merge_patch));
    let command = TwinCommand::Steer { tags, desired, precondition };
    Ok(tell_ignored(steer(rest, &twin, command, body.bytes, how).await?, &ignored))
}

async fn delete(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let precondition = precondition(&request)?;
    rest.cluster.call(&twin, TwinCommand::Delete { precondition }.by(writer(&request)), REQUEST_BYTES).await?;
    Ok(HttpResponse::NoContent().finish())
}
