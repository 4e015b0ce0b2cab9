//! Streaming batches: a request has any number of items as NDJSON, and the response streams one result line per item
//! while the request is still being read. [`update`] patches twins, [`get`] reads them, and [`import`] creates or
//! replaces them.
//!
//! An item passes through these modules:
//!
//! 1. [`feed`] takes the body's chunks from actix, [`lines`] splits them into lines, and [`framing`] classifies each.
//! 2. The batch's [`job`] parses each line, using [`item`].
//! 3. [`run`] submits items to their twins in chunks, when [`pace`] allows it.
//! 4. [`answers`] collects the twins' answers, and [`stall`] delays retries while the cell is busy.
//! 5. [`window`] restores the request order, and [`result`] and the job write the result lines.
//! 6. [`tally`] reports the totals to the audit log. [`take_over`] audits imports that contain device credentials.
//!
//! With several cells, the receiving node parses the items ([`intake`]), sends them to the cells in [`rounds`], and
//! relays their results ([`part_results`]). Each cell runs its part as above.
//!
//! **Invariant:** whatever a client sends or leaves unread, a batch holds at most its window in memory: unanswered
//! items, unsent results, and a few chunks. While the window is full, the body is not read, so TCP flow control slows
//! the client down.

mod answers;
mod feed;
mod framing;
mod get;
mod import;
mod intake;
mod item;
mod job;
mod lines;
mod open;
mod pace;
mod part_results;
mod result;
mod rounds;
mod run;
mod stall;
mod take_over;
mod tally;
mod update;
mod window;

pub(crate) use item::{is_blank, not_ndjson, of_twin, parse, starts_multiline_json};
pub(crate) use job::BadItem;
pub(crate) use lines::{BodyLine, LineSplitter};
pub(crate) use pace::BatchPacer;
pub(crate) use result::{BatchDone, BatchRefused};

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [get::routes(), import::routes(), update::routes()].concat()
}
