//! Runs queries and exports over the committed rows of a cell. No grain is activated.
//!
//! [`QueryEngine`] is the handle. `scan` walks the twins that a query reaches, page by page; `record` gives their fields; `answer` makes rows
//! of those that match. With several cells, `partial` merges their answers. `conditions` filters events, and `export` pages through twins by
//! site. The language is in `twin-query`.

mod answer;
mod conditions;
mod engine;
mod export;
pub mod limits;
mod partial;
mod record;
mod scan;
mod search_text;

pub use answer::{QueryError, QueryPage, QueryRequest, QueryRow};
pub use engine::QueryEngine;
pub use export::{ExportCursor, ExportPage, ExportQuery};
pub use partial::{MergedAnswer, MergedRow, PartialAnswer};
