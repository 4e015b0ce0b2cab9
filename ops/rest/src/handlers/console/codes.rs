//! One-time codes that sign a browser in. `twinctl console` prints a link with a code, and the console exchanges the
//! code for a console token.
//!
//! Any admin token whose scope includes `read` may request a code. The code is valid once, for one minute, and yields a
//! token with the same scope. The active node keeps the codes' hashes only in memory, so a standby forwards the
//! requests that issue and exchange a code, and a failover invalidates all codes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use ring::rand::SecureRandom;
use twin_api::console as api;
use twin_cluster::tokens::AuthenticatedAdmin;

use crate::RestState;
use crate::audit::{Kind, Record, SecurityEventKind};
use crate::declaration::routes;
use crate::handlers::access::tokens::new_token_body;
use crate::handlers::people::sign_in::start_session;
use crate::limits::{CONSOLE_CODE_LIFE, CONSOLE_CODES_MAX};
use crate::request::body::bodiless;
use crate::request::document::{created_secret, render};
use crate::request::problem::HttpProblem;
use crate::request::typed::read_body;
use crate::routing::auth::{admitted, record_event};
use crate::routing::guard::unaudited;

routes! {
    POST "/console:invite" => invite {
        scope: Read, cell: First, site_tokens: OwnToken,
        idempotency: Refused("creating a console sign-in code (each request creates a new code)"),
        openapi(
            tag = "access", operation_id = "inviteToConsole",
            summary = "Creates a one-time console sign-in code, valid for one minute, with the scope of the request's token",
            responses((status = 201, description = "The sign-in code", body = api::ConsoleCode), (status = 409, description = "The request used a console session's token; an admin token is required")),
        )
    }

    POST "/console/token" => exchange {
        scope: Public, cell: First, site_tokens: Refused, idempotency: Ignored,
    }
}

/// The number of random bytes in a code.
const CODE_BYTES: usize = 16;

/// The issued codes that are still unused, by their hashes.
pub(crate) struct ConsoleCodes {
    given: Mutex<HashMap<Vec<u8>, IssuedConsoleCode>>,
    random: Arc<dyn SecureRandom + Send + Sync>,
}

/// An issued code.
struct IssuedConsoleCode {
    admin: AuthenticatedAdmin,
    /// The code's expiry, by the monotonic clock.
    until: Duration,
}

fn hash(code: &str) -> Vec<u8> {
    digest(&SHA256, code.as_bytes()).as_ref().to_vec()
}

impl ConsoleCodes {
    pub(crate) fn new(random: Arc<dyn SecureRandom + Send + Sync>) -> Self {
        Self { given: Mutex::default(), random }
    }

    /// Issues a code to the holder of an admin token. Returns `None` if the random number generator fails.
    fn issue(&self, admin: AuthenticatedAdmin, now: Duration) -> Option<String> {
        let mut bytes = [0; CODE_BYTES];
        self.random.fill(&mut bytes).ok()?;
        let code = URL_SAFE_NO_PAD.encode(bytes);
        let mut given = self.given.lock();
        given.retain(|_, code| code.until > now);
        // The limit applies per token: at the limit, that token's oldest code is evicted. So one token cannot prevent
        // other tokens from getting a code.
        let same = || given.iter().filter(|(_, code)| code.admin.name == admin.name);
        let oldest = same().min_by_key(|(_, code)| code.until).map(|(hash, _)| hash.clone());
        if let Some(oldest) = oldest.filter(|_| same().count() >= CONSOLE_CODES_MAX) {
            given.remove(&oldest);
        }
        given.insert(hash(&code), IssuedConsoleCode { admin, until: now + CONSOLE_CODE_LIFE });
        Some(code)
    }

    /// Consumes a code, and returns the admin who requested it. Returns `None` if the code is unknown or has expired.
    fn take(&self, code: &str, now: Duration) -> Option<AuthenticatedAdmin> {
        self.given.lock().remove(&hash(code)).filter(|code| code.until > now).map(|code| code.admin)
    }
}

async fn invite(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "creating a console sign-in code").await?;
    let Some(admin) = rest.cluster.admin_token(&admitted(&rest, &request)?)?.cloned() else {
        let detail = "a console session's token cannot create sign-in codes: use an admin token";
        return Err(HttpProblem::new(StatusCode::CONFLICT, "token-of-console", detail));
    };
    let code = rest.codes.issue(admin, rest.clock.monotonic());
    let code = code.ok_or_else(|| HttpProblem::internal("failed to get random bytes from the operating system"))?;
    let body = api::ConsoleCode { code, expires_in_seconds: CONSOLE_CODE_LIFE.as_secs() };
    Ok(created_secret(render(&body)?))
}

/// `POST /console/token`: exchanges a code for a token. Needs no authentication.
async fn exchange(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let api::CodeExchange { code } = read_body(&request, payload).await?;
    let code = code.as_deref().unwrap_or_default();

    // Only a person's sign-in code contains a dot; a code that was issued for an admin token never does.
    if code.contains('.') {
        return Ok(created_secret(render(&Box::pin(start_session(&request, &rest, code)).await?)?));
    }

    let from = request.peer_addr();
    let Some(admin) = rest.codes.take(code, rest.clock.monotonic()) else {
        record_event(&rest, &request, SecurityEventKind::TokenRefused, |_| {});
        let detail = "the sign-in link was already used, is older than a minute, or was issued before a failover: request a new link";
        return Err(HttpProblem::new(StatusCode::UNAUTHORIZED, "code-over", detail));
    };

    let mut record = Record::new(Kind::Changes, "POST /console/token".to_owned());
    record.who = Some(admin.name.to_string());
    record.from = from.map(|peer| peer.to_string());
    record.begun = Some(rest.audit.write(record.clone()).await.map_err(|error| unaudited(&error))?);

    let made = rest.cluster.add_console_token(&admin).await.map_err(HttpProblem::from);
    record.status = Some(made.as_ref().map_or_else(HttpProblem::status, |_| StatusCode::CREATED).as_u16());
    record.detail = made.as_ref().ok().map(|made| format!("token {}", made.view.name));
    // The code is already consumed, so a failed audit write is ignored. The audit log counts and logs lost lines.
    let _counted = rest.audit.write(record).await;

    Ok(created_secret(render(&new_token_body(made?))?))
}
