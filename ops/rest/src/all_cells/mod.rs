//! Responses that span all cells. Any node can serve them: it asks each cell's leader, possibly itself, and merges the
//! responses by key. So cursors have the same form as with one cell, and clients need not know about cells.
//!
//! - [`pages`] merges pages of any kind;
//! - [`lists`] merges the lists of twins and sites, and the summary of sites;
//! - [`queries`] merges the cells' query results;
//! - [`exports`] merges streams of twins, and [`events`] streams of events;
//! - [`backups`] creates one backup of all cells, which restores into a single cell.
//!
//! **Invariant:** a response has every cell's part, or it is an error that names the missing cell. A response is
//! [`partial`] only if the caller has asked for that.

mod backups;
mod events;
mod exports;
mod lists;
mod pages;
mod partial;
mod queries;

use std::fmt::Write as _;

use actix_web::http::header::HeaderValue;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::try_join_all;
use tokio::time::timeout;
use twin_api::MissingCell;
use twin_core::numbers::CellId;

use self::partial::Omissions;
use crate::RestState;
use crate::limits::PARTIAL_LIST_WAIT;
use crate::request::problem::HttpProblem;
use crate::request::stale::STALENESS;
use crate::routing::forward::{CellRequest, ask_cell, unavailable};

pub(crate) use backups::{OpenParts, PartRequest, back_up_all_cells, continues_backup};
pub(crate) use events::{EVENTS, EXISTENCE, observe};
pub(crate) use exports::export;
pub(crate) use lists::{list_sites, list_twins, summarize_sites};
pub(crate) use partial::{PARTIAL, missing_cells, suggest_partial};
pub(crate) use queries::{CONDITION, CellQueryRequest, ask_all_cells, write_part};

/// Staleness, in milliseconds, of the most outdated replica that a response was read from.
#[derive(Clone, Copy, Default)]
pub(crate) struct OldestCopyAge(Option<u64>);

impl OldestCopyAge {
    fn add(&mut self, staleness_ms: Option<u64>) {
        self.0 = self.0.max(staleness_ms);
    }

    /// Adds the staleness header if the response comes from stale reads.
    pub(crate) fn tell(self, mut response: HttpResponse) -> HttpResponse {
        if let Some(age_ms) = self.0 {
            response.headers_mut().insert(STALENESS, HeaderValue::from(age_ms));
        }
        response
    }
}

/// Runs `ask`, which reads all cells, and retries it if a site moved between cells meanwhile, since the result could
/// then omit the site. Stale reads, and results that omit a cell, are not retried.
async fn read_across_moves<T>(
    rest: &RestState,
    is_stale: bool,
    omissions: &Omissions,
    ask: impl AsyncFn() -> Result<T, HttpProblem>,
) -> Result<T, HttpProblem> {
    if is_stale {
        return ask().await;
    }
    rest.cluster.read_all_cells(|| ask(), |_| !omissions.is_empty()).await
}

/// Sends one request to every cell. Returns the complete response bodies, their staleness, and the cells that were
/// omitted.
pub(crate) async fn ask_each(
    rest: &RestState,
    request: &HttpRequest,
    asked: &CellRequest,
) -> Result<(Vec<(CellId, Vec<u8>)>, OldestCopyAge, Vec<MissingCell>), HttpProblem> {
    let omissions = Omissions::of(request);
    let ask = async || ask_each_once(rest, request, asked, &omissions).await;
    let (answers, staleness) = read_across_moves(rest, asked.is_stale, &omissions, ask).await?;
    Ok((answers, staleness, omissions.into_missing(rest)?))
}

async fn ask_each_once(
    rest: &RestState,
    request: &HttpRequest,
    asked: &CellRequest,
    omissions: &Omissions,
) -> Result<(Vec<(CellId, Vec<u8>)>, OldestCopyAge), HttpProblem> {
    let cells = rest.cluster.own_cells()?;

    let ask = async |cell: CellId| {
        let answer = ask_cell(rest, request, cell, asked).await?;
        let staleness_ms = answer.staleness_ms;
        let bytes = answer.bytes().await.map_err(|error| unavailable(rest, cell, &error))?;
        Ok::<_, HttpProblem>((cell, bytes, staleness_ms))
    };
    let in_time = async |cell: CellId| {
        if !omissions.are_allowed {
            return ask(cell).await;
        }
        timeout(PARTIAL_LIST_WAIT, ask(cell)).await.unwrap_or_else(|_| Err(unavailable(rest, cell, "timed out")))
    };

    let parts = cells.into_iter().map(|cell| omissions.part(rest, (cell, asked.is_stale), in_time(cell)));
    let mut staleness = OldestCopyAge::default();
    let answers = try_join_all(parts).await?.into_iter().flatten().map(|(cell, bytes, staleness_ms)| {
        staleness.add(staleness_ms);
        (cell, bytes)
    });
    Ok((answers.collect(), staleness))
}

/// The error for a cell's response that this release cannot parse.
fn unparsable_response(rest: &RestState, cell: CellId, error: impl std::fmt::Display) -> HttpProblem {
    unavailable(
        rest,
        cell,
        &format!("cannot parse the response of the cell's leader, which may run a different release ({error})"),
    )
}

/// Builds the query string of a [`CellRequest::target`], omitting parameters that are `None`.
fn query(parameters: &[(&str, Option<&str>)]) -> String {
    let given = parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", encoded((*value)?))));
    given.collect::<Vec<_>>().join("&")
}

/// Percent-encodes a value for a query string.
fn encoded(value: &str) -> String {
    let mut encoded = String::with_capacity(value.len());
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            encoded.push(byte.into());
        } else {
            // Writing to memory cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}
