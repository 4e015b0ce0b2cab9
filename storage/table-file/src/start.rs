//! Detects where a table begins in its text, and its column separator.

use std::io::Read as _;

use csv::{ReaderBuilder, StringRecord};

use crate::limits::{HEAD_BYTES_MAX, HEAD_ROWS_MAX};
use crate::rows::{RowError, RowProblem};
use crate::text::TableText;

/// The candidate column separators. On a tie, the first wins.
const SEPARATORS: [u8; 4] = *b",;\t|";

/// The position at which rows begin in a text, and their column separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableStart {
    /// The character between two columns.
    pub separator: u8,
    /// The line of the first row, from 1.
    pub line: u64,
    /// Bytes of the text before the first row.
    pub(crate) byte: u64,
}

/// The beginning of a text, which contains the header.
struct TableHead {
    bytes: Vec<u8>,
    /// Offset at which the search for rows starts: 0, or the end of the line with Excel's separator hint (`sep=;`) if
    /// there is one.
    from: usize,
    /// The separator that a `sep=` line specifies.
    separator: Option<u8>,
}

impl TableStart {
    /// The offset of the first row in the decoded text.
    pub fn byte(&self) -> u64 {
        self.byte
    }

    /// Finds the header row, below any titles and comments, by the predicate `is_header`. `None`: no header was found
    /// within `HEAD_ROWS_MAX` rows and `HEAD_BYTES_MAX` bytes.
    ///
    /// # Errors
    /// The text cannot be read, or its first row is too long.
    pub fn of_header(
        text: &TableText,
        is_header: impl Fn(&StringRecord) -> bool,
    ) -> Result<Option<(Self, StringRecord)>, RowError> {
        let head = TableHead::read(text)?;
        let found = head.separators().into_iter().filter_map(|separator| head.find(separator, &is_header));
        // Prefer the topmost row, and then the separator that yields the most columns.
        let best = found.reduce(|best, other| {
            let is_better = (other.0.byte, best.1.len()) < (best.0.byte, other.1.len());
            if is_better { other } else { best }
        });
        Ok(best)
    }

    /// Returns the position of a text's first row, with the separator that occurs most often in that row.
    ///
    /// # Errors
    /// The same as for [`Self::of_header`].
    pub fn of_first_row(text: &TableText) -> Result<Self, RowError> {
        let head = TableHead::read(text)?;
        let rest = &head.bytes[head.from..];
        let blank = rest.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        let first = rest[blank..].split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default();
        let count = |separator: u8| first.split(|byte| *byte == separator).count();
        let most = head.separators().into_iter().rev().max_by_key(|separator| count(*separator));
        Ok(head.start(most.unwrap_or(SEPARATORS[0]), head.from))
    }
}

impl TableHead {
    fn read(text: &TableText) -> Result<Self, RowError> {
        let mut bytes = Vec::new();
        let unread = |error| RowError { line: 1, problem: RowProblem::Read(error), is_torn: false };
        text.read_from(0).map_err(unread)?.take(HEAD_BYTES_MAX as u64).read_to_end(&mut bytes).map_err(unread)?;
        if bytes.len() == HEAD_BYTES_MAX && !bytes.iter().any(|byte| matches!(byte, b'\r' | b'\n')) {
            return Err(RowError { line: 1, problem: RowProblem::TooLong, is_torn: false });
        }
        let first = bytes.split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default();
        let separator = hint(first);
        let from = if separator.is_some() { first.len() } else { 0 };
        Ok(Self { bytes, from, separator })
    }

    fn separators(&self) -> Vec<u8> {
        self.separator.map_or_else(|| SEPARATORS.to_vec(), |separator| vec![separator])
    }

    fn find(&self, separator: u8, is_header: impl Fn(&StringRecord) -> bool) -> Option<(TableStart, StringRecord)> {
        let mut reader = ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(separator)
            .from_reader(&self.bytes[self.from..]);
        let mut row = StringRecord::new();
        for _ in 0..HEAD_ROWS_MAX {
            let from = self.from + reader.position().byte() as usize;
            match reader.read_record(&mut row) {
                Ok(true) if is_header(&row) => return Some((self.start(separator, from), row)),
                Ok(false) => break,
                // Skip unreadable rows too: a title above the header may be in any encoding.
                Ok(true) | Err(_) => {}
            }
        }
        None
    }

    /// The start of the row that the CSV reader begins reading at `from`. The reader consumes the preceding line end
    /// and blank lines together with the row.
    fn start(&self, separator: u8, from: usize) -> TableStart {
        let blank = self.bytes[from..].iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
        let before = &self.bytes[..from + blank];
        // `\r\n` counts as one line end.
        let halves = before.windows(2).filter(|two| *two == b"\r\n").count();
        let ends = before.iter().filter(|byte| matches!(byte, b'\r' | b'\n')).count();
        TableStart { separator, line: (ends - halves) as u64 + 1, byte: before.len() as u64 }
    }
}

/// Parses Excel's separator hint in a first line, such as `sep=;`.
fn hint(line: &[u8]) -> Option<u8> {
    let line = line.trim_ascii_start();
    let line = line.strip_prefix(b"\"").map_or(line, |quoted| quoted.trim_suffix(b"\""));
    let (name, separator) = line.split_at_checked(4)?;
    match separator {
        // A trailing tab may have been trimmed as white space.
        [] if name.eq_ignore_ascii_case(b"sep=") => Some(b'\t'),
        [separator, ..] if name.eq_ignore_ascii_case(b"sep=") && separator.is_ascii() => Some(*separator),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(text: &str) -> Option<(char, u64, usize)> {
        let text = TableText::from(text);
        let found = TableStart::of_header(&text, |row| row.iter().any(|cell| cell.trim() == "id")).unwrap();
        found.map(|(start, row)| (char::from(start.separator), start.line, row.len()))
    }

    #[test]
    fn a_header_is_found_below_titles_and_with_its_separator() {
        for (text, expected) in [
            ("id,a\n1,2\n", (',', 1, 2)),
            ("id", (',', 1, 1)),
            ("a;id;b,c\n", (';', 1, 3)),
            ("\u{feff}id\ta\n", ('\t', 1, 2)),
            ("Report, of; pump 1,\n,\n\n\nid,a\n", (',', 5, 2)),
            ("# id of the pump\r\n# 7\r\n\r\nid|a|b\r\n", ('|', 4, 3)),
            ("sep=;\r\nid;a,b\r\n", (';', 2, 2)),
            ("\"sep=,\"\n\nid,a;b;c\n", (',', 3, 2)),
            ("SEP=~\rid~a\r", ('~', 2, 2)),
        ] {
            assert_eq!(header(text), Some(expected), "{text:?}");
        }
        assert_eq!(header("a,b\n1,2\n"), None);
        assert_eq!(header(""), None);
        assert_eq!(header(&format!("{}id,a\n", "x\n".repeat(HEAD_ROWS_MAX))), None, "beyond the row limit");
    }

    #[test]
    fn without_a_header_the_first_row_decides() {
        for (text, separator, line) in [
            ("a;b,c;d\n", ';', 1),
            ("a\nb\n", ',', 1),
            ("\r\na\tb\r\n", '\t', 2),
            ("sep=|\na,b|c\n", '|', 2),
            ("", ',', 1),
        ] {
            let start = TableStart::of_first_row(&TableText::from(text)).unwrap();
            assert_eq!((char::from(start.separator), start.line), (separator, line), "{text:?}");
        }
    }
}
