//! Finds the cell for a request to Azure's API, if there are several cells.

use actix_web::dev::ServiceRequest;
use actix_web::http::header::IF_MATCH;
use actix_web::web::Data;
use twin_cluster::FIRST_CELL;
use twin_core::ids::TwinId;
use twin_core::numbers::CellId;

use super::policy::admit;
use crate::RestState;
use crate::declaration::{CellOf, Route};
use crate::request::problem::HttpProblem;
use crate::request::segments::percent_decode;
use crate::routing::of_cell::{forwarded_cell, on_cell};

/// Selects the cell that handles the request:
///
/// - by default, the device's cell;
/// - for a registration, the cell of the policy's site;
/// - for queries and requests on the whole registry, all cells;
/// - for jobs, the first cell.
pub(super) async fn of_cell(
    rest: &Data<RestState>,
    route: &Route,
    request: &mut ServiceRequest,
) -> Result<Data<RestState>, HttpProblem> {
    let cell = match forwarded_cell(request) {
        Some(cell) => Some(cell),
        None if route.cell == CellOf::List => None,
        None if route.cell == CellOf::First => Some(FIRST_CELL),
        None => Some(find(rest, route, request).await?),
    };
    Ok(on_cell(rest, cell, request))
}

async fn find(rest: &RestState, route: &Route, request: &ServiceRequest) -> Result<CellId, HttpProblem> {
    let named = request.path().split('/').nth(2).and_then(|id| percent_decode(id).ok());
    // Every cell refuses an invalid id, so route such a request to the first cell.
    let Some(device) = named.and_then(|id| TwinId::new(&id).ok()) else { return Ok(FIRST_CELL) };
    // With `If-Match`, the request updates an existing device.
    let registers = route.cell == CellOf::NewTwin && !request.headers().contains_key(IF_MATCH);
    if !registers {
        return rest.cluster.registry()?.cell_of_twin(&device).map_err(Into::into);
    }
    let (_, policy) = admit(rest, request).await?;
    Ok(rest.cluster.registry()?.cell_of_site(&policy.site)?.unwrap_or(FIRST_CELL))
}
