//! Reads the items of a file, and yields each as one line of JSON. The file may be NDJSON, a JSON array, or a sequence
//! of multi-line objects.

use std::io::{self, BufRead, Chain, Cursor, Read as _};

use serde::de::IgnoredAny;

use super::lines::{self, LineReadOutcome};
use super::values::JsonObjectSplitter;
use crate::limits::BULK_LINE_BYTES_MAX;

/// The byte order mark that some editors and spreadsheets write before UTF-8 text.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The position at which an item begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FilePosition {
    /// The item's line, from 1.
    pub(super) line: u64,
    /// The position at which to resume, from 1: a line number if each item has its own line, otherwise a byte position.
    pub(super) at: u64,
}

/// Reads the items of a file, one at a time.
pub(super) struct BulkItemReader<R> {
    reader: Chain<Cursor<Vec<u8>>, R>,
    layout: BulkFileLayout,
}

enum BulkFileLayout {
    /// One item per line. A malformed line is still an item, and the node reports its error.
    Lines { lines: u64, bytes: u64 },
    /// Any other layout of JSON objects, such as an array or multi-line objects.
    Values(JsonObjectSplitter),
}

impl<R: BufRead> BulkItemReader<R> {
    /// Detects the file's layout from its first line.
    pub(super) fn of(mut reader: R) -> io::Result<Self> {
        let mut begin = Vec::new();
        let mut bytes = 0;
        while begin.trim_ascii().is_empty() && begin.len() as u64 <= BULK_LINE_BYTES_MAX {
            if reader.by_ref().take(BULK_LINE_BYTES_MAX + 1).read_until(b'\n', &mut begin)? == 0 {
                break;
            }
            if begin.starts_with(BYTE_ORDER_MARK) {
                bytes = BYTE_ORDER_MARK.len() as u64;
                begin.drain(..BYTE_ORDER_MARK.len());
            }
        }
        let layout = if is_line(&begin) {
            BulkFileLayout::Lines { lines: 0, bytes }
        } else {
            BulkFileLayout::Values(JsonObjectSplitter::behind(bytes))
        };
        Ok(Self { reader: Cursor::new(begin).chain(reader), layout })
    }

    /// Returns the next item's position, and its text with a trailing newline.
    pub(super) fn next(&mut self) -> io::Result<Option<(FilePosition, Vec<u8>)>> {
        let (lines, bytes) = match &mut self.layout {
            BulkFileLayout::Lines { lines, bytes } => (lines, bytes),
            BulkFileLayout::Values(values) => return values.next(&mut self.reader),
        };

        loop {
            let mut text = match lines::next(&mut self.reader)? {
                LineReadOutcome::Whole(text) | LineReadOutcome::Torn(text) => text,
                LineReadOutcome::End => return Ok(None),
            };
            if begins_further_lines(&text) {
                let why = "found a multi-line JSON value in a file with one item per line";
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }

            *lines += 1;
            *bytes += text.len() as u64;
            // Skip a lone `]`: it closes an array whose first items were sent by an earlier run.
            if matches!(text.trim_ascii(), b"" | b"]") {
                continue;
            }

            if text.last() != Some(&b'\n') {
                text.push(b'\n');
            }
            return Ok(Some((FilePosition { line: *lines, at: *lines }, text)));
        }
    }

    /// The position of the next item or, after an error, of the item that could not be read.
    pub(super) fn place(&self) -> FilePosition {
        match &self.layout {
            BulkFileLayout::Lines { lines, .. } => FilePosition { line: lines + 1, at: lines + 1 },
            BulkFileLayout::Values(values) => values.place(),
        }
    }

    /// Returns true if resume positions are line numbers rather than byte positions.
    pub(super) fn has_lines(&self) -> bool {
        matches!(self.layout, BulkFileLayout::Lines { .. })
    }

    /// The number of bytes read so far.
    pub(super) fn bytes(&self) -> u64 {
        match &self.layout {
            BulkFileLayout::Lines { bytes, .. } => *bytes,
            BulkFileLayout::Values(values) => values.bytes(),
        }
    }
}

/// Returns true if the first item occupies exactly one line. A line that is not JSON counts as such an item.
fn is_line(begin: &[u8]) -> bool {
    if begin.trim_ascii_start().starts_with(b"[") {
        return false;
    }
    let mut values = serde_json::Deserializer::from_slice(begin).into_iter::<IgnoredAny>();
    match values.next() {
        Some(Ok(_)) => begin[values.byte_offset()..].trim_ascii().is_empty(),
        Some(Err(error)) => !error.is_eof(),
        None => true,
    }
}

/// Returns true if the line starts a multi-line value. The node would refuse this line, but might accept a later line
/// of the value as an item.
fn begins_further_lines(text: &[u8]) -> bool {
    let text = text.trim_ascii();
    text == b"{" || text.starts_with(b"[") && serde_json::from_slice::<IgnoredAny>(text).is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &[u8]) -> (Vec<(FilePosition, String)>, Option<String>) {
        let mut items = BulkItemReader::of(text).unwrap();
        let mut read = Vec::new();
        loop {
            match items.next() {
                Ok(Some((place, text))) => read.push((place, String::from_utf8(text).unwrap())),
                Ok(None) => return (read, None),
                Err(error) => return (read, Some(format!("line {}: {error}", items.place().line))),
            }
        }
    }

    #[test]
    fn items_are_the_same_however_the_file_is_laid_out() {
        let (a, b) = ("{\"id\":\"a\"}", "{\"id\":\"b\"}");
        for text in [
            format!("{a}\n{b}"),
            format!("\u{feff}\n  \r\n{a}\r\n\n{b}\r\n"),
            format!("[{a},{b}]"),
            format!("\u{feff}[{a},\n{b}\n]\n"),
            format!("\n[\n{a}\n,\n{b}]"),
            format!("{a} {b}"),
            format!("{a},\n{b}\n]\n"),
        ] {
            let (items, error) = read(text.as_bytes());
            let found: Vec<&str> = items.iter().map(|(_, item)| item.trim_end()).collect();
            assert_eq!((found, error), (vec![a, b], None), "{text:?}");
            // Reading can resume at an item's position.
            let (FilePosition { at, .. }, _) = items[1];
            let has_lines = BulkItemReader::of(text.as_bytes()).unwrap().has_lines();
            let bytes = if has_lines {
                text.split_inclusive('\n').take(at as usize - 1).map(str::len).sum()
            } else {
                at as usize - 1
            };
            let (rest, error) = read(&text.as_bytes()[bytes..]);
            assert_eq!((rest.len(), &rest[0].1, error), (1, &items[1].1, None), "{text:?}");
        }
    }

    #[test]
    fn malformed_lines_are_items_but_multi_line_value_is_an_error() {
        let (items, error) = read(b"{\"id\":\"a\",}\n{\"torn\": \n[1]\nx");
        assert_eq!((items.len(), error), (4, None));
        for behind in ["[{\"id\":\"b\"},\n{\"id\":\"c\"}]", "{\n\"id\":\"b\"\n}"] {
            let (items, error) = read(format!("{{\"id\":\"a\"}}\n{behind}\n").as_bytes());
            assert!(items.len() == 1 && error.as_ref().is_some_and(|why| why.starts_with("line 2: ")), "{error:?}");
        }
    }
}
