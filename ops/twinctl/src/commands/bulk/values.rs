//! Reads JSON objects one at a time from any layout: in an array, over several lines, or many on one line.

use std::io::{self, BufRead};

use serde::de::IgnoredAny;

use super::items::FilePosition;
use crate::limits::BULK_LINE_BYTES_MAX;

/// Splits a stream into objects. Separators are checked leniently, so that the remainder of an array can be read too.
///
/// **Invariant:** at most one object is buffered, with each run of white space collapsed to one character.
#[derive(Debug, Default)]
pub(super) struct JsonObjectSplitter {
    bytes: u64,
    line_ends: u64,
    /// The enclosing array is not closed yet.
    is_in_array: bool,
    object: Vec<u8>,
    begins: FilePosition,
    /// For each continuation line, its offset in `object` and its line number. Consecutive blank lines share one entry,
    /// which has the last number.
    lines: Vec<(usize, u64)>,
    /// The nesting depth of braces and brackets.
    depth: u32,
    string: JsonStringState,
}

/// Whether the current byte is inside a string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum JsonStringState {
    #[default]
    No,
    Yes,
    /// Inside a string, after a backslash.
    Escaped,
}

impl JsonObjectSplitter {
    /// Creates a splitter that starts at this byte offset.
    pub(super) fn behind(bytes: u64) -> Self {
        Self { bytes, ..Self::default() }
    }

    /// The number of bytes read so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The position at which the next object starts or, after an error, at which the unreadable object starts.
    pub(super) fn place(&self) -> FilePosition {
        if self.object.is_empty() { FilePosition { line: self.line_ends + 1, at: self.bytes + 1 } } else { self.begins }
    }

    /// Returns the next object's position, and its text as a single line.
    pub(super) fn next(&mut self, reader: &mut impl BufRead) -> io::Result<Option<(FilePosition, Vec<u8>)>> {
        loop {
            let buffer = reader.fill_buf()?;
            if buffer.is_empty() {
                return self.end().map_or(Ok(None), |why| Err(io::Error::new(io::ErrorKind::InvalidData, why)));
            }
            let mut used = 0;
            let mut is_whole = false;
            for byte in buffer {
                is_whole = self.take(*byte).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
                used += 1;
                if is_whole {
                    break;
                }
            }
            reader.consume(used);
            if is_whole {
                self.check().map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
                self.object.push(b'\n');
                return Ok(Some((self.begins, std::mem::take(&mut self.object))));
            }
        }
    }

    /// Validates the object locally. The node receives it as a single line, so the node could not report the error's
    /// line number in the file.
    fn check(&self) -> Result<(), String> {
        if serde_json::from_slice::<IgnoredAny>(&self.object).is_ok() {
            return Ok(());
        }
        // Parsing into a `Value` gives a more precise error.
        let Err(error) = serde_json::from_slice::<serde_json::Value>(&self.object) else { return Ok(()) };
        let told = error.to_string();
        let why = told.split(" at line ").next().unwrap_or(&told);
        let found = error.column().saturating_sub(1).min(self.object.len());
        // The parser reports a trailing comma at the token that follows the comma.
        let comma = self.object[..found].iter().rposition(|byte| *byte == b',').filter(|_| why == "trailing comma");
        let wrong = comma.unwrap_or(found);
        let line = self.lines.iter().rfind(|(before, _)| *before <= wrong).map_or(self.begins.line, |(_, line)| *line);
        Err(format!("the object starting here is not valid JSON: {why} in line {line}"))
    }

    /// Describes what is missing if the file ends here.
    fn end(&self) -> Option<String> {
        if self.depth > 0 {
            return Some("the object starting here is not closed".to_owned());
        }
        self.is_in_array.then(|| "the file ends inside a JSON array; is it truncated?".to_owned())
    }

    /// Consumes a byte. Returns whether it completes an object.
    fn take(&mut self, byte: u8) -> Result<bool, String> {
        if self.depth == 0 && !self.begins_object(byte)? {
            return Ok(false);
        }

        match (self.string, byte) {
            (JsonStringState::No, b' ' | b'\t' | b'\r' | b'\n') => {
                if self.object.last() != Some(&b' ') {
                    self.object.push(b' ');
                }
                self.passed(byte);
                if byte == b'\n' {
                    self.goes_on();
                }
                return Ok(false);
            }
            (JsonStringState::No, b'{' | b'[') => self.depth += 1,
            (JsonStringState::No, b'}' | b']') => self.depth -= 1,
            (JsonStringState::No, b'"') => self.string = JsonStringState::Yes,
            (JsonStringState::No, _) => {}
            (_, b'\n') => return Err("unterminated string".to_owned()),
            (JsonStringState::Escaped, _) => self.string = JsonStringState::Yes,
            (JsonStringState::Yes, b'\\') => self.string = JsonStringState::Escaped,
            (JsonStringState::Yes, b'"') => self.string = JsonStringState::No,
            (JsonStringState::Yes, _) => {}
        }

        self.object.push(byte);
        if self.object.len() as u64 > BULK_LINE_BYTES_MAX {
            return Err(format!("the object starting here exceeds the limit of {BULK_LINE_BYTES_MAX} bytes"));
        }
        self.passed(byte);
        Ok(self.depth == 0)
    }

    /// Handles a byte between objects. Returns whether it begins an object.
    fn begins_object(&mut self, byte: u8) -> Result<bool, String> {
        match byte {
            b'{' => {
                self.begins = self.place();
                self.lines.clear();
                return Ok(true);
            }
            b'[' if !self.is_in_array => self.is_in_array = true,
            // The array may have started in a part of the file that an earlier run sent.
            b']' => self.is_in_array = false,
            b',' | b' ' | b'\t' | b'\r' | b'\n' => {}
            other => {
                let found = char::from(other);
                return Err(format!("expected a JSON object, found {found:?}"));
            }
        }
        self.passed(byte);
        Ok(false)
    }

    /// Records a continuation line of the object.
    fn goes_on(&mut self) {
        let line = (self.object.len(), self.line_ends + 1);
        match self.lines.last_mut() {
            Some(blank) if blank.0 == line.0 => *blank = line,
            _ => self.lines.push(line),
        }
    }

    fn passed(&mut self, byte: u8) {
        self.bytes += 1;
        self.line_ends += u64::from(byte == b'\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> (Vec<(u64, u64, String)>, Option<String>) {
        let (mut values, mut items) = (JsonObjectSplitter::default(), Vec::new());
        // A tiny buffer splits the input at many positions.
        let mut reader = io::BufReader::with_capacity(3, text.as_bytes());
        loop {
            match values.next(&mut reader) {
                Ok(Some((FilePosition { line, at }, text))) => items.push((line, at, String::from_utf8(text).unwrap())),
                Ok(None) => return (items, None),
                Err(error) => return (items, Some(format!("{}:{} {error}", values.place().line, values.place().at))),
            }
        }
    }

    #[test]
    fn objects_are_found_in_every_layout_and_with_their_places() {
        let (a, b) = ("{\"id\":\"a\",\"n\":[1,{}]}\n", "{\"id\":\"b}]\\\"\\\\\"}\n");
        let (one, two) = (a.trim_end(), b.trim_end());
        for (text, places) in [
            (format!("[{one},{two}]"), [(1, 2), (1, 24)]),
            (format!("[{one},\n{two}\n]\n"), [(1, 2), (2, 25)]),
            (format!("\r\n{one}{two}"), [(2, 3), (2, 24)]),
            (format!("{one},\n\n{two}]"), [(1, 1), (3, 25)]),
        ] {
            let expected = [(places[0].0, places[0].1, a.to_owned()), (places[1].0, places[1].1, b.to_owned())];
            assert_eq!(read(&text), (expected.into(), None), "{text}");
            for (_, at) in places {
                assert!(text[at as usize - 1..].starts_with("{\"id\""), "{text}");
            }
        }
        let (items, _) = read("[\n  {\n    \"id\": \"a  b\",\r\n    \"n\": 1\n  }\n]");
        assert_eq!(items, [(2, 5, "{ \"id\": \"a  b\", \"n\": 1 }\n".to_owned())]);
    }

    #[test]
    fn error_has_its_position_and_earlier_objects_are_returned() {
        for (text, told) in [
            ("[{},\n{\"a\":1}", "2:13 the file ends inside a JSON array"),
            ("[{},{\n\"a\":", "1:5 the object starting here is not closed"),
            ("{}\n{\"a\nb\":1}", "2:4 unterminated string"),
            (
                "{}\n{\"a\":1,\n\n\"b\":[2,\n]\n}",
                "2:4 the object starting here is not valid JSON: trailing comma in line 4",
            ),
            ("[{},\n{\n\"a\" 1}]", "2:6 the object starting here is not valid JSON: expected `:` in line 3"),
            ("[{}, 17]", "1:6 expected a JSON object, found '1'"),
            ("[{}, [{}]]", "1:6 expected a JSON object, found '['"),
        ] {
            let (items, error) = read(text);
            assert!(
                !items.is_empty() && error.as_ref().is_some_and(|error| error.starts_with(told)),
                "{text}: {error:?}"
            );
        }
        let endless = format!("{{\"a\":\"{}", "x".repeat(2 * BULK_LINE_BYTES_MAX as usize));
        assert!(read(&endless).1.unwrap().contains("exceeds the limit"));
        let spaces = format!("{{{}}}", " ".repeat(2 * BULK_LINE_BYTES_MAX as usize));
        assert_eq!(read(&spaces).0[0].2, "{ }\n", "white space is collapsed");
    }
}
