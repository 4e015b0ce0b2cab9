//! `/api/v1/tokens`: creating, listing and revoking admin tokens.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::access as api;
use twin_automation::SiteCondition;
use twin_cluster::tokens::{NewToken, TokenError, TokenRequest, TokenScope, TokenView};
use twin_core::ids::{SiteId, TokenName};
use twin_core::site::SiteReach;
use twin_people::{Rights, Session};

use crate::RestState;
use crate::declaration::routes;
use crate::limits::TOKEN_LIFE_MAX;
use crate::openapi::idempotency::CREDENTIAL_KEYS;
use crate::request::document::{created_secret, json, render, time};
use crate::request::idempotency::keyed;
use crate::request::problem::HttpProblem;
use crate::request::segments::token_name;
use crate::request::typed::{id_at, in_range, read_body};
use crate::routing::auth::admitted;
use crate::routing::caller::Credential;
use crate::routing::guard::audit_detail;

routes! {
    GET "/token" => shown {
        scope: Read, cell: First, site_tokens: OwnToken, idempotency: Ignored,
        openapi(
            tag = "access", operation_id = "getOwnToken", summary = "Reads the name and permissions of the request's own token",
            responses((status = 200, description = "The token", body = api::Token)),
        )
    }

    GET "/tokens" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "access", operation_id = "listTokens", summary = "Lists all admin tokens, without their secrets",
            responses((status = 200, description = "The tokens", body = api::Tokens)),
        )
    }

    POST "/tokens" => post {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Keyed(CREDENTIAL_KEYS),
        openapi(
            tag = "access", operation_id = "addToken", summary = "Creates an admin token",
            request_body(content = api::TokenPost, content_type = "application/json"),
            responses(
                (status = 201, description = "The token, shown once", body = api::NewToken),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The name is taken, the site is being deleted, the limit of tokens is reached, or a node runs a release that does not support scope `edit`"),
            ),
        )
    }

    DELETE "/tokens/{name}" => delete {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("revoking a token (a retry gets 404 once the token is revoked)"),
        openapi(
            tag = "access", operation_id = "revokeToken",
            summary = "Revokes an admin token, and closes the streams that were opened with it",
            params(("name" = String, Path, description = "The token's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            responses(
                (status = 204, description = "Revoked"),
                (status = 404, description = "There is no such token"),
                (status = 409, description = "The token cannot be revoked: it is the last one that can create tokens"),
            ),
        )
    }
}

/// Builds the response body for a new token, which includes its secret.
pub(crate) fn new_token_body(made: NewToken) -> api::NewToken {
    api::NewToken { about: token_body(made.view), token: made.text }
}

fn token_body(token: TokenView) -> api::Token {
    api::Token {
        name: token.name.to_string(),
        scope: token.scope.as_str().to_owned(),
        created_at: time(token.created_at),
        expires_at: token.expires_at.and_then(time),
        expired: token.expired,
        azure_site: token.policy_site.map(|site| site.to_string()),
        console_of: token.console_of.map(|name| name.to_string()),
        site: token.site.map(|site| site.to_string()),
        sites: token.group,
        ..api::Token::default()
    }
}

/// Converts a person's session to the API's representation of a token.
pub(crate) fn session_body(session: &Session) -> api::Token {
    let own = api::Token {
        name: session.name.to_string(),
        scope: session.rights.scope.as_str().to_owned(),
        expires_at: time(session.until),
        person: true,
        ..api::Token::default()
    };
    with_sites(own, &session.rights)
}

/// Adds to `token` the sites in which the caller currently has the scopes `read` and `steer`.
fn with_sites(token: api::Token, rights: &Rights) -> api::Token {
    let ids = |reach: &SiteReach| reach.sites().map(|sites| sites.iter().map(ToString::to_string).collect());
    let read = rights.reach(TokenScope::Read);
    let steer_sites = Some(rights.reach(TokenScope::Steer)).filter(|steer| *steer != read).and_then(ids);
    match read {
        SiteReach::Site(site) => api::Token { site: Some(site.to_string()), ..token },
        _ => api::Token { read_sites: ids(read), steer_sites, ..token },
    }
}

impl From<TokenError> for HttpProblem {
    fn from(error: TokenError) -> Self {
        let detail = error.to_string();
        match error {
            TokenError::Exists { .. } => Self::new(StatusCode::CONFLICT, "token-exists", detail),
            TokenError::NotFound { .. } => Self::new(StatusCode::NOT_FOUND, "token-not-found", detail),
            TokenError::Last { .. } => Self::new(StatusCode::CONFLICT, "last-token", detail),
            TokenError::TooMany | TokenError::TooManyOfSites => {
                Self::new(StatusCode::CONFLICT, "too-many-tokens", detail)
            }
            TokenError::Refused(refusal) => refusal.into(),
        }
    }
}

async fn shown(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let caller = admitted(&rest, &request)?;
    let body = match caller.credential {
        Credential::Session(session, _) => session_body(&session),
        Credential::Token(admin) => {
            let own = rest.cluster.own_token(&admin).await?.ok_or(TokenError::NotFound { name: admin.name })?;
            with_sites(token_body(own), &caller.rights)
        }
    };
    json(StatusCode::OK, &body)
}

async fn list(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let tokens = rest.cluster.registry()?.tokens().await?.into_iter().map(token_body).collect();
    json(StatusCode::OK, &api::Tokens { tokens })
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let given: api::TokenPost = read_body(&request, payload).await?;

    let name: TokenName = id_at("/name", &given.name)?;
    let scope = match given.scope {
        api::Scope::Read => TokenScope::Read,
        api::Scope::Steer => TokenScope::Steer,
        api::Scope::Operate => TokenScope::Operate,
        api::Scope::Edit => TokenScope::Edit,
        api::Scope::Report => TokenScope::Report,
    };
    let lives_for =
        in_range("expiresInSeconds", given.expires_in_seconds, 1..=TOKEN_LIFE_MAX.as_secs())?.map(Duration::from_secs);
    let ends =
        lives_for.map_or_else(|| "never ends".to_owned(), |lifetime| format!("ends in {} s", lifetime.as_secs()));

    let policy_site = given.azure_site.map(|site| id_at::<SiteId>("/azureSite", &site)).transpose()?;
    let site = given.site.map(|site| id_at::<SiteId>("/site", &site)).transpose()?;
    if site.is_some() && (scope == TokenScope::Operate || policy_site.is_some()) {
        let detail =
            "a token limited to a site must have scope \"read\", \"steer\", \"edit\" or \"report\", and no azureSite";
        return Err(HttpProblem::rule("token-of-site", "/site", detail));
    }
    if site.is_none() && scope == TokenScope::Edit {
        return Err(HttpProblem::rule(
            "token-of-site",
            "/site",
            "a token of scope \"edit\" must be limited to a site: set `site`",
        ));
    }

    let group = given.sites;
    group.as_deref().map(SiteCondition::parse).transpose()?;
    if group.is_some()
        && (matches!(scope, TokenScope::Operate | TokenScope::Report) || policy_site.is_some() || site.is_some())
    {
        let detail = "a token with `sites` must have scope \"read\" or \"steer\", and neither site nor azureSite";
        return Err(HttpProblem::rule("token-of-site", "/sites", detail));
    }

    let limited = site
        .as_ref()
        .map(|site| format!(", site {site}"))
        .or_else(|| group.as_ref().map(|group| format!(", sites {group}")));
    let mut asked = vec![name.as_str(), scope.as_str(), &ends];
    asked.extend(policy_site.as_ref().map(SiteId::as_str));
    asked.extend(limited.as_deref());
    let once = keyed(&request, "token 1", &asked)?;
    let what = if policy_site.is_some() { "policy" } else { "token" };
    audit_detail(&request, format!("{what} {name}, scope {}{}, {ends}", scope.as_str(), limited.unwrap_or_default()));

    let mut reach = SiteReach::All;
    if let Some(group) = &group {
        let people = rest.cluster.people()?;
        reach = people.current_directory()?.group(group)?;
    }

    let made = rest
        .cluster
        .registry()?
        .add_token(TokenRequest { name, scope, lives_for, policy_site, site, group }, once)
        .await?;

    let mut body = new_token_body(made);
    body.about.read_sites = reach.sites().map(|sites| sites.iter().map(ToString::to_string).collect());
    Ok(created_secret(render(&body)?))
}

async fn delete(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    rest.cluster.registry()?.revoke_token(&token_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}
