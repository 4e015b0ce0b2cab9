//! Errors in a recording.

use std::io;
use std::path::{Path, PathBuf};

use twin_core::ids::{IdError, TwinId};
use twin_core::refusal::RuleViolation;

use twin_table_file::limits::ROW_BYTES_MAX;
use twin_table_file::{RowError, RowProblem, TextError};

use super::columns::TIMESTAMP;
use super::position::ROWS_MAX;

/// A recording that cannot be replayed. This run has reported none of its rows, unless the file changed during the
/// replay.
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
    /// The file name is not valid UTF-8.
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
    /// The path is not a regular file, but for example a folder or a pipe.
    #[error("not a regular file; a recording is read twice, to validate and to replay it")]
    NotAFile,
    /// The file cannot be read.
    #[error("cannot be read: {0}")]
    Read(io::Error),
    /// The file cannot be read as text.
    #[error("{0}")]
    Text(TextError),
    /// A row exceeds the size limit.
    #[error("line {line}: the row exceeds the limit of {ROW_BYTES_MAX} bytes; check for an unclosed quote")]
    TooLong {
        /// The line.
        line: u64,
    },
    /// A date is in an unknown format.
    #[error(
        "line {line}: {date:?} is not a time such as 2027-01-05 10:00:00; convert the column, or add --use-timestamps=false to date all rows now"
    )]
    Date {
        /// The line.
        line: u64,
        /// The timestamp's cell.
        date: String,
    },
    /// A row is not valid UTF-8.
    #[error("line {line}: not UTF-8")]
    NotText {
        /// The line.
        line: u64,
    },
    /// A row and the header have different numbers of cells.
    #[error("line {line}: {found} cells where the header has {expected}")]
    Cells {
        /// The line.
        line: u64,
        /// Cells found.
        found: usize,
        /// Cells in the header.
        expected: usize,
    },
    /// Any other error from the CSV reader.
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
        /// The file's first row, truncated if it is long.
        header: String,
    },
    /// A duplicate column.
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
        /// The document rule that the column name breaks.
        rule: RuleViolation,
    },
    /// A column with a reserved name.
    #[error("column {name:?} cannot be a property of a twin: names that begin with '$' are reserved")]
    ColumnReserved {
        /// The column.
        name: String,
    },
    /// A non-numeric cell in a numeric column.
    #[error(
        "line {line}, column {column:?}: {cell:?} is not a number, but the column is numeric; leave the cell empty if nothing was measured"
    )]
    NotANumber {
        /// The line.
        line: u64,
        /// The column.
        column: String,
        /// The cell's text, truncated if it is long.
        cell: String,
    },
    /// A number with an ambiguous decimal separator.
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
    /// A row whose timestamp differs in format from the adjacent row's.
    #[error(
        "line {line}: {TIMESTAMP} {time:?} has a different format from {beside:?} in the adjacent row; remove the row if it is a total or a note"
    )]
    Time {
        /// The line.
        line: u64,
        /// The cell's text, truncated if it is long.
        time: String,
        /// The timestamp of the previous row, or of the second row if this is the first.
        beside: String,
    },
    /// The file has more than `ROWS_MAX` rows, the most that a replay position can count.
    #[error("the file exceeds the limit of {ROWS_MAX} rows; split it")]
    TooManyRows,
    /// A row that breaks the document rules.
    #[error("line {line}: {rule}")]
    Row {
        /// The line.
        line: u64,
        /// The document rule that the row breaks.
        rule: RuleViolation,
    },
    /// The file has fewer rows than were already reported from it, or from another recording with the same first rows.
    #[error(
        "the file has {rows} rows, but {done} were already reported from a recording with the same first rows: replay the complete file, \
         or use a different --state directory if this is another recording"
    )]
    Shrunk {
        /// The number of rows that the file has now.
        rows: u64,
        /// The number of rows already reported.
        done: u64,
    },
    /// A file whose newest row comes first has changed since it was validated.
    #[error("line {line}: the file changed after it was validated; do not modify it during the replay")]
    Rewritten {
        /// The line.
        line: u64,
    },
    /// The file was truncated while it was replayed.
    #[error("the file had {rows} rows when it was validated and has fewer now; do not modify it during the replay")]
    Changed {
        /// The number of rows that the file had when it was validated.
        rows: u64,
    },
}

impl Wrong {
    /// Returns true if the fault may be caused by a torn (unterminated) row, and so may disappear once the row is
    /// complete.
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
