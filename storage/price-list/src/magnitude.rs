//! The magnitude of a property's numbers, which distinguishes a date's serial number from a price.

use serde::{Deserialize, Serialize};
use twin_core::view::Scalar;
use twin_table_file::DecimalSeparator;

use crate::sheet::{Cell, CellKind};

/// A number is an outlier if it is more than this many times the largest other number.
const OUTLIER_TIMES: f64 = 3.0;

/// The magnitude of a set of numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Magnitude {
    /// The largest absolute value, rounded up.
    largest: u64,
    pub(crate) has_fraction: bool,
}

impl Magnitude {
    pub(crate) fn with(self, number: f64) -> Self {
        self.merged(Self { largest: number.abs().ceil() as u64, has_fraction: number.fract() != 0.0 })
    }

    pub(crate) fn merged(self, other: Self) -> Self {
        Self { largest: self.largest.max(other.largest), has_fraction: self.has_fraction || other.has_fraction }
    }

    /// Returns true if the set contains a number with a fraction, and `number` is far larger than every number in the
    /// set.
    pub(crate) fn is_outlier(self, number: f64) -> bool {
        self.has_fraction && number > self.largest as f64 * OUTLIER_TIMES
    }
}

/// The value of a number, or of a text that is a number under either decimal mark.
pub(crate) fn numeric_value(scalar: Scalar<'_>) -> Option<f64> {
    match scalar {
        Scalar::Integer(number) => Some(number as f64),
        Scalar::Float(number) => Some(number),
        Scalar::Text(text) => {
            let read = |mark| Cell { text, kind: CellKind::Plain }.number(Some(mark));
            numeric_value((&read(DecimalSeparator::Point).or_else(|| read(DecimalSeparator::Comma))?).into())
        }
        _ => None,
    }
}
