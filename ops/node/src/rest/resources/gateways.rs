//! `/api/v1/sites/{id}/gateways`: making, replacing and revoking credentials, and titles.

use std::time::Duration;

use actix_web::http::{StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_cluster::{CredentialKind, NewGateway};
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_core::value::{Number, Value};
use twin_transports::auth::{
    CertificateKey, Credentials, CredentialsFile, GatewayKey, GatewaySecret, read_certificate_pem,
};
use twin_transports::limits::PEM_BYTES_MAX;
use utoipa::ToSchema;

use super::site_bodies::GatewayBody;
use super::sites::{RemovalBody, removed, title};
use crate::limits::{KEY_OVERLAP_DEFAULT, KEY_OVERLAP_MAX};
use crate::rest::RestState;
use crate::rest::request::body::{AcceptedContentType, JSON, members, read_json};
use crate::rest::request::document::json;
use crate::rest::request::once::{keyed, keyless};
use crate::rest::request::problem::HttpProblem;
use crate::rest::request::query::QueryParameters;
use crate::rest::request::segments::{gateway_name, parse_gateway, site_id};
use crate::rest::routing::guard::audit_detail;

/// The request body for adding a gateway.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields)]
#[schema(as = GatewayPost)]
pub(crate) struct PostBody {
    /// The gateway's name in its site.
    #[schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")]
    name: String,
    /// Title for people.
    #[schema(max_length = 100, example = "above aisle 6")]
    title: Option<String>,
    /// PEM text of a certificate of the gateway's own; with it no secret is made. What is kept is the SHA-256 of its public key: who
    /// signed it and what names it has is not looked at, and one that is renewed for the same key needs no word here. Its key is ECDSA
    /// P-256 or P-384, Ed25519, or RSA of 2048 to 8192 bits. Of several the first counts. Never send a private key.
    #[schema(max_length = 65536)]
    certificate: Option<String>,
}

/// The credentials file. A secret is shown this once and stored nowhere; a gateway with a certificate has none, and names the files of its
/// certificate and key instead.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of what twin-transports writes")]
#[serde(rename_all = "camelCase")]
#[schema(as = Credentials)]
pub(crate) struct CredentialsBody {
    /// Version of the format: 1 with a secret, 2 with a certificate.
    version: u32,
    site: String,
    /// The gateway's name.
    name: String,
    product_key: String,
    /// Base64 of the seed of its Ed25519 key pair; absent with a certificate.
    secret: Option<String>,
    /// The file with the gateway's certificate, relative to this file unless the name is absolute; absent with a secret.
    certificate_file: Option<String>,
    /// The file with the certificate's private key, relative to this file unless the name is absolute; absent with a secret.
    key_file: Option<String>,
    /// PEM text of the node's CA.
    ca: String,
    /// The name in the node's certificate.
    server_name: String,
}

#[utoipa::path(
    post, path = "/api/v1/sites/{id}/gateways", tag = "sites", operation_id = "addGateway",
    summary = "Makes a gateway's credentials, or registers its certificate",
    description = "A certificate is taken until it ends by the node's clock, and its session ends with it; one that has ended is refused here \
                   with 422 (rule `certificate-expired`). Its beginning is not looked at, neither here nor later: the clocks of stores are \
                   wrong, so one that is issued for next week may be registered today.",
    request_body(content = PostBody, content_type = "application/json"),
    responses(
        (status = 201, description = "The credentials, shown once", body = CredentialsBody),
        (status = 404, description = "There is no such site"),
        (status = 409, description = "The site has a gateway of that name, or is being deleted"),
    ),
)]
pub(crate) async fn post(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let site = site_id(&request)?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["name", "title", "certificate"], "a new gateway")?;
    let name = match given.get("name") {
        Some(Value::String(text)) => parse_gateway(text).map_err(|problem| problem.at("/name"))?,
        Some(_) => return Err(HttpProblem::rule("not-a-string", "/name", "name is a string")),
        None => {
            return Err(HttpProblem::rule(
                "missing-member",
                "/name",
                "name is missing: what the gateway shall be called",
            ));
        }
    };
    let key = new_key(given.get("certificate"), rest.clock.wall())?;
    let said = said(key);
    let title = given.get("title").map(title).transpose()?.unwrap_or_default();
    // Without a title the fingerprint is that of earlier releases.
    let asked: &[&str] = if title.is_empty() { &[&said] } else { &[&said, &title] };
    let once = keyed(&request, "gateway 1", asked)?;
    audit_detail(&request, format!("gateway {name}{said}"));
    let made = rest.cluster.sites()?.add_gateway_with(&site, &name, key, title, once).await?;
    shown_once(&rest, made)
}

/// Body of a gateway's PATCH.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields)]
#[schema(as = GatewayPatch)]
pub(crate) struct PatchBody {
    /// Title for people; null or empty: they call the gateway by its name.
    #[schema(required, max_length = 100, example = "above aisle 6")]
    title: Option<String>,
}

#[utoipa::path(
    patch, path = "/api/v1/sites/{id}/gateways/{name}", tag = "sites", operation_id = "patchGateway",
    summary = "Gives a gateway a title for people",
    params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
    request_body(content((PatchBody = "application/json"), (PatchBody = "application/merge-patch+json"))),
    responses(
        (status = 200, description = "The gateway", body = GatewayBody),
        (status = 404, description = "There is no such site, or no such gateway in it"),
    ),
)]
pub(crate) async fn patch(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "a gateway's title (which may be set again)")?;
    let (site, name) = (site_id(&request)?, gateway_name(&request)?);
    let given =
        members(read_json(&request, payload, AcceptedContentType::MergePatch).await?.value, &["title"], "a gateway")?;
    let missing = || HttpProblem::rule("missing-member", "/title", "title is missing: a text, or null for none");
    let title = title(given.get("title").ok_or_else(missing)?)?;
    audit_detail(&request, format!("title {title:?}"));
    json(StatusCode::OK, &GatewayBody::from(rest.cluster.sites()?.set_gateway_title(&site, &name, title).await?))
}

/// Chooses a gateway's kind of credential: a certificate if one is given, else a secret. An ended certificate is refused, as no session
/// would ever be opened with it. One that has not begun is taken: that is not looked at later either, because the clocks of stores are
/// wrong.
pub(crate) fn new_key(given: Option<&Value>, now: WallTime) -> Result<CredentialKind, HttpProblem> {
    match given {
        None | Some(Value::Null) => Ok(CredentialKind::Secret),
        Some(Value::String(pem)) if pem.len() as u64 > PEM_BYTES_MAX => {
            let detail = format!("certificate has {} bytes, the limit is {PEM_BYTES_MAX}", pem.len());
            Err(HttpProblem::rule("too-long", "/certificate", detail).with_limit(PEM_BYTES_MAX))
        }
        Some(Value::String(pem)) => match read_certificate_pem(pem) {
            Ok(CertificateKey { ends_at: Some(ends_at), .. }) if ends_at <= now => {
                let (ended, now) = (rfc3339(ends_at), rfc3339(now));
                let detail = format!(
                    "the certificate ended at {ended}, and this node's clock says {now}: issue a new one; it may be for the same key"
                );
                Err(HttpProblem::rule("certificate-expired", "/certificate", detail))
            }
            Ok(key) => Ok(CredentialKind::Certificate(key.sha256)),
            Err(error) => Err(HttpProblem::rule("not-a-certificate", "/certificate", error.to_string())),
        },
        Some(_) => Err(HttpProblem::rule("not-a-string", "/certificate", "certificate is a string: PEM text")),
    }
}

/// Describes a credential for the audit log.
pub(crate) fn said(key: CredentialKind) -> String {
    match key {
        CredentialKind::Secret => String::new(),
        CredentialKind::Certificate(sha256) => {
            let sha256 = GatewayKey::Certificate(sha256).certificate_sha256().unwrap_or_default();
            format!(", by a certificate with public key SHA-256 {sha256}")
        }
    }
}

/// The credentials file.
fn shown_once(rest: &RestState, made: NewGateway) -> Result<HttpResponse, HttpProblem> {
    let (ca, server_name) = (rest.certificates.ca_pem(), rest.certificates.server_name().to_owned());
    let NewGateway { site, name, product_key, secret } = made;
    let file = match secret {
        Some(secret) => {
            let secret =
                GatewaySecret::from_bytes(&secret).map_err(|error| HttpProblem::internal(error.to_string()))?;
            Credentials { site, name, product_key, identity: secret.into(), ca, server_name, file: None }.to_json()
        }
        None => CredentialsFile::of_certificate(site, name, product_key, ca, server_name).to_json(),
    };
    Ok(HttpResponse::build(StatusCode::CREATED)
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .content_type(JSON)
        .body(file))
}

#[utoipa::path(
    delete, path = "/api/v1/sites/{id}/gateways/{name}", tag = "sites", operation_id = "removeGateway",
    summary = "Revokes a gateway's credentials; its session ends at once. With `cascade`, its twins go as well",
    description = "With `cascade=true` the twins that it was the last gateway to serve are deleted, too; a device that another gateway serves, or \
                   served since, keeps its twin. That goes on whether anybody waits or not, also across restarts and with another active node; where it \
                   takes longer than 20 s the answer is 202, and asking again goes on waiting.",
    params(
        ("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$"),
        ("cascade" = Option<bool>, Query, description = "Also delete the twins that it served last"),
    ),
    responses(
        (status = 202, description = "It is revoked, and its twins are being deleted; ask again to wait for the end", body = RemovalBody<'_>),
        (status = 204, description = "Revoked; with `cascade`, its twins are gone"),
        (status = 404, description = "There is no such site, or no such gateway in it"),
    ),
)]
pub(crate) async fn delete(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::read(&request, &["cascade"])?;
    keyless(&request, "revoking credentials (a repeat is 404 once they are gone)")?;
    let (site, name) = (site_id(&request)?, gateway_name(&request)?);
    if !query.flag("cascade")?.unwrap_or(false) {
        rest.cluster.sites()?.remove_gateway(&site, &name).await?;
        return Ok(HttpResponse::NoContent().finish());
    }
    let removal = rest.cluster.sites()?.remove_gateway_with_twins(&site, &name).await?;
    removed(&rest, removal, name.as_str()).await
}

/// The request body for rotating a gateway's key.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = GatewayRotation)]
pub(crate) struct RotateBody {
    /// How long the old credentials still work; a day unless given, 0 for not at all.
    #[schema(minimum = 0, maximum = 31_622_400)]
    overlap_seconds: Option<u64>,
    /// PEM text of the gateway's new certificate, as in the POST that makes a gateway; without it a secret is made, whatever there was before.
    #[schema(max_length = 65536)]
    certificate: Option<String>,
}

#[utoipa::path(
    post, path = "/api/v1/sites/{id}/gateways/{name}/keys", tag = "sites", operation_id = "rotateGateway",
    summary = "Makes new credentials for a gateway, or registers its new certificate; the old ones work a while longer",
    description = "A gateway has at most two keys: where old credentials still work from an earlier call, those end now. A session that \
                   was opened with credentials that have ended is closed. A certificate for the key that is registered changes nothing; \
                   one that has ended is refused with 422 (rule `certificate-expired`).",
    params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
    request_body(content = RotateBody, content_type = "application/json"),
    responses(
        (status = 201, description = "The new credentials, shown once", body = CredentialsBody),
        (status = 404, description = "There is no such site, or no such gateway in it"),
        (status = 409, description = "The idempotency key made credentials before"),
    ),
)]
pub(crate) async fn rotate(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let (site, name) = (site_id(&request)?, gateway_name(&request)?);
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["overlapSeconds", "certificate"], "a new key")?;
    let overlap = overlap(given.get("overlapSeconds"))?;
    let key = new_key(given.get("certificate"), rest.clock.wall())?;
    let said = said(key);
    let once = keyed(&request, "rotate 1", &[&overlap.as_secs().to_string(), &said])?;
    audit_detail(&request, format!("the old key works for {} s{said}", overlap.as_secs()));
    let (made, _) = rest.cluster.sites()?.rotate_gateway(&site, &name, key, overlap, once).await?;
    shown_once(&rest, made)
}

#[utoipa::path(
    delete, path = "/api/v1/sites/{id}/gateways/{name}/keys/old", tag = "sites", operation_id = "endOldGatewayKey",
    summary = "Ends a gateway's old credentials before their time; a session that was opened with them is closed",
    params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
    responses(
        (status = 204, description = "They do not work, whether they did before or not"),
        (status = 404, description = "There is no such site, or no such gateway in it"),
    ),
)]
pub(crate) async fn end_old_key(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "ending old credentials (which may be asked for again)")?;
    rest.cluster.sites()?.end_old_key(&site_id(&request)?, &gateway_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(crate) fn overlap(given: Option<&Value>) -> Result<Duration, HttpProblem> {
    let longest = KEY_OVERLAP_MAX.as_secs();
    match given {
        None | Some(Value::Null) => Ok(KEY_OVERLAP_DEFAULT),
        Some(Value::Number(Number::Integer(seconds))) if (0..=longest.cast_signed()).contains(seconds) => {
            Ok(Duration::from_secs(seconds.cast_unsigned()))
        }
        Some(_) => {
            let detail = format!("overlapSeconds is a whole number from 0 to {longest}");
            Err(HttpProblem::rule("out-of-range", "/overlapSeconds", detail).with_limit(longest))
        }
    }
}
