//! Authenticates a request by the shared access policy that signed it. The policy takes the place of an admin token.

use actix_web::dev::ServiceRequest;
use actix_web::http::{StatusCode, header};
use twin_cluster::tokens::{TokenRejection, TokenScope};
use twin_core::ids::{SiteId, TokenName};
use twin_mqtt::SasToken;

use crate::RestState;
use crate::audit::SecurityEventKind;
use crate::connections::unauthenticated::AnonymousConnection;
use crate::request::problem::HttpProblem;
use crate::routing::auth::record_event;
use crate::routing::caller::Caller;

/// The details of the caller's policy that handlers need. Stored in the request's extensions.
#[derive(Clone, Debug)]
pub(super) struct AzureAccessPolicy {
    pub(super) name: TokenName,
    /// The site of the devices that the policy registers.
    pub(super) site: SiteId,
    /// Whether the policy may register devices, and therefore may see their keys.
    pub(super) sees_keys: bool,
}

fn unauthorized(detail: impl Into<String>) -> HttpProblem {
    HttpProblem::new(StatusCode::UNAUTHORIZED, "unauthorized", detail)
}

fn token(request: &ServiceRequest) -> Result<SasToken<'_>, HttpProblem> {
    let mut given = request.headers().get_all(header::AUTHORIZATION);
    let token = match (given.next(), given.next()) {
        (Some(value), None) => value.to_str().ok().and_then(SasToken::parse),
        _ => None,
    };
    token.ok_or_else(|| {
        unauthorized(
            "send exactly one SAS token, as `Authorization: SharedAccessSignature sr=...&sig=...&se=...&skn=...`; `twinctl azure policy` \
             creates the signing key",
        )
    })
}

/// Checks that the token was issued for one of this node's host names, so that a token for another service cannot be
/// used here.
pub(super) fn check_token_host(rest: &RestState, request: &ServiceRequest) -> Result<(), HttpProblem> {
    let token = token(request)?;
    let host = token.resource();
    if rest.names.iter().any(|name| is_host(host, name)) {
        return Ok(());
    }
    let why = format!("the token is for host {host:?}, which is not a name of this node; add the name with --tls-name");
    record_event(rest, request.request(), SecurityEventKind::TokenRefused, |record| record.detail = Some(why.clone()));
    Err(unauthorized(why))
}

/// Returns true if `given` is the host name `name`, optionally followed by a port.
fn is_host(given: &str, name: &str) -> bool {
    let port = given.len().checked_sub(name.len()).and_then(|_| given.get(name.len()..));
    given.get(..name.len()).is_some_and(|host| host.eq_ignore_ascii_case(name))
        && port.is_some_and(|port| {
            port.is_empty() || port.strip_prefix(':').is_some_and(|port| port.bytes().all(|b| b.is_ascii_digit()))
        })
}

/// Authenticates a request, and returns its caller and policy.
pub(super) async fn admit(
    rest: &RestState,
    request: &ServiceRequest,
) -> Result<(Caller, AzureAccessPolicy), HttpProblem> {
    let token = token(request)?;
    let named = token.policy().unwrap_or_default();

    let unknown = || {
        let why = format!("policy {named:?} does not exist, or the token is signed with a different key");
        record_event(rest, request.request(), SecurityEventKind::TokenRefused, |record| {
            record.detail = Some(why.clone());
        });
        unauthorized(why)
    };
    let ended = |name: &str, what: &str| {
        record_event(rest, request.request(), SecurityEventKind::TokenExpired, |record| {
            record.who = Some(name.to_owned());
        });
        HttpProblem::new(
            StatusCode::UNAUTHORIZED,
            "token-expired",
            format!("{what} has expired according to this node's clock"),
        )
    };

    let name = TokenName::new(named).map_err(|_| unknown())?;
    let admitted = rest.cluster.registry()?.admit_policy(&name, |key| token.is_signed_by(key)).await;
    let (admin, site) = admitted.map_err(|not| match not {
        TokenRejection::Unknown | TokenRejection::ForBoxes { .. } => unknown(),
        TokenRejection::Expired { name } => ended(name.as_str(), &format!("policy {name}")),
        TokenRejection::Unavailable(refusal) => refusal.into(),
    })?;
    if token.has_ended(rest.clock.wall()) {
        return Err(ended(admin.name.as_str(), "the token"));
    }

    request.conn_data::<AnonymousConnection>().inspect(|tracker| tracker.mark_authenticated());
    let sees_keys = admin.scope >= TokenScope::Operate;
    let name = admin.name.clone();
    Ok((Caller::of_token(rest.cluster.cell()?, admin)?, AzureAccessPolicy { name, site, sees_keys }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_matches_with_or_without_a_port() {
        for host in ["hub.example", "HUB.example", "hub.example:8444"] {
            assert!(is_host(host, "hub.example"), "{host}");
        }
        for host in [
            "",
            "hub",
            "hub.example.org",
            "hub.example/devices/a",
            "hub.example:x",
            "a.hub.example",
            "\u{fc}ub.example",
        ] {
            assert!(!is_host(host, "hub.example"), "{host}");
        }
    }
}
