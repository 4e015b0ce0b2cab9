//! The scene in which the main store moves from Frankfurt to its nearest cell.

use std::time::Duration;

use serde_json::json;
use twin_api::cluster::Cells;
use twin_api::sites::PlaceExplanation;
use twin_client::{ApiPath, Client, Method, Request};

use super::SITE;
use super::catalog::store_title;
use super::cluster::check_redundancy;
use super::retry::{insist, observe, pause};
use super::snapshot::put_site;
use super::story::Stage;

/// The cell in which the main store starts.
const FAR_CELL: &str = "first";
/// The cell in the stores' city. New stores are placed there automatically.
const NEAR_CELL: &str = "madrid";
const CELL_READY_WITHIN: Duration = Duration::from_secs(60);
/// Polling interval. Longer than in other scenes, since this scene waits many seconds and measures no durations.
const POLL_PAUSE: Duration = Duration::from_millis(500);

/// Adds the near cell to a new cluster. If `will_move` is set, the store is pinned to the far cell until its scene.
/// Does blocking I/O.
pub(crate) fn add_near_cell(rest: &Client, will_move: bool) -> anyhow::Result<()> {
    insist(CELL_READY_WITHIN, || {
        let cells: Cells = rest.send(&Request::get(ApiPath::new("cells")))?.json()?;
        if cells.cells.iter().all(|cell| cell.name != NEAR_CELL) {
            rest.send(
                &Request::new(Method::POST, ApiPath::new("cells")).json(json!({"name": NEAR_CELL, "near": "n2"})),
            )?;
        }
        check_redundancy(rest)?;
        put_site(rest, json!({"place": {"cell": if will_move { FAR_CELL } else { NEAR_CELL }}}))
    })
}

/// Unpins the store, and waits until it has moved and has measured its distance to both cells.
pub(crate) async fn scene(stage: &Stage<'_>) -> String {
    if let Some(obstacle) = stage.nodes.obstacle_to_move() {
        return format!("Skipped the move to the nearest cell: {obstacle}.");
    }

    loop {
        if let Some(line) = observe(&stage.rest, |rest| advance_move(rest).map(Some)).await {
            return line;
        }
        pause(POLL_PAUSE).await;
    }
}

/// Unpins the store if necessary, and describes its move once that has finished. Does blocking I/O.
fn advance_move(rest: &Client) -> anyhow::Result<Option<String>> {
    let path = ApiPath::new("sites").segment(SITE)?.segment("place")?;
    let explained: PlaceExplanation = rest.send(&Request::get(path))?.json()?;
    let Some(place) = explained.place.filter(|place| place.moving.is_none()) else { return Ok(None) };

    if place.cell == FAR_CELL {
        if place.why == "nearest" {
            // On a busy machine, a slow latency survey or an election can make the far cell seem the nearest. Move that
            // cell's leadership back to the far node.
            rest.send(&Request::new(Method::POST, ApiPath::new("nodes/n1/prefer")).repeatable())?;
        }
        if place.why != "default" {
            put_site(rest, json!({"place": {"auto": true}}))?;
        }
        return Ok(None);
    }

    let distance_ms = |name: &str| explained.cells.iter().find(|cell| cell.name == name)?.total_ms;
    Ok(distance_ms(FAR_CELL).zip(distance_ms(&place.cell)).map(|(before, after)| {
        let title = store_title(0);
        format!("{title} moved to its nearest cell, {}: {before:.0} ms away, now {after:.1} ms.", place.cell)
    }))
}
