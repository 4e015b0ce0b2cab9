//! Routes requests to their handlers.
//!
//! In place of actix-web's own routing, which runs a regular expression for each path that has a name in it, boxes every layer around
//! a handler, and was a third of what reading a twin took beyond answering from memory.
//!
//! What stands before a handler stands here in its order: figures and the trace around everything; then the way to the active node, if
//! that is another one; then the token, and the way to the node that the path names; then, in [`guard`], scope and audit log. Where
//! nothing is it is 404; a method that a path lacks is 405, with those that it has.

use std::rc::Rc;

use actix_web::dev::{Service, ServiceFactory, ServiceRequest, ServiceResponse, always_ready};
use actix_web::http::{Method, StatusCode};
use actix_web::web::Data;
use actix_web::{Error, HttpResponse, Route};
use futures_util::future::LocalBoxFuture;
use twin_cluster::tokens::TokenScope;

use super::auth::admit;
use super::console_session;
use super::forward::{ActiveNode, forward, forward_to_named};
use super::guard::{ScopedRoute, guard};
use super::of_cell::{names_cell, of_cell};
use super::request_log::observe;
use super::routes::{API, ApiEndpoint, api, open};
use super::site_tokens::confine;
use crate::RestState;
use crate::azure::{AzureRouter, AzureRouterFactory};
use crate::connections::forwarded::FromStandbyMarker;
use crate::metrics::RouteMetrics;
use crate::request::problem::HttpProblem;
use crate::request::query::names;

/// The service of a route, as actix-web makes it.
pub(crate) type RouteService = <Route as ServiceFactory<ServiceRequest>>::Service;

/// Makes each worker its [`Router`].
pub(crate) struct RouterFactory(Data<RestState>);

/// All routes of a worker.
pub(crate) struct Router {
    rest: Data<RestState>,
    /// Below [`API`], behind the token. First what is asked for most: they are looked through in order.
    api: Vec<Rc<RoutedPath>>,
    open: Vec<Rc<RoutedPath>>,
    nowhere: Rc<RouteMetrics>,
    azure: AzureRouter,
}

/// A path of the API, with its methods.
pub(crate) struct RoutedPath {
    path: &'static str,
    segments: Vec<PathSegment>,
    /// The value of the Allow header.
    allow: String,
    ways: Vec<MethodRoute>,
    /// The path concerns this node, whichever is active.
    is_local: bool,
    /// The path concerns the node that it names.
    names_node: bool,
    /// The active node answers it, though it needs no token.
    is_of_active: bool,
    /// A request that only reads is answered here where it has this parameter.
    here_with: Option<&'static str>,
    pub(crate) metrics: RouteMetrics,
}

/// A method of a path, with its scope and handler.
pub(crate) struct MethodRoute {
    method: Method,
    scope: TokenScope,
    service: RouteService,
}

impl MethodRoute {
    /// Scope that the request needs.
    pub(crate) fn scope(&self) -> TokenScope {
        self.scope
    }

    /// This method with its path, in the form that the guard takes.
    pub(crate) fn guarded(&self, place: &RoutedPath) -> ScopedRoute<'_> {
        ScopedRoute { scope: self.scope, route: place.path, service: &self.service }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum PathSegment {
    /// Matches this text.
    Is(&'static str),
    /// Matches any text that is not empty.
    Name,
    /// The rest of the path, including slashes.
    Rest,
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
    type Future = LocalBoxFuture<'static, Result<Router, ()>>;

    fn new_service(&self, (): ()) -> Self::Future {
        let rest = self.0.clone();
        Box::pin(async move {
            let (api, open) = (places(&rest, API, api()).await?, places(&rest, "", open()).await?);
            let azure = AzureRouterFactory::new(rest.clone()).new_service(()).await?;
            let nowhere = Rc::new(RouteMetrics::new(&rest.metrics.requests, "unmatched"));
            Ok(Router { rest, api, open, nowhere, azure })
        })
    }
}

/// The places of a table, with what serves them.
pub(crate) async fn places(
    rest: &RestState,
    prefix: &str,
    endpoints: Vec<ApiEndpoint>,
) -> Result<Vec<Rc<RoutedPath>>, ()> {
    let mut places = Vec::new();
    for endpoint in endpoints {
        let scopes: Vec<TokenScope> = endpoint.routes.iter().map(|(method, _)| endpoint.scope(method)).collect();
        let ApiEndpoint { path, routes, is_local, names_node, is_of_active, here_with, .. } = endpoint;
        let allow = allowed(routes.iter().map(|(method, _)| method));
        let mut ways = Vec::new();
        for ((method, route), scope) in routes.into_iter().zip(scopes) {
            ways.push(MethodRoute { method, scope, service: route.new_service(()).await? });
        }
        let template = format!("{prefix}{path}").replace(":.*}", "}");
        let (segments, metrics) = (segments(path), RouteMetrics::new(&rest.metrics.requests, &template));
        places.push(Rc::new(RoutedPath {
            path,
            segments,
            allow,
            ways,
            is_local,
            names_node,
            is_of_active,
            here_with,
            metrics,
        }));
    }
    Ok(places)
}

impl RoutedPath {
    /// The path as the table of routes has it.
    pub(crate) fn path(&self) -> &'static str {
        self.path
    }

    /// Finds the handler of a method on this path.
    ///
    /// # Errors
    /// 405: nothing does.
    pub(crate) fn way(&self, asked: &Method) -> Result<&MethodRoute, HttpProblem> {
        let serves = |way: &&MethodRoute| way.method == *asked || (way.method == Method::GET && *asked == Method::HEAD);
        self.ways.iter().find(serves).ok_or_else(|| {
            let detail = format!("method {asked} is not allowed for this route; allowed methods: {}", self.allow);
            HttpProblem::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", detail).allowing(&self.allow)
        })
    }
}

impl RoutedPath {
    /// Does this method change nothing here?
    fn reads(&self, method: &Method) -> bool {
        matches!(*method, Method::GET | Method::HEAD) || self.way(method).is_ok_and(|way| way.scope == TokenScope::Read)
    }
}

impl Service<ServiceRequest> for Router {
    type Response = ServiceResponse;
    type Error = Error;
    type Future = LocalBoxFuture<'static, Result<ServiceResponse, Error>>;

    always_ready!();

    fn call(&self, mut request: ServiceRequest) -> Self::Future {
        let has_proxy_credentials = console_session::authorize(request.headers_mut());
        // Decoded where that changes nothing about where segments begin, see `segments`.
        let path = request.match_info().unprocessed();
        let below = path.strip_prefix(API).filter(|below| below.is_empty() || below.starts_with('/'));
        let found = match below {
            Some(below) => find(&self.api, below),
            None => find(&self.open, path),
        };
        if found.is_none() && below.is_none() && request.conn_data::<FromStandbyMarker>().is_some() {
            // Beside the API a standby sends on only what came to its port for Azure's back offices.
            return self.azure.call(request);
        }
        let (rest, nowhere, needs_token) = (self.rest.clone(), Rc::clone(&self.nowhere), below.is_some());
        // The only box of a request beside its handler's.
        Box::pin(async move {
            let metrics = found.as_ref().map_or(&*nowhere, |place| &place.metrics);
            let mut response =
                observe(&rest, metrics, request, |request| answer(&rest, found.as_deref(), needs_token, request))
                    .await?;
            if has_proxy_credentials {
                console_session::keep_proxy_credentials(&mut response);
            }
            Ok(response)
        })
    }
}

async fn answer(
    rest: &Data<RestState>,
    place: Option<&RoutedPath>,
    needs_token: bool,
    mut request: ServiceRequest,
) -> Result<ServiceResponse, Error> {
    // Where there are several cells, each has its own active node.
    let of_its_cell;
    let mut leads = rest;
    if let Some(place) = place
        && needs_token
        && !place.is_local
        && !place.names_node
        && (rest.cluster.has_further_cells() || names_cell(&request))
    {
        match Box::pin(of_cell(rest, place, &mut request)).await {
            Ok(found) => of_its_cell = found,
            Err(problem) => return Ok(request.into_response(problem.response())),
        }
        leads = &of_its_cell;
    }
    // Before the token, which the active node checks.
    let is_answered_here = |place: &RoutedPath| {
        let is_named = |parameter| place.reads(request.method()) && names(request.query_string(), parameter);
        let has_replica = || leads.cell.is_none_or(|cell| rest.cluster.cell.node().has_replica_of(cell));
        place.is_local || place.names_node || place.here_with.is_some_and(is_named) && has_replica()
    };
    if (needs_token || place.is_some_and(|place| place.is_of_active))
        && leads.nodes.active() != ActiveNode::Here
        && !place.is_some_and(is_answered_here)
        // Boxed, so that nobody else carries the room that this needs.
        && let Some(answer) = Box::pin(forward(leads, &mut request)).await
    {
        return Ok(request.into_response(answer));
    }
    // What is asked for matters only behind this: a stranger learns nothing, not even which routes there are.
    let admin = if needs_token {
        match admit(rest, &request).await {
            Ok(admin) => Some(admin),
            Err(problem) => return Ok(request.into_response(problem.response())),
        }
    } else {
        None
    };
    let Some(place) = place else {
        let response = not_found(&request);
        return Ok(request.into_response(response));
    };
    if let Some(admin) = &admin
        && let Err(problem) = confine(leads, place, admin, &mut request)
    {
        return Ok(request.into_response(problem.response()));
    }
    let way = place.way(request.method());
    if way.is_ok()
        && place.names_node
        && let Some(answer) = Box::pin(forward_to_named(rest, &mut request)).await
    {
        return Ok(request.into_response(answer));
    }
    match (way, admin) {
        (Err(problem), _) => Ok(request.into_response(problem.response())),
        (Ok(way), None) => way.service.call(request).await,
        (Ok(way), Some(admin)) => guard(way.guarded(place), admin, rest, request).await,
    }
}

pub(crate) fn find(places: &[Rc<RoutedPath>], path: &str) -> Option<Rc<RoutedPath>> {
    places.iter().find(|place| matches(&place.segments, path)).cloned()
}

fn segments(pattern: &'static str) -> Vec<PathSegment> {
    let segment = |text: &'static str| match text.strip_prefix('{') {
        None => PathSegment::Is(text),
        Some(name) if name.ends_with(":.*}") => PathSegment::Rest,
        Some(_) => PathSegment::Name,
    };
    // Before the first slash is nothing.
    pattern.split('/').skip(1).map(segment).collect()
}

fn matches(segments: &[PathSegment], path: &str) -> bool {
    let mut given = path.split('/');
    if given.next() != Some("") {
        return false;
    }
    for segment in segments {
        match (segment, given.next()) {
            (PathSegment::Rest, Some(_)) => return true,
            (PathSegment::Name, Some(text)) if !text.is_empty() => {}
            (PathSegment::Is(name), Some(text)) if *name == text => {}
            _ => return false,
        }
    }
    given.next().is_none()
}

/// A path that has GET has HEAD as well.
fn allowed<'a>(methods: impl Iterator<Item = &'a Method>) -> String {
    let mut methods: Vec<&str> = methods.map(Method::as_str).collect();
    if methods.contains(&"GET") {
        methods.push("HEAD");
    }
    methods.join(", ")
}

fn not_found(request: &ServiceRequest) -> HttpResponse {
    let detail = format!("no route matches {}; GET /openapi.json lists all routes", request.uri().path());
    HttpProblem::new(StatusCode::NOT_FOUND, "route-not-found", detail).response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str) -> Option<&'static str> {
        api().into_iter().find(|endpoint| matches(&segments(endpoint.path), path)).map(|endpoint| endpoint.path)
    }

    #[test]
    fn a_path_is_found_by_its_segments() {
        for (path, pattern) in [
            ("/twins", Some("/twins")),
            ("/twins:batchGet", Some("/twins:batchGet")),
            ("/twins/a:b(c)%25", Some("/twins/{id}")),
            ("/twins/a/desired", Some("/twins/{id}/desired")),
            ("/twins/a/desired/", Some("/twins/{id}/desired/{pointer:.*}")),
            ("/twins/a/desired/x/y//z/", Some("/twins/{id}/desired/{pointer:.*}")),
            ("/twins/a/methods/m", Some("/twins/{id}/methods/{name}")),
            ("/sites/s/gateways/g/keys/old", Some("/sites/{id}/gateways/{name}/keys/old")),
            ("", None),
            ("/", None),
            ("twins", None),
            ("/twins/", None),
            ("//twins", None),
            ("/twins/a/", None),
            ("/twins//desired", None),
            ("/twins/a/wanted", None),
            ("/twins/a/methods/m/n", None),
        ] {
            assert_eq!(found(path), pattern, "{path}");
        }
    }

    #[test]
    fn every_path_is_found_by_itself_and_by_nothing_before_it() {
        for endpoint in api() {
            let path = endpoint.path.replace("{id}", "i").replace("{name}", "n").replace("{pointer:.*}", "a/b");
            assert_eq!(found(&path), Some(endpoint.path));
        }
    }

    #[test]
    fn who_may_get_may_ask_for_the_head() {
        assert_eq!(allowed([Method::GET, Method::PUT].iter()), "GET, PUT, HEAD");
        assert_eq!(allowed([Method::POST].iter()), "POST");
    }
}
