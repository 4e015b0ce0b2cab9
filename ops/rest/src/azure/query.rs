//! `/devices/query`: queries as Azure's SDKs and tools send them.

use std::sync::Arc;

use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_core::value::Value;
use twin_query::{ParsedQuery, QueriedCollection, ResultShape};
use twin_query_engine::{QueryRequest, QueryRow};

use super::document::{AzureDeviceFields, shown_view};
use crate::RestState;
use crate::all_cells::{CellQueryRequest, ask_all_cells, write_part};
use crate::handlers::twins::queries::{bad_query_problem, part_of_answer, run_query, write_rows, write_twin};
use crate::limits::{PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX};
use crate::request::body::{AcceptedContentType, members, read_json};
use crate::request::document::render;
use crate::request::problem::HttpProblem;
use crate::response_memory::counted_response;
use crate::routing::forward::wanted_part;

pub(super) const CONTINUATION: HeaderName = HeaderName::from_static("x-ms-continuation");
const ITEMS_MAX: HeaderName = HeaderName::from_static("x-ms-max-item-count");
pub(super) const ITEM_TYPE: HeaderName = HeaderName::from_static("x-ms-item-type");

/// Runs a query, and responds with one page of its result.
pub(super) async fn query(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let given = members(read_json(&request, payload, AcceptedContentType::Json).await?.value, &["query"], "a query")?;
    let text = given.get("query").and_then(Value::as_str).unwrap_or_default();
    let query = Arc::new(ParsedQuery::parse(text).map_err(|error| bad_query_problem(&error))?);

    let limit = page_limit(&request)?;
    let after = text_of(request.headers(), &CONTINUATION)?.map(str::to_owned);
    let ask = QueryRequest { query: query.clone(), site: None, after, is_azure_form: true, limit: limit as usize };

    let render_row = |row: &QueryRow| match row {
        QueryRow::Twin { id, view, last_activity, model_id, status_reason } => {
            let twin = write_twin(&rest, true, id, view, *last_activity)?;
            render(&shown_view(&rest, AzureDeviceFields { model_id, status_reason }, &twin)?)
        }
        QueryRow::Fields(members) => render(members),
    };
    if wanted_part(&request).is_some() {
        return write_part(part_of_answer(&request, &rest, None, ask.clone()).await?, &ask, render_row);
    }

    let mut body = Vec::new();
    let next = if rest.is_for_all_cells && query.collection() != QueriedCollection::Jobs {
        let answer = ask_all_cells(&request, &rest, CellQueryRequest::azure(text), &ask).await?;
        answer.write_rows(&mut body)?;
        answer.next
    } else {
        let answer = run_query(&request, &rest, None, ask.clone()).await?;
        write_rows(&ask, answer, render_row, &mut body)?
    };

    let kind = match (query.collection(), query.wants()) {
        (QueriedCollection::Jobs, _) => "DeviceJob",
        (_, ResultShape::Twins) => "Twin",
        _ => "Raw",
    };
    let mut response = counted_response(&rest, body)?;
    response.headers_mut().insert(ITEM_TYPE, HeaderValue::from_static(kind));
    if let Some(next) = next.and_then(|next| HeaderValue::from_str(&next).ok()) {
        response.headers_mut().insert(CONTINUATION, next);
    }
    Ok(response)
}

/// The page size that a request asks for, capped at the maximum.
pub(super) fn page_limit(request: &HttpRequest) -> Result<u64, HttpProblem> {
    Ok(match text_of(request.headers(), &ITEMS_MAX)? {
        None => PAGE_LIMIT_DEFAULT,
        // Cap the value instead of refusing it: tools put the total number of items that they want in this header, and
        // accept smaller pages.
        Some(text) => {
            let wrong = || {
                let detail = format!("header {ITEMS_MAX} must be a positive integer, not {text:?}");
                HttpProblem::bad_request("bad-number", detail)
            };
            text.parse::<u64>().ok().filter(|limit| *limit > 0).ok_or_else(wrong)?.min(PAGE_LIMIT_MAX)
        }
    })
}

/// Returns a header's value as text, or `None` if the header is absent or empty.
pub(super) fn text_of<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, HttpProblem> {
    let text = headers.get(name).map(HeaderValue::to_str).transpose().map_err(|_| {
        HttpProblem::bad_request("bad-header", format!("header {name} must contain only visible ASCII characters"))
    })?;
    Ok(text.filter(|text| !text.is_empty()))
}
