//! Routes requests from Azure's SDKs to their handlers.
//!
//! A standby forwards a request unchanged, and the active node handles it, including verifying the token's signature.
//! The exception is the host name in the token: the node that the client connected to checks it, since only that node
//! knows its own names.

use std::collections::BTreeSet;
use std::future::{Ready, ready};
use std::rc::Rc;
use std::sync::LazyLock;

use actix_web::dev::{Service, ServiceFactory, ServiceRequest, ServiceResponse, always_ready};
use actix_web::http::header::{HeaderName, HeaderValue, IF_MATCH};
use actix_web::http::{Method, StatusCode, Uri};
use actix_web::web::Data;
use actix_web::{Error, HttpMessage as _};
use futures_util::future::LocalBoxFuture;

use super::cells::of_cell;
use super::policy::{admit, check_token_host};
use super::problem::in_azures_form;
use crate::RestState;
use crate::connections::forwarded::FromStandbyMarker;
use crate::declaration::{API, Route};
use crate::metrics::RouteMetrics;
use crate::request::problem::HttpProblem;
use crate::routing::forward::{ActiveNode, forward};
use crate::routing::guard::guard;
use crate::routing::request_log::observe;
use crate::routing::table::{RouteTable, RoutedPath};

/// Prefix of the `api-version` query parameter. Azure's SDKs send this parameter with every request, and Twinmesh
/// ignores it.
const API_VERSION: &str = "api-version=";
const OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");
/// Query parameter that is added to twin writes, so that the admin API's handlers rewrite desired values even if they
/// are unchanged.
const SET_AGAIN: &str = "again=true";

static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(super::routes::routes);

/// Creates an [`AzureRouter`] for each worker.
pub(crate) struct AzureRouterFactory(Data<RestState>);

/// The router of one HTTP worker.
pub(crate) struct AzureRouter {
    rest: Data<RestState>,
    table: RouteTable,
    unmatched: Rc<RouteMetrics>,
}

impl AzureRouterFactory {
    pub(crate) fn new(rest: Data<RestState>) -> Self {
        Self(rest)
    }
}

impl ServiceFactory<ServiceRequest> for AzureRouterFactory {
    type Response = ServiceResponse;
    type Error = Error;
    type Config = ();
    type Service = AzureRouter;
    type InitError = ();
    type Future = Ready<Result<AzureRouter, ()>>;

    fn new_service(&self, (): ()) -> Self::Future {
        ready(Ok(AzureRouter::new(self.0.clone())))
    }
}

impl AzureRouter {
    pub(crate) fn new(rest: Data<RestState>) -> Self {
        let table = RouteTable::new(&rest.metrics.requests, "", ROUTES.iter());
        let unmatched = Rc::new(RouteMetrics::new(&rest.metrics.requests, "unmatched"));
        Self { rest, table, unmatched }
    }
}

impl Service<ServiceRequest> for AzureRouter {
    type Response = ServiceResponse;
    type Error = Error;
    type Future = LocalBoxFuture<'static, Result<ServiceResponse, Error>>;

    always_ready!();

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let found = self.table.find(request.match_info().unprocessed());
        let rest = self.rest.clone();
        let unmatched = Rc::clone(&self.unmatched);
        Box::pin(async move {
            let metrics = found.as_ref().map_or(&*unmatched, |place| &place.metrics);
            let answered = |request| async { in_azures_form(answer(&rest, found.as_deref(), request).await) };
            Ok(observe(&rest, metrics, request, answered).await)
        })
    }
}

async fn answer(rest: &Data<RestState>, place: Option<&RoutedPath>, mut request: ServiceRequest) -> ServiceResponse {
    if let Some(service) = other_service(request.path()) {
        let detail = format!(
            "{service} is not supported over HTTPS: provision devices over MQTT, and import enrolment groups with `twinctl azure group put`"
        );
        let problem = HttpProblem::new(StatusCode::NOT_FOUND, "not-served", detail);
        return request.error_response(problem);
    }

    // Recognise routes meant for devices or AWS clients before authentication, since this port would refuse those
    // clients' tokens.
    if let Some(detail) = device_route(request.path()) {
        return request.error_response(HttpProblem::new(StatusCode::NOT_FOUND, "not-served", detail));
    }

    // Azure's SDK for Java cannot send PATCH, and sends POST with an override header instead.
    if *request.method() == Method::POST && request.headers().get(OVERRIDE).is_some_and(|method| method == "PATCH") {
        request.head_mut().method = Method::PATCH;
    }

    if request.conn_data::<FromStandbyMarker>().is_none()
        && let Err(problem) = check_token_host(rest, &request)
    {
        return request.error_response(problem);
    }

    let route = place.map(|place| place.route_or_first(request.method()));
    // With several cells, each cell has its own active node.
    let of_its_cell;
    let mut leads = rest;
    if let Some(route) = route.filter(|_| rest.cluster.has_further_cells()) {
        match Box::pin(of_cell(rest, route, &mut request)).await {
            Ok(found) => of_its_cell = found,
            Err(problem) => return request.error_response(problem),
        }
        leads = &of_its_cell;
    }

    if leads.nodes.active() != ActiveNode::Here {
        // Do not forward an unknown path: the active node could mistake it for a request to the admin API.
        if place.is_none() {
            let problem = not_found(&request);
            return request.error_response(problem);
        }
        if let Some(answer) = Box::pin(forward(leads, route, &mut request)).await {
            // Avoid `into_response`, which drops the error that the response was built from.
            return ServiceResponse::new(request.into_parts().0, answer);
        }
    }

    let admitted = admit(rest, &request).await.and_then(|(caller, policy)| {
        let place = place.ok_or_else(|| not_found(&request))?;
        Ok((caller, policy, place.route(request.method())?, admin_api_uri(&request)?))
    });
    match admitted {
        Ok((caller, policy, route, target)) => {
            request.head_mut().uri = target;
            if request.headers().get(IF_MATCH).is_some_and(|given| given == "\"*\"") {
                request.headers_mut().insert(IF_MATCH, HeaderValue::from_static("*"));
            }
            request.extensions_mut().insert(policy);
            guard(route, caller, rest, request).await
        }
        Err(problem) => request.error_response(problem),
    }
}

/// Rewrites the URI for the admin API's handlers: prefixes the path with [`API`], and removes Azure's `api-version`.
fn admin_api_uri(request: &ServiceRequest) -> Result<Uri, HttpProblem> {
    let given = request.query_string().split('&').filter(|pair| !pair.is_empty() && !pair.starts_with(API_VERSION));
    let path = request.uri().path();
    // Mark twin writes with `SET_AGAIN`, because Azure IoT Hub resends written desired values to the device, with a new
    // version, even if they are unchanged.
    let is_change = path.starts_with("/twins/") && matches!(*request.method(), Method::PATCH | Method::PUT);
    let query = given.chain(is_change.then_some(SET_AGAIN)).collect::<Vec<_>>().join("&");
    let target = if query.is_empty() { format!("{API}{path}") } else { format!("{API}{path}?{query}") };
    target.parse().map_err(|error| HttpProblem::bad_request("bad-address", format!("invalid request URL: {error}")))
}

/// Returns the name of the other Azure service to which a path belongs, if any. Such a path is refused before
/// authentication, because the client's token is for that other service.
fn other_service(path: &str) -> Option<&'static str> {
    let names = path.split('/').skip(1).collect::<Vec<_>>();
    let is_provisioning = match &names[..] {
        ["enrollments" | "enrollmentGroups" | "registrations", ..] => true,
        [scope, "registrations", _, ..] => !matches!(*scope, "devices" | "twins"),
        _ => false,
    };
    is_provisioning.then_some("Azure's Device Provisioning Service")
}

/// If `path` is an unsupported device route or AWS route, returns the error detail, which may suggest an alternative.
fn device_route(path: &str) -> Option<&'static str> {
    match &path.split('/').skip(1).collect::<Vec<_>>()[..] {
        ["devices", _, "messages", ..] => {
            Some("devices' messages by HTTPS are not supported: select MQTT, or MQTT over WebSockets, in Azure's SDK")
        }
        ["devices", _, "files", ..] => Some("file upload is not supported, because it needs Azure Blob Storage"),
        ["things" | "topics", ..] => {
            Some("AWS's HTTPS API is not supported: use the shadow topics over MQTT, or the REST API under /api/v1")
        }
        _ => None,
    }
}

fn not_found(request: &ServiceRequest) -> HttpProblem {
    let served: BTreeSet<&str> = ROUTES.iter().map(|route| route.path.as_str()).collect();
    let served = Vec::from_iter(served).join(", ");
    let detail = format!(
        "{} is not supported; the supported routes of Azure IoT Hub's service API are: {served}",
        request.uri().path()
    );
    HttpProblem::new(StatusCode::NOT_FOUND, "route-not-found", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provisioning_service_is_recognised_by_its_paths() {
        for path in ["/0ne0000/registrations/lamp/register", "/enrollments/lamp", "/enrollmentGroups/hall"] {
            assert!(other_service(path).is_some(), "{path}");
        }
        for path in ["/devices/registrations", "/twins/registrations/methods", "/"] {
            assert!(other_service(path).is_none(), "{path}");
        }
    }
}
