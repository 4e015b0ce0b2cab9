//! Authenticates the bearer token that every route under `/api/v1` needs.

use actix_web::HttpRequest;
use actix_web::dev::ServiceRequest;
use actix_web::http::header::HeaderMap;
use actix_web::http::{StatusCode, header};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use twin_cluster::tokens::TokenRejection;
use twin_people::SessionError;

use super::caller::{Caller, Rejection};
use super::forward::ActiveNode;
use crate::RestState;
use crate::audit::{Record, SecurityEventKind};
use crate::connections::unauthenticated::AnonymousConnection;
use crate::limits::{COPY_CHECK_INTERVAL, REPLICA_CATCH_UP_TIMEOUT};
use crate::request::problem::HttpProblem;
use crate::request::stale;

/// Returns a request's source IP address, without the port. Security events are grouped by this address.
pub(crate) fn source(request: &HttpRequest) -> String {
    request.peer_addr().map_or_else(|| "unknown".to_owned(), |peer| peer.ip().to_string())
}

/// Authenticates a request's token. Authentication precedes any error about the requested resource, so an
/// unauthenticated client learns nothing, not even which routes exist.
///
/// There is no lock-out after failures: tokens have 256 random bits, a wrong token costs only one hash and one row
/// lookup, and a lock-out would also hit clients behind the same proxy as an attacker.
///
/// **Invariant:** a token is refused as unknown only if the lookup saw every commit made before the request arrived.
/// This node may have lost leadership without knowing it, and the token may have been created under the next leader.
pub(crate) async fn admit(rest: &RestState, request: &ServiceRequest) -> Result<Caller, HttpProblem> {
    let token = shown(request.headers())?;
    let admitted = match Caller::identify(&rest.cluster.cell, token) {
        // Boxed, so that this large future does not enlarge the future of every request.
        Err(rejection) if rejection.is_unknown() => Box::pin(identify_when_current(rest, token)).await?,
        admitted => admitted,
    };
    let caller = admitted.map_err(|rejection| match rejection {
        Rejection::Token(not) => refuse(rest, request, not),
        Rejection::Session(error) => refuse_session(rest, request, error),
    })?;
    request.conn_data::<AnonymousConnection>().inspect(|tracker| tracker.mark_authenticated());
    Ok(caller)
}

/// Rechecks a token that this node does not know. The active node first confirms its leadership. A standby waits
/// until its replica has the token, or has every commit from before the request arrived.
///
/// # Errors
/// 503: the replica did not catch up in time, and may lack the token.
async fn identify_when_current(rest: &RestState, token: &str) -> Result<Result<Caller, Rejection>, HttpProblem> {
    if rest.nodes.active() == ActiveNode::Here {
        return Ok(Caller::identify_proven(&rest.cluster.cell, token).await);
    }
    let came = rest.clock.monotonic();
    let mut checks = tokio::time::interval(COPY_CHECK_INTERVAL);
    loop {
        let waited = rest.clock.monotonic().saturating_sub(came);
        let is_caught_up = rest.nodes.staleness().is_some_and(|age| age <= waited);
        let admitted = Caller::identify(&rest.cluster.cell, token);
        if is_caught_up || !admitted.as_ref().is_err_and(Rejection::is_unknown) {
            return Ok(admitted);
        }
        if waited > REPLICA_CATCH_UP_TIMEOUT {
            return Err(stale::unknown());
        }
        checks.tick().await;
    }
}

/// Returns the caller of a request that [`admit`] has authenticated.
///
/// # Errors
/// 401: the token has expired or been revoked since that authentication.
pub(crate) fn admitted(rest: &RestState, request: &HttpRequest) -> Result<Caller, HttpProblem> {
    Caller::identify(&rest.cluster.cell, shown(request.headers())?)
        .map_err(|_| refused("the token has just expired or been revoked"))
}

/// Turns the password of Basic authentication into a bearer token, for clients that support only Basic authentication.
/// The user name is ignored.
pub(super) fn take_basic_password(headers: &mut HeaderMap) {
    let bearer = || {
        let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        let decoded = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        header::HeaderValue::from_str(&format!("Bearer {}", str::from_utf8(&decoded).ok()?.split_once(':')?.1)).ok()
    };
    if let Some(bearer) = bearer().filter(|_| headers.get_all(header::AUTHORIZATION).count() == 1) {
        headers.insert(header::AUTHORIZATION, bearer);
    }
}

fn refused(detail: &str) -> HttpProblem {
    HttpProblem::new(StatusCode::UNAUTHORIZED, "unauthorized", detail)
}

/// Extracts the bearer token from a request's headers.
pub(crate) fn shown(headers: &HeaderMap) -> Result<&str, HttpProblem> {
    let mut given = headers.get_all(header::AUTHORIZATION);
    let (Some(value), None) = (given.next(), given.next()) else {
        return Err(refused(
            "send exactly one admin token, as `Authorization: Bearer <token>`; the initial token is in admin.token in the data directory",
        ));
    };
    let (scheme, token) = value.to_str().unwrap_or_default().split_once(' ').unwrap_or_default();
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(refused("the Authorization header must have the form `Bearer <token>`"));
    }
    Ok(token.trim())
}

/// Converts a token's rejection into an HTTP error, and records the security event.
fn refuse(rest: &RestState, request: &ServiceRequest, not: TokenRejection) -> HttpProblem {
    let record =
        |who| record_event(rest, request.request(), SecurityEventKind::TokenRefused, |record| record.who = who);
    match not {
        TokenRejection::Unknown => {
            record(None);
            refused("the token is unknown to this cluster, or has been revoked")
        }
        TokenRejection::Expired { name } => {
            record_event(rest, request.request(), SecurityEventKind::TokenExpired, |record| {
                (record.who, record.target) = (Some(name.to_string()), None);
            });
            let detail = format!("token {name} has expired; ask an operator for a new token");
            HttpProblem::new(StatusCode::UNAUTHORIZED, "token-expired", detail)
        }
        TokenRejection::ForBoxes { name } => {
            record(Some(name.to_string()));
            refused(&format!(
                "token {name} has the scope edit, which nodes do not accept: it is for handheld terminals that \
                 connect to a gateway in the store"
            ))
        }
        TokenRejection::Unavailable(refusal) => refusal.into(),
    }
}

fn refuse_session(rest: &RestState, request: &ServiceRequest, error: SessionError) -> HttpProblem {
    if !matches!(error, SessionError::Refused(_)) {
        let details = |record: &mut Record| record.detail = Some(error.to_string());
        record_event(rest, request.request(), SecurityEventKind::TokenRefused, details);
    }
    error.into()
}

/// Records a security event with the request's source and target.
pub(crate) fn record_event(
    rest: &RestState,
    request: &HttpRequest,
    event: SecurityEventKind,
    details: impl FnOnce(&mut Record),
) {
    let from = source(request);
    rest.watch.seen(event, from.clone(), |record| {
        record.from = Some(from);
        record.target = Some(format!("{} {}", request.method(), request.path()));
        details(record);
    });
}

impl From<SessionError> for HttpProblem {
    fn from(error: SessionError) -> Self {
        match error {
            SessionError::Refused(refusal) => refusal.into(),
            SessionError::NoRole { .. } => Self::new(StatusCode::UNAUTHORIZED, "no-role", error.to_string()),
            _ => refused(&error.to_string()),
        }
    }
}
