//! `/api/v1/sites/{id}/edit-policy` and `/edits`: reads and sets a site's edit policy, and lists the edits made on its
//! boxes.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_automation::store::{EditPolicy, EditRecord, PolicyChange, PropertyEdit};
use twin_core::duration_text;
use twin_core::path::Path;
use twin_core::time_text::rfc3339;
use twin_core::value::Value;

use crate::RestState;
use crate::declaration::routes;
use crate::request::body::{AcceptedContentType, read_json};
use crate::request::document::{json, json_value};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::site_id;
use crate::routing::guard::audit_detail;

routes! {
    GET "/sites/{id}/edit-policy" => policy {
        scope: Read, cell: Site, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getEditPolicy", summary = "Reads a site's edit policy: the desired properties that may be changed locally, on the site's gateways",
            responses((status = 200, description = "The policy", body = api::EditPolicy), (status = 404, description = "Site not found")),
        )
    }

    PATCH "/sites/{id}/edit-policy" => patch_policy {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("setting an edit policy (the request is safe to retry)"),
        openapi(
            tag = "automation", operation_id = "patchEditPolicy", summary = "Sets a site's edit policy: the desired properties that may be changed locally, on the site's gateways",
            request_body(content = ref("#/components/schemas/EditPolicyInput"), content_type = "application/json"),
            responses(
                (status = 200, description = "The policy", body = api::EditPolicy),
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
            responses((status = 200, description = "The edits", body = api::SiteEdits), (status = 404, description = "Site not found")),
        )
    }
}

fn policy_body(policy: EditPolicy) -> api::EditPolicy {
    let pointers = |paths: &[Path]| -> Vec<String> { paths.iter().map(ToString::to_string).collect() };
    let offline_for = duration_text::write(policy.offline_for_ms);
    api::EditPolicy { editable: pointers(&policy.editable), guards: pointers(&policy.guards), offline_for }
}

fn edit_body(record: &EditRecord) -> api::SiteEdit {
    let change = |(change, cluster): &(PropertyEdit, Value)| api::PropertyEdit {
        path: change.path.to_string(),
        from: json_value(&change.from),
        to: json_value(&change.to),
        cluster: json_value(cluster),
    };
    let overruling = record.outcome.overruling();
    api::SiteEdit {
        at: rfc3339(record.at),
        device_id: record.twin.to_string(),
        gateway: record.gateway.to_string(),
        by: record.by.clone(),
        state: record.outcome.name().to_owned(),
        reason: overruling.map(|overruling| overruling.reason.clone()),
        detail: overruling.map(|overruling| overruling.detail.clone()),
        changes: record.changes.iter().map(change).collect(),
    }
}

async fn policy(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let stored = rest.cluster.automation().edit_policy(&site_id(&request)?).await?;
    json(StatusCode::OK, &policy_body(stored))
}

async fn patch_policy(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let change = PolicyChange::parse(&read_json(&request, payload, AcceptedContentType::Json).await?.value)?;
    let body = policy_body(rest.cluster.automation().change_edit_policy(&site, change).await?);
    audit_detail(&request, format!("editable [{}], guards [{}]", body.editable.join(", "), body.guards.join(", ")));
    json(StatusCode::OK, &body)
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let only_overruled = QueryParameters::of(&request)?.flag("overruled")?.unwrap_or(false);
    let edits = rest.cluster.automation().edits(&site_id(&request)?, only_overruled).await?;
    json(StatusCode::OK, &api::SiteEdits { items: edits.iter().map(edit_body).collect() })
}
