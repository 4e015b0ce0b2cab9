//! `/api/v1/group-credentials`: group keys and CAs that admit MQTT devices.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_api::sites as api;
use twin_cluster::{GroupCounts, GroupCredentials};
use twin_core::credentials::{GroupCredential, GroupProof};
use twin_core::id_pattern::IdPattern;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::limits::GROUP_CREDENTIAL_SITES_MAX;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_mqtt::DeviceKey;
use twin_transports::auth::{authority_from_pem, describe_authority};
use utoipa::ToSchema;

use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::definition_name;
use crate::request::typed::{id_at, read_body};
use crate::routing::guard::audit_detail;

routes! {
    GET "/group-credentials" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "listGroupCredentials",
            summary = "Lists the group keys and CAs that admit MQTT devices, without the keys",
            responses((status = 200, description = "The group credentials", body = api::GroupCredentials)),
        )
    }
    PUT "/group-credentials/{name}" => put {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("storing a group credential (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "putGroupCredential",
            summary = "Creates or replaces a group key or CA that admits MQTT devices",
            description = "The credential admits registered devices that match it, are not disabled, are not served by a gateway, and have \
                           either no credentials or imported ones that follow a group. Devices that it no longer admits are disconnected within seconds.",
            params(("name" = String, Path, description = "The credential's name", pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]{1,64}$")),
            request_body(content = api::GroupCredentialPut, content_type = "application/json"),
            responses(
                (status = 200, description = "The credential was replaced", body = api::GroupCredential),
                (status = 201, description = "The credential was created", body = api::GroupCredential),
                (status = 409, description = "A node runs a release without group credentials"),
            ),
        )
    }
    GET "/group-credentials/{name}/counts" => count {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "countGroupDevices",
            summary = "Counts the twins whose ids and sites a group credential covers",
            params(("name" = String, Path, description = "The credential's name", pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]{1,64}$")),
            responses(
                (status = 200, description = "The counts", body = GroupDeviceCounts),
                (status = 404, description = "There is no such credential"),
            ),
        )
    }
    DELETE "/group-credentials/{name}" => delete {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("deleting a group credential (a retry gets 404)"),
        openapi(
            tag = "sites", operation_id = "deleteGroupCredential",
            summary = "Deletes a group credential, and disconnects the devices that it has admitted",
            params(("name" = String, Path, description = "The credential's name", pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]{1,64}$")),
            responses(
                (status = 204, description = "The credential was deleted"),
                (status = 404, description = "There is no such credential"),
            ),
        )
    }
}

/// Counts of the twins that match a group credential's id pattern and sites.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
struct GroupDeviceCounts {
    /// Number of devices whose imported key or thumbprint follows a group credential, which means that it is revoked
    /// with that group credential.
    imported: u64,
    /// Number of twins without credentials.
    without_credentials: u64,
    /// Number of devices with a credential that does not follow any group credential. A device with two credentials may
    /// also count as `imported`.
    own: u64,
    /// False if the counts are lower bounds, because a cell did not answer or counting took too long.
    complete: bool,
    /// Always true.
    imports_follow: bool,
}

fn credentials(rest: &RestState) -> Result<GroupCredentials, HttpProblem> {
    Ok(rest.cluster.cell()?.feature())
}

async fn list(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let credentials = credentials(&rest)?.list().await?.iter().map(described).collect();
    json(StatusCode::OK, &api::GroupCredentials { credentials })
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let name = definition_name(&request)?;
    let given: api::GroupCredentialPut = read_body(&request, payload).await?;
    let sites = sites(given.sites.as_deref().unwrap_or_default())?;
    let credential = GroupCredential { name, ids: ids(&given.ids)?, sites, proof: proof(&given, rest.clock.wall())? };
    for site in &credential.sites {
        if rest.cluster.registry()?.cell_of_site(site)?.is_none() {
            return Err(HttpProblem::rule("bad-sites", "/sites", format!("there is no site {site}: create it first")));
        }
    }
    let shown = described(&credential);
    audit_detail(&request, format!("group {} for the ids {}", shown.kind, shown.ids));
    let is_new = credentials(&rest)?.put(credential).await?;
    json(if is_new { StatusCode::CREATED } else { StatusCode::OK }, &shown)
}

async fn delete(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let name = definition_name(&request)?;
    if credentials(&rest)?.delete(name.clone()).await? {
        return Ok(HttpResponse::NoContent().finish());
    }
    Err(not_found(&name))
}

async fn count(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let name = definition_name(&request)?;
    let credentials = credentials(&rest)?;
    if !credentials.list().await?.iter().any(|credential| credential.name == name) {
        return Err(not_found(&name));
    }

    let (GroupCounts { imported, without_credentials, own }, complete) = credentials.count(&name).await;
    json(StatusCode::OK, &GroupDeviceCounts { imported, without_credentials, own, complete, imports_follow: true })
}

fn not_found(name: &DefinitionName) -> HttpProblem {
    HttpProblem::new(
        StatusCode::NOT_FOUND,
        "group-credential-not-found",
        format!("there is no group credential {name}"),
    )
}

fn ids(text: &str) -> Result<IdPattern, HttpProblem> {
    match IdPattern::parse(text) {
        Ok(pattern) if pattern.is_for_boxes() => Err("a group credential never admits the twin of a box".to_owned()),
        parsed => parsed,
    }
    .map_err(|detail| HttpProblem::rule("bad-pattern", "/ids", detail))
}

fn sites(given: &[String]) -> Result<Vec<SiteId>, HttpProblem> {
    if given.len() > GROUP_CREDENTIAL_SITES_MAX {
        let detail = format!("sites must be an array of at most {GROUP_CREDENTIAL_SITES_MAX} site ids");
        return Err(HttpProblem::rule("bad-sites", "/sites", detail));
    }
    given.iter().map(|site| id_at("/sites", site)).collect()
}

fn proof(given: &api::GroupCredentialPut, now: WallTime) -> Result<GroupProof, HttpProblem> {
    match (&given.key, &given.ca) {
        (Some(key), None) => {
            let key = DeviceKey::from_base64(key);
            let key =
                key.ok_or_else(|| HttpProblem::rule("bad-key", "/key", "key must be 16 to 64 bytes in base64"))?;
            Ok(GroupProof::Key(key.into_bytes()))
        }
        (None, Some(pem)) => {
            let authority =
                authority_from_pem(pem).map_err(|error| HttpProblem::rule("bad-certificate", "/ca", error))?;
            match describe_authority(&authority) {
                (_, Some(expiry)) if expiry <= now => Err(HttpProblem::rule(
                    "certificate-expired",
                    "/ca",
                    format!("the CA expired at {}", rfc3339(expiry)),
                )),
                _ => Ok(GroupProof::Authority(authority)),
            }
        }
        _ => Err(HttpProblem::rule("key-or-ca", "/key", "a group credential needs either key or ca")),
    }
}

fn described(credential: &GroupCredential) -> api::GroupCredential {
    let (kind, (ca_name, ca_expiry)) = match &credential.proof {
        GroupProof::Key(_) => ("key", (None, None)),
        GroupProof::Authority(authority) => ("ca", describe_authority(authority)),
    };
    api::GroupCredential {
        name: credential.name.to_string(),
        kind: kind.to_owned(),
        ids: credential.ids.as_str().to_owned(),
        sites: credential.sites.iter().map(ToString::to_string).collect(),
        ca_name: ca_name.map(str::to_owned),
        ca_expires_at: ca_expiry.map(rfc3339),
    }
}
