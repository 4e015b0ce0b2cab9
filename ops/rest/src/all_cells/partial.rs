//! `?partial=true`: a response that omits the unavailable cells, and names them.

use std::cell::RefCell;
use std::collections::BTreeSet;

use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use twin_api::MissingCell;
use twin_core::numbers::CellId;

use crate::RestState;
use crate::declaration::API;
use crate::limits::MISSING_SITES_NAMED_MAX;
use crate::request::problem::HttpProblem;
use crate::request::query::parameters;

/// Name of the query parameter that allows partial responses.
pub(crate) const PARTIAL: &str = "partial";

/// Tracks the cells that one response omits.
pub(super) struct Omissions {
    pub(super) are_allowed: bool,
    /// Whether the route supports `?partial=true`. Routes on Azure's port do not.
    are_offered: bool,
    cells: RefCell<BTreeSet<CellId>>,
}

impl Omissions {
    /// Reads the request's `partial` parameter, which the handler has already validated.
    pub(super) fn of(request: &HttpRequest) -> Self {
        let mut given = parameters(request.query_string()).filter_map(|(_, parameter)| parameter.ok());
        let are_offered = request.match_info().as_str().starts_with(API);
        let are_allowed = are_offered && given.any(|(name, value)| name == PARTIAL && value == "true");
        Self { are_allowed, are_offered, cells: RefCell::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cells.borrow().is_empty()
    }

    /// Awaits a cell's part of the response. Returns `None`, and records the omission, if the cell is unavailable and
    /// may be omitted.
    pub(super) async fn part<T>(
        &self,
        rest: &RestState,
        (cell, is_stale): (CellId, bool),
        part: impl Future<Output = Result<T, HttpProblem>>,
    ) -> Result<Option<T>, HttpProblem> {
        match self.unless_down(rest, (cell, is_stale), Box::pin(part)).await {
            None => {}
            Some(Err(problem)) if self.are_allowed && problem.status() == StatusCode::SERVICE_UNAVAILABLE => {}
            Some(Err(problem)) if self.are_offered => return Err(suggest_partial(problem)),
            Some(answer) => return answer.map(Some),
        }
        self.cells.borrow_mut().insert(cell);
        Ok(None)
    }

    /// Awaits a request to a cell. Returns `None` if omissions are allowed and the cell is down or goes down meanwhile.
    /// Stale reads are always awaited.
    pub(super) async fn unless_down<T>(
        &self,
        rest: &RestState,
        (cell, is_stale): (CellId, bool),
        request: impl Future<Output = T>,
    ) -> Option<T> {
        if self.are_allowed && !is_stale {
            rest.cluster.unless_cell_is_down(cell, request).await
        } else {
            Some(request.await)
        }
    }

    pub(super) fn into_missing(self, rest: &RestState) -> Result<Vec<MissingCell>, HttpProblem> {
        missing_cells(rest, self.cells.into_inner())
    }
}

/// Describes the cells that a response omits.
pub(crate) fn missing_cells(
    rest: &RestState,
    cells: impl IntoIterator<Item = CellId>,
) -> Result<Vec<MissingCell>, HttpProblem> {
    let missing = |cell| {
        let sites = rest.cluster.sites_of(cell)?;
        let site_ids = sites.iter().take(MISSING_SITES_NAMED_MAX).map(ToString::to_string).collect();
        Ok(MissingCell { name: rest.cluster.name_of_cell(cell)?, sites: sites.len(), site_ids })
    };
    cells.into_iter().map(missing).collect()
}

/// Adds a hint about `?partial=true` to the error for an unavailable cell.
pub(crate) fn suggest_partial(problem: HttpProblem) -> HttpProblem {
    if problem.code() != "unavailable" {
        return problem;
    }
    problem.map_detail(|detail| format!("{detail}; to leave out unavailable cells, use ?partial=true"))
}
