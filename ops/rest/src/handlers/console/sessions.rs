//! `/api/v1/console:signIn` and `/api/v1/console:signOut`: the cookie that keeps a browser signed in.
//!
//! **Invariant:** the cookie holds a [console token](super::codes) or a person's session, never an admin token. So the
//! credential expires after 12 hours at the latest, and is valid on every node. A console token has the scope and sites
//! of its parent admin token, and becomes invalid together with the parent.

use actix_web::http::{StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};

use crate::RestState;
use crate::audit::{Kind, Record};
use crate::declaration::routes;
use crate::request::body::bodiless;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::routing::auth::{admitted, shown};
use crate::routing::caller::Caller;
use crate::routing::console_session::{expired_cookie, session_cookie};

routes! {
    POST "/console:signIn" => sign_in {
        scope: Read, cell: First, site_tokens: OwnToken, idempotency: Refused("signing in"),
        openapi(
            tag = "access", operation_id = "signInToConsole",
            summary = "Stores the request's console token in a session cookie",
            description = "The cookie is HttpOnly and SameSite=Strict. It authenticates only requests with the header `Twinmesh-Console: session`.",
            params(("plainHttp" = Option<String>, Query, description = "`true`: the browser uses plain HTTP, so the cookie is not marked Secure", pattern = "^(true|false)?$")),
            responses((status = 204, description = "The cookie is set"), (status = 409, description = "The request used an admin token instead of a console session's token")),
        )
    }

    POST "/console:signOut" => sign_out {
        scope: Read, cell: First, site_tokens: OwnToken, idempotency: Refused("signing out"),
        openapi(
            tag = "access", operation_id = "signOutOfConsole",
            summary = "Revokes the request's console token, and deletes the session cookie",
            responses(
                (status = 204, description = "The token is revoked"),
                (status = 404, description = "Another request has just revoked the token"),
                (status = 409, description = "The request used an admin token instead of a console session's token"),
            ),
        )
    }
}

async fn sign_in(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let is_plain_http = QueryParameters::of(&request)?.flag("plainHttp")?.unwrap_or(false);
    bodiless(payload, "signing in").await?;
    console_token(&rest, &request)?;
    Ok(with_cookie(session_cookie(shown(request.headers())?, !is_plain_http)))
}

async fn sign_out(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "signing out").await?;
    let caller = console_token(&rest, &request)?;
    let who = rest.cluster.name_of(&caller);
    rest.cluster.sign_out(&caller).await?;
    let mut record = Record::new(Kind::Changes, "POST /console:signOut".to_owned());
    record.who = Some(who);
    record.from = request.peer_addr().map(|peer| peer.to_string());
    record.status = Some(StatusCode::NO_CONTENT.as_u16());
    // Ignore a failed audit write, which must not prevent signing out. The audit log counts the lost line.
    let _counted = rest.audit.write(record).await;
    Ok(with_cookie(expired_cookie()))
}

/// Returns the caller. Refuses an admin token: only a console token or a person's session is accepted.
fn console_token(rest: &RestState, request: &HttpRequest) -> Result<Caller, HttpProblem> {
    let caller = admitted(rest, request)?;
    let Some(admin) = rest.cluster.admin_token(&caller)? else { return Ok(caller) };
    let detail =
        format!("token {} is not a console token; `twinctl console` prints a link that creates one", admin.name);
    Err(HttpProblem::new(StatusCode::CONFLICT, "not-a-console-token", detail))
}

fn with_cookie(cookie: String) -> HttpResponse {
    HttpResponse::NoContent()
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .insert_header((header::SET_COOKIE, cookie))
        .finish()
}
