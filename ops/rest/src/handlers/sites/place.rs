//! A site's placement in a cell: the member `place` of `PUT /api/v1/sites/{id}`, and `GET /api/v1/sites/{id}/place`,
//! which explains the placement.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use twin_api::sites as api;
use twin_cluster::{CellDistance, PlacedBy, PlacementExplanation, PlacementReason, SiteView};
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;

use super::bodies::place_body;
use crate::RestState;
use crate::declaration::routes;
use crate::request::document::{json, time};
use crate::request::problem::HttpProblem;
use crate::request::segments::site_id;

routes! {
    GET "/sites/{id}/place" => explain {
        scope: Read, cell: Site, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "getSitePlace",
            summary = "Explains which cell stores a site and why, with the round-trip time to each cell",
            responses((status = 200, description = "The site's cell, and why it was chosen", body = api::PlaceExplanation), (status = 404, description = "Site not found")),
        )
    }
}

/// The placement that an operator requests.
pub(crate) struct PlacementRequest {
    /// The target cell's name; `None` for the site's current cell.
    pub(crate) cell: Option<String>,
    pub(crate) by: PlacedBy,
    reason: String,
}

/// Reads the member `place`.
pub(crate) fn place(
    api::PlacePut { cell, reason, auto }: &api::PlacePut,
) -> Result<Option<PlacementRequest>, HttpProblem> {
    let by = if *auto == Some(true) { PlacedBy::Default } else { PlacedBy::Pinned };
    match (cell, reason, by) {
        (None, Some(_), PlacedBy::Pinned) => {
            Err(HttpProblem::rule("no-cell", "/place/cell", "place.reason requires place.cell"))
        }
        (None, None, PlacedBy::Pinned) => Ok(None),
        _ => Ok(Some(PlacementRequest { cell: cell.clone(), by, reason: reason.clone().unwrap_or_default() })),
    }
}

/// Applies a placement request, and updates `site` to match. Starts moving the site if `cell` differs from this cell,
/// and otherwise keeps the site here.
pub(crate) async fn apply_placement(
    rest: &RestState,
    site: &mut SiteView,
    cell: Option<CellId>,
    asked: PlacementRequest,
) -> Result<(), HttpProblem> {
    let Some(place) = &mut site.place else { return Ok(()) };
    let here = rest.cluster.id();
    let cell = cell.unwrap_or(rest.cluster.id());
    let stays = cell == here && place.moving.is_none();
    let is_so_already = place.by == PlacedBy::Pinned && asked.by == PlacedBy::Pinned && asked.reason.is_empty();
    if stays && (is_so_already || site.id == SiteId::default_site()) {
        return Ok(());
    }
    rest.cluster.registry()?.move_site_by(asked.by, &site.id, cell, asked.reason.clone()).await?;
    if !stays {
        place.moving = Some(rest.cluster.name_of_cell(cell)?);
    }
    (place.by, place.reason) = (asked.by, Some(asked.reason).filter(|reason| !reason.is_empty()));
    Ok(())
}

fn distance_body(CellDistance { cell, leader, to_leader, to_voter }: CellDistance) -> api::CellDistance {
    let ms = |time: Option<Duration>| time.map(|time| time.as_micros() as f64 / 1000.0);
    let total_ms = ms(to_leader.zip(to_voter).map(|(first, second)| first + second));
    api::CellDistance { name: cell, leader, to_leader_ms: ms(to_leader), to_voter_ms: ms(to_voter), total_ms }
}

async fn explain(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let PlacementExplanation { place, rule, detail, measured, distances } =
        rest.cluster.cell()?.auto_placement().explain_site(&site_id(&request)?).await?;

    let rule = match rule {
        PlacementReason::OneCell => "one-cell",
        PlacementReason::Pinned => "pinned",
        PlacementReason::Unmeasured => "unmeasured",
        PlacementReason::Nearest => "nearest",
        PlacementReason::Waiting => "waiting",
        PlacementReason::Held => "held",
        PlacementReason::Moving => "moving",
    };
    let (measured_by, measured_at) = measured.map(|(gateway, at)| (gateway.to_string(), time(at))).unzip();
    let cells = distances.into_iter().map(distance_body).collect();

    json(
        StatusCode::OK,
        &api::PlaceExplanation {
            place: place.map(place_body),
            rule: rule.to_owned(),
            detail,
            measured_by,
            measured_at: measured_at.flatten(),
            cells,
        },
    )
}
