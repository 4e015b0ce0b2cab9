//! The public `/sign-in/…` routes, through which a browser gets a person's one-time code from an identity provider or
//! by e-mail.
//!
//! **Invariant:** a redirect leads only to the configured provider or the configured console, whatever the request's
//! headers and parameters are.

use actix_web::http::{StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::access as api;
use twin_people::limits::{FLOW_COOKIES_BYTES_MAX, FLOW_LIFE};
use twin_people::{SessionError, SignIn, SignInError};

use crate::RestState;
use crate::audit::{Kind, Record, SecurityEventKind};
use crate::declaration::routes;
use crate::handlers::access::tokens::session_body;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::{QueryParameters, parameters};
use crate::request::segments::percent_encode;
use crate::request::typed::read_body;
use crate::routing::auth::record_event;
use crate::routing::console_session::{cookie, cookies};
use crate::routing::guard::unaudited;

routes! {
    GET "/sign-in/options" => options {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
    }

    GET "/sign-in/start" => start {
        scope: Public, cell: First, site_tokens: Refused, idempotency: Ignored,
        parameters: ["back"],
    }

    GET "/sign-in/callback" => callback {
        scope: Public, cell: First, site_tokens: Refused, idempotency: Ignored,
        traits: [IgnoresQuery],
    }

    POST "/sign-in/link" => link {
        scope: Public, cell: First, site_tokens: Refused, idempotency: Ignored,
    }
}

/// The name prefix of the cookies that hold the state of a sign-in in progress. They are `SameSite=Lax`, because the
/// provider's redirect is cross-site.
const FLOW_COOKIE: &str = "twinmesh-sign-in-";

/// Returns the cookie name for a sign-in's `state`. Each sign-in has its own cookie, so that a sign-in in a second tab
/// does not overwrite the first tab's cookie.
fn flow_cookie(state: &str) -> String {
    FLOW_COOKIE.chars().chain(state.chars().filter(char::is_ascii_alphanumeric).take(12)).collect()
}

/// Returns the names of the oldest sign-in cookies, which must be deleted so that the rest fit in
/// `FLOW_COOKIES_BYTES_MAX`. Browsers send the oldest cookie first.
fn surplus_cookies(request: &HttpRequest) -> impl Iterator<Item = String> {
    let mut bytes = 0;
    cookies(request.headers()).rev().filter_map(move |cookie| {
        let (state, _) = str::from_utf8(cookie).ok()?.strip_prefix(FLOW_COOKIE)?.split_once('=')?;
        bytes += cookie.len();
        (bytes > FLOW_COOKIES_BYTES_MAX).then(|| flow_cookie(state))
    })
}

fn return_address(given: Option<&str>) -> Result<&str, HttpProblem> {
    let back = Some(given.unwrap_or("#/")).filter(|back| SignIn::is_return_address(back));
    back.ok_or_else(|| {
        HttpProblem::bad_request("bad-parameter", "back must be a screen of the console, such as #/alarms")
    })
}

fn settings(rest: &RestState) -> Result<SignIn, HttpProblem> {
    let settings = rest.cluster.people()?.directory()?.sign_in.clone();
    settings.ok_or_else(|| HttpProblem::new(StatusCode::NOT_FOUND, "definition-not-found", "sign-in is not set up"))
}

async fn options(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let options = rest.cluster.people()?.directory()?.sign_in.clone().map(|settings| api::SignInOptions {
        provider: settings.has_provider().then(|| format!("{}/sign-in/start", settings.console_url)),
        links: settings.has_links,
        contact: settings.contact,
    });
    json(StatusCode::OK, &options.unwrap_or_default())
}

async fn start(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let back = return_address(query.get("back"))?;
    let settings = settings(&rest)?;
    Ok(match rest.cluster.people()?.start_sign_in(&settings, back).await {
        Ok(start) => {
            let deleted = surplus_cookies(&request).map(|name| (name, ""));
            redirect(&settings, &start.location, deleted.chain([(flow_cookie(&start.state), start.cookie.as_str())]))
        }
        Err(error) => redirect(&settings, &failed(&request, &rest, &settings, &error, back), []),
    })
}

async fn callback(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let settings = settings(&rest)?;
    let state = parameters(request.query_string())
        .find_map(|(_, parameter)| parameter.ok().filter(|(name, _)| name == "state"));
    let name = flow_cookie(&state.unwrap_or_default().1);
    let flow = String::from_utf8_lossy(cookie(request.headers(), &name).unwrap_or_default());
    let back = SignIn::return_address_in(&flow);
    let location = match rest.cluster.people()?.finish_sign_in(&settings, &flow, request.query_string()).await {
        Ok(code) => format!("{}/#code={code}&back={}", settings.console_url, percent_encode(&back)),
        Err(error) => failed(&request, &rest, &settings, &error, &back),
    };
    Ok(redirect(&settings, &location, [(name, "")]))
}

/// Builds a redirect that also sets sign-in cookies. An empty value deletes the cookie.
fn redirect<'a>(settings: &SignIn, location: &str, flows: impl IntoIterator<Item = (String, &'a str)>) -> HttpResponse {
    let secure = if settings.console_url.starts_with("https:") { "; Secure" } else { "" };
    let mut response = HttpResponse::SeeOther();
    for (name, flow) in flows {
        let life_s = if flow.is_empty() { 0 } else { FLOW_LIFE.as_secs() };
        response.append_header((
            header::SET_COOKIE,
            format!("{name}={flow}; HttpOnly; SameSite=Lax; Max-Age={life_s}{secure}"),
        ));
    }
    response
        .insert_header((header::LOCATION, location))
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .insert_header((header::REFERRER_POLICY, "no-referrer"))
        .finish()
}

/// Records the reason for a failed sign-in in the audit log, and returns a console URL that reveals only the error
/// code.
fn failed(request: &HttpRequest, rest: &RestState, settings: &SignIn, error: &SignInError, back: &str) -> String {
    record_refusal(request, rest, error.to_string());
    format!("{}/#failed={}{}", settings.console_url, error.code(), SignIn::return_parameter(back))
}

pub(crate) fn record_refusal(request: &HttpRequest, rest: &RestState, why: String) {
    record_event(rest, request, SecurityEventKind::TokenRefused, |record| record.detail = Some(why));
}

async fn link(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin_api::console::LinkRequest { address, back } = &read_body(&request, payload).await?;
    let back = return_address(back.as_deref())?;
    rest.cluster.people()?.request_link(address, back, request.peer_addr().map(|peer| peer.ip()))?;
    Ok(HttpResponse::NoContent().finish())
}

/// Exchanges a person's code for a session. The session's token is returned only after the audit entry is written.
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
