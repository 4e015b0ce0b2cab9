//! Builds the actix application that routes a connection's requests.

use std::future::{Ready, ready};

use actix_http::ConnectionType;
use actix_service::ServiceFactory;
use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::web::{Data, to};
use actix_web::{App, HttpRequest, HttpResponse};

use super::azure::AzureRouterFactory;
use super::connections::server::ServiceKind;
use super::connections::starting::StartupState;
use super::handlers::monitoring::health::{alive, not_ready};
use super::routing::dispatch::RouterFactory;

/// Builds the application for one kind of service: the REST API, Azure's API, or the startup placeholder.
pub(super) fn application(
    serves: ServiceKind,
) -> App<
    impl ServiceFactory<
        ServiceRequest,
        Config = (),
        Response = ServiceResponse<impl MessageBody>,
        Error = actix_web::Error,
        InitError = (),
    >,
> {
    match serves {
        ServiceKind::Node(rest) => App::new().app_data(rest.clone()).default_service(RouterFactory::new(rest)),
        ServiceKind::Azure(rest) => App::new().app_data(rest.clone()).default_service(AzureRouterFactory::new(rest)),
        ServiceKind::Starting(starting) => App::new().app_data(starting).default_service(to(answer_starting)),
    }
}

/// Responds to all requests while the node is starting.
fn answer_starting(request: HttpRequest, starting: Data<StartupState>) -> Ready<HttpResponse> {
    let mut response = if request.path() == "/healthz" {
        alive().unwrap_or_else(|problem| problem.response())
    } else {
        not_ready(&starting.budgets, &starting.detail).response()
    };
    // Close the connection, so that the client reconnects to the real REST server once it is up.
    response.head_mut().set_connection_type(ConnectionType::Close);
    ready(response)
}
