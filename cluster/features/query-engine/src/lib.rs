//! Runs queries and exports over the committed rows of a cell. No grain is activated.
//!
//! [`QueryEngine`] is the handle. `scan` reads the twins in a query's scope, page by page, or those that `columns` admit; `record` exposes their fields; `answer` builds
//! result rows from the matching twins. With several cells, `partial` merges their results. `conditions` filters events, and `export` pages
//! through twins by site. The language is in `twin-query`.

mod answer;
mod columns;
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
