//! Merges the events of all cells into one stream. The node that receives the request subscribes at each cell's leader
//! with the client's token and filters. It relays the events with composite ids, which hold the observer's position in
//! every cell.
//!
//! - [`positions`] parses and writes those ids;
//! - [`cell_stream`] follows one cell across leader changes;
//! - [`merge`] combines the cells' streams.
//!
//! **Invariant:** the observer misses nothing that an observer of a single cell would receive. Each cell is resumed at
//! its own position, and its `reset` is relayed. A cell that is absent from a composite id was created after that id,
//! and is observed from its first event.

mod cell_stream;
mod merge;
mod positions;

use std::rc::Rc;

use actix_web::http::Method;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::try_join_all;
use twin_core::numbers::CellId;

use self::cell_stream::{CellEventStream, EventStreamRequest};
use self::merge::MergedEventStream;
use self::positions::{CellEventPositions, UNKNOWN};
use crate::RestState;
use crate::handlers::twins::events::{head, try_acquire_observer_permit};
use crate::request::problem::HttpProblem;
use crate::routing::forward::{CellFailure, ask_cell, unavailable};

/// Value of `PART_HEADER` that requests a cell's events and its site arrival marks, whether or not the requested site
/// or twin is in that cell.
pub(crate) const EVENTS: &str = "events";

/// Value of `PART_HEADER` that only checks whether the requested site or twin exists, and requests no events.
pub(crate) const EXISTENCE: &str = "existence";

/// Opens an event stream over all cells. `home` is the cell of the requested site or twin. The other cells are observed
/// too, because sites can move.
///
/// # Errors
/// 404: there is no such site or twin. 429: there are too many observers. 503: a new (not resumed) stream needs a cell
/// that is unavailable, or all cells are unavailable.
pub(crate) async fn observe(
    request: &HttpRequest,
    rest: &RestState,
    home: Option<CellId>,
) -> Result<HttpResponse, HttpProblem> {
    let source = Rc::new(EventStreamRequest { rest: rest.clone(), request: request.clone() });
    let check_existence = async || match home {
        Some(cell) => ask_cell(rest, request, cell, &source.asked(EXISTENCE, None)).await.map(drop),
        None => Ok(()),
    };
    if request.method() == Method::HEAD {
        return check_existence().await.map(|()| head().finish());
    }

    let place = try_acquire_observer_permit(&rest.observers_of_all_cells, rest.observers_max)?;
    let resumed = request.headers().get("Last-Event-ID").filter(|id| !id.is_empty());
    let resumed = resumed.map(|id| CellEventPositions::read(id.to_str().unwrap_or_default()));

    let cells = rest.cluster.cell_ids()?;
    let open = async |cell: CellId| match &resumed {
        Some(positions) => resume(&source, cell, positions.of(cell)).await,
        None if home.is_none_or(|home| home == cell) => begin(&source, cell).await,
        // The requested site or twin is in another cell, so do not wait for this cell to become available.
        None => match source.connect(cell, None).await {
            Ok(body) => CellEventStream::begun(&source, cell, body).await,
            Err(CellFailure::Refused(problem)) => Err(problem),
            Err(_) => Ok(CellEventStream::resumed(&source, cell, UNKNOWN.to_owned(), None)),
        },
    };
    let streams = try_join_all(cells.iter().map(|cell| open(*cell))).await?;
    if let Some(first) = streams.first().filter(|_| !streams.iter().any(CellEventStream::is_connected)) {
        return Err(unavailable(rest, first.cell, "no other cell is available either"));
    }

    // Check after subscribing, so that the observer sees everything that is committed after the check.
    check_existence().await?;

    let lacks_removed_cell = resumed.is_some_and(|positions| positions.lacks_removed_cell(&cells));
    Ok(head().streaming(MergedEventStream::new(source, streams, lacks_removed_cell, place)))
}

/// Subscribes to a cell's new events. Waits a few seconds if the cell has no leader.
async fn begin(source: &Rc<EventStreamRequest>, cell: CellId) -> Result<CellEventStream, HttpProblem> {
    let answer = ask_cell(&source.rest, &source.request, cell, &source.asked(EVENTS, None)).await?;
    CellEventStream::begun(source, cell, answer.body).await
}

/// Subscribes to a cell's events after `position`. A cell without a leader does not delay the others: its events follow
/// once it has a leader.
async fn resume(
    source: &Rc<EventStreamRequest>,
    cell: CellId,
    position: String,
) -> Result<CellEventStream, HttpProblem> {
    match source.connect(cell, Some(&position)).await {
        Err(CellFailure::Refused(problem)) => Err(problem),
        connected => Ok(CellEventStream::resumed(source, cell, position, connected.ok())),
    }
}
