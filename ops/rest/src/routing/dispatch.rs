//! Routes requests to their handlers.
//!
//! A request passes these steps in order: metrics and tracing; forwarding to the leader of its cell; authentication;
//! restriction to the caller's sites; forwarding to the node that the path names; and, in [`guard`], the scope check
//! and audit logging.

use std::future::{Ready, ready};
use std::rc::Rc;
use twin_cluster::FIRST_CELL;
use twin_core::trace::{CELL, Span};

use actix_web::dev::{Service, ServiceFactory, ServiceRequest, ServiceResponse, always_ready};
use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{Error, HttpResponse};
use futures_util::future::LocalBoxFuture;

use super::auth::{admit, take_basic_password};
use super::console_session;
use super::forward::{ActiveNode, forward, forward_to_named};
use super::guard::guard;
use super::of_cell::{check_leaders_release, names_cell, of_cell};
use super::request_log::observe;
use super::site_tokens::confine;
use super::table::{RouteTable, RoutedPath};
use crate::RestState;
use crate::azure::AzureRouter;
use crate::connections::forwarded::FromStandbyMarker;
use crate::declaration::{API, CellOf, Route, Scope};
use crate::handlers::ROUTES;
use crate::metrics::RouteMetrics;
use crate::request::problem::HttpProblem;
use crate::request::query::names;

/// Creates a [`Router`] for each worker.
pub(crate) struct RouterFactory(Data<RestState>);

/// One actix worker's router, which holds all routes.
pub(crate) struct Router {
    rest: Data<RestState>,
    /// The routes below [`API`], which need a token.
    api: RouteTable,
    public: RouteTable,
    unmatched: Rc<RouteMetrics>,
    azure: AzureRouter,
}

impl RouterFactory {
    pub(crate) fn new(rest: Data<RestState>) -> Self {
        Self(rest)
    }
}

impl ServiceFactory<ServiceRequest> for RouterFactory {
    type Response = ServiceResponse;
    type Error = Error;
    type Config = ();
    type Service = Router;
    type InitError = ();
    type Future = Ready<Result<Router, ()>>;

    fn new_service(&self, (): ()) -> Self::Future {
        let metrics = &self.0.metrics.requests;
        ready(Ok(Router {
            rest: self.0.clone(),
            api: RouteTable::new(metrics, API, ROUTES.iter().filter(|route| route.scope != Scope::Public)),
            public: RouteTable::new(metrics, "", ROUTES.iter().filter(|route| route.scope == Scope::Public)),
            unmatched: Rc::new(RouteMetrics::new(metrics, "unmatched")),
            azure: AzureRouter::new(self.0.clone()),
        }))
    }
}

impl Service<ServiceRequest> for Router {
    type Response = ServiceResponse;
    type Error = Error;
    type Future = LocalBoxFuture<'static, Result<ServiceResponse, Error>>;

    always_ready!();

    fn call(&self, mut request: ServiceRequest) -> Self::Future {
        let has_proxy_credentials = console_session::authorize(request.headers_mut());

        // actix has percent-decoded this path, except where that would change the segment boundaries; see `segments`.
        let path = request.match_info().unprocessed();
        let below = path.strip_prefix(API).filter(|below| below.is_empty() || below.starts_with('/'));
        let found = match below {
            Some(below) => self.api.find(below),
            None => self.public.find(path),
        };

        if found.is_none() && below.is_none() && request.conn_data::<FromStandbyMarker>().is_some() {
            // If a forwarded request is outside `/api/v1` and matches no public route, the standby must have received
            // it on the port for Azure's API.
            return self.azure.call(request);
        }

        let rest = self.rest.clone();
        let unmatched = Rc::clone(&self.unmatched);
        let needs_token = below.is_some();
        // Apart from the handler's future, this is the only boxed future of a typical request.
        Box::pin(async move {
            let metrics = found.as_ref().map_or(&*unmatched, |path| &path.metrics);
            let mut response =
                observe(&rest, metrics, request, |request| answer(&rest, found.as_deref(), needs_token, request)).await;
            if has_proxy_credentials {
                console_session::keep_proxy_credentials(&mut response);
            }
            Ok(response)
        })
    }
}

async fn answer(
    rest: &Data<RestState>,
    path: Option<&RoutedPath>,
    needs_token: bool,
    mut request: ServiceRequest,
) -> ServiceResponse {
    let route = path.map(|path| path.route_or_first(request.method()));
    if route.is_some_and(|route| route.scope == Scope::Report) {
        take_basic_password(request.headers_mut());
    }

    let is_of_node = |route: &Route| matches!(route.cell, CellOf::ThisNode | CellOf::NamedNode);
    // In a cluster with several cells, each cell has its own active node (its leader).
    let of_its_cell;
    let mut leads = rest;
    if let Some(route) = route
        && (needs_token || route.cell == CellOf::SiteParameter)
        && !is_of_node(route)
        && (rest.cluster.has_further_cells() || names_cell(&request))
    {
        match Box::pin(of_cell(rest, route, &mut request)).await {
            Ok(found) => of_its_cell = found,
            Err(problem) => return request.into_response(problem.response()),
        }
        leads = &of_its_cell;
    }

    let span = Span::current();
    if span.is_enabled()
        && !leads.is_for_all_cells
        && let Ok(name) = rest.cluster.name_of_cell(leads.cell.unwrap_or(FIRST_CELL))
    {
        span.set(CELL, name);
    }

    if let Some(route) = route.filter(|route| route.scope == Scope::Operate && !route.loses.is_empty())
        && let Err(problem) = Box::pin(check_leaders_release(leads, route, &mut request)).await
    {
        return request.into_response(problem.response());
    }

    // Forwarding precedes authentication, because the active node checks the token.
    let is_answered_here = |route: &Route| {
        let has_replica = || leads.cell.is_none_or(|cell| rest.cluster.cell.node().has_replica_of(cell));
        is_of_node(route) || route.local_with.is_some_and(|name| names(request.query_string(), name)) && has_replica()
    };
    if leads.nodes.active() != ActiveNode::Here
        && !route.map_or(!needs_token, is_answered_here)
        // Boxed, so that this large future does not enlarge the future of every request.
        && let Some(answer) = Box::pin(forward(leads, route, &mut request)).await
    {
        return request.into_response(answer);
    }

    // Authentication precedes 404 and 405, so a client without a token does not learn which routes exist.
    let caller = if needs_token {
        match admit(rest, &request).await {
            Ok(caller) => Some(caller),
            Err(problem) => return request.into_response(problem.response()),
        }
    } else {
        None
    };

    let Some((path, route)) = path.zip(route) else {
        let response = not_found(&request);
        return request.into_response(response);
    };
    let confined = caller.as_ref().map_or(Ok(()), |caller| confine(leads, route, caller, &mut request));
    if let Err(problem) = confined.and_then(|()| path.route(request.method())) {
        return request.into_response(problem.response());
    }
    if route.cell == CellOf::NamedNode
        && let Some(answer) = Box::pin(forward_to_named(rest, &mut request)).await
    {
        return request.into_response(answer);
    }

    match caller {
        None => route.call(request).await,
        Some(caller) => guard(route, caller, rest, request).await,
    }
}

fn not_found(request: &ServiceRequest) -> HttpResponse {
    let detail = format!("no route matches {}; GET /openapi.json lists all routes", request.uri().path());
    HttpProblem::new(StatusCode::NOT_FOUND, "route-not-found", detail).response()
}
