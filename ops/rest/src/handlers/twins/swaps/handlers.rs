//! `POST /api/v1/twins/{id}/replace` and `/api/v1/twins/{id}/move`.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::twins as api;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::cluster_store::ClusterStore;
use super::relocation::Relocation;
use super::replacement::Replacement;
use crate::RestState;
use crate::declaration::routes;
use crate::handlers::twins::documents::at_site;
use crate::limits::FORWARD_RETRY_AFTER;
use crate::request::body::{AcceptedContentType, read_json, without_reserved};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{parse_site, twin_id};
use crate::request::typed::{decode, id_at, read_body};
use crate::routing::forward::wanted_part;
use crate::routing::guard::audit_detail;
use crate::routing::site_tokens::without_other_site;

routes! {
    POST "/twins/{id}/replace" => replace {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess,
        idempotency: Refused("replacing a device (the request is safe to retry)"),
        loses: [Coverage],
        openapi(
            tag = "twins", operation_id = "replaceDevice",
            summary = "Replaces a device: copies its site, tags and desired properties to a new device, and deletes the old twin",
            description = "Safe to retry. After a 429, 503 or 504, repeat the request to finish the replacement.",
            params(("finalSite" = Option<String>, Query, description = "The site to which the new device will be moved next. Its limits are checked for that site", pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]*$", max_length = 64)),
            request_body(content = api::DeviceReplacement, content_type = "application/json"),
            responses(
                (status = 200, description = "The device was replaced, by this or an earlier request", body = api::DeviceReplaced),
                (status = 404, description = "Twin not found"),
                (status = 409, description = "The new device is in another site, in use or of another model, would lose a limit, or a change is pending"),
            ),
        )
    }

    POST "/twins/{id}/move" => relocate {
        scope: Steer, cell: SiteInBody, site_tokens: Refused,
        idempotency: Refused("moving a device (the request is safe to retry)"),
        loses: [Coverage],
        openapi(
            tag = "twins", operation_id = "moveDevice",
            summary = "Moves a device to another site, with its tags and history",
            description = "The twin is deleted and created again, so its reported properties, alarms and reminders are lost. Safe to \
                           retry. After a 429, 503 or 504, repeat the request to finish the move.",
            request_body(content = api::DeviceMove, content_type = "application/json"),
            responses(
                (status = 200, description = "The device is in the site", body = api::DeviceMoved),
                (status = 404, description = "Twin or site not found"),
                (status = 409, description = "The device would lose a limit, its credentials cannot move, another move is unfinished, or the site is being deleted"),
            ),
        )
    }
}

async fn replace(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let old = twin_id(&request)?;
    let given: api::DeviceReplacement = read_body(&request, payload).await?;

    let new: TwinId = id_at("/by", &given.by)?;
    if new == old {
        return Err(HttpProblem::rule("same-device", "/by", "a device cannot replace itself"));
    }
    let is_same_model = given.same_model == Some(true);
    let final_site = QueryParameters::of(&request)?.get("finalSite").map(parse_site).transpose()?;
    let is_forced = given.force == Some(true);

    audit_detail(&request, format!("by {new}{}", if is_forced { ", forced" } else { "" }));

    // A caller who is limited to a group of sites may replace a device only within one site. On a retry the old twin
    // may already be deleted, so fall back to the new twin's site.
    let cluster = match rest.cluster.within_site_of(&old).await {
        Err(missing @ Refusal::NotFound { .. }) => rest.cluster.within_site_of(&new).await.or(Err(missing))?,
        cluster => cluster?,
    };
    let rest = Data::new(RestState { cluster, ..(**rest).clone() });

    let replacement = Replacement { old, new, is_same_model, is_forced, final_site };
    let store = ClusterStore::new(&rest, &request);
    let omitted = Box::pin(swap(&rest, async || replacement.run(&store).await)).await;
    let omitted = omitted.map_err(|problem| without_other_site(&rest, problem))?;
    json(StatusCode::OK, &api::DeviceReplaced { omitted })
}

async fn relocate(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let store = ClusterStore::new(&rest, &request);

    if let Some(part) = wanted_part(&request) {
        audit_detail(&request, part);
        return Box::pin(store.answer_part(&twin, part)).await;
    }

    let given: api::DeviceMove<Value> = decode(&body.value)?;
    let site: SiteId = id_at("/site", &given.site)?;
    let desired = match (given.desired.map(without_reserved), given.keep_desired == Some(true)) {
        (Some(Value::Object(desired)), false) => Some(desired),
        (None, true) => None,
        _ => {
            let detail = "a move needs either `desired` (an object) or `keepDesired`: the old site's prices may be wrong in the new one";
            return Err(HttpProblem::rule("desired-or-keep", "/desired", detail));
        }
    };

    audit_detail(&request, format!("to site {site}"));
    // Check that this cell serves the new site. Otherwise the move's placeholder twin in that site would appear to be
    // missing.
    rest.cluster.site(&site).await.map_err(|refusal| at_site(refusal.into()))?;

    let relocation = Relocation { twin, site, desired };
    let cell = rest.cluster.cell()?.feature_context();
    let epoch = cell.site_epoch(&relocation.site)?;
    let moved = Box::pin(swap(&rest, async || relocation.run(&store).await)).await;

    // If the site has moved to another cell meanwhile, the move's placeholder twin may have moved with it, so the
    // result cannot be trusted.
    if cell.site_epoch(&relocation.site).ok() != Some(epoch) {
        let detail =
            format!("site {} is moving to another cell (Raft group); repeat the request to finish", relocation.site);
        return Err(
            HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail).retry_after(FORWARD_RETRY_AFTER)
        );
    }

    json(StatusCode::OK, &api::DeviceMoved { moved: moved? })
}

/// Runs a swap while holding a transfer permit, so that a backup waits for the swap instead of capturing it
/// half-finished.
///
/// If a twin is not found, waits for this node's replica of the registry to catch up, and retries the swap once. The
/// swap's reads are routed by that replica, and may have raced with an earlier request's writes.
async fn swap<T>(rest: &RestState, run: impl AsyncFn() -> Result<T, HttpProblem>) -> Result<T, HttpProblem> {
    let _transfer = rest.cluster.begin_transfer().await;
    match run().await {
        Err(problem) if problem.code() == "twin-not-found" => rest.cluster.confirm_registry().await?,
        result => return result,
    }
    run().await
}
