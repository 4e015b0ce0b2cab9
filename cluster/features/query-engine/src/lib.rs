//! Runs queries and exports over the committed rows of a cell. No grain is activated.
//!
//! [`QueryEngine`] is the handle. `scan` reads the twins in a query's scope, page by page, or those that `columns`
//! admit; `record` exposes their fields; `answer` builds result rows from the matching twins. With several cells,
//! `partial` merges their results. `conditions` filters events, and `export` pages through twins by site. The language
//! is in `twin-query`.
//!
//! # The path of a query
//!
//! 1. The query waits for a ReadIndex round.
//! 2. There is no stored index. The scan reads all twins in file order, or those of one site, or those that the
//!    `columns` admit. Columns are fingerprints of fields in memory, which a watch of changed keys keeps current
//!    (`state::watch` in `twin-storage`).
//! 3. A twin's rows share a key across tables, so the tables are read side by side (`state::joined` in `twin-storage`).
//!    Rows that no checkpoint has written yet are then looked up under the writers' lock, 256 twins at a time. In a
//!    long scan, a second thread does this ahead.
//! 4. Fields are read in place, in one walk over each section (`view::fields` in `twin-core`). Only `SELECT *` builds a
//!    document.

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
