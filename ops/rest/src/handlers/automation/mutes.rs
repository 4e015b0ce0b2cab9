//! Routes that list, set and remove the mutes of twins and sites.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_core::command::TwinCommand;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_notification::{Mute, NewMute};

use crate::RestState;
use crate::declaration::{CellOf, Route, SiteTokens, routes};
use crate::handlers::twins::documents::document_of;
use crate::request::body::{AcceptedContentType, bodiless, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::{collection, site_id, twin_id};
use crate::routing::auth::admitted;
use crate::routing::guard::audit_detail;

routes! {
    GET "/sites/{id}/mutes" => list {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listMutes", summary = "Lists the mutes that are in force for a site and its twins",
            responses((status = 200, description = "The mutes", body = api::Mutes), (status = 404, description = "Site not found")),
        )
    }

    PUT "/{owner}s/{id}/mute" => put {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Refused("muting (the request is safe to retry)"),
        variants: each_owner,
        openapi(
            tag = "automation", operation_id = "mute{Owner}", summary = "Holds back the notifications of a {owner}'s alarms for a time",
            description = "Alarms are still recorded, and those that are open at the end are notified then. Replaces the present mute.",
            request_body(content = ref("#/components/schemas/MuteInput"), content_type = "application/json"),
            responses(
                (status = 200, description = "The mute", body = api::Mute),
                (status = 404, description = "{Owner} not found"),
            ),
        )
    }

    DELETE "/{owner}s/{id}/mute" => delete {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Refused("ending a mute"),
        variants: each_owner,
        openapi(
            tag = "automation", operation_id = "unmute{Owner}", summary = "Ends the mute of a {owner}",
            responses((status = 204, description = "Ended"), (status = 404, description = "The {owner} was not found, or is not muted")),
        )
    }
}

fn each_owner(template: Route) -> [Route; 2] {
    let of_site = Route { cell: CellOf::Site, site_tokens: SiteTokens::SiteInPath, ..template.clone() };
    [template.variant(&[("owner", "twin")]), of_site.variant(&[("owner", "site")])]
}

pub(super) fn mute_body(mute: Mute, time: impl Fn(WallTime) -> String) -> api::Mute {
    let device_id = mute.twin.map(|twin| twin.to_string());
    api::Mute { device_id, from: time(mute.from), until: time(mute.until), by: mute.by, reason: mute.reason }
}

/// Returns the owner of the mute that the path names: a site, or a twin together with its site.
async fn owner(request: &HttpRequest, rest: &RestState) -> Result<(SiteId, Option<TwinId>), HttpProblem> {
    if collection(request)? == "sites" {
        return Ok((rest.cluster.site(&site_id(request)?).await?.id, None));
    }
    let twin = twin_id(request)?;
    Ok((document_of(rest, &twin, TwinCommand::Read, 0).await?.0.site, Some(twin)))
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (site, _) = owner(&request, &rest).await?;
    let mut mutes = rest.cluster.automation().notification(&site)?.mutes(&site, rest.clock.wall()).await?;
    // Filter again with a fresh timestamp: the call above may have set the end of a deleted twin's mute to the time of
    // the call.
    mutes.retain(|mute| mute.until > rest.clock.wall());
    json(StatusCode::OK, &api::Mutes { items: mutes.into_iter().map(|mute| mute_body(mute, rfc3339)).collect() })
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let body = read_json(&request, payload, AcceptedContentType::Json).await?.value;
    let mute = NewMute::parse(&body, rest.cluster.name_of(&admitted(&rest, &request)?), rest.clock.wall())?;
    let (site, twin) = owner(&request, &rest).await?;
    let mute = mute_body(rest.cluster.automation().notification(&site)?.mute(&site, twin, mute).await?, rfc3339);
    audit_detail(&request, format!("until {}: {}", mute.until, mute.reason));
    json(StatusCode::OK, &mute)
}

async fn delete(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "ending a mute").await?;
    let (site, twin) = owner(&request, &rest).await?;
    if rest.cluster.automation().notification(&site)?.unmute(&site, twin.as_ref()).await? {
        return Ok(HttpResponse::NoContent().finish());
    }
    let owner = twin.map_or_else(|| format!("site {site}"), |twin| format!("twin {twin}"));
    Err(HttpProblem::new(StatusCode::NOT_FOUND, "mute-not-found", format!("{owner} is not muted")))
}
