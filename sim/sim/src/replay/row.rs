//! A row of a recording.

use csv::StringRecord;
use twin_core::numbers::WallTime;
use twin_core::time_text::parse_time;
use twin_core::value::Value;

use super::columns::TIMESTAMP;
use super::times::resembles_date;

/// The report made from one row.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// The row's number, starting at 1 below the header. Skipped rows are not numbered.
    pub number: u64,
    /// The line of the file on which the row begins.
    pub line: u64,
    /// The row's properties, as a merge patch of the twin's `reported` section.
    pub reported: Value,
    /// The hash of all rows up to and including this row. Later runs use it to recognise these rows.
    pub(super) mark: u64,
    /// The row is the last one and has no line end: the recorder may still be writing it.
    pub(super) is_torn: bool,
}

impl Row {
    fn timestamp(&self) -> Option<&str> {
        Some(self.reported.as_object()?.get(TIMESTAMP)?.as_str()?.trim())
    }

    /// The row's timestamp, if it resembles a date but cannot be parsed.
    pub(super) fn unreadable_date(&self) -> Option<&str> {
        self.timestamp().filter(|text| !self.is_torn && self.time().is_none() && resembles_date(text))
    }

    /// Parses the row's timestamp, if it is in RFC 3339 format or in Unix seconds.
    pub(super) fn time(&self) -> Option<WallTime> {
        let text = self.timestamp()?;
        let seconds = || text.parse::<f64>().ok().map(|seconds| WallTime::new((seconds * 1000.0).round() as i64));
        parse_time(text).or_else(seconds)
    }
}

/// FNV-1a. The hash is stored, so it must be the same in every release. Pass 0 to start a hash.
pub(super) fn fnv1a(hash: u64, bytes: &[u8]) -> u64 {
    let start = if hash == 0 { 0xcbf2_9ce4_8422_2325 } else { hash };
    // Appends a terminator to each part, so that ("ab", "c") and ("a", "bc") hash differently.
    bytes.iter().copied().chain([END]).fold(start, step)
}

/// A byte that never occurs in UTF-8.
const END: u8 = 0xff;

fn step(hash: u64, byte: u8) -> u64 {
    (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
}

/// Yields a mark (content hash) for each prefix of the row's text, continuing from the mark `before`. If the row was
/// reported while it was still incomplete, the stored mark is one of these marks.
pub(super) fn marks_of_text(before: u64, record: &StringRecord) -> impl Iterator<Item = u64> {
    let cells = record.iter().enumerate();
    let bytes = cells.flat_map(|(index, cell)| (index > 0).then_some(END).into_iter().chain(cell.bytes()));
    bytes.scan(before, |hash, byte| {
        *hash = step(*hash, byte);
        Some(*hash)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_is_a_date_or_unix_seconds() {
        let time = |text: &str| {
            let reported = Value::Object([(TIMESTAMP.into(), text.into())].into());
            Row { number: 1, line: 2, reported, mark: 0, is_torn: false }.time().map(WallTime::get)
        };
        for text in ["2026-01-01T01:00:00.5+01:00", " 2026-01-01 00:00:00.500", "1767225600.5"] {
            assert_eq!(time(text), Some(1_767_225_600_500), "{text}");
        }
        assert_eq!([time("1/5/2026"), time("")], [None, None]);
    }
}
