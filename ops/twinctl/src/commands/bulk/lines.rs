//! Reads the lines of a file or a response, in bounded memory.

use std::io::{self, BufRead, Read};

use crate::limits::BULK_LINE_BYTES_MAX;

/// The result of reading a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LineReadOutcome {
    /// A line with its terminator.
    Whole(Vec<u8>),
    /// A last line without a terminator.
    Torn(Vec<u8>),
    /// The end of the input.
    End,
}

/// Reads the next line. Fails if the line exceeds the node's limit on line length.
pub(super) fn next(reader: &mut impl BufRead) -> io::Result<LineReadOutcome> {
    let mut line = Vec::new();
    reader.by_ref().take(BULK_LINE_BYTES_MAX + 1).read_until(b'\n', &mut line)?;
    if line.is_empty() {
        return Ok(LineReadOutcome::End);
    }
    if line.last() == Some(&b'\n') {
        return Ok(LineReadOutcome::Whole(line));
    }
    if line.len() as u64 > BULK_LINE_BYTES_MAX {
        let message = format!("the line exceeds the limit of {BULK_LINE_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(LineReadOutcome::Torn(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_one_by_one_with_bounded_length() {
        let mut reader = io::BufReader::new(&b"a\n\nb"[..]);
        let mut read = || next(&mut reader).unwrap();
        assert_eq!([read(), read()], [LineReadOutcome::Whole(b"a\n".to_vec()), LineReadOutcome::Whole(b"\n".to_vec())]);
        assert_eq!([read(), read()], [LineReadOutcome::Torn(b"b".to_vec()), LineReadOutcome::End]);
        let endless = next(&mut io::BufReader::new(io::repeat(b'x')));
        assert!(endless.unwrap_err().to_string().contains("exceeds the limit"));
    }
}
