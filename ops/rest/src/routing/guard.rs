//! Around every route: is the token's scope enough, and what of it goes into the audit log.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::{Method, StatusCode};
use actix_web::web::{Bytes, Data};
use actix_web::{HttpMessage as _, HttpRequest};
use tokio::sync::oneshot;
use twin_cluster::tokens::TokenScope;

use super::auth::source;
use super::caller::Caller;
use super::site_streams::SiteStreamPermit;
use crate::RestState;
use crate::all_cells::continues_backup;
use crate::audit::{Kind, Record, SecurityEventKind};
use crate::limits::{ADMISSION_CHECK_INTERVAL, AUDIT_RETRY_AFTER};
use crate::request::problem::HttpProblem;
use crate::route::{Route, RouteTrait, SiteTokens};

/// A handler's description of a change for the audit log, where the path does not say enough.
struct AuditDetail(String);

/// Says more of a change than its path does. Never a secret.
pub(crate) fn audit_detail(request: &HttpRequest, detail: impl Into<String>) {
    request.extensions_mut().insert(AuditDetail(detail.into()));
}

/// The end of a change that goes on behind the head of its answer.
struct DeferredAuditDetail(oneshot::Receiver<String>);

/// Says that what is to be said of a change is known only when it ends.
pub(crate) fn audit_end(request: &HttpRequest, detail: oneshot::Receiver<String>) {
    request.extensions_mut().insert(DeferredAuditDetail(detail));
}

/// Lets a request pass to its route.
///
/// **Invariant:** a change that needs scope `operate` is in the audit log, on the disk, before it is begun, and its outcome before it
/// is answered. If the caller goes meanwhile, or the node is killed, the first line stays without an outcome, which is the truth.
pub(crate) async fn guard(
    route: &Route,
    caller: Caller,
    rest: &Data<RestState>,
    request: ServiceRequest,
) -> ServiceResponse {
    let scope = route.scope.of_token().unwrap_or(TokenScope::Operate);
    let is_between = scope == TokenScope::Report && matches!(caller.scope(), TokenScope::Read | TokenScope::Steer);
    if caller.scope() < scope || is_between {
        let from = source(&request);
        let asked = format!("{} {}", request.method(), request.path());
        rest.watch.seen(SecurityEventKind::ScopeRefused, caller.name().to_owned(), |record| {
            record.who = Some(rest.cluster.name_of(&caller));
            record.from = Some(from);
            record.target = Some(asked);
        });
        return request.error_response(HttpProblem::scope(&caller, scope));
    }
    let kind = match (scope, request.method()) {
        (_, &Method::GET | &Method::HEAD) | (TokenScope::Read | TokenScope::Report, _) => None,
        (TokenScope::Edit | TokenScope::Steer, _) => Some(Kind::Steering),
        (TokenScope::Operate, _) => Some(Kind::Changes),
    };
    let is_recorded_earlier =
        route.has(RouteTrait::Unaudited) || route.has(RouteTrait::Backup) && continues_backup(request.request());
    let Some(kind) = kind.filter(|_| !is_recorded_earlier) else {
        return while_admitted(call_while_admitted(route, &caller, rest, request).await, caller, rest);
    };
    // Boxed, so that reads do not carry the room that this needs from hand to hand.
    Box::pin(recorded(kind, route, caller, rest, request)).await
}

/// Runs the handler, and ends a slow one, such as a waiting write or an upload, when its caller loses access.
///
/// A change of scope `operate` and a sign-out always finish, since they may end their own caller's access.
async fn call_while_admitted(
    route: &Route,
    caller: &Caller,
    rest: &RestState,
    request: ServiceRequest,
) -> ServiceResponse {
    let scope = route
        .scope
        .of_token()
        .filter(|scope| *scope < TokenScope::Operate && route.site_tokens != SiteTokens::OwnToken);
    let head = request.request().clone();
    let mut call = std::pin::pin!(route.call(request));
    let Some(scope) = scope else { return call.await };
    let mut is_slow = false;
    loop {
        let response = tokio::time::timeout(ADMISSION_CHECK_INTERVAL, &mut call).await;
        is_slow |= response.is_err();
        if is_slow && let Some(problem) = caller.withdrawal(&rest.cluster.cell, scope) {
            return ServiceResponse::from_err(problem, head);
        }
        if let Ok(response) = response {
            return response;
        }
    }
}

/// A change, with its lines in the audit log.
async fn recorded(
    kind: Kind,
    route: &Route,
    caller: Caller,
    rest: &Data<RestState>,
    request: ServiceRequest,
) -> ServiceResponse {
    let mut record = Record::new(kind, format!("{} {}", request.method(), route.path));
    let author = Arc::new(rest.cluster.author(&caller));
    record.who = Some(author.parent.as_deref().unwrap_or(caller.name()).to_owned());
    record.from = request.peer_addr().map(|peer| peer.to_string());
    record.target = Some(request.path().to_owned());
    if kind == Kind::Changes {
        match rest.audit.write(record.clone()).await {
            Ok(number) => record.begun = Some(number),
            Err(error) => return request.error_response(unaudited(&error)),
        }
    }
    // A route may do more for who may do more, and log more of it.
    request.extensions_mut().insert(caller.clone());
    request.extensions_mut().insert(author);
    let response = call_while_admitted(route, &caller, rest, request).await;
    record.status = Some(response.status().as_u16());
    record.code =
        response.response().error().and_then(|error| Some(error.as_error::<HttpProblem>()?.code().to_owned()));
    record.detail = response.request().extensions().get::<AuditDetail>().map(|detail| detail.0.clone());
    let end = response.request().extensions_mut().remove::<DeferredAuditDetail>();
    if let Some(DeferredAuditDetail(ended)) = end.filter(|_| response.status().is_success()) {
        write_at_end(rest, record, ended).await;
        return while_admitted(response, caller, rest);
    }
    // It is done, whatever becomes of the line; a lost one is counted and logged there.
    let _counted = rest.audit.write(record).await;
    while_admitted(response, caller, rest)
}

/// Writes that a change was begun, and how it ended when it has.
async fn write_at_end(rest: &Data<RestState>, mut record: Record, ended: oneshot::Receiver<String>) {
    let begun = Record { status: None, ..record.clone() };
    record.begun = rest.audit.write(begun).await.ok();
    let audit = rest.audit.clone();
    rest.runtime.spawn(async move {
        record.detail = ended.await.ok();
        let _counted = audit.write(record).await;
    });
}

pub(crate) fn unaudited(error: &crate::audit::AuditError) -> HttpProblem {
    let detail = format!("nothing was changed, because the audit entry could not be written: {error}");
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "audit-unavailable", detail).retry_after(AUDIT_RETRY_AFTER)
}

/// An answer that goes on and on ends when its token does, when the caller's rights change, or when their only site has left the cell that answers.
fn while_admitted(response: ServiceResponse, caller: Caller, rest: &Data<RestState>) -> ServiceResponse {
    let permit = response.request().extensions_mut().remove::<SiteStreamPermit>();
    if !matches!(response.response().body().size(), BodySize::Stream) {
        return response;
    }
    // That of the request is of its cell, and limited to the site of its token.
    let rest = response.request().app_data::<Data<RestState>>().unwrap_or(rest).clone();
    response.map_body(|_, body| {
        let checked_at = rest.clock.monotonic();
        BoxBody::new(TokenCheckedBody { body, caller, rest, checked_at, _permit: permit })
    })
}

struct TokenCheckedBody {
    body: BoxBody,
    caller: Caller,
    rest: Data<RestState>,
    /// Monotonic.
    checked_at: Duration,
    _permit: Option<SiteStreamPermit>,
}

impl MessageBody for TokenCheckedBody {
    type Error = Box<dyn std::error::Error>;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Box<dyn std::error::Error>>>> {
        let chunk = std::task::ready!(Pin::new(&mut self.body).poll_next(context));
        let now = self.rest.clock.monotonic();
        if now.saturating_sub(self.checked_at) >= ADMISSION_CHECK_INTERVAL {
            self.checked_at = now;
            if !self.caller.is_current(&self.rest.cluster.cell) || self.rest.cluster.has_limit_moved() {
                tracing::info!(caller = %self.caller.name(), "closing a streaming HTTP response because its token is no longer valid, or its rights have changed");
                return Poll::Ready(None);
            }
        }
        Poll::Ready(chunk)
    }
}
