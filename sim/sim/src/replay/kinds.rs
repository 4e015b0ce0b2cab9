//! Infers whether each column of a recording holds numbers or text.

use csv::StringRecord;
use twin_table_file::{DecimalSeparator, NumberSpelling, RowPosition, cell, is_of_accounts};

use super::columns::{RecordingColumns, is_id};
use super::recording_error::Wrong;

/// Kind of a column's cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColumnKind {
    /// Reported as strings.
    Texts,
    /// Numbers with this decimal separator.
    Numbers(DecimalSeparator),
}

/// Statistics of each column of a recording, gathered row by row to infer the column's kind.
#[derive(Debug)]
pub(super) struct ColumnKindEvidence(Vec<ColumnCellStats>);

/// Statistics of a column's cells.
#[derive(Clone, Debug, Default)]
struct ColumnCellStats {
    /// Whether the first cell with a value is text. `None` until such a cell is seen.
    begins_with_text: Option<bool>,
    /// The counts of non-numeric and of numeric cells.
    words: u64,
    numbers: u64,
    /// The count of numbers in accounting notation, such as `(2)`. Such cells may be reference numbers rather than
    /// negative amounts.
    of_accounts: u64,
    /// The column contains digit strings that are ids rather than quantities.
    has_ids: bool,
    /// Whether any number requires a decimal point (`has_point`) or a decimal comma (`has_comma`).
    has_point: bool,
    has_comma: bool,
    /// The line and text of the first number with an ambiguous separator.
    open: Option<(u64, String)>,
}

impl ColumnKindEvidence {
    pub(super) fn new(columns: usize) -> Self {
        Self(vec![ColumnCellStats::default(); columns])
    }

    /// Adds a row that has a cell for each column.
    pub(super) fn add(&mut self, row: &StringRecord, at: &RowPosition) {
        for (column, text) in self.0.iter_mut().zip(row) {
            // A row that is still being written may have a truncated cell.
            if !at.is_torn || column.begins_with_text.is_none() {
                column.add(text.trim(), at.start.line);
            }
        }
    }

    /// Infers the kind of each column. `decimal` is the decimal separator that the user has specified, if any.
    ///
    /// # Errors
    /// A number's separator could mark decimals or thousands, and nothing in the file resolves the ambiguity.
    pub(super) fn kinds(
        self,
        columns: &RecordingColumns,
        separator: u8,
        decimal: Option<DecimalSeparator>,
    ) -> Result<Vec<ColumnKind>, Wrong> {
        // In a comma-separated file, the point in a number without commas is a decimal point.
        let is_fraction = |cell: &str| separator == b',' && !cell.contains(',');
        let has_comma = self.0.iter().any(|column| column.has_comma);
        let has_point = self
            .0
            .iter()
            .any(|column| column.has_point || column.open.as_ref().is_some_and(|(_, cell)| is_fraction(cell)));

        let kind = |(index, column): (usize, ColumnCellStats)| {
            let has_references = column.numbers > 0 && column.numbers == column.of_accounts;
            if column.has_ids || has_references || column.begins_with_text == Some(true) && !column.has_stray_words() {
                return Ok(ColumnKind::Texts);
            }

            let found = match (column.has_point, column.has_comma, column.open) {
                _ if decimal.is_some() => decimal,
                (false, true, _) => Some(DecimalSeparator::Comma),
                (false, false, Some((line, cell))) if columns.is_reported(index) && !is_fraction(&cell) => {
                    match (has_point, has_comma) {
                        (true, false) => Some(DecimalSeparator::Point),
                        (false, true) => Some(DecimalSeparator::Comma),
                        _ => return Err(Wrong::Open { line, column: columns.name(index), cell }),
                    }
                }
                _ => None,
            };
            Ok(ColumnKind::Numbers(found.unwrap_or(DecimalSeparator::Point)))
        };

        self.0.into_iter().enumerate().map(kind).collect()
    }
}

impl ColumnCellStats {
    /// Returns true if numeric cells outnumber text cells. The text cells are then refused as mistakes, instead of
    /// turning the whole column into text.
    fn has_stray_words(&self) -> bool {
        self.numbers > self.words
    }

    fn add(&mut self, text: &str, line: u64) {
        if cell::is_missing(text) || cell::is_error(text) || cell::is_infinite(text) {
            return;
        }
        if is_id(text) {
            self.has_ids = true;
            self.begins_with_text.get_or_insert(true);
            return;
        }
        let spelling = NumberSpelling::of(text);
        self.begins_with_text.get_or_insert(spelling.is_none());
        *(if spelling.is_none() { &mut self.words } else { &mut self.numbers }) += 1;
        self.of_accounts += u64::from(spelling.is_some() && is_of_accounts(text));
        match spelling {
            Some(NumberSpelling::Only(DecimalSeparator::Point)) => self.has_point = true,
            Some(NumberSpelling::Only(DecimalSeparator::Comma)) => self.has_comma = true,
            Some(NumberSpelling::Open) => {
                self.open.get_or_insert_with(|| (line, text.to_owned()));
            }
            Some(NumberSpelling::Plain) | None => {}
        }
    }
}
