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
    #[error("the file's name has no stem that is UTF-8; the stem names the device")]
    Stem,
    /// The file's stem is not a valid twin id.
    #[error("the file's stem names the device: {0}")]
    Name(IdError),
    /// Two files for one device.
    #[error("{} already stands for device {device}; rename one, or replay one after the other from two --state folders", other.display())]
    SameDevice {
        /// The other file.
        other: PathBuf,
        /// The device.
        device: TwinId,
    },
    /// A folder, a pipe.
    #[error("not a file; a recording is read twice (once to check it), so it must be one")]
    NotAFile,
    /// The file cannot be read.
    #[error("cannot be read: {0}")]
    Read(io::Error),
    /// The file is no text.
    #[error("{0}")]
    Text(TextError),
    /// A row without an end.
    #[error("line {line}: a row has more than {ROW_BYTES_MAX} bytes; is a quote left open?")]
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
    #[error("line {line}: not CSV: {message}")]
    Csv {
        /// The line.
        line: u64,
        /// The CSV parser's message.
        message: String,
    },
    /// No timestamp column.
    #[error("no row names its columns, of which one must be {TIMESTAMP:?}; the first row reads {header:?}")]
    NoTimestamp {
        /// The columns that it has, or their beginning.
        header: String,
    },
    /// A column twice.
    #[error("the header names column {name:?} twice; each is a property of the twin, so rename one")]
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
        "line {line}, column {column:?}: {cell:?} is not a number, as others of its column are; leave the cell empty where nothing was measured"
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
        "line {line}, column {column:?}: nothing in the file says whether {cell:?} has a fraction or thousands; say it with --decimal point \
         (as in 1,234.5) or --decimal comma (1.234,5)"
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
        "line {line}: its {TIMESTAMP} {time:?} does not read like {beside:?} in the row next to it; remove the row if it is a total or a note"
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
    #[error("has more than {ROWS_MAX} rows; split it")]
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
        "has {rows} rows, but {done} were reported before of a recording that begins like it: give the whole file, or, if it is another \
         recording, another --state folder"
    )]
    Shrunk {
        /// Rows now.
        rows: u64,
        /// Rows reported.
        done: u64,
    },
    /// The newest row comes first, and there are further ones.
    #[error("line {line}: other rows stand there than when it was checked; leave the file alone during the replay")]
    Rewritten {
        /// The line.
        line: u64,
    },
    /// The file was truncated while it was replayed.
    #[error("had {rows} rows when it was checked and has fewer now; leave the file alone during the replay")]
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
