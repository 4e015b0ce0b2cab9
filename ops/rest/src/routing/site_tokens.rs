//! Limits a request to its caller's site or group of sites, as each route declares.
//!
//! **Invariant:** a route that needs scope `operate` refuses a caller who is limited to sites, whatever the route
//! declares. The node that serves the request enforces this, whichever node received it.

use std::rc::Rc;

use actix_web::HttpMessage as _;
use actix_web::dev::{Extensions, ServiceRequest};
use actix_web::http::uri::PathAndQuery;
use actix_web::http::{StatusCode, Uri};
use actix_web::web::Data;
use twin_cluster::FIRST_CELL;
use twin_cluster::tokens::TokenScope;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::site::SiteReach;

use super::auth::{admit, source};
use super::caller::Caller;
use super::site_streams::{StreamHolder, admit_stream};
use crate::RestState;
use crate::audit::SecurityEventKind;
use crate::declaration::{Route, Scope, SiteTokens};
use crate::request::problem::HttpProblem;
use crate::request::query::parameters;
use crate::request::segments::site_id;

/// Returns the cell that serves a caller who is limited to one site, regardless of what the request names: the site's
/// cell, or the first cell if the route does not serve sites' data. Returns `None` if the caller may access a group of
/// sites, or all sites.
///
/// # Errors
/// 401 if authentication fails, or an error if the registry cannot be read.
pub(crate) async fn cell_of_token(
    rest: &RestState,
    route: &Route,
    request: &ServiceRequest,
) -> Result<Option<CellId>, HttpProblem> {
    let caller = admit(rest, request).await?;
    let SiteReach::Site(site) = reach(route, &caller) else { return Ok(None) };
    Ok(Some(match route.site_tokens {
        SiteTokens::Refused | SiteTokens::OwnToken => FIRST_CELL,
        _ => rest.cluster.cell.registry().cell_of_site(site)?.unwrap_or(FIRST_CELL),
    }))
}

fn reach<'a>(route: &Route, caller: &'a Caller) -> &'a SiteReach {
    caller.rights.reach(route.scope.of_token().unwrap_or(TokenScope::Operate))
}

/// Limits a request to the sites in which its caller has the route's scope. `rest` is bound to the cell that serves the
/// request.
///
/// # Errors
/// 403 `outside-site`; 400 if the query string or the site id in the path is malformed; 429 if `admit_stream` refuses
/// another stream.
pub(crate) fn confine(
    rest: &RestState,
    route: &Route,
    caller: &Caller,
    request: &mut ServiceRequest,
) -> Result<(), HttpProblem> {
    let reach = reach(route, caller);
    let is_inside = match (route.site_tokens, reach) {
        (_, SiteReach::All) => return Ok(()),
        _ if route.scope == Scope::Operate => false,
        (SiteTokens::Refused, _) => false,
        (_, SiteReach::Site(_)) if rest.is_for_all_cells => false,
        (SiteTokens::OwnToken | SiteTokens::ClusterAccess, _) => true,
        (SiteTokens::SiteParameter, SiteReach::Site(site)) => force_site_parameter(request, site)?,
        (SiteTokens::SiteParameter, _) => names_no_other_site(request, reach)?,
        (SiteTokens::SiteInPath, _) => reach.contains(&site_id(request.request())?),
    };

    if !is_inside {
        rest.watch.seen(SecurityEventKind::ScopeRefused, caller.name().to_owned(), |record| {
            record.who = Some(rest.cluster.name_of(caller));
            record.from = Some(source(request.request()));
            record.target = Some(format!("{} {}", request.method(), request.path()));
        });
        if route.site_tokens == SiteTokens::Refused {
            let detail =
                format!("this token is limited to {}, and this route needs a token for all sites", describe(reach));
            return Err(HttpProblem::new(StatusCode::FORBIDDEN, "outside-site", detail));
        }
        return Err(outside_site(reach));
    }

    let holder = match reach {
        SiteReach::Site(site) => StreamHolder::Site(site.clone()),
        _ => StreamHolder::Caller(caller.name().into(), rest.cell),
    };
    if let Some(permit) = admit_stream(rest, route, holder)? {
        // `guard` moves the permit into the response body, which holds it until the stream ends.
        request.extensions_mut().insert(permit);
    }

    let mut data = Extensions::new();
    data.insert(Data::new(RestState { cluster: rest.cluster.limited_to(reach.clone()), ..rest.clone() }));
    request.add_data_container(Rc::new(data));
    Ok(())
}

fn names_no_other_site(request: &ServiceRequest, reach: &SiteReach) -> Result<bool, HttpProblem> {
    let given: Vec<_> = parameters(request.query_string()).map(|(_, parameter)| parameter).collect::<Result<_, _>>()?;
    let mut named = given.iter().filter(|(name, value)| name == "site" && !value.is_empty());
    Ok(named.all(|(_, value)| SiteId::new(value).is_ok_and(|site| reach.contains(&site))))
}

/// Sets the query parameter `site` to the given site if it is absent. Returns false if the parameter names another
/// site.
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

fn describe(reach: &SiteReach) -> String {
    match reach {
        SiteReach::All => "all sites".to_owned(),
        SiteReach::Site(site) => format!("site {site}"),
        SiteReach::Group(group) => format!("a group of {} sites", group.len()),
    }
}

pub(super) fn outside_site(reach: &SiteReach) -> HttpProblem {
    let that = if reach.group().is_some() { "that group" } else { "that site" };
    let detail =
        format!("this token can access only the twins of {}, but the request reaches beyond {that}", describe(reach));
    HttpProblem::new(StatusCode::FORBIDDEN, "outside-site", detail)
}

/// Returns the site for a PUT of a twin. If the body names no site, the default is the caller's only site or, for a
/// caller with a group of sites, the existing twin's site. Returns `None` if the body names no site and the caller may
/// access all sites.
///
/// # Errors
/// 403: the body names a site that is not the caller's. 422: the body names no site, and the twin does not exist in the
/// caller's group.
pub(crate) async fn site_of_put(
    rest: &RestState,
    twin: &TwinId,
    named: Option<SiteId>,
) -> Result<Option<SiteId>, HttpProblem> {
    match (rest.cluster.reach(), named) {
        (reach, Some(named)) if !reach.contains(&named) => Err(outside_site(reach).at("/site")),
        (SiteReach::Site(own), None) => Ok(Some(own.clone())),
        (SiteReach::Group(_), None) => rest.cluster.limit_of(twin).await.map_err(|refusal| match refusal {
            Refusal::NotFound { .. } => HttpProblem::rule(
                "missing-member",
                "/site",
                "site is required for a new twin, because this token is limited to a group of sites",
            ),
            other => other.into(),
        }),
        (_, named) => Ok(named),
    }
}

/// Removes the other site's name from an `other-site` error if the caller is limited to some sites.
pub(crate) fn without_other_site(rest: &RestState, problem: HttpProblem) -> HttpProblem {
    if !rest.cluster.is_limited() || problem.code() != "other-site" {
        return problem;
    }
    HttpProblem::new(
        StatusCode::CONFLICT,
        "other-site",
        "this twin id is already in use, and ids must be unique across all sites: choose another id",
    )
}
