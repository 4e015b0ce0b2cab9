//! Limits the requests of a site's token to its site, as each route declares.
//!
//! **Invariant:** a route that needs scope `operate` refuses such a token, whatever it declares. The node that answers decides this,
//! whichever node was asked.

use std::rc::Rc;

use actix_web::HttpMessage as _;
use actix_web::dev::{Extensions, ServiceRequest};
use actix_web::http::uri::PathAndQuery;
use actix_web::http::{StatusCode, Uri};
use actix_web::web::Data;
use twin_cluster::FIRST_CELL;
use twin_cluster::tokens::AuthenticatedAdmin;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;

use super::auth::{admit, source};
use super::site_streams::admit_stream;
use crate::RestState;
use crate::audit::SecurityEventKind;
use crate::request::problem::HttpProblem;
use crate::request::query::parameters;
use crate::request::segments::site_id;
use crate::route::{Route, Scope, SiteTokens};

/// The cell for a request with the token of a site: that of the site, whatever the request names. `None`: it shows another token.
///
/// # Errors
/// 401, or the registry cannot be read.
pub(crate) async fn cell_of_token(
    rest: &RestState,
    route: &Route,
    request: &ServiceRequest,
) -> Result<Option<CellId>, HttpProblem> {
    let Some(site) = admit(rest, request).await?.site else { return Ok(None) };
    Ok(Some(match route.site_tokens {
        SiteTokens::Refused | SiteTokens::OwnToken => FIRST_CELL,
        _ => rest.cluster.cell.registry().cell_of_site(&site)?.unwrap_or(FIRST_CELL),
    }))
}

/// Limits a request to the site of its token, if that has one. `rest` is of the cell that answers.
///
/// # Errors
/// 403 `outside-site`; 429 where tokens of sites have their share of streams.
pub(crate) fn confine(
    rest: &RestState,
    route: &Route,
    admin: &AuthenticatedAdmin,
    request: &mut ServiceRequest,
) -> Result<(), HttpProblem> {
    let Some(site) = &admin.site else { return Ok(()) };
    let is_inside = match route.site_tokens {
        _ if route.scope == Scope::Operate || rest.is_for_all_cells => false,
        SiteTokens::Refused => false,
        SiteTokens::OwnToken | SiteTokens::ClusterAccess => true,
        SiteTokens::SiteParameter => force_site_parameter(request, site)?,
        SiteTokens::SiteInPath => site_id(request.request())? == *site,
    };
    if !is_inside {
        rest.watch.seen(SecurityEventKind::ScopeRefused, admin.name.to_string(), |record| {
            record.who = Some(admin.name.to_string());
            record.from = Some(source(request));
            record.target = Some(format!("{} {}", request.method(), request.path()));
        });
        if route.site_tokens == SiteTokens::Refused {
            let detail = format!("this token is limited to site {site}, and this route needs a token for all sites");
            return Err(HttpProblem::new(StatusCode::FORBIDDEN, "outside-site", detail));
        }
        return Err(outside_site(site));
    }
    if let Some(permit) = admit_stream(rest, route, site)? {
        // The guard moves it into the body of the response.
        request.extensions_mut().insert(permit);
    }
    let mut data = Extensions::new();
    data.insert(Data::new(RestState { cluster: rest.cluster.limited_to(site.clone()), ..rest.clone() }));
    request.add_data_container(Rc::new(data));
    Ok(())
}

/// Adds `site` to a query that names none. False: the query names another site.
fn force_site_parameter(request: &mut ServiceRequest, site: &SiteId) -> Result<bool, HttpProblem> {
    let mut pairs = Vec::new();
    for (pair, parameter) in parameters(request.query_string()) {
        match parameter? {
            (name, _) if name != "site" => pairs.push(pair),
            (_, value) if value.is_empty() || value == site.as_str() => {}
            _ => return Ok(false),
        }
    }
    let target = format!("{}?site={site}&{}", request.uri().path(), pairs.join("&"));
    let unreadable = |error: &dyn std::error::Error| HttpProblem::bad_request("bad-parameter", error.to_string());
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(target).map_err(|error| unreadable(&error))?);
    request.head_mut().uri = Uri::from_parts(parts).map_err(|error| unreadable(&error))?;
    Ok(true)
}

pub(super) fn outside_site(site: &SiteId) -> HttpProblem {
    let detail =
        format!("this token can access only the twins of site {site}, but the request reaches beyond that site");
    HttpProblem::new(StatusCode::FORBIDDEN, "outside-site", detail)
}

/// The site of a twin that is PUT: the token's, where the body names none.
///
/// # Errors
/// 403: the body names another one than the token.
pub(crate) fn site_of_put(rest: &RestState, named: Option<SiteId>) -> Result<Option<SiteId>, HttpProblem> {
    match (rest.cluster.site_limit(), named) {
        (None, named) => Ok(named),
        (Some(own), Some(named)) if named != *own => Err(outside_site(own).at("/site")),
        (Some(own), _) => Ok(Some(own.clone())),
    }
}

/// Keeps from the token of a site which other site has an id.
pub(crate) fn without_other_site(rest: &RestState, problem: HttpProblem) -> HttpProblem {
    if rest.cluster.site_limit().is_none() || problem.code() != "other-site" {
        return problem;
    }
    HttpProblem::new(
        StatusCode::CONFLICT,
        "other-site",
        "this twin id is already in use, and ids must be unique across all sites: choose another id",
    )
}
