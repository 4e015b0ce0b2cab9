//! Reads a table's rows from last to first, for tables that begin with the newest row.

use std::sync::Arc;

use csv::StringRecord;

use crate::limits::{BLOCK_BYTES, BLOCK_ROWS};
use crate::rows::{RowError, RowPosition, RowProblem, TableRows};
use crate::start::TableStart;
use crate::text::TableText;

/// Index of the start position of each block of rows in a table. Reading backwards holds one block in memory at a time.
#[derive(Clone, Debug, Default)]
pub struct RowBlockIndex {
    starts: Vec<TableStart>,
    rows_in_last: usize,
}

impl RowBlockIndex {
    /// Records a row. Rows must be added in file order.
    pub fn add(&mut self, row: &RowPosition) {
        let is_full = self.starts.last().is_none_or(|start| {
            self.rows_in_last >= BLOCK_ROWS || row.start.byte.saturating_sub(start.byte) >= BLOCK_BYTES
        });
        if is_full {
            self.starts.push(row.start);
            self.rows_in_last = 0;
        }
        self.rows_in_last += 1;
    }
}

/// Reads the rows recorded in a [`RowBlockIndex`], from last to first.
#[derive(Debug)]
pub struct ReverseRowReader {
    text: TableText,
    blocks: Arc<RowBlockIndex>,
    /// Number of blocks not yet read.
    left: usize,
    /// The remaining rows of the current block.
    rows: Vec<(RowPosition, StringRecord)>,
}

impl ReverseRowReader {
    /// Creates a reader that starts at the last row.
    pub fn new(text: TableText, blocks: Arc<RowBlockIndex>) -> Self {
        let left = blocks.starts.len();
        Self { text, blocks, left, rows: Vec::new() }
    }

    /// Reads the previous row into `row`; `None`: there are no more rows.
    ///
    /// # Errors
    /// The row cannot be read, or the text has changed since it was indexed.
    pub fn next(&mut self, row: &mut StringRecord) -> Result<Option<RowPosition>, RowError> {
        if self.rows.is_empty() && self.left > 0 {
            self.left -= 1;
            self.read_block()?;
        }
        Ok(self.rows.pop().map(|(at, found)| {
            *row = found;
            at
        }))
    }

    fn read_block(&mut self) -> Result<(), RowError> {
        let start = self.blocks.starts[self.left];
        let failed = |problem| RowError { line: start.line, problem, is_torn: false };
        let mut rows = TableRows::open(&self.text, start).map_err(|error| failed(RowProblem::Read(error)))?;
        let end = self.blocks.starts.get(self.left + 1).map(|next| next.byte);
        let mut row = StringRecord::new();
        loop {
            let is_whole = end.is_none() && self.rows.len() == self.blocks.rows_in_last;
            let found = if is_whole { None } else { rows.next(&mut row)? };
            match (found, end) {
                (Some(at), Some(end)) if at.start.byte == end => return Ok(()),
                // A table that is read backwards grows at the top, so its last line is complete even without a line
                // end.
                (Some(at), end) if end.is_none_or(|end| at.start.byte < end) => {
                    self.rows.push((RowPosition { is_torn: false, ..at }, row.clone()));
                }
                (None, None) if is_whole => return Ok(()),
                _ => return Err(failed(RowProblem::Changed)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noted(text: &TableText) -> (Arc<RowBlockIndex>, Vec<(u64, String)>) {
        let (mut blocks, mut row, mut all) = (RowBlockIndex::default(), StringRecord::new(), Vec::new());
        let mut rows = TableRows::open(text, TableStart::of_first_row(text).unwrap()).unwrap();
        while let Some(at) = rows.next(&mut row).unwrap() {
            blocks.add(&at);
            all.push((at.start.line, row[0].to_owned()));
        }
        (Arc::new(blocks), all)
    }

    #[test]
    fn rows_are_read_in_reverse_with_their_line_numbers() {
        for count in [0, 1, 2, BLOCK_ROWS, BLOCK_ROWS + 1, 3 * BLOCK_ROWS - 1] {
            let text: String = (0..count).flat_map(|n| [n.to_string(), ",\"a\r\nb\"\r\n\r\n".to_owned()]).collect();
            let text = TableText::from(&*text);
            let (blocks, mut all) = noted(&text);
            assert_eq!(all.len(), count);
            let (mut backwards, mut row, mut found) =
                (ReverseRowReader::new(text, blocks), StringRecord::new(), Vec::new());
            while let Some(at) = backwards.next(&mut row).unwrap() {
                found.push((at.start.line, row[0].to_owned()));
            }
            all.reverse();
            assert!(found == all, "{count} rows");
        }
    }

    #[test]
    fn a_file_that_changed_after_indexing_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("t.csv");
        std::fs::write(&path, "3,c\n2,b\n1,a\n").unwrap();
        let text = TableText::open(&path).unwrap();
        let (blocks, _) = noted(&text);
        std::fs::write(&path, "3,c\n").unwrap();
        let error = ReverseRowReader::new(text, blocks).next(&mut StringRecord::new()).unwrap_err();
        assert!(matches!(error.problem, RowProblem::Changed), "{error}");
    }
}
