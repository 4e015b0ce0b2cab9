//! Finds a request's target cell, in a cluster with several cells. The receiving node looks the cell up in its replica
//! of the registry, and forwards the request to the cell's leader.
//!
//! **Invariant:** if the replica is stale, the request reaches a cell that refuses it temporarily, never a cell that
//! wrongly responds "not found". This holds because each cell knows which sites have left it, and the first cell also
//! knows which sites and twins the other cells have.

use std::collections::BTreeMap;
use std::rc::Rc;

use actix_web::HttpMessage as _;
use actix_web::dev::{Extensions, Payload, ServiceRequest};
use actix_web::http::Uri;
use actix_web::http::uri::PathAndQuery;
use actix_web::web::{Bytes, Data};
use serde::Deserialize;
use serde::de::IgnoredAny;
use twin_automation_engine::Automation;
use twin_cluster::{CellChangeError, FIRST_CELL};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;

use super::auth::admit;
use super::forward::{ActiveNode, CELL_HEADER, ClusterRouting, RoutedCell};
use super::site_tokens::cell_of_token;
use crate::ClusterAccess;
use crate::RestState;
use crate::connections::forwarded::FromStandbyMarker;
use crate::declaration::{CellOf, Route, Scope};
use crate::request::body::read_bytes;
use crate::request::problem::HttpProblem;
use crate::request::segments::{percent_decode, site_id, twin_id};

/// The query parameter that selects a cell, for requests that name no site and no twin.
pub(crate) const CELL: &str = "cell";

/// The members of a request body that determine its target cell. The handler parses the body again, and validates it.
#[derive(Default, Deserialize)]
struct RoutingFields {
    site: Option<String>,
    place: Option<PlacementFields>,
    tags: Option<IgnoredAny>,
    #[expect(clippy::zero_sized_map_values, reason = "reads the keys of a JSON object")]
    twins: Option<BTreeMap<String, IgnoredAny>>,
}

#[derive(Deserialize)]
struct PlacementFields {
    cell: Option<String>,
}

/// Finds the cell that a request is for, and binds the request's state to it.
///
/// # Errors
/// Fails if the token is invalid, the request names a cell that does not exist, or the query string, the body or the
/// registry cannot be read.
pub(crate) async fn of_cell(
    rest: &Data<RestState>,
    route: &Route,
    request: &mut ServiceRequest,
) -> Result<Data<RestState>, HttpProblem> {
    if forwarded_cell(request).is_none()
        && route.scope != Scope::Public
        && let Some(cell) = cell_of_token(rest, route, request).await?
    {
        return Ok(on_cell(rest, Some(cell), request));
    }
    let cell = match forwarded_cell(request) {
        Some(cell) => Some(cell),
        None if is_for_all(rest, route, request)? => None,
        None => Some(find(rest, route, request).await?),
    };
    Ok(on_cell(rest, cell, request))
}

/// Binds the `RestState` that this request's handlers use to `cell`, or to all cells if `cell` is `None`.
pub(crate) fn on_cell(rest: &Data<RestState>, cell: Option<CellId>, request: &mut ServiceRequest) -> Data<RestState> {
    let mut of_cell = RestState { cell, is_for_all_cells: cell.is_none(), ..(***rest).clone() };
    if cell.is_none() {
        of_cell.nodes = std::sync::Arc::new(ClusterRouting(rest.cluster.cell.clone(), RoutedCell::All));
    }
    if let Some(cell) = cell.filter(|cell| *cell != FIRST_CELL) {
        match rest.cluster.cell.node().further_cell(cell) {
            Some(part) => {
                of_cell.nodes = std::sync::Arc::new(ClusterRouting::new(part.clone()));
                of_cell.cluster = ClusterAccess::new(part);
            }
            None => {
                of_cell.nodes =
                    std::sync::Arc::new(ClusterRouting(rest.cluster.cell.clone(), RoutedCell::Remote(cell)));
            }
        }
    }
    let of_cell = Data::new(of_cell);
    let mut data = Extensions::new();
    data.insert(of_cell.clone());
    request.add_data_container(Rc::new(data));
    of_cell
}

/// Whether the request is for all cells together.
fn is_for_all(rest: &RestState, route: &Route, request: &ServiceRequest) -> Result<bool, HttpProblem> {
    Ok(rest.cluster.has_further_cells()
        && match route.cell {
            CellOf::Stream => parameter(request, CELL)?.is_none(),
            CellOf::List => parameter(request, "site")?.is_none() && parameter(request, CELL)?.is_none(),
            _ => false,
        })
}

/// The cell that the forwarding node has chosen, if the request was forwarded.
pub(crate) fn forwarded_cell(request: &ServiceRequest) -> Option<CellId> {
    request.conn_data::<FromStandbyMarker>()?;
    request.headers().get(CELL_HEADER)?.to_str().ok()?.parse().ok().map(CellId::new)
}

async fn find(rest: &Data<RestState>, route: &Route, request: &mut ServiceRequest) -> Result<CellId, HttpProblem> {
    // Route a token with an insufficient scope to the first cell, which refuses it. Its holder then learns nothing
    // about the other cells.
    if route.scope != Scope::Public && Some(admit(rest, request).await?.scope()) < route.scope.of_token() {
        return Ok(FIRST_CELL);
    }

    let registry = rest.cluster.cell.registry();
    // Every cell refuses an invalid id, so such a request can go to the first cell.
    let site_named = |text: Option<String>| text.and_then(|text| SiteId::new(&text).ok());
    let of_site = |site: Option<SiteId>| site.map_or(Ok(None), |site| registry.cell_of_site(&site));
    let of_twin = |twin: Option<TwinId>| twin.map(|twin| registry.cell_of_twin(&twin)).transpose();

    let cell = match route.cell {
        CellOf::ThisNode | CellOf::NamedNode | CellOf::First => None,
        CellOf::List => match parameter(request, "site")? {
            None => named(rest, request)?,
            site => of_site(site_named(site))?,
        },
        CellOf::Stream => named(rest, request)?,
        CellOf::SiteParameter => of_site(site_named(parameter(request, "site")?))?,
        CellOf::Twin => of_twin(twin_id(request.request()).ok())?,
        CellOf::Addressee => match twin_id(request.request()).ok() {
            Some(twin) if registry.cell_of_twin(&twin)? == FIRST_CELL => {
                of_site(rest.cluster.cell.node().first_cell().feature::<Automation>().site_to_create_in(&twin)?)?
            }
            twin => of_twin(twin)?,
        },
        CellOf::NewTwin => match site_named(body(request).await?.site) {
            None => of_twin(twin_id(request.request()).ok())?,
            site => of_site(site)?,
        },
        CellOf::TwinsInBody => {
            let lowest = body(request).await?.twins.and_then(|twins| twins.into_keys().next());
            of_twin(lowest.and_then(|id| TwinId::new(&id).ok()))?
        }
        CellOf::Site => of_site(site_id(request.request()).ok())?,
        CellOf::NewSite => match site_id(request.request()).ok() {
            Some(site) if registry.cell_of_site(&site)?.is_none() => {
                Some(match body(request).await?.place.and_then(|place| place.cell) {
                    Some(name) => cell_named(rest, &name)?,
                    None => registry.cell_for_new_site()?,
                })
            }
            site => of_site(site)?,
        },
        CellOf::SiteInBody => of_site(site_named(body(request).await?.site))?,
    };
    Ok(cell.unwrap_or(FIRST_CELL))
}

/// Refuses to forward an operator's write that may lose something to a leader of an earlier release, which would not
/// check it.
pub(crate) async fn check_leaders_release(
    rest: &Data<RestState>,
    route: &Route,
    request: &mut ServiceRequest,
) -> Result<(), HttpProblem> {
    let registry = rest.cluster.cell.registry();
    let ActiveNode::There(leader) = rest.nodes.active() else { return Ok(()) };
    if request.method() != route.method
        || registry.has_newest_version()?
        || !registry.runs_earlier_release(&leader.name)?
    {
        return Ok(());
    }

    admit(rest, request).await?;
    if route.cell == CellOf::NewSite && body(request).await?.tags.is_none() {
        return Ok(());
    }
    Err(HttpProblem::nodes_too_old(format!(
        "node {} runs an earlier release, which would not check this write for losses; finish the upgrade first",
        leader.name
    )))
}

/// Looks up a cell by its name.
///
/// # Errors
/// 404: there is no such cell.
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

/// Whether the query string has the `cell` parameter.
pub(crate) fn names_cell(request: &ServiceRequest) -> bool {
    request.query_string().split('&').any(|pair| pair.split_once('=').is_some_and(|(given, _)| given == CELL))
}

/// Returns the cell that the query parameter `cell` names, and removes that parameter, which the handlers would refuse
/// as unknown.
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

/// Reads the members of the body that determine the request's cell, and puts the body back for the handler. All fields
/// are `None` if the body does not parse.
async fn body(request: &mut ServiceRequest) -> Result<RoutingFields, HttpProblem> {
    let payload = request.take_payload();
    let bytes = Bytes::from(read_bytes(request, payload).await?);
    let body = serde_json::from_slice(&bytes).unwrap_or_default();
    request.set_payload(if bytes.is_empty() { Payload::None } else { Payload::from(bytes) });
    Ok(body)
}
