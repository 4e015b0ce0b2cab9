//! `/sign-in/…`, which need no token: the ways in which a browser gets a person's one-time code.
//!
//! **Invariant:** a redirect leads to the configured provider or to the configured console. No header and no parameter changes that.

use actix_web::http::{StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::access as api;
use twin_core::value::Value;
use twin_people::limits::FLOW_LIFE;
use twin_people::{SessionError, SignIn, SignInError};

use crate::RestState;
use crate::audit::{Kind, Record, SecurityEventKind};
use crate::request::body::{AcceptedContentType, members, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::percent_encode;
use crate::route::routes;
use crate::routes::access::tokens::session_body;
use crate::routing::console_session::cookie;
use crate::routing::guard::unaudited;

routes! {
    GET "/sign-in/options" => options {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
    }

    GET "/sign-in/start" => start {
        scope: Public, cell: First, site_tokens: Refused, idempotency: Ignored,
    }

    GET "/sign-in/callback" => callback {
        scope: Public, cell: First, site_tokens: Refused, idempotency: Ignored,
    }

    POST "/sign-in/link" => link {
        scope: Public, cell: First, site_tokens: Refused, idempotency: Ignored,
    }
}

/// Holds a sign-in that is under way. `SameSite=Lax`, because the provider's redirect comes from another site.
const FLOW_COOKIE: &str = "twinmesh-sign-in";

fn settings(rest: &RestState) -> Result<SignIn, HttpProblem> {
    let settings = rest.cluster.people()?.directory()?.sign_in.clone();
    settings.ok_or_else(|| HttpProblem::new(StatusCode::NOT_FOUND, "definition-not-found", "sign-in is not set up"))
}

async fn options(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let options = rest.cluster.people()?.directory()?.sign_in.clone().map(|settings| api::SignInOptions {
        provider: settings.has_provider().then(|| format!("{}/sign-in/start", settings.console_url)),
        links: settings.has_links,
        contact: settings.contact,
    });
    json(StatusCode::OK, &options.unwrap_or_default())
}

async fn start(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::read(&request, &["back"])?;
    let back = query.get("back").unwrap_or("#/");
    if !SignIn::is_return_address(back) {
        return Err(HttpProblem::bad_request(
            "bad-parameter",
            "back must be a screen of the console, such as #/alarms",
        ));
    }
    let settings = settings(&rest)?;
    Ok(match rest.cluster.people()?.start_sign_in(&settings, back).await {
        Ok(start) => redirect(&settings, &start.location, &start.cookie),
        Err(error) => failed(&request, &rest, &settings, &error),
    })
}

async fn callback(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let settings = settings(&rest)?;
    let flow = String::from_utf8_lossy(cookie(request.headers(), FLOW_COOKIE).unwrap_or_default());
    Ok(match rest.cluster.people()?.finish_sign_in(&settings, &flow, request.query_string()).await {
        Ok((code, back)) => {
            redirect(&settings, &format!("{}/#code={code}&back={}", settings.console_url, percent_encode(&back)), "")
        }
        Err(error) => failed(&request, &rest, &settings, &error),
    })
}

/// Sends the browser on, and sets or deletes the cookie of the sign-in.
fn redirect(settings: &SignIn, location: &str, flow: &str) -> HttpResponse {
    let life_s = if flow.is_empty() { 0 } else { FLOW_LIFE.as_secs() };
    let secure = if settings.console_url.starts_with("https:") { "; Secure" } else { "" };
    HttpResponse::SeeOther()
        .insert_header((header::LOCATION, location))
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .insert_header((header::REFERRER_POLICY, "no-referrer"))
        .insert_header((
            header::SET_COOKIE,
            format!("{FLOW_COOKIE}={flow}; HttpOnly; SameSite=Lax; Max-Age={life_s}{secure}"),
        ))
        .finish()
}

/// Gives the reason to the audit log, and only its kind to the console.
fn failed(request: &HttpRequest, rest: &RestState, settings: &SignIn, error: &SignInError) -> HttpResponse {
    record_refusal(request, rest, error.to_string());
    redirect(settings, &format!("{}/#failed={}", settings.console_url, error.code()), "")
}

fn record_refusal(request: &HttpRequest, rest: &RestState, why: String) {
    let from = request.peer_addr().map_or_else(|| "unknown".to_owned(), |peer| peer.ip().to_string());
    rest.watch.seen(SecurityEventKind::TokenRefused, from.clone(), |record| {
        record.from = Some(from);
        record.target = Some(format!("{} {}", request.method(), request.path()));
        record.detail = Some(why);
    });
}

async fn link(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let given = members(
        read_json(&request, payload, AcceptedContentType::Json).await?.value,
        &["address"],
        "a request for a link",
    )?;
    let address = given.get("address").and_then(Value::as_str).unwrap_or_default();
    rest.cluster.people()?.request_link(address, request.peer_addr().map(|peer| peer.ip()))?;
    Ok(HttpResponse::NoContent().finish())
}

/// Exchanges a person's code for a session, which nobody gets before the audit log has it.
pub(crate) async fn start_session(
    request: &HttpRequest,
    rest: &RestState,
    code: &str,
) -> Result<api::NewToken, HttpProblem> {
    let (token, session) = rest.cluster.people()?.exchange(code).await.map_err(|error| {
        record_refusal(request, rest, error.to_string());
        match error {
            SessionError::Unknown => HttpProblem::new(
                StatusCode::UNAUTHORIZED,
                "code-over",
                "the sign-in link has expired or was already used",
            ),
            error => error.into(),
        }
    })?;
    let mut record = Record::new(Kind::Changes, "POST /console/token");
    record.who = Some(session.name.to_string());
    record.from = request.peer_addr().map(|peer| peer.to_string());
    record.status = Some(StatusCode::CREATED.as_u16());
    record.detail = Some("signed in".to_owned());
    rest.audit.write(record).await.map_err(|error| unaudited(&error))?;
    Ok(api::NewToken { about: session_body(&session), token })
}
