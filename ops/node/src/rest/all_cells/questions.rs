//! Questions to all cells: each counts and orders its own twins, and the node that was asked adds up.

use actix_web::web::Bytes;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde_json::json;
use twin_core::numbers::CellId;
use twin_query::{QueriedCollection, QueryResultError};
use twin_query_engine::{MergedAnswer, MergedRow, PartialAnswer, QueryError, QueryRequest, QueryRow};

use super::{OldestCopyAge, not_read, whole};
use crate::rest::RestState;
use crate::rest::answer_memory::answer_slot;
use crate::rest::request::document::render;
use crate::rest::request::problem::HttpProblem;
use crate::rest::resources::questions::{check_cursor, unanswered};
use crate::rest::routing::forward::{CellRequest, PART_HEADER, QUESTION, ask_cell, unavailable};
use crate::rest::routing::routes::API;

/// Content type of a cell's part of an answer.
const PART: &str = "application/x-twinmesh-part";
/// Value of [`PART_HEADER`] that asks a cell for the twins of which a condition holds.
pub(crate) const CONDITION: &str = "condition";

/// The request by which each cell is asked.
pub(crate) struct CellQueryRequest<'a> {
    path: String,
    text: &'a str,
    form: &'static str,
    is_stale: bool,
    /// Limit and cursor are in headers, as Azure's SDKs send them.
    has_azures_headers: bool,
}

impl<'a> CellQueryRequest<'a> {
    /// Creates the request for a question.
    pub(crate) fn question(text: &'a str, is_stale: bool) -> Self {
        Self { path: format!("{API}/query"), text, form: QUESTION, is_stale, has_azures_headers: false }
    }

    /// Creates the request for the twins that meet a condition.
    pub(crate) fn condition(text: &'a str, is_stale: bool) -> Self {
        Self { form: CONDITION, ..Self::question(text, is_stale) }
    }

    /// Creates the request for a question to Azure's REST, whose tokens the admin REST does not know.
    pub(crate) fn azure(text: &'a str) -> Self {
        Self { path: "/devices/query".to_owned(), has_azures_headers: true, ..Self::question(text, false) }
    }

    fn request(&self, ask: &QueryRequest) -> CellRequest {
        let mut headers = vec![(PART_HEADER, self.form.to_owned())];
        let body = if self.has_azures_headers {
            headers.push(("x-ms-max-item-count", ask.limit.to_string()));
            headers.extend(ask.after.clone().map(|cursor| ("x-ms-continuation", cursor)));
            json!({"query": self.text})
        } else {
            json!({"query": self.text, "limit": ask.limit, "cursor": ask.after})
        };
        let stale = if self.is_stale { "?consistency=stale" } else { "" };
        CellRequest {
            target: format!("{}{stale}", self.path),
            body: Some(Bytes::from(body.to_string())),
            headers,
            is_stale: self.is_stale,
            is_download: false,
        }
    }
}

/// The answer of all cells, or a page of it.
pub(crate) struct MergedQueryPage {
    pub(crate) rows: Vec<MergedRow>,
    pub(crate) next: Option<String>,
    pub(crate) staleness: OldestCopyAge,
}

impl MergedQueryPage {
    /// Appends `"items": […], "next": …}`, with another name for the items where that is so.
    pub(crate) fn write_page(&self, name: &str, body: &mut Vec<u8>) -> Result<(), HttpProblem> {
        body.extend_from_slice(format!("\"{name}\":").as_bytes());
        self.write_rows(body)?;
        body.extend_from_slice(b",\"next\":");
        body.extend(render(&self.next)?);
        body.push(b'}');
        Ok(())
    }

    /// Appends the rows as an array.
    pub(crate) fn write_rows(&self, body: &mut Vec<u8>) -> Result<(), HttpProblem> {
        body.push(b'[');
        for (at, row) in self.rows.iter().enumerate() {
            if at > 0 {
                body.push(b',');
            }
            match row {
                MergedRow::Json(json) => body.extend_from_slice(json.as_bytes()),
                MergedRow::Fields(members) => body.extend(render(members)?),
            }
        }
        body.push(b']');
        Ok(())
    }
}

/// Asks all cells at once, and adds each part as it comes.
pub(crate) async fn ask_all_cells(
    request: &HttpRequest,
    rest: &RestState,
    asking: CellQueryRequest<'_>,
    ask: &QueryRequest,
) -> Result<MergedQueryPage, HttpProblem> {
    check_cursor(ask)?;
    let _slot = answer_slot(rest, None, asking.is_stale).await?;
    whole(rest, asking.is_stale, async || ask_all_cells_once(request, rest, &asking, ask).await).await
}

async fn ask_all_cells_once(
    request: &HttpRequest,
    rest: &RestState,
    asking: &CellQueryRequest<'_>,
    ask: &QueryRequest,
) -> Result<MergedQueryPage, HttpProblem> {
    let mut staleness = OldestCopyAge::default();
    // Devices have no modules, and nothing was planned for many of them.
    if ask.question.collection() != QueriedCollection::Devices {
        return Ok(MergedQueryPage { rows: Vec::new(), next: None, staleness });
    }
    let asked = asking.request(ask);
    let part = async |cell: CellId| {
        let answer = ask_cell(rest, request, cell, &asked).await?;
        if answer.content_type != PART {
            return Err(not_read(rest, cell, format_args!("unexpected content type {}", answer.content_type)));
        }
        Ok((cell, answer))
    };
    let mut parts: FuturesUnordered<_> = rest.cluster.cell_ids()?.into_iter().map(part).collect();
    let mut merged = MergedAnswer::new(ask);
    while let Some(part) = parts.next().await {
        let (cell, answer) = part?;
        staleness.add(answer.staleness_ms);
        // One body at a time: the others stay with their cells.
        let part = answer.bytes().await.map_err(|error| unavailable(rest, cell, &error))?;
        merged.add(&part).map_err(|error| match error {
            QueryError::Answer(error @ QueryResultError::Part) => not_read(rest, cell, error),
            error => unanswered(error),
        })?;
    }
    let (rows, next) = merged.finish().map_err(unanswered)?;
    Ok(MergedQueryPage { rows, next, staleness })
}

/// This cell's part, for the node that merges. `render` gives a row as clients see it.
pub(crate) fn write_part(
    part: PartialAnswer,
    ask: &QueryRequest,
    mut render: impl FnMut(&QueryRow) -> Result<Vec<u8>, HttpProblem>,
) -> Result<HttpResponse, HttpProblem> {
    let text =
        |row: &QueryRow| String::from_utf8(render(row)?).map_err(|error| HttpProblem::internal(error.to_string()));
    Ok(HttpResponse::Ok().content_type(PART).body(part.encode(ask, text)?))
}
