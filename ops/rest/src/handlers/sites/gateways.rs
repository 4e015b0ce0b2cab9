//! `/api/v1/sites/{id}/gateways`: adds and removes gateways, rotates their credentials, and sets their titles.

use std::time::Duration;
use twin_core::ids::GatewayName;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::sites as api;
use twin_cluster::{CredentialKind, NewGateway};
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_transports::auth::{
    CertificateKey, Credentials, CredentialsFile, GatewayKey, GatewaySecret, read_certificate_pem,
};
use twin_transports::limits::PEM_BYTES_MAX;

use super::bodies::gateway_body;
use super::settings::{RemovalBody, removed, title};
use crate::RestState;
use crate::declaration::routes;
use crate::limits::{KEY_OVERLAP_DEFAULT, KEY_OVERLAP_MAX};
use crate::openapi::idempotency::CREDENTIAL_KEYS;
use crate::request::body::{AcceptedContentType, read_json};
use crate::request::document::{created_secret, json};
use crate::request::idempotency::keyed;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{gateway_name, site_id};
use crate::request::typed::{decode, id_at, in_range, read_body};
use crate::routing::guard::audit_detail;

routes! {
    POST "/sites/{id}/gateways" => post {
        scope: Operate, cell: Site, site_tokens: Refused, idempotency: Keyed(CREDENTIAL_KEYS),
        openapi(
            tag = "sites", operation_id = "addGateway",
            summary = "Adds a gateway: creates its credentials, or registers its certificate",
            description = "A certificate is accepted until it expires by the node's clock, and the gateway's session is closed at that time. An \
                           expired certificate is refused with 422 (rule `certificate-expired`). The start of the validity period is never \
                           checked, because store clocks are often wrong, so a certificate issued for next week can be registered today.",
            request_body(content = api::GatewayPost, content_type = "application/json"),
            responses(
                (status = 201, description = "The credentials, shown once", body = ref("#/components/schemas/Credentials")),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The site already has a gateway with that name, or is being deleted"),
            ),
        )
    }

    PATCH "/sites/{id}/gateways/{name}" => patch {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("setting a gateway's title (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "patchGateway",
            summary = "Sets a gateway's display name (title)",
            params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            request_body(content((api::GatewayPatch = "application/json"), (api::GatewayPatch = "application/merge-patch+json"))),
            responses(
                (status = 200, description = "The gateway", body = api::Gateway),
                (status = 404, description = "Site or gateway not found"),
            ),
        )
    }

    DELETE "/sites/{id}/gateways/{name}" => delete {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("revoking credentials (a retry gets 404 once they are revoked)"),
        openapi(
            tag = "sites", operation_id = "removeGateway",
            summary = "Revokes a gateway's credentials and closes its session. With `cascade`, also deletes its twins",
            description = "With `cascade=true`, the twins that this gateway was the last to serve are deleted too; a device that another gateway \
                           has served since keeps its twin. The deletion continues in the background, even across restarts and failovers. If it \
                           takes longer than 20 s, the response is 202; repeat the request to keep waiting.",
            params(
                ("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$"),
                ("cascade" = Option<bool>, Query, description = "Also delete the twins that this gateway was the last to serve"),
            ),
            responses(
                (status = 202, description = "The gateway is revoked, and its twins are being deleted; repeat the request to wait for completion", body = RemovalBody<'_>),
                (status = 204, description = "Revoked; with `cascade`, the gateway's twins are deleted"),
                (status = 404, description = "Site or gateway not found"),
            ),
        )
    }

    POST "/sites/{id}/gateways/{name}/keys" => rotate {
        scope: Operate, cell: Site, site_tokens: Refused, idempotency: Keyed(CREDENTIAL_KEYS),
        openapi(
            tag = "sites", operation_id = "rotateGateway",
            summary = "Rotates a gateway's credentials or certificate; the old credentials remain valid for an overlap period",
            description = "A gateway has at most two keys: old credentials left from an earlier rotation expire immediately. A session is closed \
                           when its credentials expire. A certificate for the already registered key changes nothing; an expired certificate is \
                           refused with 422 (rule `certificate-expired`).",
            params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            request_body(content = api::GatewayRotation, content_type = "application/json"),
            responses(
                (status = 201, description = "The new credentials, shown once", body = ref("#/components/schemas/Credentials")),
                (status = 404, description = "Site or gateway not found"),
                (status = 409, description = "The idempotency key was already used to create credentials"),
            ),
        )
    }

    DELETE "/sites/{id}/gateways/{name}/keys/old" => end_old_key {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("revoking old credentials (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "endOldGatewayKey",
            summary = "Revokes a gateway's old credentials before the overlap period ends, and closes any session that uses them",
            params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            responses(
                (status = 204, description = "The old credentials are revoked, or there were none"),
                (status = 404, description = "Site or gateway not found"),
            ),
        )
    }
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let given: api::GatewayPost = read_body(&request, payload).await?;
    let name: GatewayName = id_at("/name", &given.name)?;
    let key = new_key(given.certificate.as_deref(), rest.clock.wall())?;
    let audit_suffix = audit_suffix(key);
    let title = title(given.title.as_deref())?;
    // An empty title is not part of the stored idempotency fingerprint.
    let asked: &[&str] = if title.is_empty() { &[&audit_suffix] } else { &[&audit_suffix, &title] };
    let once = keyed(&request, "gateway 1", asked)?;
    audit_detail(&request, format!("gateway {name}{audit_suffix}"));
    let made = rest.cluster.sites()?.add_gateway_with(&site, &name, key, title, once).await?;
    credentials_response(&rest, made)
}

async fn patch(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let name = gateway_name(&request)?;
    let given: api::GatewayPatch = decode(&read_json(&request, payload, AcceptedContentType::MergePatch).await?.value)?;
    let title = title(given.title.as_deref())?;
    audit_detail(&request, format!("title {title:?}"));
    json(StatusCode::OK, &gateway_body(rest.cluster.sites()?.set_gateway_title(&site, &name, title).await?))
}

/// Chooses the kind of credential: a certificate if one is given, and otherwise a secret.
pub(crate) fn new_key(pem: Option<&str>, now: WallTime) -> Result<CredentialKind, HttpProblem> {
    pem.map_or(Ok(CredentialKind::Secret), |pem| certificate_key(pem, now).map(CredentialKind::Certificate))
}

/// Returns the SHA-256 of a certificate's public key. Refuses an expired certificate, which could never open a session.
/// Accepts a certificate that is not yet valid, because store clocks are often wrong.
pub(crate) fn certificate_key(pem: &str, now: WallTime) -> Result<[u8; 32], HttpProblem> {
    if pem.len() as u64 > PEM_BYTES_MAX {
        let detail = format!("certificate has {} bytes, which exceeds the limit of {PEM_BYTES_MAX}", pem.len());
        return Err(HttpProblem::rule("too-long", "/certificate", detail).with_limit(PEM_BYTES_MAX));
    }
    match read_certificate_pem(pem) {
        Ok(CertificateKey { ends_at: Some(ends_at), .. }) if ends_at <= now => {
            let ended = rfc3339(ends_at);
            let now = rfc3339(now);
            let detail = format!(
                "the certificate expired at {ended}, and this node's time is {now}: issue a new certificate, which may use the same key"
            );
            Err(HttpProblem::rule("certificate-expired", "/certificate", detail))
        }
        Ok(key) => Ok(key.sha256),
        Err(error) => Err(HttpProblem::rule("not-a-certificate", "/certificate", error.to_string())),
    }
}

/// Describes a credential for the audit log.
pub(crate) fn audit_suffix(key: CredentialKind) -> String {
    match key {
        CredentialKind::Secret => String::new(),
        CredentialKind::Certificate(sha256) => {
            let sha256 = GatewayKey::Certificate(sha256).certificate_sha256().unwrap_or_default();
            format!(", by a certificate with public key SHA-256 {sha256}")
        }
    }
}

/// Builds the response with a gateway's credentials file.
fn credentials_response(rest: &RestState, made: NewGateway) -> Result<HttpResponse, HttpProblem> {
    let ca = rest.certificates.ca_pem();
    let server_name = rest.certificates.server_name().to_owned();
    let NewGateway { site, name, product_key, secret } = made;
    let file = match secret {
        Some(secret) => {
            let secret =
                GatewaySecret::from_bytes(&secret).map_err(|error| HttpProblem::internal(error.to_string()))?;
            Credentials { site, name, product_key, identity: secret.into(), ca, server_name, file: None }.to_json()
        }
        None => CredentialsFile::of_certificate(site, name, product_key, ca, server_name).to_json(),
    };
    Ok(created_secret(file.into()))
}

async fn delete(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let site = site_id(&request)?;
    let name = gateway_name(&request)?;
    if !query.flag("cascade")?.unwrap_or(false) {
        rest.cluster.sites()?.remove_gateway(&site, &name).await?;
        return Ok(HttpResponse::NoContent().finish());
    }
    let removal = rest.cluster.sites()?.remove_gateway_with_twins(&site, &name).await?;
    removed(&rest, removal, name.as_str()).await
}

async fn rotate(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let name = gateway_name(&request)?;
    let given: api::GatewayRotation = read_body(&request, payload).await?;
    let overlap = overlap(given.overlap_seconds)?;
    let key = new_key(given.certificate.as_deref(), rest.clock.wall())?;
    let audit_suffix = audit_suffix(key);
    let once = keyed(&request, "rotate 1", &[&overlap.as_secs().to_string(), &audit_suffix])?;
    audit_detail(&request, format!("the old key remains valid for {} s{audit_suffix}", overlap.as_secs()));
    let (made, _) = rest.cluster.sites()?.rotate_gateway(&site, &name, key, overlap, once).await?;
    credentials_response(&rest, made)
}

async fn end_old_key(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    rest.cluster.sites()?.end_old_key(&site_id(&request)?, &gateway_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(crate) fn overlap(seconds: Option<u64>) -> Result<Duration, HttpProblem> {
    let seconds = in_range("overlapSeconds", seconds, 0..=KEY_OVERLAP_MAX.as_secs())?;
    Ok(seconds.map_or(KEY_OVERLAP_DEFAULT, Duration::from_secs))
}
