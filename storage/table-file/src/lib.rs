//! Reads CSV-like tables as programs, spreadsheets and people save them, such as recordings and device lists.
//!
//! [`TableText`] decodes a file in any supported encoding, and [`TableStart`] detects where its table begins and its
//! column separator. [`TableRows`] reads the rows forwards and [`ReverseRowReader`] backwards, both in bounded memory.
//! The caller interprets the cells: [`DecimalSeparator`] distinguishes `1.250` from `1,250`, and [`cell`] recognizes
//! the placeholders that spreadsheets write instead of values. [`csv_field`] writes a cell.

mod bounded_read;
pub mod cell;
mod decimal;
mod formula;
pub mod limits;
mod reverse;
mod rows;
mod start;
mod text;

pub use decimal::{DecimalSeparator, NumberSpelling, is_of_accounts};
pub use formula::{csv_field, without_formula_guards};
pub use reverse::{ReverseRowReader, RowBlockIndex};
pub use rows::{RowError, RowPosition, RowProblem, TableRows};
pub use start::TableStart;
pub use text::{TableText, TextError, is_utf_8};
