//! `POST /api/v1/query`, and the query code that it shares with `GET /api/v1/twins?where=` and the Azure-compatible
//! query route.

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, HeaderValue};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use tokio::sync::OwnedSemaphorePermit;
use twin_api::twins as api;
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::view::TwinView;
use twin_query::limits::ANSWER_BYTES_MAX;
use twin_query::{ParsedQuery, QueriedCollection, QueryParseError, QueryResultError, ScanScope};
use twin_query_engine::{PartialAnswer, QueryError, QueryPage, QueryRequest, QueryRow};

use crate::RestState;
use crate::all_cells::PARTIAL;
use crate::all_cells::{CONDITION, CellQueryRequest, ask_all_cells, write_part};
use crate::azure::ask_device_jobs;
use crate::declaration::routes;
use crate::limits::{CURSOR_BYTES_MAX, PAGE_LIMIT_MAX};
use crate::request::departure::{client_left, has_gone};
use crate::request::document::{ConnectionState, render, render_view};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::stale::{CONSISTENCY, StaleReadSource};
use crate::request::typed::{in_range, read_body};
use crate::response_memory::{answer_slot, counted_response};
use crate::routing::forward::{wanted_part, wanted_site};

routes! {
    POST "/query" => query {
        scope: Read, cell: List, site_tokens: ClusterAccess, idempotency: Ignored,
        local_with: CONSISTENCY,
        traits: [Query],
        openapi(
            tag = "twins", operation_id = "query",
            summary = "Runs a query over all twins",
            description = "The language is a subset of Azure IoT Hub's. The result reflects at least everything committed when the request \
                           arrived, and each twin is read atomically. Results are never truncated: exceeding 10,000 groups or 16 MiB is an \
                           error.",
            params(
                ("partial" = Option<bool>, Query, description = "`true`: return partial results if cells (Raft groups) are unavailable, and list those in `missingCells`"),
                ("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$"),
            ),
            request_body(content = api::QueryInput, content_type = "application/json"),
            responses((status = 200, description = "The result, or one page of it", body = ref("#/components/schemas/QueryAnswer"))),
        )
    }
}

async fn query(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let parameters = QueryParameters::of(&request)?;
    parameters.flag(PARTIAL)?;
    let copy = StaleReadSource::asked(&parameters, &rest)?;

    let api::QueryInput { query: text, limit, cursor: after } = read_body(&request, payload).await?;
    let query = match wanted_part(&request) {
        Some(CONDITION) => ParsedQuery::parse_condition(&text),
        _ => ParsedQuery::parse(&text),
    };
    let query = query.map_err(|error| bad_query_problem(&error).at("/query"))?;

    let limit = in_range("limit", limit, 1..=PAGE_LIMIT_MAX)?.unwrap_or(PAGE_LIMIT_MAX);

    let query = Arc::new(query);
    let ask = QueryRequest { query: query.clone(), site: None, after, is_azure_form: false, limit: limit as usize };
    if wanted_part(&request).is_some() {
        let part = part_of_answer(&request, &rest, copy.as_ref(), ask.clone()).await?;
        return write_part(part, &ask, |row| render_row(&rest, copy.as_ref(), row));
    }

    let columns: Vec<&str> = query.columns().collect();
    let mut body = vec![b'{'];
    if !columns.is_empty() {
        body.extend_from_slice(b"\"columns\":");
        body.extend(render(&columns)?);
        body.push(b',');
    }

    let no_store = |body| {
        let mut response = counted_response(&rest, body)?;
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok::<_, HttpProblem>(response)
    };

    if rest.is_for_all_cells && query.collection() != QueriedCollection::Jobs {
        let answer = ask_all_cells(&request, &rest, CellQueryRequest::query(&text, copy.is_some()), &ask).await?;
        answer.write_page("items", &mut body)?;
        return Ok(answer.staleness.tell(no_store(body)?));
    }

    let answer = run_query(&request, &rest, copy.as_ref(), ask.clone()).await?;
    write_page(&rest, copy.as_ref(), "items", &ask, answer, &mut body)?;
    let response = no_store(body)?;
    Ok(if let Some(copy) = copy { copy.tell(response) } else { response })
}

/// Builds the 400 response for a query that is invalid or unsupported.
pub(crate) fn bad_query_problem(error: &QueryParseError) -> HttpProblem {
    let problem = HttpProblem::bad_request("bad-question", error.to_string());
    match error.limit {
        Some(limit) => problem.with_limit(limit as u64),
        None => problem,
    }
}

/// Runs a query in this cell. If `copy` is given, reads this node's replica, which may be stale; otherwise the query
/// sees all committed writes.
pub(crate) async fn run_query(
    request: &HttpRequest,
    rest: &RestState,
    copy: Option<&StaleReadSource<'_>>,
    ask: QueryRequest,
) -> Result<QueryPage, HttpProblem> {
    check_cursor(&ask)?;
    match ask.query.collection() {
        QueriedCollection::Devices => {}
        QueriedCollection::Jobs => {
            let _slot = answer_slot(rest, None, false).await?;
            return ask_device_jobs(rest, &ask).await;
        }
        // Device modules are not supported, so the result is always empty.
        QueriedCollection::Modules => return Ok(QueryPage { rows: Vec::new(), next: None }),
    }

    let _slot = slot_unless_scan(rest, &ask, copy.is_some()).await?;
    let asked = async {
        match copy {
            Some(_) => rest.cluster.query_stale(ask).await,
            None => rest.cluster.query(ask).await,
        }
    };
    unless_client_leaves(request, asked).await
}

/// Runs this cell's part of a query over all cells.
pub(crate) async fn part_of_answer(
    request: &HttpRequest,
    rest: &RestState,
    copy: Option<&StaleReadSource<'_>>,
    ask: QueryRequest,
) -> Result<PartialAnswer, HttpProblem> {
    check_cursor(&ask)?;
    let ask = QueryRequest { site: wanted_site(request), ..ask };
    let _slot = slot_unless_scan(rest, &ask, copy.is_some()).await?;
    unless_client_leaves(request, rest.cluster.query_part(ask, copy.is_some())).await
}

/// Acquires a response slot, unless the query scans the twins of all sites. Such scans queue in the query engine
/// instead, so they delay no other query.
async fn slot_unless_scan(
    rest: &RestState,
    ask: &QueryRequest,
    is_stale: bool,
) -> Result<Option<OwnedSemaphorePermit>, HttpProblem> {
    let has_site = ask.site.is_some() || rest.cluster.is_limited();
    if !has_site && matches!(ask.query.reach(), ScanScope::All | ScanScope::Prefix(_)) {
        return Ok(None);
    }
    answer_slot(rest, Some(rest.cluster.id()), is_stale).await.map(Some)
}

pub(crate) fn check_cursor(ask: &QueryRequest) -> Result<(), HttpProblem> {
    if ask.after.as_ref().is_some_and(|cursor| cursor.len() > CURSOR_BYTES_MAX) {
        let detail = format!(
            "cursor exceeds the limit of {CURSOR_BYTES_MAX} bytes; send `next` from the previous page unchanged"
        );
        return Err(HttpProblem::bad_request("bad-cursor", detail).with_limit(CURSOR_BYTES_MAX as u64));
    }
    Ok(())
}

/// Awaits a query's result, and cancels the query if the client disconnects first.
async fn unless_client_leaves<A>(
    request: &HttpRequest,
    asked: impl Future<Output = Result<A, QueryError>>,
) -> Result<A, HttpProblem> {
    let answered = tokio::select! {
        answered = asked => answered,
        () = has_gone(request) => return Err(client_left()),
    };
    answered.map_err(unanswered)
}

/// Converts a query error to an HTTP problem response.
pub(crate) fn unanswered(error: QueryError) -> HttpProblem {
    match error {
        // Only the cursor can be invalid, because the rest of the request was validated earlier.
        QueryError::Refusal(Refusal::Invalid { message }) => HttpProblem::bad_request("bad-cursor", message),
        QueryError::Refusal(refusal) => refusal.into(),
        QueryError::Answer(error) => {
            let problem = HttpProblem::new(StatusCode::UNPROCESSABLE_ENTITY, "answer-too-large", error.to_string());
            match error.limit() {
                Some(limit) => problem.with_limit(limit as u64),
                None => problem,
            }
        }
    }
}

impl From<QueryError> for HttpProblem {
    fn from(error: QueryError) -> Self {
        unanswered(error)
    }
}

/// Appends `"items": […], "next": …}`, with `name` in place of `items`.
pub(crate) fn write_page(
    rest: &RestState,
    copy: Option<&StaleReadSource<'_>>,
    name: &str,
    ask: &QueryRequest,
    answer: QueryPage,
    body: &mut Vec<u8>,
) -> Result<(), HttpProblem> {
    body.extend_from_slice(format!("\"{name}\":").as_bytes());
    let next = write_rows(ask, answer, |row| render_row(rest, copy, row), body)?;
    body.extend_from_slice(b",\"next\":");
    body.extend(render(&next)?);
    body.push(b'}');
    Ok(())
}

/// Appends the rows as an array, and returns the cursor of the next page.
///
/// The query engine sizes a page by its twins' stored size, but their JSON can be many times larger. So a page of twins
/// is truncated here before it reaches [`ANSWER_BYTES_MAX`].
///
/// # Errors
/// The errors of `render`, and 422 `answer-too-large` if the result is too large and cannot be paginated.
pub(crate) fn write_rows(
    ask: &QueryRequest,
    answer: QueryPage,
    mut render: impl FnMut(&QueryRow) -> Result<Vec<u8>, HttpProblem>,
    body: &mut Vec<u8>,
) -> Result<Option<String>, HttpProblem> {
    let mut next = answer.next;
    let mut last_twin = None;

    body.push(b'[');
    for (written, row) in answer.rows.into_iter().enumerate() {
        let json = render(&row)?;
        if let Some(last) = last_twin.as_ref().filter(|_| body.len() + json.len() >= ANSWER_BYTES_MAX) {
            next = Some(ask.cursor_after(written, last).ok_or(QueryError::Answer(QueryResultError::Bytes))?);
            break;
        }
        if written > 0 {
            body.push(b',');
        }
        body.extend(json);
        if let QueryRow::Twin { id, .. } = row {
            last_twin = Some(id);
        }
    }

    body.push(b']');
    Ok(next)
}

/// Renders a row as JSON.
fn render_row(rest: &RestState, copy: Option<&StaleReadSource<'_>>, row: &QueryRow) -> Result<Vec<u8>, HttpProblem> {
    match row {
        QueryRow::Twin { id, view, last_activity, .. } => {
            let knows_sessions = copy.is_none_or(StaleReadSource::is_of_active);
            write_twin(rest, knows_sessions, id, view, *last_activity)
        }
        QueryRow::Fields(members) => Ok(render(members)?),
    }
}

/// Renders a twin as `GET /api/v1/twins/{id}` does. If `knows_sessions` is false, an attached device's connection state
/// is shown as unknown.
pub(crate) fn write_twin(
    rest: &RestState,
    knows_sessions: bool,
    id: &TwinId,
    view: &TwinView,
    last_activity: WallTime,
) -> Result<Vec<u8>, HttpProblem> {
    let view = view.open()?;
    let connection = |gateway: &_| {
        if knows_sessions { rest.cluster.is_connected_through(gateway, id).into() } else { ConnectionState::Unknown }
    };
    Ok(render_view(id, &view, &view.steering_etag(), last_activity, connection)?)
}
