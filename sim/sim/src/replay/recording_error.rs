//! Errors in a recording.

use std::io;
use std::path::{Path, PathBuf};

use twin_core::ids::{IdError, TwinId};
use twin_core::refusal::RuleViolation;

use twin_table_file::limits::ROW_BYTES_MAX;
use twin_table_file::{RowError, RowProblem, TextError};

use super::columns::TIMESTAMP;
use super::position::ROWS_MAX;

/// A recording that cannot be replayed. Nothing of it was reported by this run, unless it changed under way.
#[derive(Debug, thiserror::Error)]
#[error("{}: {wrong}", path.display())]
pub struct RecordingError {
    path: PathBuf,
    wrong: Box<Wrong>,
}

impl RecordingError {
    pub(crate) fn new(path: &Path, wrong: Wrong) -> Self {
        Self { path: path.to_owned(), wrong: Box::new(wrong) }
    }

    /// The path of the faulty file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The fault in the file.
    pub fn wrong(&self) -> &Wrong {
        &self.wrong
    }
}

/// The faults that a recording can have.
#[derive(Debug, thiserror::Error)]
pub enum Wrong {
    /// The file has no name that is valid text.
    #[error("the file name is used as the device id, so it must be valid UTF-8")]
    Stem,
    /// The file's stem is not a valid twin id.
    #[error("the file name is not a valid device id: {0}")]
    Name(IdError),
    /// Two files for one device.
    #[error("{} is also a recording of device {device}; rename one file, or replay them separately with different --state directories", other.display())]
    SameDevice {
        /// The other file.
        other: PathBuf,
        /// The device.
        device: TwinId,
    },
    /// A folder, a pipe.
    #[error("not a regular file; a recording is read twice, to validate and to replay it")]
    NotAFile,
    /// The file cannot be read.
    #[error("cannot be read: {0}")]
    Read(io::Error),
    /// The file is no text.
    #[error("{0}")]
    Text(TextError),
    /// A row without an end.
    #[error("line {line}: the row exceeds the limit of {ROW_BYTES_MAX} bytes; check for an unclosed quote")]
    TooLong {
        /// The line.
        line: u64,
    },
    /// Not text.
    #[error("line {line}: not UTF-8")]
    NotText {
        /// The line.
        line: u64,
    },
    /// Another number of cells than the header.
    #[error("line {line}: {found} cells where the header has {expected}")]
    Cells {
        /// The line.
        line: u64,
        /// Cells found.
        found: usize,
        /// Cells in the header.
        expected: usize,
    },
    /// Another complaint of the CSV reader.
    #[error("line {line}: invalid CSV: {message}")]
    Csv {
        /// The line.
        line: u64,
        /// The CSV parser's message.
        message: String,
    },
    /// No timestamp column.
    #[error("no header row with a {TIMESTAMP:?} column; the first row is {header:?}")]
    NoTimestamp {
        /// The columns that it has, or their beginning.
        header: String,
    },
    /// A column twice.
    #[error("column {name:?} appears twice in the header; each column becomes a twin property, so rename one")]
    ColumnTwice {
        /// The column.
        name: String,
    },
    /// A column that cannot be a property.
    #[error("column {name:?} cannot be a property of a twin: {rule}")]
    Column {
        /// The column.
        name: String,
        /// The rule that it breaks.
        rule: RuleViolation,
    },
    /// A column whose name is the twin's own.
    #[error("column {name:?} cannot be a property of a twin: names that begin with '$' are reserved")]
    ColumnReserved {
        /// The column.
        name: String,
    },
    /// A cell that is no number.
    #[error(
        "line {line}, column {column:?}: {cell:?} is not a number, but the column is numeric; leave the cell empty if nothing was measured"
    )]
    NotANumber {
        /// The line.
        line: u64,
        /// The column.
        column: String,
        /// The cell, or its beginning.
        cell: String,
    },
    /// A number that can be read in two ways.
    #[error(
        "line {line}, column {column:?}: the separator in {cell:?} could mark decimals or thousands; specify --decimal point (as in \
         1,234.5) or --decimal comma (1.234,5)"
    )]
    Open {
        /// The line.
        line: u64,
        /// The column.
        column: String,
        /// The cell.
        cell: String,
    },
    /// A row whose time is none.
    #[error(
        "line {line}: {TIMESTAMP} {time:?} has a different format from {beside:?} in the adjacent row; remove the row if it is a total or a note"
    )]
    Time {
        /// The line.
        line: u64,
        /// The cell's text, truncated if it is long.
        time: String,
        /// The time in the previous row; for the first row, that in the second.
        beside: String,
    },
    /// More rows than can be counted.
    #[error("the file exceeds the limit of {ROWS_MAX} rows; split it")]
    TooManyRows,
    /// A row that no twin would take.
    #[error("line {line}: {rule}")]
    Row {
        /// The line.
        line: u64,
        /// The rule that it breaks.
        rule: RuleViolation,
    },
    /// Fewer rows than were reported of it, or of another one that begins alike.
    #[error(
        "the file has {rows} rows, but {done} were already reported from a recording with the same first rows: replay the complete file, \
         or use a different --state directory if this is another recording"
    )]
    Shrunk {
        /// Rows now.
        rows: u64,
        /// Rows reported.
        done: u64,
    },
    /// The newest row comes first, and there are further ones.
    #[error("line {line}: the file changed after it was validated; do not modify it during the replay")]
    Rewritten {
        /// The line.
        line: u64,
    },
    /// The file was truncated while it was replayed.
    #[error("the file had {rows} rows when it was validated and has fewer now; do not modify it during the replay")]
    Changed {
        /// Rows when checked.
        rows: u64,
    },
}

impl Wrong {
    /// Is it wrong with one row alone? What is written of it later may mend it.
    pub(crate) fn is_of_a_row(&self) -> bool {
        matches!(
            self,
            Self::NotText { .. }
                | Self::Cells { .. }
                | Self::Csv { .. }
                | Self::NotANumber { .. }
                | Self::Time { .. }
                | Self::Row { .. }
        )
    }
}

impl From<TextError> for Wrong {
    fn from(error: TextError) -> Self {
        match error {
            TextError::Read(error) => Self::Read(error),
            error => Self::Text(error),
        }
    }
}

impl From<RowError> for Wrong {
    fn from(RowError { line, problem, .. }: RowError) -> Self {
        match problem {
            RowProblem::TooLong => Self::TooLong { line },
            RowProblem::NotText => Self::NotText { line },
            RowProblem::Changed => Self::Rewritten { line },
            RowProblem::Read(error) => Self::Read(error),
            RowProblem::Csv(message) => Self::Csv { line, message },
        }
    }
}
