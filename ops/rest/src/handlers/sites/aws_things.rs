//! `/api/v1/sites/{id}/aws-things`: controls which device shadows an AWS IoT MQTT client may access.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::sites as api;
use twin_cluster::{CredentialKind, ThingAccess};
use twin_core::ids::{GatewayName, TwinId};
use twin_mqtt::{GATEWAY_NAME, PRODUCT_KEY};
use twin_transports::auth::GatewayKey;

use super::gateways::{audit_suffix, certificate_key};
use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::{certificate_sha256, site_id};
use crate::request::typed::{id_at, read_body};
use crate::routing::guard::audit_detail;

routes! {
    POST "/sites/{id}/aws-things" => post {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("registering a thing (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "addAwsThing",
            summary = "Registers a thing and authorizes a certificate to read and update its shadow over AWS IoT's MQTT protocol; safe to retry",
            description = "A certificate belongs to one site, and can be authorized for at most 256 individually named things. An already \
                           registered thing is left unchanged. An expired certificate is refused with 422 (rule `certificate-expired`).",
            request_body(content = api::AwsThingPost, content_type = "application/json"),
            responses(
                (status = 200, description = "The certificate is authorized for the thing", body = api::AwsThing),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The thing belongs to another site, or the site is being deleted"),
            ),
        )
    }

    DELETE "/sites/{id}/aws-certificates/{sha256}" => revoke {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("revoking a certificate (a retry gets 404)"),
        openapi(
            tag = "sites", operation_id = "revokeAwsCertificate",
            summary = "Revokes a certificate's access to all shadows",
            params(
                ("sha256" = String, Path, description = "SHA-256 of the certificate's public key, in hexadecimal", min_length = 64, max_length = 64,
                 pattern = "^[0-9a-f]{64}$"),
            ),
            responses(
                (status = 204, description = "The certificate's access is revoked, including for open connections"),
                (status = 404, description = "The certificate is not registered for any thing of this site"),
            ),
        )
    }
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let given: api::AwsThingPost = read_body(&request, payload).await?;

    let thing: TwinId = id_at("/id", &given.id)?;
    let all_things = given.all_things == Some(true);
    let sha256 = certificate_key(&given.certificate, rest.clock.wall())?;

    let what = if all_things { "and all things of its site" } else { "for AWS shadows" };
    audit_detail(&request, format!("thing {thing} {what}{}", audit_suffix(CredentialKind::Certificate(sha256))));

    rest.cluster.mqtt_devices()?.check_thing_access(&site, &sha256, &thing).await?;
    register(&rest, &site, &thing).await?;
    rest.cluster.mqtt_devices()?.grant_thing_access(&site, &sha256, ThingAccess::Thing(&thing)).await?;
    if all_things {
        rest.cluster.mqtt_devices()?.grant_thing_access(&site, &sha256, ThingAccess::AllThings).await?;
    }

    let certificate_sha256 = GatewayKey::Certificate(sha256).certificate_sha256().unwrap_or_default();
    json(StatusCode::OK, &api::AwsThing { id: thing.to_string(), site: site.to_string(), certificate_sha256 })
}

async fn register(rest: &RestState, site: &twin_core::ids::SiteId, thing: &TwinId) -> Result<(), HttpProblem> {
    let gateway = GatewayName::new(GATEWAY_NAME).map_err(|error| HttpProblem::internal(error.to_string()))?;
    let proof = rest.cluster.mqtt_devices()?.first_proof(site, thing).await?;
    rest.cluster.mqtt_devices()?.add_mqtt_device(site, thing, (&gateway, PRODUCT_KEY), proof.into()).await?;
    Ok(())
}

async fn revoke(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let sha256 = certificate_sha256(&request)?;
    if rest.cluster.mqtt_devices()?.revoke_aws_certificate(&site, &sha256).await? {
        return Ok(HttpResponse::NoContent().finish());
    }
    let detail = format!("no certificate with this SHA-256 is registered for things of site {site}");
    Err(HttpProblem::new(StatusCode::NOT_FOUND, "certificate-not-found", detail))
}
