//! Text that can be read repeatedly, from any offset.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use twin_text::{Encoding, UTF_8, decode_text};

use crate::limits::{READ_BYTES, RECODED_BYTES_MAX};

/// The magic numbers of zip files (`.xlsx` and `.ods`) and of `.xls`.
const WORKBOOKS: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// Text that can be read repeatedly, from any offset. A UTF-8 file stays on disk, and may grow. Any other file is
/// decoded once and held in memory.
#[derive(Clone, Debug)]
pub struct TableText(TextStorage);

#[derive(Clone, Debug)]
enum TextStorage {
    File { path: PathBuf, mark_bytes: u64 },
    Memory(Arc<[u8]>),
}

/// Why a file cannot be read as text.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// The file cannot be read.
    #[error("cannot be read: {0}")]
    Read(#[from] io::Error),
    /// The file is in a spreadsheet's native format.
    #[error("is a workbook, not a text file: save its sheet as CSV (UTF-8)")]
    Workbook,
    /// A non-UTF-8 file is too large to decode in memory.
    #[error("has more than {RECODED_BYTES_MAX} bytes and is not in UTF-8: save it as UTF-8, or split it")]
    TooLarge,
}

impl From<&str> for TableText {
    fn from(text: &str) -> Self {
        Self(TextStorage::Memory(text.as_bytes().into()))
    }
}

impl TableText {
    /// Opens a file, and scans it to detect its encoding.
    pub fn open(path: &Path) -> Result<Self, TextError> {
        let mut bytes = Vec::new();
        let mut file = File::open(path)?.take(4);
        file.read_to_end(&mut bytes)?;
        if WORKBOOKS.contains(&&bytes[..]) {
            return Err(TextError::Workbook);
        }

        let mark = Encoding::for_bom(&bytes).filter(|(encoding, _)| *encoding == UTF_8);
        if mark.is_some() || is_utf_8(File::open(path)?)? {
            let mark_bytes = mark.map_or(0, |(_, bytes)| bytes as u64);
            return Ok(Self(TextStorage::File { path: path.to_owned(), mark_bytes }));
        }

        file.set_limit(RECODED_BYTES_MAX);
        file.read_to_end(&mut bytes)?;
        if bytes.len() as u64 > RECODED_BYTES_MAX {
            return Err(TextError::TooLarge);
        }
        Ok(Self::from(&*decode_text(&bytes, None).text))
    }

    /// Returns a UTF-8 reader that starts at this byte offset of the text.
    pub(crate) fn read_from(&self, byte: u64) -> io::Result<TextReader> {
        match &self.0 {
            TextStorage::File { path, mark_bytes } => {
                let mut file = File::open(path)?;
                file.seek(SeekFrom::Start(mark_bytes + byte))?;
                Ok(TextReader::File(file))
            }
            TextStorage::Memory(text) => {
                let mut text = Cursor::new(Arc::clone(text));
                text.set_position(byte);
                Ok(TextReader::Memory(text))
            }
        }
    }
}

/// Returns whether a text is valid UTF-8, reading it in bounded memory. An incomplete last character is ignored, since
/// the text may still be being written.
pub fn is_utf_8(mut text: impl Read) -> io::Result<bool> {
    let mut unchecked = Vec::new();
    while text.by_ref().take(READ_BYTES as u64).read_to_end(&mut unchecked)? > 0 {
        match str::from_utf8(&unchecked) {
            Ok(_) => unchecked.clear(),
            Err(error) if error.error_len().is_some() => return Ok(false),
            Err(error) => drop(unchecked.drain(..error.valid_up_to())),
        }
    }
    Ok(true)
}

/// Reads a [`TableText`].
#[derive(Debug)]
pub(crate) enum TextReader {
    File(File),
    Memory(Cursor<Arc<[u8]>>),
}

impl Read for TextReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::File(file) => file.read(out),
            Self::Memory(text) => text.read(out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_reads_the_same_in_every_encoding_and_from_any_offset() {
        let folder = tempfile::tempdir().unwrap();
        let text = "zeit;\u{b0}C\r\n1;2\r\n";
        let utf_16 = |bytes_of: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes_of).collect::<Vec<u8>>();
        let windows: Vec<u8> = text.chars().map(|character| u32::from(character) as u8).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [&b"\xff\xfe"[..], &utf_16(u16::to_le_bytes)].concat(),
            [&b"\xfe\xff"[..], &utf_16(u16::to_be_bytes)].concat(),
            windows,
        ] {
            let path = folder.path().join("t.csv");
            std::fs::write(&path, &bytes).unwrap();
            for from in [0, 5] {
                let mut read = String::new();
                TableText::open(&path).unwrap().read_from(from).unwrap().read_to_string(&mut read).unwrap();
                assert_eq!(read, text[from as usize..], "{bytes:x?}");
            }
        }
    }

    #[test]
    fn utf_8_is_checked_across_buffers_and_up_to_an_incomplete_last_character() {
        let many = "\u{20ac}".repeat(100_000).into_bytes();
        for (start, end, expected) in [("", &b""[..], true), ("a", b"\xc3", true), ("ab", b"\xb0C", false)] {
            assert_eq!(is_utf_8(start.as_bytes().chain(&many[..]).chain(end)).unwrap(), expected, "{end:x?}");
        }
    }
}
