//! Finds the cell that a request is for, if there are several. Any node does that by its copy of the registry, and forwards the request to
//! the cell's leader.
//!
//! **Invariant:** a copy that is too old leads to a cell that refuses for a while, never to one that says that there is nothing: each cell knows
//! which sites have left it, and the first one also what others have.

use std::collections::BTreeMap;
use std::rc::Rc;

use actix_web::HttpMessage as _;
use actix_web::dev::{Extensions, Payload, ServiceRequest};
use actix_web::http::uri::PathAndQuery;
use actix_web::http::{Method, Uri};
use actix_web::web::{Bytes, Data};
use serde::Deserialize;
use serde::de::IgnoredAny;
use twin_cluster::{CellChangeError, FIRST_CELL};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;

use super::auth::admit;
use super::dispatch::RoutedPath;
use super::forward::{AllCellsRouting, CELL_HEADER, ClusterRouting, RemoteCellRouting};
use super::site_tokens::cell_of_token;
use crate::ClusterAccess;
use crate::RestState;
use crate::connections::forwarded::FromStandbyMarker;
use crate::request::body::read_bytes;
use crate::request::problem::HttpProblem;
use crate::request::segments::{percent_decode, site_id, twin_id};

/// The query parameter that says it, of requests that name no site and no twin.
pub(crate) const CELL: &str = "cell";

/// The members of a body that decide its cell. Whoever answers reads the body again, and refuses what is wrong in it.
#[derive(Default, Deserialize)]
struct RoutingFields {
    site: Option<String>,
    place: Option<PlacementFields>,
    #[expect(clippy::zero_sized_map_values, reason = "reads the keys of a JSON object")]
    twins: Option<BTreeMap<String, IgnoredAny>>,
}

#[derive(Deserialize)]
struct PlacementFields {
    cell: Option<String>,
}

/// Finds the cell that a request is for, and has the handlers work on it.
///
/// # Errors
/// The token does not hold, or the request names a cell that there is not.
pub(crate) async fn of_cell(
    rest: &Data<RestState>,
    place: &RoutedPath,
    request: &mut ServiceRequest,
) -> Result<Data<RestState>, HttpProblem> {
    if sent_on_for(request).is_none()
        && let Some(cell) = cell_of_token(rest, place, request).await?
    {
        return Ok(on_cell(rest, Some(cell), request));
    }
    let cell = match sent_on_for(request) {
        Some(cell) => Some(cell),
        None if is_for_all(rest, place, request)? => None,
        None => Some(find(rest, place, request).await?),
    };
    Ok(on_cell(rest, cell, request))
}

/// Has the handlers of a request work on a cell; `None`: on all together.
pub(crate) fn on_cell(rest: &Data<RestState>, cell: Option<CellId>, request: &mut ServiceRequest) -> Data<RestState> {
    let mut of_cell = RestState { cell, is_for_all_cells: cell.is_none(), ..(***rest).clone() };
    if cell.is_none() {
        of_cell.nodes = std::sync::Arc::new(AllCellsRouting(rest.cluster.cell.clone()));
    }
    if let Some(cell) = cell.filter(|cell| *cell != FIRST_CELL) {
        match rest.cluster.cell.node().further_cell(cell) {
            Some(part) => {
                of_cell.nodes = std::sync::Arc::new(ClusterRouting(part.clone()));
                of_cell.cluster = ClusterAccess::new(part);
            }
            None => of_cell.nodes = std::sync::Arc::new(RemoteCellRouting(rest.cluster.cell.clone(), cell)),
        }
    }
    let of_cell = Data::new(of_cell);
    let mut data = Extensions::new();
    data.insert(of_cell.clone());
    request.add_data_container(Rc::new(data));
    of_cell
}

/// Paths that answer for all cells, unless the query names one, or a site.
const LISTS: [&str; 5] = ["/twins", "/query", "/exports", "/sites", "/sites:summary"];

/// Paths that stream to or from all cells, unless the query names one.
const STREAMS: [&str; 5] = ["/twins:batchUpdate", "/twins:batchGet", "/imports", "/events", "/twins/{id}/events"];

/// Is the request for all cells together?
fn is_for_all(rest: &RestState, place: &RoutedPath, request: &ServiceRequest) -> Result<bool, HttpProblem> {
    if STREAMS.contains(&place.path()) {
        return Ok(rest.cluster.has_further_cells() && parameter(request, CELL)?.is_none());
    }
    let is_list = LISTS.contains(&place.path()) && rest.cluster.has_further_cells();
    Ok(is_list && parameter(request, "site")?.is_none() && parameter(request, CELL)?.is_none())
}

/// The cell that the node found which sent the request on.
pub(crate) fn sent_on_for(request: &ServiceRequest) -> Option<CellId> {
    request.conn_data::<FromStandbyMarker>()?;
    request.headers().get(CELL_HEADER)?.to_str().ok()?.parse().ok().map(CellId::new)
}

async fn find(rest: &Data<RestState>, place: &RoutedPath, request: &mut ServiceRequest) -> Result<CellId, HttpProblem> {
    // A stranger learns nothing. Nor does one whose token is not enough: the first cell refuses him.
    let admin = admit(rest, request).await?;
    if place.way(request.method()).is_ok_and(|way| admin.scope < way.scope()) {
        return Ok(FIRST_CELL);
    }
    let cluster = &rest.cluster.cell;
    let of_site = |site: &SiteId| Ok(cluster.registry().cell_of_site(site)?.unwrap_or(FIRST_CELL));
    let makes = *request.method() == Method::PUT;
    match place.path() {
        path if LISTS.contains(&path) => match parameter(request, "site")? {
            Some(site) => SiteId::new(&site).map_or(Ok(FIRST_CELL), |site| of_site(&site)),
            None => Ok(named(rest, request)?.unwrap_or(FIRST_CELL)),
        },
        // Without a site, the first cell asks the others.
        "/alarms" => parameter(request, "site")?
            .and_then(|site| SiteId::new(&site).ok())
            .map_or(Ok(FIRST_CELL), |site| of_site(&site)),
        path if STREAMS.contains(&path) => Ok(named(rest, request)?.unwrap_or(FIRST_CELL)),
        "/twins/{id}/move" => body(request)
            .await?
            .site
            .and_then(|site| SiteId::new(&site).ok())
            .map_or(Ok(FIRST_CELL), |site| of_site(&site)),
        "/twins:transact" => {
            let lowest = body(request).await?.twins.and_then(|twins| twins.into_keys().next());
            let Some(twin) = lowest.and_then(|id| TwinId::new(&id).ok()) else { return Ok(FIRST_CELL) };
            Ok(cluster.registry().cell_of_twin(&twin)?)
        }
        path if path.starts_with("/twins/{id}") => {
            let Ok(twin) = twin_id(request.request()) else { return Ok(FIRST_CELL) };
            let cell = cluster.registry().cell_of_twin(&twin)?;
            if !makes || path != "/twins/{id}" {
                return Ok(cell);
            }
            match body(request).await?.site.and_then(|site| SiteId::new(&site).ok()) {
                Some(site) => of_site(&site),
                None => Ok(cell),
            }
        }
        path if path.starts_with("/sites/{id}") => {
            let Ok(site) = site_id(request.request()) else { return Ok(FIRST_CELL) };
            let cell = match cluster.registry().cell_of_site(&site)? {
                Some(cell) => cell,
                None if makes => match body(request).await?.place.and_then(|place| place.cell) {
                    Some(name) => cell_named(rest, &name)?,
                    None => cluster.registry().cell_for_new_site()?,
                },
                None => FIRST_CELL,
            };
            Ok(cell)
        }
        _ => Ok(FIRST_CELL),
    }
}

/// The cell of a name.
///
/// # Errors
/// 404: there is none.
pub(crate) fn cell_named(rest: &RestState, name: &str) -> Result<CellId, HttpProblem> {
    let cell = rest.cluster.cell.registry().cell_named(name)?;
    Ok(cell.ok_or_else(|| CellChangeError::NotFound { name: name.to_owned() })?)
}

fn parameter(request: &ServiceRequest, name: &str) -> Result<Option<String>, HttpProblem> {
    for pair in request.query_string().split('&') {
        let (given, value) = pair.split_once('=').unwrap_or((pair, ""));
        if given == name && !value.is_empty() {
            return percent_decode(&value.replace('+', " ")).map(Some);
        }
    }
    Ok(None)
}

/// Does the query say for which cell it is?
pub(crate) fn names_cell(request: &ServiceRequest) -> bool {
    request.query_string().split('&').any(|pair| pair.split_once('=').is_some_and(|(given, _)| given == CELL))
}

/// The cell that the query names, which the handlers know nothing of: the parameter is taken out.
fn named(rest: &RestState, request: &mut ServiceRequest) -> Result<Option<CellId>, HttpProblem> {
    let Some(name) = parameter(request, CELL)? else { return Ok(None) };
    let cell = cell_named(rest, &name)?;
    let is_other = |pair: &&str| pair.split_once('=').is_none_or(|(given, _)| given != CELL);
    let others: Vec<&str> = request.query_string().split('&').filter(is_other).collect();
    let mut parts = request.uri().clone().into_parts();
    let target = format!("{}?{}", request.uri().path(), others.join("&"));
    parts.path_and_query = PathAndQuery::try_from(target).ok();
    let uri = Uri::from_parts(parts).map_err(|error| HttpProblem::bad_request("bad-parameter", error.to_string()))?;
    request.head_mut().uri = uri;
    Ok(Some(cell))
}

/// The body's `place`; nothing where it is no such body.
async fn body(request: &mut ServiceRequest) -> Result<RoutingFields, HttpProblem> {
    let payload = request.take_payload();
    let bytes = Bytes::from(read_bytes(request, payload).await?);
    let body = serde_json::from_slice(&bytes).unwrap_or_default();
    request.set_payload(if bytes.is_empty() { Payload::None } else { Payload::from(bytes) });
    Ok(body)
}
