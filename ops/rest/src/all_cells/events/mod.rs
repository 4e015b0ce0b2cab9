//! The events of all cells in one stream. The node that is asked observes each cell's leader with the client's token and filters, and passes the
//! events on under ids that name a position in each cell.
//!
//! - [`positions`] reads and writes those ids;
//! - [`cell_stream`] follows one cell, over changes of its leader;
//! - [`merge`] makes one stream of them.
//!
//! **Invariant:** the observer misses nothing that a single cell's would hear. Each cell is resumed at its own position, and its `reset` is passed on.
//! A cell that an id does not name is newer than the id, and is observed from its beginning.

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
use crate::request::problem::HttpProblem;
use crate::routes::twins::events::{head, place_among};
use crate::routing::forward::{CellFailure, ask_cell, unavailable};

/// Form of a part: the cell's events with its marks of arrivals, whether the site or twin that is asked for is in the cell or not.
pub(crate) const EVENTS: &str = "events";

/// Form of a part: no events, only whether the site or twin that is asked for exists.
pub(crate) const EXISTENCE: &str = "existence";

/// Answers an observer of all cells. `home`: the cell that has the site or twin that it asks for. The other cells are observed too, as sites move.
///
/// # Errors
/// 404: there is no such site or twin. 429: there are too many observers. 503: a cell does not answer where a new observer begins.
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
    let place = place_among(&rest.observers_of_all_cells, rest.observers_max)?;
    let resumed = request.headers().get("Last-Event-ID").filter(|id| !id.is_empty());
    let resumed = resumed.map(|id| CellEventPositions::read(id.to_str().unwrap_or_default()));
    let cells = rest.cluster.cell_ids()?;
    let open = async |cell: CellId| match &resumed {
        Some(positions) => resume(&source, cell, positions.of(cell)).await,
        None if home.is_none_or(|home| home == cell) => begin(&source, cell).await,
        // The observer does not wait for a cell that has nothing for it yet.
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
    // After observing began: whatever is committed after this look is seen.
    check_existence().await?;
    let lacks_removed_cell = resumed.is_some_and(|positions| positions.lacks_removed_cell(&cells));
    Ok(head().streaming(MergedEventStream::new(source, streams, lacks_removed_cell, place)))
}

/// Observes a cell from now on. Waits some seconds for a leader.
async fn begin(source: &Rc<EventStreamRequest>, cell: CellId) -> Result<CellEventStream, HttpProblem> {
    let answer = ask_cell(&source.rest, &source.request, cell, &source.asked(EVENTS, None)).await?;
    CellEventStream::begun(source, cell, answer.body).await
}

/// Observes a cell from a position on. A cell without a leader does not hold up the others: its events come when it has one.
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
