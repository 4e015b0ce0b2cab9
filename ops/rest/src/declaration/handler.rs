//! Adapts handlers with different argument lists to one calling convention.

use actix_web::dev::{self, ServiceRequest, ServiceResponse};
use actix_web::web::{Data, Payload};
use actix_web::{FromRequest as _, HttpRequest, HttpResponse};
use futures_util::future::LocalBoxFuture;

use super::{Idempotency, Route, RouteTrait};
use crate::RestState;
use crate::request::conditional::refuse_conditions;
use crate::request::consent::read_consent;
use crate::request::idempotency::refuse_key;
use crate::request::problem::HttpProblem;
use crate::request::query::check_names;
use crate::routing::forward::wanted_part;

type Response = Result<HttpResponse, HttpProblem>;
type ResponseFuture = LocalBoxFuture<'static, Response>;

/// A [`Handler`] with its type erased.
pub(super) type ErasedHandler = fn(HttpRequest, &mut dev::Payload, Data<RestState>) -> ResponseFuture;

/// A request handler: an async function that takes the request, and optionally the body and the server's state.
///
/// Replaces actix-web's own handlers, which instantiate several services for each route and so increase build time.
pub(crate) trait Handler<Arguments> {
    fn call(self, request: HttpRequest, body: &mut dev::Payload, rest: Data<RestState>) -> ResponseFuture;
}

impl<F: FnOnce(HttpRequest) -> R, R: Future<Output = Response> + 'static> Handler<()> for F {
    fn call(self, request: HttpRequest, _: &mut dev::Payload, _: Data<RestState>) -> ResponseFuture {
        Box::pin(self(request))
    }
}

impl<F: FnOnce(HttpRequest, Data<RestState>) -> R, R: Future<Output = Response> + 'static> Handler<RestState> for F {
    fn call(self, request: HttpRequest, _: &mut dev::Payload, rest: Data<RestState>) -> ResponseFuture {
        Box::pin(self(request, rest))
    }
}

impl<F, R> Handler<(Payload, RestState)> for F
where
    F: FnOnce(HttpRequest, Payload, Data<RestState>) -> R,
    R: Future<Output = Response> + 'static,
{
    fn call(self, request: HttpRequest, body: &mut dev::Payload, rest: Data<RestState>) -> ResponseFuture {
        let body = take_body(&request, body);
        Box::pin(self(request, body, rest))
    }
}

fn take_body(request: &HttpRequest, body: &mut dev::Payload) -> Payload {
    Payload::from_request(request, body).into_inner().unwrap_or_else(|_| unreachable!("taking a body cannot fail"))
}

impl Route {
    /// Runs the handler, with the state that routing has chosen for the request.
    pub(crate) async fn call(&self, request: ServiceRequest) -> ServiceResponse {
        let (request, mut body) = request.into_parts();
        let response = async {
            if let Idempotency::Refused(operation) = self.idempotency {
                refuse_key(&request, operation)?;
            }
            // A step that another node runs in this cell, such as a moved twin's deletion, may have a condition.
            if self.refuses_conditions() && wanted_part(&request).is_none() {
                refuse_conditions(&request)?;
            }
            if !request.query_string().is_empty() && !self.has(RouteTrait::IgnoresQuery) {
                check_names(request.query_string(), self.query_parameters())?;
                self.takes_consent().then(|| read_consent(&request)).transpose()?;
            }
            let rest = request.app_data::<Data<RestState>>().cloned();
            let rest = rest.ok_or_else(|| HttpProblem::internal("the REST server has no state"))?;
            (self.handler)(request.clone(), &mut body, rest).await
        };
        let response = response.await.unwrap_or_else(HttpResponse::from_error);
        ServiceResponse::new(request, response)
    }
}
