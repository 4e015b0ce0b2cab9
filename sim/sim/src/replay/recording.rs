//! A recording: a CSV file that represents one device.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use twin_core::ids::TwinId;
use twin_table_file::DecimalSeparator;

use super::recording_error::{RecordingError, Wrong};
use super::rows::Rows;
use super::survey::RecordingFormat;
use crate::limits::BEGINNING_ROWS_MAX;

/// A validated recording: every row can be reported.
#[derive(Clone, Debug)]
pub struct Recording {
    path: PathBuf,
    device: TwinId,
    form: Arc<RecordingFormat>,
    rows: u64,
    /// The number of rows that are skipped because they have no measurement.
    skipped: u64,
    has_unnamed_column: bool,
    renamed_columns: Vec<(String, String)>,
    /// The parse error of the file's unterminated last line, if that line is deferred to the next run.
    left: Option<String>,
    /// The marks (content hashes) of the recording's prefixes, up to `BEGINNING_ROWS_MAX` rows: element `n` covers the
    /// header and the first `n` rows.
    beginnings: Vec<u64>,
    /// See [`super::columns::RecordingColumns::first_mark`].
    first_mark: Option<u64>,
    /// The line and text of the first date that cannot be parsed.
    unreadable_date: Option<(u64, String)>,
}

impl Recording {
    /// Names the device after the file's stem and validates the whole file, so that an invalid row is found before any
    /// row is reported. `decimal`: the decimal separator, for files in which it is ambiguous.
    pub fn check(path: &Path, decimal: Option<DecimalSeparator>) -> Result<Self, RecordingError> {
        let wrong = |wrong| RecordingError::new(path, wrong);
        let stem = path.file_stem().and_then(|stem| stem.to_str()).ok_or_else(|| wrong(Wrong::Stem))?;
        let device = TwinId::new(stem).map_err(|error| wrong(Wrong::Name(error)))?;
        let metadata = std::fs::metadata(path).map_err(|error| wrong(Wrong::Read(error)))?;
        if !metadata.is_file() {
            return Err(wrong(Wrong::NotAFile));
        }
        Self::read_through(path, device, Arc::new(RecordingFormat::find(path, decimal).map_err(wrong)?))
    }

    fn read_through(path: &Path, device: TwinId, form: Arc<RecordingFormat>) -> Result<Self, RecordingError> {
        let mut rows = Rows::open(path, &form)?;
        let mut beginnings = vec![rows.mark()];
        let mut unreadable_date = None;
        while let Some(row) = rows.next().transpose()? {
            unreadable_date = unreadable_date.or_else(|| Some((row.line, row.unreadable_date()?.to_owned())));
            // A torn (unterminated) row is excluded, since its mark may change once the row is complete.
            if row.number <= BEGINNING_ROWS_MAX && !row.is_torn {
                beginnings.push(rows.mark());
            }
        }
        Ok(Self {
            path: path.to_owned(),
            device,
            form,
            rows: rows.numbered(),
            skipped: rows.skipped(),
            has_unnamed_column: rows.has_unnamed_column(),
            renamed_columns: rows.renamed_columns().to_vec(),
            left: rows.left().map(Wrong::to_string),
            beginnings,
            first_mark: rows.first_mark(),
            unreadable_date,
        })
    }

    /// Refuses a date that cannot be parsed, whose row would count as a current reading.
    pub(super) fn check_dates(&self) -> Result<(), RecordingError> {
        let Some((line, date)) = self.unreadable_date.clone() else { return Ok(()) };
        Err(RecordingError::new(&self.path, Wrong::Date { line, date }))
    }

    /// Rereads a newest-first recording in file order, to match a position that was stored in that order. Returns
    /// `None` if the oldest row comes first.
    pub(super) fn newest_first(&self) -> Option<Result<Self, RecordingError>> {
        self.form.newest_first().map(|form| Self::read_through(&self.path, self.device.clone(), Arc::new(form)))
    }

    /// Validates all files. Two files with the same stem are refused, since they would be two histories of one device.
    pub fn check_all(paths: &[PathBuf], decimal: Option<DecimalSeparator>) -> Result<Vec<Self>, RecordingError> {
        let mut recordings: Vec<Self> = Vec::with_capacity(paths.len());
        for path in paths {
            let recording = Self::check(path, decimal)?;
            if let Some(other) = recordings.iter().find(|other| other.device == recording.device) {
                let wrong = Wrong::SameDevice { other: other.path.clone(), device: recording.device };
                return Err(RecordingError::new(path, wrong));
            }
            recordings.push(recording);
        }
        Ok(recordings)
    }

    /// The recording's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The recording's device: the file's stem.
    pub fn device(&self) -> &TwinId {
        &self.device
    }

    /// The number of rows to report, excluding skipped rows.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// The number of rows that are skipped because they have no measurement.
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    /// Returns true if any column is unnamed. Such columns are skipped.
    pub fn has_unnamed_column(&self) -> bool {
        self.has_unnamed_column
    }

    /// Headers that end in a unit, each paired with the property name that replaces it.
    pub fn renamed_columns(&self) -> &[(String, String)] {
        &self.renamed_columns
    }

    /// The reason why the last line is deferred to the next run, or `None` if no line is deferred. A line is deferred
    /// if it is unterminated and not yet a valid row.
    pub fn left(&self) -> Option<&str> {
        self.left.as_deref()
    }

    /// The recording's possible source names, one for each prefix of up to `BEGINNING_ROWS_MAX` rows, with the longest
    /// prefix last. A name consists of the device id and the prefix's length and mark. The outbox may use any of these
    /// names, since the recording may have been shorter when it was named.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.beginnings.iter().enumerate().map(|(rows, mark)| format!("{}#{rows}-{mark:016x}", self.device))
    }

    /// The source name under which a bare row count may be stored for the recording.
    pub(super) fn first_name(&self) -> Option<String> {
        self.first_mark.map(|mark| format!("{}#{mark:016x}", self.device))
    }

    /// Iterates over all rows, starting with the first.
    pub(super) fn read(&self) -> Result<Rows, RecordingError> {
        Rows::open(&self.path, &self.form)
    }

    /// Iterates over the rows, skipping the first `done` rows.
    pub fn rows_after(&self, done: u64) -> Result<Rows, RecordingError> {
        if done > self.rows {
            let wrong = Wrong::Shrunk { rows: self.rows, done };
            return Err(RecordingError::new(&self.path, wrong));
        }
        let mut rows = self.read()?;
        while rows.numbered() < done {
            match rows.next() {
                Some(row) => drop(row?),
                None => return Err(RecordingError::new(&self.path, Wrong::Changed { rows: self.rows })),
            }
        }
        rows.expected = Some(self.rows);
        Ok(rows)
    }
}
