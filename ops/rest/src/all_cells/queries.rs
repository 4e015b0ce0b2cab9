//! Queries over all cells. Each cell aggregates and sorts its own twins, and the receiving node merges the results.

use actix_web::web::Bytes;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use futures_util::stream::{self, FuturesUnordered, Stream};
use serde_json::json;
use twin_api::MissingCell;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_query::{QueriedCollection, QueryResultError, ScanScope};
use twin_query_engine::{MergedAnswer, MergedRow, PartialAnswer, QueryError, QueryRequest, QueryRow};

use super::partial::Omissions;
use super::{OldestCopyAge, read_across_moves, unparsable_response};
use crate::RestState;
use crate::declaration::API;
use crate::handlers::twins::queries::{check_cursor, unanswered};
use crate::request::document::render;
use crate::request::problem::HttpProblem;
use crate::response_memory::answer_slot;
use crate::routing::forward::{
    CellAnswer, CellFailure, CellRequest, PART_HEADER, PART_SITE_HEADER, QUERY_PART, ask_cell, ask_cell_once,
    cell_query_interrupted, unavailable,
};

/// Content type of a cell's partial query result.
const PART: &str = "application/x-twinmesh-part";
/// Value of [`PART_HEADER`] that asks a cell for the twins that meet a condition.
pub(crate) const CONDITION: &str = "condition";

/// The query request that is sent to each cell.
pub(crate) struct CellQueryRequest<'a> {
    path: String,
    text: &'a str,
    form: &'static str,
    is_stale: bool,
    /// Whether the limit and cursor go in headers, as Azure's SDKs send them.
    has_azures_headers: bool,
}

impl<'a> CellQueryRequest<'a> {
    /// Creates the request for a query.
    pub(crate) fn query(text: &'a str, is_stale: bool) -> Self {
        Self { path: format!("{API}/query"), text, form: QUERY_PART, is_stale, has_azures_headers: false }
    }

    /// Creates the request for the twins that meet a condition.
    pub(crate) fn condition(text: &'a str, is_stale: bool) -> Self {
        Self { form: CONDITION, ..Self::query(text, is_stale) }
    }

    /// Creates the request for a query that arrived through Azure's API. It must be forwarded on Azure's route, because
    /// the admin API does not accept SAS tokens.
    pub(crate) fn azure(text: &'a str) -> Self {
        Self { path: "/devices/query".to_owned(), has_azures_headers: true, ..Self::query(text, false) }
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

/// A page of the merged result of all cells.
pub(crate) struct MergedQueryPage {
    pub(crate) rows: Vec<MergedRow>,
    pub(crate) next: Option<String>,
    pub(crate) staleness: OldestCopyAge,
    missing: Vec<MissingCell>,
}

impl MergedQueryPage {
    /// Appends `"<name>": […], "next": …}`, with `missingCells` if any cells were omitted.
    pub(crate) fn write_page(&self, name: &str, body: &mut Vec<u8>) -> Result<(), HttpProblem> {
        body.extend_from_slice(format!("\"{name}\":").as_bytes());
        self.write_rows(body)?;
        body.extend_from_slice(b",\"next\":");
        body.extend(render(&self.next)?);
        if !self.missing.is_empty() {
            body.extend_from_slice(b",\"missingCells\":");
            body.extend(render(&self.missing)?);
        }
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

/// Queries all cells concurrently, and merges each part as it arrives.
pub(crate) async fn ask_all_cells(
    request: &HttpRequest,
    rest: &RestState,
    asking: CellQueryRequest<'_>,
    ask: &QueryRequest,
) -> Result<MergedQueryPage, HttpProblem> {
    check_cursor(ask)?;
    let _slot = answer_slot(rest, None, asking.is_stale).await?;
    let asked = asking.request(ask);
    let omissions = Omissions::of(request);
    if let Some(part) = ask_cell_of_site(request, rest, &asked, ask, &omissions).await? {
        return merge_parts(rest, ask, stream::iter([Ok(Some(part))])).await;
    }
    let ask_once = async || {
        let mut cells = rest.cluster.own_cells()?;
        // A query of the modules collection is sent to no cell: modules are not supported, so the result is empty.
        cells.retain(|_| ask.query.collection() == QueriedCollection::Devices);
        let part = async |cell| Ok((cell, ask_cell(rest, request, cell, &asked).await?));
        let parts = cells.into_iter().map(|cell| omissions.part(rest, (cell, asked.is_stale), part(cell)));
        merge_parts(rest, ask, parts.collect::<FuturesUnordered<_>>()).await
    };
    let page = read_across_moves(rest, asking.is_stale, &omissions, ask_once).await?;
    Ok(MergedQueryPage { missing: omissions.into_missing(rest)?, ..page })
}

/// If the query is restricted to one site, sends it to that site's cell alone, so that it does not depend on other
/// cells. Returns `None` if all cells must be queried instead.
async fn ask_cell_of_site(
    request: &HttpRequest,
    rest: &RestState,
    asked: &CellRequest,
    ask: &QueryRequest,
    omissions: &Omissions,
) -> Result<Option<(CellId, CellAnswer)>, HttpProblem> {
    let (QueriedCollection::Devices, ScanScope::Site(site)) = (ask.query.collection(), ask.query.reach()) else {
        return Ok(None);
    };
    let Ok(site) = SiteId::new(&site) else { return Ok(None) };

    let cell = rest.cluster.cell_of_site(&site)?;
    let Some(cell) = cell.filter(|cell| asked.is_stale || !rest.cluster.is_cell_down(*cell)) else {
        return Ok(None);
    };

    let mut asked = asked.clone();
    asked.headers.push((PART_SITE_HEADER, site.to_string()));
    let answer = Box::pin(ask_cell_once(rest, request, cell, &asked));

    match omissions.unless_down(rest, (cell, asked.is_stale), answer).await {
        Some(Ok(answer)) => Ok(Some((cell, answer))),
        Some(Err(CellFailure::Lost(why))) => Err(cell_query_interrupted(rest, cell, &why)),
        // The cell is down or unreachable, or has refused the request. The site may have moved, so fall back to
        // querying all cells.
        None | Some(Err(CellFailure::Unreached(_) | CellFailure::Refused(_))) => Ok(None),
    }
}

async fn merge_parts(
    rest: &RestState,
    ask: &QueryRequest,
    mut parts: impl Stream<Item = Result<Option<(CellId, CellAnswer)>, HttpProblem>> + Unpin,
) -> Result<MergedQueryPage, HttpProblem> {
    let mut merged = MergedAnswer::new(ask);
    let mut staleness = OldestCopyAge::default();
    let mut has_parts = false;

    while let Some(part) = parts.next().await {
        let Some((cell, answer)) = part? else { continue };
        if answer.content_type != PART {
            return Err(unparsable_response(
                rest,
                cell,
                format_args!("unexpected content type {}", answer.content_type),
            ));
        }

        staleness.add(answer.staleness_ms);
        has_parts = true;
        // Read one body at a time; the others stay buffered on their cells' nodes.
        let part = answer.bytes().await.map_err(|error| unavailable(rest, cell, &error))?;
        merged.add(&part).map_err(|error| match error {
            QueryError::Answer(error @ QueryResultError::Part) => unparsable_response(rest, cell, error),
            error => unanswered(error),
        })?;
    }

    let (rows, next) = if has_parts { merged.finish().map_err(unanswered)? } else { (Vec::new(), None) };
    Ok(MergedQueryPage { rows, next, staleness, missing: Vec::new() })
}

/// Encodes this cell's partial result for the merging node. `render` formats a row as clients see it.
pub(crate) fn write_part(
    part: PartialAnswer,
    ask: &QueryRequest,
    mut render: impl FnMut(&QueryRow) -> Result<Vec<u8>, HttpProblem>,
) -> Result<HttpResponse, HttpProblem> {
    let text =
        |row: &QueryRow| String::from_utf8(render(row)?).map_err(|error| HttpProblem::internal(error.to_string()));
    Ok(HttpResponse::Ok().content_type(PART).body(part.encode(ask, text)?))
}
