//! A replay position: how many rows of a recording were reported, and their hash, packed into the number that the
//! outbox stores with them.
//!
//! ```text
//! 63           32 31       24 23                       0
//! | rows reported | version | mark of their content     |
//! ```
//!
//! **Invariant:** the position increases with each report of a recording, as the outbox requires. A last row without a
//! line end is reported again when it grows. Its version then increases, and is [`WHOLE`] once the row has its line
//! end.

use super::row::Row;

/// The version of a complete row, that is, a row that ends with a line terminator.
const WHOLE: u8 = u8::MAX;
/// The width of the mark (content hash), in bits.
const MARK_BITS: u32 = 24;
/// Maximum number of rows in a recording: the most that a position can count.
pub(super) const ROWS_MAX: u64 = u32::MAX as u64;

/// How far a recording was reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplayPosition {
    /// Rows reported.
    pub(super) rows: u64,
    version: u8,
    mark: u32,
}

/// The part of a recording that was already reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ReportedRows {
    /// Number of leading rows that were reported.
    pub(super) rows: u64,
    /// Number of times that the next row was reported while it had no line end.
    pub(super) next_torn: u8,
}

impl ReplayPosition {
    /// The position after reporting `row`. `torn_before` is the number of times that the row was already reported
    /// without its line end. After 255 such reports the row is no longer recognised, and its recording is reported from
    /// the start.
    pub(super) fn of(row: &Row, torn_before: u8) -> Self {
        Self { rows: row.number, version: if row.is_torn { torn_before } else { WHOLE }, mark: short(row.mark) }
    }

    /// The position after `rows` complete rows.
    pub(super) fn behind(rows: u64, mark: u64) -> Self {
        Self { rows, version: WHOLE, mark: short(mark) }
    }

    /// Decodes a position. Returns `None` if the number is only a row count.
    pub(super) fn read(number: u64) -> Option<Self> {
        let rows = number >> 32;
        let version = (number >> MARK_BITS) as u8;
        (rows > 0).then_some(Self { rows, version, mark: number as u32 & ((1 << MARK_BITS) - 1) })
    }

    /// Encodes the position for the outbox.
    pub(super) fn number(self) -> u64 {
        self.rows << 32 | u64::from(self.version) << MARK_BITS | u64::from(self.mark)
    }

    /// Returns true if the position's stored mark (content hash) matches `mark`.
    pub(super) fn is_of(self, mark: u64) -> bool {
        self.mark == short(mark)
    }

    /// Number of times that the last row was reported without its line end, or `None` if the row was reported with its
    /// line end.
    pub(super) fn times_torn(self) -> Option<u8> {
        (self.version < WHOLE).then(|| self.version + 1)
    }
}

/// Folds a mark into [`MARK_BITS`] bits, using all of its bits.
fn short(mark: u64) -> u32 {
    (mark ^ mark >> MARK_BITS ^ mark >> (2 * MARK_BITS)) as u32 & ((1 << MARK_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use twin_core::value::Value;

    use super::*;

    fn at(number: u64, is_torn: bool, torn_before: u8) -> ReplayPosition {
        let row = Row { number, line: 1, reported: Value::Null, mark: (u64::MAX / 3).wrapping_mul(number), is_torn };
        ReplayPosition::of(&row, torn_before)
    }

    #[test]
    fn the_position_increases_with_each_report_even_of_a_torn_row() {
        let order =
            [at(1, false, 0), at(2, true, 0), at(2, true, 1), at(2, false, 0), at(3, false, 0), at(ROWS_MAX, false, 0)];
        assert!(order.windows(2).all(|two| two[0].number() < two[1].number()), "{order:?}");
        for position in order {
            assert_eq!(ReplayPosition::read(position.number()), Some(position));
        }
        assert_eq!(order.map(ReplayPosition::times_torn), [None, Some(1), Some(2), None, None, None]);
    }

    #[test]
    fn a_legacy_row_count_is_not_read_as_a_position() {
        assert_eq!([0, 1, ROWS_MAX].map(ReplayPosition::read), [None; 3]);
        assert!(at(1, true, 0).number() > ROWS_MAX);
    }
}
