//! Scans a whole recording to detect its format: the kinds of its columns, and whether its oldest or newest row comes
//! first.

use std::path::Path;
use std::sync::Arc;

use csv::StringRecord;
use twin_table_file::{
    DecimalSeparator, ReverseRowReader, RowBlockIndex, RowError, RowPosition, TableRows, TableStart, TableText,
};

use super::columns::RecordingColumns;
use super::kinds::ColumnKindEvidence;
use super::order::RowOrderDetector;
use super::recording_error::Wrong;

/// The format of a recording.
#[derive(Clone, Debug)]
pub(super) struct RecordingFormat {
    text: TableText,
    pub(super) columns: RecordingColumns,
    /// The position of the first data row, after the header and any row of units. `None` if there are no data rows.
    start: Option<TableStart>,
    /// The index for reading the rows backwards. Set only if the recording's newest row comes first.
    blocks: Option<Arc<RowBlockIndex>>,
}

impl RecordingFormat {
    /// Scans a file to detect its format. `decimal`: the decimal separator, if known.
    pub(super) fn find(path: &Path, decimal: Option<DecimalSeparator>) -> Result<Self, Wrong> {
        let text = TableText::open(path)?;
        let (header_at, header) = match TableStart::of_header(&text, RecordingColumns::is_header)? {
            Some(found) => found,
            // No header: the error below quotes the first line.
            None => first_line(&text)?,
        };
        let mut columns = RecordingColumns::of(&header)?;
        let Some(start) = first_row(&text, header_at, &columns)? else {
            return Ok(Self { text, columns, start: None, blocks: None });
        };

        let mut evidence = ColumnKindEvidence::new(columns.len());
        let mut order = RowOrderDetector::default();
        let mut blocks = RowBlockIndex::default();
        let mut rows = TableRows::open(&text, start).map_err(Wrong::Read)?;
        let mut row = StringRecord::new();
        // Errors are ignored in this pass. Invalid rows are detected later, when the recording is validated.
        while let Ok(Some(at)) = rows.next(&mut row) {
            blocks.add(&at);
            if row.len() == columns.len() {
                evidence.add(&row, &at);
                order.add(columns.time(&row));
            }
        }

        columns.kinds = evidence.kinds(&columns, start.separator, decimal)?;
        let blocks = order.is_newest_first().then(|| Arc::new(blocks));
        Ok(Self { text, columns, start: Some(start), blocks })
    }

    /// For a file whose newest row comes first, returns a format that reads it in file order anyway. Returns `None` if
    /// the oldest row comes first.
    pub(super) fn newest_first(&self) -> Option<Self> {
        self.blocks.as_ref().map(|_| Self { blocks: None, ..self.clone() })
    }

    /// Opens a reader that yields the rows from oldest to newest.
    pub(super) fn rows(&self) -> Result<OldestFirstRows, Wrong> {
        let Some(start) = self.start else { return Ok(OldestFirstRows::None) };
        Ok(match &self.blocks {
            None => OldestFirstRows::Forwards(TableRows::open(&self.text, start).map_err(Wrong::Read)?),
            Some(blocks) => OldestFirstRows::Backwards(ReverseRowReader::new(self.text.clone(), Arc::clone(blocks))),
        })
    }
}

fn first_line(text: &TableText) -> Result<(TableStart, StringRecord), Wrong> {
    let start = TableStart::of_first_row(text)?;
    let mut row = StringRecord::new();
    TableRows::open(text, start).map_err(Wrong::Read)?.next(&mut row)?;
    Ok((start, row))
}

/// The first data row, skipping a row of units.
fn first_row(text: &TableText, header_at: TableStart, columns: &RecordingColumns) -> Result<Option<TableStart>, Wrong> {
    let mut rows = TableRows::open(text, header_at).map_err(Wrong::Read)?;
    let mut row = StringRecord::new();
    rows.next(&mut row)?;
    let mut first = None;
    let mut above: Option<StringRecord> = None;
    loop {
        let at = match rows.next(&mut row) {
            Ok(Some(at)) => at,
            Ok(None) => return Ok(first),
            Err(error) if error.is_torn || first.is_some() => return Ok(first),
            Err(error) => return Err(error.into()),
        };
        let first = *first.get_or_insert(at.start);
        if row.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        match above.take() {
            Some(above) if columns.are_units(&above, &row) => return Ok(Some(at.start)),
            Some(_) => return Ok(Some(first)),
            None => above = Some(row.clone()),
        }
    }
}

/// The rows of a recording, the oldest first.
#[derive(Debug)]
pub(super) enum OldestFirstRows {
    None,
    Forwards(TableRows),
    Backwards(ReverseRowReader),
}

impl OldestFirstRows {
    /// Reads the next row into `row`. Returns `None` after the last row.
    pub(super) fn next(&mut self, row: &mut StringRecord) -> Result<Option<RowPosition>, RowError> {
        match self {
            Self::None => Ok(None),
            Self::Forwards(rows) => rows.next(row),
            Self::Backwards(rows) => rows.next(row),
        }
    }
}
