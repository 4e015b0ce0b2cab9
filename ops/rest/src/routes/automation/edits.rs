//! `/api/v1/sites/{id}/edit-policy` and `/edits`.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_automation::store::{EditPolicy, EditRecord, PolicyChange, PropertyEdit};
use twin_core::duration_text;
use twin_core::path::Path;
use twin_core::time_text::rfc3339;
use twin_core::value::Value;
use utoipa::ToSchema;

use crate::RestState;
use crate::request::body::{AcceptedContentType, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::site_id;
use crate::route::routes;
use crate::routing::guard::audit_detail;

routes! {
    GET "/sites/{id}/edit-policy" => policy {
        scope: Read, cell: Site, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getEditPolicy", summary = "Reads a site's edit policy: the desired properties that may be changed locally, on the site's gateways",
            responses((status = 200, description = "The policy", body = EditPolicyBody), (status = 404, description = "Site not found")),
        )
    }

    PATCH "/sites/{id}/edit-policy" => patch_policy {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("setting an edit policy (the request is safe to retry)"),
        openapi(
            tag = "automation", operation_id = "patchEditPolicy", summary = "Sets a site's edit policy: the desired properties that may be changed locally, on the site's gateways",
            request_body(content = super::description::EditPolicyInput, content_type = "application/json"),
            responses(
                (status = 200, description = "The policy", body = EditPolicyBody),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The site is being deleted, or a node runs a release that does not support edits"),
            ),
        )
    }

    GET "/sites/{id}/edits" => list {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listEdits", summary = "Lists the latest edits: changes of desired properties that were made locally, on the site's gateways",
            params(("overruled" = Option<String>, Query, description = "`true`: only edits that the cluster refused (overruled)", pattern = "^(true|false)?$")),
            responses((status = 200, description = "The edits", body = EditsBody<'_>), (status = 404, description = "Site not found")),
        )
    }
}

/// A site's edit policy: what may be edited on its boxes, even offline.
#[derive(Serialize, ToSchema)]
#[schema(as = EditPolicy)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EditPolicyBody {
    /// JSON pointers to the desired properties that the store may edit.
    editable: Vec<String>,
    /// JSON pointers to the desired properties that guard a person's edit: it is overruled if one has changed meanwhile.
    guards: Vec<String>,
    /// How long a box accepts handhelds' tokens while offline, as an ISO 8601 duration.
    offline_for: String,
}

impl From<EditPolicy> for EditPolicyBody {
    fn from(policy: EditPolicy) -> Self {
        let pointers = |paths: &[Path]| -> Vec<String> { paths.iter().map(ToString::to_string).collect() };
        let offline_for = duration_text::write(policy.offline_for_ms);
        Self { editable: pointers(&policy.editable), guards: pointers(&policy.guards), offline_for }
    }
}

/// A property that an edit changed. Null stands for an absent property.
#[derive(Serialize, ToSchema)]
#[schema(as = PropertyEdit)]
struct PropertyEditBody<'a> {
    /// The desired property, as a JSON pointer.
    path: String,
    /// The value on the box before the edit.
    #[schema(value_type = serde_json::Value)]
    from: &'a Value,
    /// The value that the store set.
    #[schema(value_type = serde_json::Value)]
    to: &'a Value,
    /// The value that the cluster had when the edit arrived; `…` if it exceeds 256 bytes.
    #[schema(value_type = serde_json::Value)]
    cluster: &'a Value,
}

/// A change of `desired` that was made in the store.
#[derive(Serialize, ToSchema)]
#[schema(as = SiteEdit)]
#[serde(rename_all = "camelCase")]
struct EditBody<'a> {
    /// When the edit reached the cluster.
    at: String,
    /// The twin.
    device_id: &'a str,
    /// The box.
    gateway: &'a str,
    /// The author, as the box names it: a token's name, `rule NAME` or `local program`.
    by: &'a str,
    /// `accepted` or `overruled`.
    state: &'static str,
    /// Why the edit was overruled, such as `conflict`.
    reason: Option<&'a str>,
    /// A human-readable explanation of the reason.
    detail: Option<&'a str>,
    /// The properties.
    changes: Vec<PropertyEditBody<'a>>,
}

/// A site's latest edits.
#[derive(Serialize, ToSchema)]
#[schema(as = SiteEdits)]
pub(crate) struct EditsBody<'a> {
    /// The latest 256 accepted and 256 overruled edits, the newest first.
    items: Vec<EditBody<'a>>,
}

impl<'a> From<&'a EditRecord> for EditBody<'a> {
    fn from(record: &'a EditRecord) -> Self {
        let change = |(change, cluster): &'a (PropertyEdit, Value)| PropertyEditBody {
            path: change.path.to_string(),
            from: &change.from,
            to: &change.to,
            cluster,
        };
        let overruling = record.outcome.overruling();
        Self {
            at: rfc3339(record.at),
            device_id: record.twin.as_str(),
            gateway: record.gateway.as_str(),
            by: &record.by,
            state: record.outcome.name(),
            reason: overruling.map(|overruling| overruling.reason.as_str()),
            detail: overruling.map(|overruling| overruling.detail.as_str()),
            changes: record.changes.iter().map(change).collect(),
        }
    }
}

async fn policy(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let stored = rest.cluster.automation().edit_policy(&site_id(&request)?).await?;
    json(StatusCode::OK, &EditPolicyBody::from(stored))
}

async fn patch_policy(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let site = site_id(&request)?;
    let change = PolicyChange::parse(&read_json(&request, payload, AcceptedContentType::Json).await?.value)?;
    let body = EditPolicyBody::from(rest.cluster.automation().change_edit_policy(&site, change).await?);
    audit_detail(&request, format!("editable [{}], guards [{}]", body.editable.join(", "), body.guards.join(", ")));
    json(StatusCode::OK, &body)
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let only_overruled = QueryParameters::read(&request, &["overruled"])?.flag("overruled")?.unwrap_or(false);
    let edits = rest.cluster.automation().edits(&site_id(&request)?, only_overruled).await?;
    json(StatusCode::OK, &EditsBody { items: edits.iter().map(EditBody::from).collect() })
}
