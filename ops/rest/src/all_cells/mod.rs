//! Answers that span all cells, at any node: this node asks the cells' leaders, itself included, and merges their answers by key. So
//! cursors are those of one cell, and a client needs to know nothing of cells.
//!
//! - [`pages`] merges pages of any kind;
//! - [`lists`] are those of twins and sites, and the sites in a few numbers;
//! - [`queries`] adds up what cells have counted;
//! - [`exports`] merges streams of twins, and [`events`] those of events;
//! - [`backups`] makes one of all cells, which restores into one.
//!
//! **Invariant:** an answer has the part of every cell, or it is an error that names the cell which gave none. Only a caller that
//! asks for a [`partial`] answer gets one.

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

/// Age of the oldest copy that an answer was read from.
#[derive(Clone, Copy, Default)]
pub(crate) struct OldestCopyAge(Option<u64>);

impl OldestCopyAge {
    fn add(&mut self, staleness_ms: Option<u64>) {
        self.0 = self.0.max(staleness_ms);
    }

    /// Adds the staleness header to an answer that was read from copies.
    pub(crate) fn tell(self, mut response: HttpResponse) -> HttpResponse {
        if let Some(age_ms) = self.0 {
            response.headers_mut().insert(STALENESS, HeaderValue::from(age_ms));
        }
        response
    }
}

/// Asks all cells, and asks them again where a site changed its cell meanwhile: both may have been asked while the other one had it. Answers from copies
/// are as they are.
async fn whole<T>(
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

/// The whole answers of all cells to one request.
pub(crate) async fn ask_each(
    rest: &RestState,
    request: &HttpRequest,
    asked: &CellRequest,
) -> Result<(Vec<(CellId, Vec<u8>)>, OldestCopyAge, Vec<MissingCell>), HttpProblem> {
    let omissions = Omissions::of(request);
    let ask = async || ask_each_once(rest, request, asked, &omissions).await;
    let (answers, staleness) = whole(rest, asked.is_stale, &omissions, ask).await?;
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

/// An answer that this release cannot read.
fn not_read(rest: &RestState, cell: CellId, error: impl std::fmt::Display) -> HttpProblem {
    unavailable(
        rest,
        cell,
        &format!("cannot parse the response of the cell's leader, which may run a different release ({error})"),
    )
}

/// A query for [`CellRequest::target`], without what is `None`.
fn query(parameters: &[(&str, Option<&str>)]) -> String {
    let given = parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", encoded((*value)?))));
    given.collect::<Vec<_>>().join("&")
}

/// A value as it stands in a query.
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
