//! Iterates over the rows of a recording.

use std::path::{Path, PathBuf};

use csv::StringRecord;

use super::columns::{RecordingColumns, text_of_mark};
use super::position::{ROWS_MAX, ReplayPosition, ReportedRows};
use super::recording_error::{RecordingError, Wrong};
use super::row::{Row, fnv1a, marks_of_text};
use super::survey::{OldestFirstRows, RecordingFormat};
use super::times::{is_total_before, reads_like};

/// The rows of a file that have a measurement, from oldest to newest.
#[derive(Debug)]
pub struct Rows {
    path: PathBuf,
    source: OldestFirstRows,
    columns: RecordingColumns,
    record: StringRecord,
    /// Rows read so far, including those without a measurement.
    read: u64,
    /// See [`RecordingColumns::first_mark`].
    first_mark: Option<u64>,
    next_number: u64,
    /// The recording's mark before and after the latest row.
    marks: (u64, u64),
    /// The timestamp of the latest row.
    time: String,
    /// The line number of the first row with a measurement.
    first_line: u64,
    /// The number of comment rows and empty rows whose cell count differs from the header's. They are not included in
    /// `read` or in replay positions.
    blank: u64,
    /// The number of rows when the file was validated.
    pub(super) expected: Option<u64>,
    left: Option<Wrong>,
    ended: bool,
}

impl Rows {
    pub(super) fn open(path: &Path, form: &RecordingFormat) -> Result<Self, RecordingError> {
        let source = form.rows().map_err(|wrong| RecordingError::new(path, wrong))?;
        let columns = form.columns.clone();
        Ok(Self {
            path: path.to_owned(),
            source,
            record: StringRecord::new(),
            read: 0,
            first_mark: None,
            next_number: 1,
            marks: (0, columns.mark()),
            columns,
            time: String::new(),
            first_line: 0,
            blank: 0,
            expected: None,
            left: None,
            ended: false,
        })
    }

    /// The number of rows read so far that have a measurement. Only these rows are numbered.
    pub(super) fn numbered(&self) -> u64 {
        self.next_number - 1
    }

    /// The number of rows read so far, including those without a measurement.
    pub(super) fn read(&self) -> u64 {
        self.read
    }

    /// The number of rows skipped so far because they have no measurement.
    pub(super) fn skipped(&self) -> u64 {
        self.read + self.blank - self.numbered()
    }

    /// The mark of the header and all rows so far.
    pub(super) fn mark(&self) -> u64 {
        self.marks.1
    }

    /// See [`RecordingColumns::first_mark`]. `None` if no row has been read yet.
    pub(super) fn first_mark(&self) -> Option<u64> {
        self.first_mark
    }

    /// Returns true if any column is unnamed. Such columns are skipped.
    pub(super) fn has_unnamed_column(&self) -> bool {
        self.columns.has_unnamed()
    }

    /// Headers that end in a unit, each paired with the property name that replaces it.
    pub(super) fn renamed_columns(&self) -> &[(String, String)] {
        &self.columns.renamed
    }

    /// Returns the rows that an earlier run had reported when it saved `position`, or `None` if the rows read so far do
    /// not match that position.
    pub(super) fn reported_at(&self, position: ReplayPosition) -> Option<ReportedRows> {
        let (before, with) = self.marks;
        let whole = ReportedRows { rows: position.rows, next_torn: 0 };
        let Some(next_torn) = position.times_torn() else { return position.is_of(with).then_some(whole) };
        let mut marks = marks_of_text(before, &self.record).skip_while(|mark| !position.is_of(*mark));
        marks.next()?;
        // If the torn row has grown since it was reported, it must be reported again.
        Some(marks.next().map_or(whole, |_| ReportedRows { rows: position.rows - 1, next_torn }))
    }

    /// The reason why the last line is deferred to the next run, or `None` if no line is deferred. A line is deferred
    /// if it is unterminated and not yet a valid row.
    pub(super) fn left(&self) -> Option<&Wrong> {
        self.left.as_ref()
    }

    fn next_row(&mut self) -> Result<Option<Row>, RecordingError> {
        loop {
            let read = self.source.next(&mut self.record);
            if matches!(read, Ok(None)) {
                return self.end();
            }
            if self.expected.is_some_and(|expected| self.next_number > expected) {
                // The file has grown since it was validated. The next run reports the rest.
                return Ok(None);
            }

            let is_torn = match &read {
                Ok(at) => at.is_some_and(|at| at.is_torn),
                Err(error) => error.is_torn,
            };
            let line = read.map(|at| at.map_or(0, |at| at.start.line)).map_err(Wrong::from);
            match line.and_then(|line| self.row(line, is_torn)) {
                Ok(Some(row)) => return Ok(Some(row)),
                Ok(None) => {}
                // The recorder may still be writing the row.
                Err(wrong) if is_torn && wrong.is_of_a_row() => {
                    self.left = Some(wrong);
                    return self.end();
                }
                Err(wrong) => return Err(RecordingError::new(&self.path, wrong)),
            }
        }
    }

    fn end(&self) -> Result<Option<Row>, RecordingError> {
        match self.expected {
            Some(expected) if self.next_number <= expected => {
                Err(RecordingError::new(&self.path, Wrong::Changed { rows: expected }))
            }
            _ => Ok(None),
        }
    }

    /// Converts the record that was just read into a row. Returns `None` if it has no measurement.
    fn row(&mut self, line: u64, is_torn: bool) -> Result<Option<Row>, Wrong> {
        let found = self.record.len();
        let expected = self.columns.len();
        if found != expected {
            // A leading backtick indicates the closing code fence of a table that was copied from Markdown.
            let is_comment = self.record.get(0).is_some_and(|cell| cell.trim_start().starts_with(['#', '`']));
            if is_comment || self.record.iter().all(|cell| cell.trim().is_empty()) {
                self.blank += 1;
                return Ok(None);
            }
            return Err(Wrong::Cells { line, found, expected });
        }

        let reported = self.columns.reported(&self.record, line)?;
        if reported.is_some() {
            self.check_time(line)?;
        }

        self.read += 1;
        if self.read == 1 {
            self.first_mark = Some(self.columns.first_mark(&self.record));
        }

        let Some(reported) = reported else { return Ok(None) };
        if self.next_number == 1 {
            self.first_line = line;
        }
        self.columns.time(&self.record).clone_into(&mut self.time);
        if self.next_number > ROWS_MAX {
            return Err(Wrong::TooManyRows);
        }

        let before = self.marks.1;
        self.marks = (before, fnv1a(before, text_of_mark(&reported).as_bytes()));
        let mark = if is_torn { marks_of_text(before, &self.record).last() } else { None };
        let row = Row { number: self.next_number, line, reported, mark: mark.unwrap_or(self.marks.1), is_torn };
        self.next_number += 1;
        Ok(Some(row))
    }

    /// Checks that the current record's timestamp has the same format as the previous row's.
    fn check_time(&self, line: u64) -> Result<(), Wrong> {
        let before = &*self.time;
        let time = self.columns.time(&self.record);
        let short = |time: &str| time.chars().take(40).collect();
        if self.next_number == 2 && is_total_before(before, time) {
            return Err(Wrong::Time { line: self.first_line, time: short(before), beside: short(time) });
        }
        if self.next_number > 1 && !reads_like(before, time) {
            return Err(Wrong::Time { line, time: short(time), beside: short(before) });
        }
        Ok(())
    }
}

impl Iterator for Rows {
    type Item = Result<Row, RecordingError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let row = self.next_row().transpose();
        // Stop at the first error, since further rows would be miscounted.
        self.ended = !matches!(row, Some(Ok(_)));
        row
    }
}
