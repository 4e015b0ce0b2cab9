//! Parses the inline source map that a bundler has put into the code (ECMA-426), as far as is needed to locate errors.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::failure::bounded_text;

const COMMENT: &str = "//# sourceMappingURL=data:";
const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// A parsed source map. It is empty if the code has no readable map, in which case errors refer to the code's own
/// lines.
#[derive(Default)]
pub(super) struct SourceMap {
    files: Vec<String>,
    /// The generated lines and columns in order, each with its original file index and line. All are zero-based.
    segments: Vec<((u32, u32), u32, u32)>,
}

#[derive(Deserialize)]
struct Encoded {
    sources: Vec<String>,
    mappings: String,
}

impl SourceMap {
    pub(super) fn of(code: &[u8]) -> Self {
        Self::parse(code).unwrap_or_default()
    }

    fn parse(code: &[u8]) -> Option<Self> {
        let url = str::from_utf8(code).ok()?.rsplit_once(COMMENT)?.1.lines().next()?;
        let json = STANDARD.decode(url.split_once(";base64,")?.1.trim()).ok()?;
        let Encoded { sources, mappings } = serde_json::from_slice(&json).ok()?;
        let mut segments = Vec::new();
        let mut file = 0_u32;
        let mut line = 0_u32;
        for (generated_line, of_line) in (0..).zip(mappings.split(';')) {
            let mut column = 0_u32;
            for segment in of_line.split(',').filter(|segment| !segment.is_empty()) {
                let deltas = numbers(segment)?;
                column = column.checked_add_signed(*deltas.first()?)?;
                if let [_, to_file, to_line, ..] = deltas[..] {
                    file = file.checked_add_signed(to_file)?;
                    line = line.checked_add_signed(to_line)?;
                    segments.push(((generated_line, column), file, line));
                }
            }
        }
        Some(Self { files: sources.iter().map(|file| bounded_text(file.as_bytes())).collect(), segments })
    }

    /// Maps a line and column of the generated code to the original file and line. Lines and columns are one-based.
    pub(super) fn find(&self, (line, column): (u32, u32)) -> Option<(&str, u32)> {
        let position = (line.checked_sub(1)?, column.saturating_sub(1));
        let after = self.segments.partition_point(|(at, ..)| *at <= position);
        // Also try the next segment, since the position may lie in the indentation before the line's first segment.
        let near = &self.segments[after.saturating_sub(1)..];
        let (_, file, line) = near.iter().take(2).find(|(at, ..)| at.0 == position.0)?;
        Some((self.files.get(*file as usize)?, line.checked_add(1)?))
    }
}

/// Decodes a segment's base64 VLQs.
fn numbers(segment: &str) -> Option<Vec<i32>> {
    let mut numbers = Vec::new();
    let mut value = 0_u32;
    let mut shift = 0;
    for byte in segment.bytes() {
        let digit = DIGITS.iter().position(|digit| *digit == byte)? as u32;
        value |= (digit & 31).checked_shl(shift)?;
        shift += 5;
        if digit < 32 {
            let magnitude = (value >> 1).cast_signed();
            numbers.push(if value & 1 == 0 { magnitude } else { -magnitude });
            value = 0;
            shift = 0;
        }
    }
    Some(numbers)
}
