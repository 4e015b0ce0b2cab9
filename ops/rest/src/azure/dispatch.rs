//! Routes requests of Azure's SDKs to their handlers.
//!
//! A standby sends a request on as it came, and the active node does the rest, the token's signature included. Only whether the token was
//! made for this service is looked at by the node that the client chose: it alone knows by which names it is reached.

use std::rc::Rc;

use actix_web::dev::{Service, ServiceFactory, ServiceRequest, ServiceResponse, always_ready};
use actix_web::http::header::{HeaderName, HeaderValue, IF_MATCH};
use actix_web::http::{Method, StatusCode, Uri};
use actix_web::web::{self, Data};
use actix_web::{Error, HttpMessage as _};
use futures_util::future::LocalBoxFuture;
use twin_cluster::tokens::TokenScope;

use super::cells::of_cell;
use super::policy::{admit, made_for_this};
use super::problem::in_azures_form;
use super::{bulk, device_list, devices, jobs, methods, query, twins};
use crate::RestState;
use crate::connections::forwarded::FromStandbyMarker;
use crate::metrics::RouteMetrics;
use crate::request::problem::HttpProblem;
use crate::routing::dispatch::{RoutedPath, find, places};
use crate::routing::forward::{ActiveNode, forward};
use crate::routing::guard::guard;
use crate::routing::request_log::observe;
use crate::routing::routes::{API, ApiEndpoint};

/// The query parameter that every request carries, and that is ignored.
const API_VERSION: &str = "api-version=";
const OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");
/// Query parameter that the handlers of the admin REST are given for changes of twins.
const SET_AGAIN: &str = "again=true";

fn routes() -> Vec<ApiEndpoint> {
    let registry =
        |path| ApiEndpoint::at(path).on(Method::GET, web::to(device_list::list)).on(Method::POST, web::to(bulk::post));
    vec![
        ApiEndpoint::at("/twins/{id}")
            .on(Method::GET, web::to(twins::get))
            .on(Method::PATCH, web::to(twins::patch))
            .on(Method::PUT, web::to(twins::put))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/twins/{id}/methods").on(Method::POST, web::to(methods::call)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/devices/query").on(Method::POST, web::to(query::query)).changed_by(TokenScope::Read),
        ApiEndpoint::at("/jobs").on(Method::GET, web::to(jobs::list_transfers)),
        ApiEndpoint::at("/jobs/v2/query").on(Method::GET, web::to(jobs::list)),
        ApiEndpoint::at("/jobs/v2/{id}")
            .on(Method::GET, web::to(jobs::get))
            .on(Method::PUT, web::to(jobs::put))
            .changed_by(TokenScope::Steer),
        ApiEndpoint::at("/jobs/v2/{id}/cancel").on(Method::POST, web::to(jobs::cancel)).changed_by(TokenScope::Steer),
        // As registering a device by the admin REST, this needs scope `operate`.
        ApiEndpoint::at("/devices/{id}")
            .on(Method::GET, web::to(devices::get))
            .on(Method::PUT, web::to(devices::put))
            .on(Method::DELETE, web::to(devices::delete)),
        registry("/devices"),
        // The SDKs for C# and Node end the path with a slash.
        registry("/devices/"),
    ]
}

/// Makes each worker its [`AzureRouter`].
pub(crate) struct AzureRouterFactory(Data<RestState>);

/// The routes of a worker.
pub(crate) struct AzureRouter {
    rest: Data<RestState>,
    places: Vec<Rc<RoutedPath>>,
    nowhere: Rc<RouteMetrics>,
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
    type Future = LocalBoxFuture<'static, Result<AzureRouter, ()>>;

    fn new_service(&self, (): ()) -> Self::Future {
        let rest = self.0.clone();
        Box::pin(async move {
            let places = places(&rest, "", routes()).await?;
            let nowhere = Rc::new(RouteMetrics::new(&rest.metrics.requests, "unmatched"));
            Ok(AzureRouter { rest, places, nowhere })
        })
    }
}

impl Service<ServiceRequest> for AzureRouter {
    type Response = ServiceResponse;
    type Error = Error;
    type Future = LocalBoxFuture<'static, Result<ServiceResponse, Error>>;

    always_ready!();

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let found = find(&self.places, request.match_info().unprocessed());
        let (rest, nowhere) = (self.rest.clone(), Rc::clone(&self.nowhere));
        Box::pin(async move {
            let metrics = found.as_ref().map_or(&*nowhere, |place| &place.metrics);
            let answered = |request| async { answer(&rest, found.as_deref(), request).await.map(in_azures_form) };
            observe(&rest, metrics, request, answered).await
        })
    }
}

async fn answer(
    rest: &Data<RestState>,
    place: Option<&RoutedPath>,
    mut request: ServiceRequest,
) -> Result<ServiceResponse, Error> {
    if let Some(service) = other_service(request.path()) {
        let detail = format!(
            "{service} is not supported: connect the device directly, with the connection string that `twinctl azure device ID` prints"
        );
        let problem = HttpProblem::new(StatusCode::NOT_FOUND, "not-served", detail);
        return Ok(request.error_response(problem));
    }
    // The SDK for Java has no PATCH.
    if *request.method() == Method::POST && request.headers().get(OVERRIDE).is_some_and(|method| method == "PATCH") {
        request.head_mut().method = Method::PATCH;
    }
    if request.conn_data::<FromStandbyMarker>().is_none()
        && let Err(problem) = made_for_this(rest, &request)
    {
        return Ok(request.error_response(problem));
    }
    // Where there are several cells, each has its own active node.
    let of_its_cell;
    let mut leads = rest;
    if let Some(place) = place.filter(|_| rest.cluster.has_further_cells()) {
        match Box::pin(of_cell(rest, place, &mut request)).await {
            Ok(found) => of_its_cell = found,
            Err(problem) => return Ok(request.error_response(problem)),
        }
        leads = &of_its_cell;
    }
    if leads.nodes.active() != ActiveNode::Here {
        // The active node would take it for one of the admin REST.
        if place.is_none() {
            let problem = not_found(&request);
            return Ok(request.error_response(problem));
        }
        if let Some(answer) = Box::pin(forward(leads, &mut request)).await {
            // Not by `into_response`, which forgets the problem that an answer was made of.
            return Ok(ServiceResponse::new(request.into_parts().0, answer));
        }
    }
    let admitted = admit(rest, &request).await.and_then(|(admin, policy)| {
        let place = place.ok_or_else(|| not_found(&request))?;
        let way = place.way(request.method())?;
        Ok((admin, policy, way.guarded(place), in_our_form(&request)?))
    });
    match admitted {
        Ok((admin, policy, guarded, target)) => {
            request.head_mut().uri = target;
            if request.headers().get(IF_MATCH).is_some_and(|given| given == "\"*\"") {
                request.headers_mut().insert(IF_MATCH, HeaderValue::from_static("*"));
            }
            request.extensions_mut().insert(policy);
            guard(guarded, admin, rest, request).await
        }
        Err(problem) => Ok(request.error_response(problem)),
    }
}

/// The address that the handlers of the admin REST read: below [`API`], and without the version of Azure's.
fn in_our_form(request: &ServiceRequest) -> Result<Uri, HttpProblem> {
    let given = request.query_string().split('&').filter(|pair| !pair.is_empty() && !pair.starts_with(API_VERSION));
    let path = request.uri().path();
    // A hub sends and counts what is desired again.
    let is_change = path.starts_with("/twins/") && matches!(*request.method(), Method::PATCH | Method::PUT);
    let query = given.chain(is_change.then_some(SET_AGAIN)).collect::<Vec<_>>().join("&");
    let target = if query.is_empty() { format!("{API}{path}") } else { format!("{API}{path}?{query}") };
    target.parse().map_err(|error| HttpProblem::bad_request("bad-address", format!("invalid request URL: {error}")))
}

/// Names the other Azure service to which a path belongs, if any. Programs that begin with it hear its name before their token is looked at,
/// which was made for that service.
fn other_service(path: &str) -> Option<&'static str> {
    let names = path.split('/').skip(1).collect::<Vec<_>>();
    let is_provisioning = match &names[..] {
        ["enrollments" | "enrollmentGroups" | "registrations", ..] => true,
        [scope, "registrations", _, ..] => !matches!(*scope, "devices" | "twins"),
        _ => false,
    };
    is_provisioning.then_some("Azure's Device Provisioning Service")
}

fn not_found(request: &ServiceRequest) -> HttpProblem {
    let served = routes().iter().map(|endpoint| endpoint.path).collect::<Vec<_>>().join(", ");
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
    fn the_provisioning_service_is_known_by_its_addresses() {
        for path in ["/0ne0000/registrations/lamp/register", "/enrollments/lamp", "/enrollmentGroups/hall"] {
            assert!(other_service(path).is_some(), "{path}");
        }
        for path in ["/devices/registrations", "/twins/registrations/methods", "/"] {
            assert!(other_service(path).is_none(), "{path}");
        }
    }
}
