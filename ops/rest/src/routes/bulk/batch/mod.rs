//! Any number of items in one request, one JSON object a line, answered line by line while the request is still being read:
//! [`update`] steers twins, [`get`] reads them, [`import`] makes or replaces them.
//!
//! The way of an item: [`feed`] takes the body's chunks from actix, [`lines`] cuts them, its [`job`] reads a line (with [`item`]),
//! [`pace`] says when it is its turn, [`run`] gives it to its twin together with others, [`answers`] collects what becomes of them,
//! [`stall`] waits where the core is busy, [`window`] puts that back into order, [`result`] and the job write it, and [`tally`] says what
//! the batch came to. [`take_over`] is for imports that bring credentials.
//!
//! With several cells the node that is asked reads the items ([`intake`]), sends them to the cells in [`rounds`], and passes their results on
//! ([`part_results`]). Each cell carries out its part as above.
//!
//! **Invariant:** whatever a client sends or leaves unread, a batch holds at most its window: items that are not answered,
//! finished results that are not sent, and a few chunks. While the window is full nothing is read, which the client notices by TCP.

mod answers;
mod feed;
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

pub(crate) use item::{begins_a_text, is_blank, not_ndjson, of_twin, parse};
pub(crate) use job::BadItem;
pub(crate) use lines::{BodyLine, LineSplitter};
pub(crate) use open::streamed;
pub(crate) use pace::BatchPacer;

use crate::route::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [get::routes(), import::routes(), update::routes()].concat()
}
