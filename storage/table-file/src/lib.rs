//! Tables as programs, spreadsheets and people save them: recordings, lists of devices.
//!
//! [`TableText`] is a file in whatever encoding; [`TableStart`] finds where its table begins and what separates its columns; [`TableRows`] reads the rows from
//! there on and [`ReverseRowReader`] from the last to the first, both in bounded memory. What a cell means is for the reader to say: [`DecimalSeparator`] tells `1.250` from `1,250`, and [`cell`] knows what
//! spreadsheets write in the place of values.

mod backwards;
mod bounded_read;
pub mod cell;
mod decimal;
mod encoding;
pub mod limits;
mod rows;
mod start;
mod text;

pub use backwards::{ReverseRowReader, RowBlockIndex};
pub use decimal::{DecimalSeparator, NumberSpelling, is_of_accounts};
pub use encoding::detect_utf_16;
pub use rows::{RowError, RowPosition, RowProblem, TableRows};
pub use start::TableStart;
pub use text::{TableText, TextError};
