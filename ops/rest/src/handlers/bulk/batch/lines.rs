//! Splits a stream of chunks into lines, in bounded memory.

use actix_web::web::Bytes;

/// The byte order mark that some editors and spreadsheets write before UTF-8 text. It is stripped from the first line.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A line of the body, without its newline.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BodyLine {
    /// The line as it was sent.
    Whole(Bytes),
    /// A line that exceeds the length limit. Only its length in bytes is kept.
    TooLong(u64),
}

/// Splits chunks into lines. Buffers the unconsumed part of the current chunk, and any partial line from earlier
/// chunks.
#[derive(Debug)]
pub(crate) struct LineSplitter {
    chunk: Bytes,
    begun: Vec<u8>,
    /// The number of bytes discarded so far from the current line, if it is too long; otherwise 0.
    skipped: u64,
    number: u64,
    line_bytes_max: usize,
}

impl LineSplitter {
    pub(crate) fn new(line_bytes_max: usize) -> Self {
        Self { chunk: Bytes::new(), begun: Vec::new(), skipped: 0, number: 0, line_bytes_max }
    }

    /// Adds the next chunk of the body. Call this only after [`LineSplitter::next`] has consumed the previous chunk.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        debug_assert!(self.chunk.is_empty(), "the chunk before is used up first");
        self.chunk = chunk;
    }

    /// Whether the current chunk has bytes that [`LineSplitter::next`] has not consumed.
    pub(crate) fn has_more(&self) -> bool {
        !self.chunk.is_empty()
    }

    /// Returns the next complete line and its number, starting at 1.
    pub(crate) fn next(&mut self) -> Option<(u64, BodyLine)> {
        let Some(end) = memchr::memchr(b'\n', &self.chunk) else {
            let rest = std::mem::take(&mut self.chunk);
            self.keep(&rest);
            return None;
        };
        let mut here = self.chunk.split_to(end + 1).slice(..end);
        self.number += 1;
        if self.number == 1 && self.begun.is_empty() && here.starts_with(BYTE_ORDER_MARK) {
            here = here.slice(BYTE_ORDER_MARK.len()..);
        }
        if self.skipped == 0 && self.begun.is_empty() && here.len() <= self.line_bytes_max {
            return Some((self.number, BodyLine::Whole(here)));
        }
        self.keep(&here);
        Some((self.number, self.take()))
    }

    /// Returns the text after the last newline, if any. Call this only after [`LineSplitter::next`] has consumed the
    /// last chunk.
    pub(crate) fn last(&mut self) -> Option<(u64, BodyLine)> {
        if self.begun.is_empty() && self.skipped == 0 {
            return None;
        }
        self.number += 1;
        Some((self.number, self.take()))
    }

    fn keep(&mut self, part: &[u8]) {
        if self.skipped > 0 || self.begun.len() + part.len() > self.line_bytes_max {
            self.skipped += (self.begun.len() + part.len()) as u64;
            self.begun = Vec::new();
        } else {
            self.begun.extend_from_slice(part);
        }
    }

    fn take(&mut self) -> BodyLine {
        match std::mem::take(&mut self.skipped) {
            0 => {
                let whole = Bytes::from(std::mem::take(&mut self.begun));
                let is_marked = self.number == 1 && whole.starts_with(BYTE_ORDER_MARK);
                BodyLine::Whole(if is_marked { whole.slice(BYTE_ORDER_MARK.len()..) } else { whole })
            }
            bytes => BodyLine::TooLong(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(chunks: &[&str]) -> Vec<(u64, Result<String, u64>)> {
        let mut lines = LineSplitter::new(8);
        let mut cut = Vec::new();
        let shown = |(number, line)| match line {
            BodyLine::Whole(bytes) => (number, Ok(String::from_utf8(bytes.to_vec()).unwrap())),
            BodyLine::TooLong(bytes) => (number, Err(bytes)),
        };
        for chunk in chunks {
            lines.push(Bytes::copy_from_slice(chunk.as_bytes()));
            while let Some(line) = lines.next() {
                cut.push(shown(line));
            }
            assert!(lines.begun.len() <= 8);
        }
        cut.extend(lines.last().map(shown));
        cut
    }

    #[test]
    fn lines_do_not_depend_on_chunk_boundaries() {
        let text = "one\n\ntwo\r\nexactly8\nninebytes\nand much more than that\n{}\nlast";
        let whole = cut(&[text]);
        let ok = |text: &str| Ok(text.to_owned());
        assert_eq!(
            whole,
            [
                (1, ok("one")),
                (2, ok("")),
                (3, ok("two\r")),
                (4, ok("exactly8")),
                (5, Err(9)),
                (6, Err(23)),
                (7, ok("{}")),
                (8, ok("last")),
            ]
        );
        for at in 1..text.len() {
            assert_eq!(cut(&[&text[..at], &text[at..]]), whole, "cut at {at}");
        }
        let bytes: Vec<&str> = (0..text.len()).map(|at| &text[at..=at]).collect();
        assert_eq!(cut(&bytes), whole);
    }

    #[test]
    fn byte_order_mark_is_stripped_from_the_first_line_only() {
        for chunks in [&["\u{feff}a\n\u{feff}b"][..], &["\u{feff}a", "\n", "\u{feff}b"], &["\u{feff}", "a\n\u{feff}b"]]
        {
            assert_eq!(cut(chunks), [(1, Ok("a".to_owned())), (2, Ok("\u{feff}b".to_owned()))]);
        }
        assert_eq!(cut(&["\u{feff}"]), [(1, Ok(String::new()))]);
    }

    #[test]
    fn trailing_newline_adds_no_empty_line() {
        assert_eq!(cut(&["a\n"]).len(), 1);
        assert_eq!(cut(&[""]).len(), 0);
        assert_eq!(cut(&["123456789"]), [(1, Err(9))]);
    }
}
