//! The rows of a table.

use std::io;

use csv::{ReaderBuilder, StringRecord};

use crate::bounded_read::{BoundedRead, RowTooLong};
use crate::limits::READ_BYTES;
use crate::start::TableStart;
use crate::text::{TableText, TextReader};

/// Reads a table's rows in file order, from a given start.
#[derive(Debug)]
pub struct TableRows {
    reader: csv::Reader<BoundedRead<TextReader>>,
    start: TableStart,
    /// The number of lines before the reader's first line. Set when the first row is read.
    lines_before: Option<u64>,
}

/// The position of a row in the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowPosition {
    /// The `TableStart` at which to open a reader that begins with this row.
    pub start: TableStart,
    /// Whether the row is the last one and has no line end, so that it may be only partly written.
    pub is_torn: bool,
}

/// A row that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct RowError {
    /// Line of the row, from 1.
    pub line: u64,
    /// Why the row cannot be read.
    pub problem: RowProblem,
    /// See [`RowPosition::is_torn`].
    pub is_torn: bool,
}

/// Why a row cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RowProblem {
    /// The row exceeds the size limit.
    #[error("{RowTooLong}")]
    TooLong,
    /// The row is not valid UTF-8.
    #[error("not UTF-8")]
    NotText,
    /// The rows have changed since the file was indexed.
    #[error("the file changed after it was scanned: do not modify it while it is being read")]
    Changed,
    /// The text cannot be read.
    #[error("cannot be read: {0}")]
    Read(io::Error),
    /// Any other error of the CSV reader.
    #[error("not CSV: {0}")]
    Csv(String),
}

impl TableRows {
    /// Opens a reader at `start`.
    pub fn open(text: &TableText, start: TableStart) -> io::Result<Self> {
        let reader = ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(start.separator)
            .buffer_capacity(READ_BYTES)
            .from_reader(BoundedRead::new(text.read_from(start.byte)?));
        Ok(Self { reader, start, lines_before: None })
    }

    /// Reads the next row into `row`, and returns its position; `None` at the end of the table.
    pub fn next(&mut self, row: &mut StringRecord) -> Result<Option<RowPosition>, RowError> {
        let from = self.reader.position().byte();
        self.reader.get_mut().next_row();
        let read = self.reader.read_record(row);
        let counted = self.reader.get_mut().line_at(from);
        let lines_before = *self.lines_before.get_or_insert_with(|| (self.start.line + 1).saturating_sub(counted));
        let line = lines_before + counted - 1;
        let is_torn = !self.reader.get_ref().is_line_end(self.reader.position().byte());
        match read {
            Ok(true) => {
                let start = TableStart { line, byte: self.start.byte + from, ..self.start };
                Ok(Some(RowPosition { start, is_torn }))
            }
            Ok(false) => Ok(None),
            Err(error) => Err(RowError { line, problem: problem(error), is_torn }),
        }
    }
}

fn problem(error: csv::Error) -> RowProblem {
    match error.into_kind() {
        csv::ErrorKind::Io(error)
            if error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<RowTooLong>) =>
        {
            RowProblem::TooLong
        }
        csv::ErrorKind::Io(error) => RowProblem::Read(error),
        csv::ErrorKind::Utf8 { .. } => RowProblem::NotText,
        other => RowProblem::Csv(format!("{other:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(text: &TableText, start: TableStart) -> Vec<(TableStart, String)> {
        let (mut rows, mut row, mut all) = (TableRows::open(text, start).unwrap(), StringRecord::new(), Vec::new());
        while let Some(at) = rows.next(&mut row).unwrap() {
            all.push((at.start, row.iter().collect::<Vec<_>>().join("|")));
        }
        all
    }

    #[test]
    fn line_numbers_do_not_depend_on_where_reading_starts() {
        for end in ["\n", "\r\n", "\r"] {
            let text = "title\n\na;b\n\n1;2\n\"3\n3\";4\n\n\n5;6\n".replace('\n', end);
            let text = TableText::from(&*text);
            let (start, _) = TableStart::of_header(&text, |row| row.len() == 2).unwrap().unwrap();
            let all = rows(&text, start);
            let found: Vec<(u64, &str)> = all.iter().map(|(at, row)| (at.line, row.as_str())).collect();
            assert_eq!(found, [(3, "a|b"), (5, "1|2"), (6, &*format!("3{end}3|4")), (10, "5|6")], "{end:?}");
            for (from, (start, _)) in all.iter().enumerate() {
                let lines = |rows: &[(TableStart, String)]| rows.iter().map(|(at, _)| at.line).collect::<Vec<_>>();
                assert_eq!(lines(&rows(&text, *start)), lines(&all[from..]), "{end:?} from {from}");
            }
        }
    }
}
