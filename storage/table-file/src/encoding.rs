//! Detects text encodings. Few files declare theirs, and spreadsheets mostly save UTF-8, Windows-1252 or UTF-16.

use std::borrow::Cow;
use std::io::{self, Read};

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use crate::limits::READ_BYTES;
use crate::windows_1252::decode_western;

/// The encoding of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextEncoding {
    /// UTF-8, after a byte-order mark of this many bytes.
    Utf8 { mark_bytes: u64 },
    /// Any other encoding, to be decoded as a whole.
    Other(&'static encoding_rs::Encoding),
    /// A spreadsheet's native file format.
    Workbook,
}

/// The magic numbers of zip files (`.xlsx` and `.ods`) and of `.xls`.
const WORKBOOKS: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"];

impl TextEncoding {
    /// Detects the encoding. Scans the whole text, since a non-ASCII character may occur anywhere.
    pub(crate) fn of(mut text: impl Read) -> io::Result<Self> {
        let mut buffer = vec![0; 4 * READ_BYTES];
        let mut filled = fill(&mut text, &mut buffer, 0)?;
        let begin = &buffer[..filled];
        if WORKBOOKS.iter().any(|workbook| begin.starts_with(workbook)) {
            return Ok(Self::Workbook);
        }
        if let Some(utf_16) = detect_utf_16(begin) {
            return Ok(Self::Other(utf_16));
        }
        let mark_bytes = if begin.starts_with(b"\xef\xbb\xbf") { 3 } else { 0 };
        let mut counts = NonAsciiCounts::default();
        while filled > 0 {
            let rest = counts.add(&buffer[..filled]);
            buffer.copy_within(filled - rest..filled, 0);
            let more = fill(&mut text, &mut buffer, rest)?;
            // Ignore an incomplete character at the end of the text: it may still be being written.
            filled = if more == rest { 0 } else { more };
        }
        let is_windows = mark_bytes == 0 && counts.other > 0 && counts.beyond_ascii == 0 && !counts.has_none;
        Ok(if is_windows { Self::Other(WINDOWS_1252) } else { Self::Utf8 { mark_bytes } })
    }
}

/// Returns `true` unless the text appears to be UTF-16 or Windows-1252. Reads the whole text, in bounded memory.
pub fn is_utf_8(text: impl Read) -> io::Result<bool> {
    Ok(!matches!(TextEncoding::of(text)?, TextEncoding::Other(_)))
}

/// Decodes text in the encodings that Windows programs save: UTF-8 or UTF-16, with or without a byte-order mark, or
/// Windows-1252 if the text is clearly Western European.
pub fn decode_text(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let encoding = match TextEncoding::of(bytes)? {
        TextEncoding::Other(encoding) if encoding == WINDOWS_1252 => {
            return decode_western(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error));
        }
        TextEncoding::Other(encoding) => encoding,
        TextEncoding::Utf8 { .. } | TextEncoding::Workbook => UTF_8,
    };
    match encoding.decode_with_bom_removal(bytes) {
        (text, false) => Ok(text),
        (_, true) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("not {} text: is it the right file?", encoding.name()),
        )),
    }
}

/// Reads until the buffer is full or the text ends. Returns the number of bytes in the buffer.
fn fill(text: &mut impl Read, buffer: &mut [u8], mut filled: usize) -> io::Result<usize> {
    while filled < buffer.len() {
        match text.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Detects UTF-16 by its byte order mark, or by the zero bytes that UTF-16 has in each ASCII character.
pub fn detect_utf_16(begin: &[u8]) -> Option<&'static encoding_rs::Encoding> {
    match begin {
        [0xff, 0xfe, ..] => return Some(UTF_16LE),
        [0xfe, 0xff, ..] => return Some(UTF_16BE),
        _ => {}
    }
    let zeros = |from: usize| begin.iter().skip(from).step_by(2).filter(|byte| **byte == 0).count();
    let high = zeros(0);
    let low = zeros(1);
    let most = begin.len() / 4;
    match (high, low) {
        (0, low) if low > most => Some(UTF_16LE),
        (high, 0) if high > most => Some(UTF_16BE),
        _ => None,
    }
}

/// Counts of a text's non-ASCII content.
#[derive(Default)]
struct NonAsciiCounts {
    /// Runs of valid UTF-8 that contain non-ASCII characters.
    beyond_ascii: u64,
    /// Sequences that are invalid UTF-8.
    other: u64,
    /// Whether an invalid sequence contains a byte that Windows-1252 does not define, or 0xff, which is typical of
    /// erased flash memory.
    has_none: bool,
}

impl NonAsciiCounts {
    /// Adds a chunk of text to the counts. Returns the number of trailing bytes that begin an incomplete character.
    fn add(&mut self, mut part: &[u8]) -> usize {
        loop {
            let error = match std::str::from_utf8(part) {
                Ok(text) => {
                    self.beyond_ascii += u64::from(!text.is_ascii());
                    return 0;
                }
                Err(error) => error,
            };
            let (text, rest) = part.split_at(error.valid_up_to());
            self.beyond_ascii += u64::from(!text.is_ascii());
            let Some(bytes) = error.error_len() else { return rest.len() };
            self.other += 1;
            self.has_none |= rest[..bytes].iter().any(|byte| matches!(byte, 0x81 | 0x8d | 0x8f | 0x90 | 0x9d | 0xff));
            part = &rest[bytes..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_detected_from_the_whole_text() {
        let utf_8 = TextEncoding::Utf8 { mark_bytes: 0 };
        let late = [&b"a,b\n".repeat(100_000)[..], b"\xb0C\n"].concat();
        let little: Vec<u8> = "a;b\r\n1;2\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = "a;b\r\n1;2\r\n".encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (text, expected) in [
            (&b""[..], utf_8),
            (b"a,b\n", utf_8),
            ("Temp\u{e9}rature (\u{b0}C)".as_bytes(), utf_8),
            (b"\xef\xbb\xbfa", TextEncoding::Utf8 { mark_bytes: 3 }),
            (b"Temp\xe9rature (\xb0C)", TextEncoding::Other(WINDOWS_1252)),
            (&late, TextEncoding::Other(WINDOWS_1252)),
            (&little, TextEncoding::Other(UTF_16LE)),
            (&big, TextEncoding::Other(UTF_16BE)),
            (b"\xff\xfea\0", TextEncoding::Other(UTF_16LE)),
            (b"PK\x03\x04\x14\0", TextEncoding::Workbook),
            // Corrupt UTF-8: the row reader reports the affected row.
            (b"1,2\n1\xff,2\n", utf_8),
            (b"\xc3\xa9\n\xe9\n", utf_8),
            // Truncated within a character.
            (b"1. M\xc3", utf_8),
        ] {
            assert_eq!(TextEncoding::of(text).unwrap(), expected, "{:?}", text.get(..20));
        }
        // Characters that span buffer boundaries.
        let many = "\u{20ac}".repeat(100_000);
        for from in ["", "a", "ab"] {
            assert_eq!(TextEncoding::of(format!("{from}{many}").as_bytes()).unwrap(), utf_8);
        }
    }
}
