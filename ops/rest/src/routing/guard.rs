//! Wraps every authenticated route: checks the caller's scope, writes the audit log, and ends requests whose caller
//! loses access.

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
use crate::declaration::{Route, RouteTrait, SiteTokens};
use crate::limits::{ADMISSION_CHECK_INTERVAL, AUDIT_RETRY_AFTER};
use crate::request::consent::consent;
use crate::request::problem::HttpProblem;

/// A handler's description of a change for the audit log, used when the path alone does not describe the change.
struct AuditDetail(String);

/// Adds a detail to the request's audit line, beyond what the path says. Must never contain a secret.
pub(crate) fn audit_detail(request: &HttpRequest, detail: impl Into<String>) {
    request.extensions_mut().insert(AuditDetail(detail.into()));
}

/// The previous state of a resource that a request has changed or deleted, for the audit log.
struct AuditFormer(serde_json::Value);

/// Records in the request's audit line the previous state of the resource that it changed or deleted. `former` must
/// never contain a secret.
pub(crate) fn audit_former(request: &HttpRequest, former: &impl serde::Serialize) {
    request.extensions_mut().insert(AuditFormer(serde_json::json!(former)));
}

/// The audit detail of a change that continues after the response's headers are sent.
struct DeferredAuditDetail(oneshot::Receiver<String>);

/// Defers the request's audit detail, for a change whose outcome is known only when its response ends.
pub(crate) fn audit_end(request: &HttpRequest, detail: oneshot::Receiver<String>) {
    request.extensions_mut().insert(DeferredAuditDetail(detail));
}

/// Checks the caller's scope and runs the route's handler, recording writes in the audit log.
///
/// **Invariant:** a change that needs scope `operate` is synced to the audit log before it begins, and its outcome is
/// synced before the response. If the caller disconnects meanwhile, or the node is killed, the first line stays without
/// an outcome, which correctly shows that the outcome is unknown. A request that continues an audited operation, such
/// as a tunnel's I/O or a later step of a backup, gets no line of its own.
pub(crate) async fn guard(
    route: &Route,
    caller: Caller,
    rest: &Data<RestState>,
    request: ServiceRequest,
) -> ServiceResponse {
    let scope = route.scope.of_token().unwrap_or(TokenScope::Operate);
    let is_between = scope == TokenScope::Report && matches!(caller.scope(), TokenScope::Read | TokenScope::Steer);
    if caller.scope() < scope || is_between {
        let from = source(request.request());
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
    // Boxed, so that this large future does not enlarge the future of every read.
    Box::pin(recorded(kind, route, caller, rest, request)).await
}

/// Runs the handler, and aborts a long-running request, such as a waiting write or an upload, when its caller loses
/// access.
///
/// Routes of scope `operate`, and routes that act on the caller's own token, such as a sign-out, are never aborted,
/// because they may revoke their own caller's access.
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

/// Runs a write's handler, and records the write in the audit log.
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
    record.via = request.headers().get("twinmesh-via").and_then(|via| via.to_str().ok()).map(str::to_owned);
    if kind == Kind::Changes {
        match rest.audit.write(record.clone()).await {
            Ok(number) => record.begun = Some(number),
            Err(error) => return request.error_response(unaudited(&error)),
        }
    }
    // Handlers need the caller and the author, since a handler's behaviour and logging may depend on the caller's
    // rights.
    request.extensions_mut().insert(caller.clone());
    request.extensions_mut().insert(author);
    let response = call_while_admitted(route, &caller, rest, request).await;
    record.status = Some(response.status().as_u16());
    record.code =
        response.response().error().and_then(|error| Some(error.as_error::<HttpProblem>()?.code().to_owned()));
    record.detail = response.request().extensions().get::<AuditDetail>().map(|detail| detail.0.clone());
    if let Some(kinds) = consent(response.request()).discard() {
        record.detail = Some(record.detail.map_or_default(|detail| detail + "; ") + "discards " + &kinds);
    }
    record.former = response.request().extensions_mut().remove::<AuditFormer>().map(|former| {
        // Omit the previous state if the node's state is encrypted: the audit log is not encrypted, and a template may
        // hold a password.
        if rest.backups.key.is_some() { serde_json::json!({}) } else { former.0 }
    });
    let end = response.request().extensions_mut().remove::<DeferredAuditDetail>();
    if let Some(DeferredAuditDetail(ended)) = end.filter(|_| response.status().is_success()) {
        write_at_end(rest, record, ended).await;
        return while_admitted(response, caller, rest);
    }

    // Audit lines for refused writes of kind `Steering` are rate-limited. The exceptions are 401 and 410, which a
    // request may get while waiting for its device after the write was committed, and server errors other than 503,
    // which indicate faults.
    let is_refused = kind == Kind::Steering && matches!(response.status().as_u16(), 400 | 402..=409 | 411..=499 | 503);
    if let Some(record) = if is_refused { rest.watch.refused_write(record) } else { Some(record) } {
        // The request has already been handled, so ignore a failed audit write. The audit log itself counts and reports
        // lost lines.
        let _counted = rest.audit.write(record).await;
    }
    while_admitted(response, caller, rest)
}

/// Records the start of a change now, and its outcome once `ended` resolves.
async fn write_at_end(rest: &Data<RestState>, mut record: Record, ended: oneshot::Receiver<String>) {
    let begun = Record { status: None, ..record.clone() };
    record.begun = rest.audit.write(begun).await.ok();
    let audit = rest.audit.clone();
    rest.runtime.spawn(async move {
        let details: Vec<_> = ended.await.ok().into_iter().chain(record.detail).collect();
        record.detail = (!details.is_empty()).then(|| details.join("; "));
        let _counted = audit.write(record).await;
    });
}

pub(crate) fn unaudited(error: &crate::audit::AuditError) -> HttpProblem {
    let detail = format!("nothing was changed, because the audit entry could not be written: {error}");
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "audit-unavailable", detail).retry_after(AUDIT_RETRY_AFTER)
}

/// Makes a streaming response end when its token becomes invalid, the caller's rights change, or the caller's only site
/// moves to another cell.
fn while_admitted(response: ServiceResponse, caller: Caller, rest: &Data<RestState>) -> ServiceResponse {
    let permit = response.request().extensions_mut().remove::<SiteStreamPermit>();
    if !matches!(response.response().body().size(), BodySize::Stream) {
        return response;
    }
    // Prefer the request's own state, which is bound to its cell and limited to the caller's sites.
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
    /// Monotonic time of the last check of the caller.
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
