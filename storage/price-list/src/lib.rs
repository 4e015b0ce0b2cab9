//! Reads price lists: CSV and xlsx files that give each twin its own values.
//!
//! [`PriceList::read`] finds the header and the role of each column. The caller then looks up the twins, and collects
//! the [`HeldValues`] of each column. From these, [`PriceList::column_readings`] gives each column one type and one
//! number format, with which [`PriceList::patches`] converts a row. A node first passes the file to [`UnpackedFile`],
//! which parses a workbook in a child process. [`Table`] reads tables other than price lists, and interprets cells in
//! the same way.
//!
//! **Invariant:** nothing is guessed. An ambiguous file or column is a [`ListProblem`] that rejects the whole list. A
//! cell that does not fit its column rejects only its line.

mod cell;
mod child;
mod columns;
mod csv_file;
mod currency;
mod dates;
mod encoding;
mod held;
pub mod limits;
mod list;
mod magnitude;
mod number_format;
mod options;
mod problem;
mod respelled;
mod sheet;
mod shown;
mod table;
mod table_values;
mod typing;
mod workbook;
mod workbook_xml;

pub use child::{SUBCOMMAND, UnpackedFile, child_main};
pub use columns::{IsHeader, ListField, ListKeys};
pub use currency::is_money_unit;
pub use held::{HeldValues, is_near_miss};
pub use list::{PriceList, RowPatches};
pub use options::{ColumnType, ListOptions};
pub use problem::{LineFaults, ListProblem};
pub use respelled::DateOrder;
pub use table::{Table, is_named};
pub use table_values::{CellValue, TableDates};
pub use twin_table_file::DecimalSeparator;
pub use typing::ColumnReading;
