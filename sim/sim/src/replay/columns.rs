//! Interprets the columns of a recording.

use csv::StringRecord;
use twin_core::json::{is_rounded, to_compact};
use twin_core::limits::INTEGER_MAX;
use twin_core::merge::ops_of_patch;
use twin_core::rules::{check_ops, check_section};
use twin_core::section::SectionKind;
use twin_core::value::{Members, Number, Value};

use twin_table_file::{DecimalSeparator, cell};

use super::kinds::ColumnKind;
use super::recording_error::Wrong;
use super::row::fnv1a;

/// The name of the timestamp column, which is reported as unparsed text.
pub const TIMESTAMP: &str = "timestamp";

/// The header of a recording: the property name of each column. One column is [`TIMESTAMP`].
#[derive(Clone, Debug)]
pub(crate) struct RecordingColumns {
    names: Vec<Box<str>>,
    timestamp: usize,
    /// Headers that end in a unit, each paired with the property name that replaces it.
    pub(super) renamed: Vec<(String, String)>,
    /// Kind of each column.
    pub(super) kinds: Vec<ColumnKind>,
}

impl RecordingColumns {
    /// Returns whether `row` is the header, that is, has a [`TIMESTAMP`] column, ignoring case, spaces and punctuation.
    pub(super) fn is_header(row: &StringRecord) -> bool {
        timestamp_in(row).is_some()
    }

    /// Parses the header, and checks that every column can be a property of a twin.
    pub(super) fn of(header: &StringRecord) -> Result<Self, Wrong> {
        let timestamp = timestamp_in(header).ok_or_else(|| {
            let row: Vec<&str> = header.iter().map(str::trim).collect();
            Wrong::NoTimestamp { header: row.join(",").chars().take(60).collect() }
        })?;

        let written = header.get(timestamp).unwrap_or_default().trim();
        let mut names: Vec<Box<str>> = header.iter().map(|name| small(name.trim(), written).into()).collect();
        names[timestamp] = TIMESTAMP.into();

        let mut renamed = Vec::new();
        for (name, written) in names.iter_mut().zip(header) {
            if let Some(property) = without_unit(name) {
                renamed.push((written.trim().to_owned(), property.clone()));
                *name = property.into();
            }
        }

        for (index, name) in names.iter().enumerate().filter(|(_, name)| !is_unnamed(name)) {
            if names[..index].contains(name) {
                return Err(Wrong::ColumnTwice { name: name.to_string() });
            }
            let one = Value::Object(Members::from([(name.clone(), Value::from(0))]));
            check_section(&one, SectionKind::Reported)
                .map_err(|rule| Wrong::Column { name: name.to_string(), rule })?;
            if name.starts_with('$') {
                // `$version` and `$metadata` would be dropped silently.
                return Err(Wrong::ColumnReserved { name: name.to_string() });
            }
        }

        let kinds = vec![ColumnKind::Numbers(DecimalSeparator::Point); names.len()];
        Ok(Self { names, timestamp, renamed, kinds })
    }

    /// Returns whether `row`, the first row below the header, holds units such as `m/s`. Such a row has no timestamp
    /// and no number, and the row below it has a timestamp.
    pub(super) fn are_units(&self, row: &StringRecord, below: &StringRecord) -> bool {
        let has_digit = |row: &StringRecord| self.time(row).contains(|c: char| c.is_ascii_digit());
        let has_number = row.iter().any(|cell| DecimalSeparator::Point.number(cell).is_some());
        row.len() == self.len() && !has_digit(row) && !has_number && has_digit(below)
    }

    /// Returns true if the column holds measurements, that is, it is neither the timestamp column nor unnamed.
    pub(super) fn is_reported(&self, column: usize) -> bool {
        column != self.timestamp && !is_unnamed(&self.names[column])
    }

    /// Name of the column's property.
    pub(super) fn name(&self, column: usize) -> String {
        self.names[column].to_string()
    }

    /// Returns true if any column is unnamed. Such columns are skipped.
    pub(crate) fn has_unnamed(&self) -> bool {
        self.names.iter().any(|name| is_unnamed(name))
    }

    /// The number of columns, including skipped ones.
    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    /// A row's timestamp, as unparsed text.
    pub(crate) fn time<'a>(&self, record: &'a StringRecord) -> &'a str {
        record.get(self.timestamp).unwrap_or_default()
    }

    /// Builds a row's report: the timestamp as text, and the other cells according to their column's kind. An empty
    /// cell leaves its property unchanged. Returns `None` if the row has no measurement.
    pub(crate) fn reported(&self, record: &StringRecord, line: u64) -> Result<Option<Value>, Wrong> {
        let mut members = Members::new();
        for (index, (name, cell)) in self.names.iter().zip(record).enumerate() {
            let text = cell.trim();
            if !self.is_reported(index) || cell::is_missing(text) {
                continue;
            }
            let value = match self.kinds[index] {
                ColumnKind::Texts => Some(Value::from(text)),
                ColumnKind::Numbers(decimal) => decimal.number(text).and_then(|number| value(&number)),
            };
            let wrong = || Wrong::NotANumber { line, column: name.to_string(), cell: text.chars().take(40).collect() };
            members.insert(name.clone(), value.ok_or_else(wrong)?);
        }
        if members.is_empty() {
            return Ok(None);
        }
        members.insert(TIMESTAMP.into(), Value::from(self.time(record)));
        let reported = Value::Object(members);
        check_section(&reported, SectionKind::Reported).map_err(|rule| Wrong::Row { line, rule })?;
        check_ops(&ops_of_patch(reported.clone()), SectionKind::Reported).map_err(|rule| Wrong::Row { line, rule })?;
        Ok(Some(reported))
    }

    /// The hash of the header: the initial value of the mark (content hash) that identifies a recording.
    pub(crate) fn mark(&self) -> u64 {
        self.marked(|name| !is_unnamed(name))
    }

    /// The mark in the source name of a stored row count, computed from a recording's header and first row without
    /// special handling of unnamed columns or large integers.
    pub(crate) fn first_mark(&self, first_row: &StringRecord) -> u64 {
        let mut members = Members::new();
        for (index, (name, cell)) in self.names.iter().zip(first_row).enumerate() {
            let value =
                if index == self.timestamp { Some(cell.into()) } else { number(cell.trim()).map(Value::Number) };
            members.extend(value.map(|value| (name.clone(), value)));
        }
        fnv1a(self.marked(|_| true), to_compact(&Value::Object(members)).as_bytes())
    }

    fn marked(&self, is_counted: impl Fn(&str) -> bool) -> u64 {
        let names = self.names.iter().filter(|name| is_counted(name));
        names.fold(fnv1a(0, b""), |hash, name| fnv1a(hash, name.as_bytes()))
    }
}

/// The index of the column named [`TIMESTAMP`], or else of the first column whose name differs from it only in case,
/// spaces or punctuation.
fn timestamp_in(header: &StringRecord) -> Option<usize> {
    let is_alike = |name: &str| {
        let letters = name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase);
        letters.eq(TIMESTAMP.chars())
    };
    header.iter().position(|name| name.trim() == TIMESTAMP).or_else(|| header.iter().position(is_alike))
}

/// Lowercases a column name if the timestamp column's name shows that the whole header was capitalised. A recording
/// that was saved again with `Timestamp,Speed` or `TIMESTAMP,SPEED` thus still reports the property `speed`.
fn small(name: &str, timestamp: &str) -> String {
    let mut letters = name.chars();
    let is_small = |text: &str| text.contains(char::is_lowercase);
    match (letters.next(), letters.next()) {
        _ if timestamp.starts_with(char::is_lowercase) => name.to_owned(),
        _ if !is_small(timestamp) && !is_small(name) => name.to_lowercase(),
        (Some(first), Some(second)) if is_small(timestamp) && second.is_lowercase() => {
            first.to_lowercase().chain(name.chars().skip(1)).collect()
        }
        _ => name.to_owned(),
    }
}

/// Returns the property name for a header that ends in a space and a unit, such as `Temp °C` or `Wind speed (m/s)`.
/// Returns `None` if the header has no unit.
fn without_unit(name: &str) -> Option<String> {
    const UNITS: [&str; 24] = [
        "V", "mV", "A", "mA", "W", "kW", "Wh", "kWh", "Hz", "Pa", "hPa", "kPa", "bar", "mbar", "ppm", "dB", "dBm",
        "lux", "rpm", "kg", "mm", "cm", "ms", "K",
    ];
    let bracketed = || {
        [(" (", ')'), (" [", ']')]
            .into_iter()
            .find_map(|(open, close)| Some(name.strip_suffix(close)?.rsplit_once(open)?.0))
    };
    let is_unit = |word: &str| {
        word.contains(['°', '%', '/', 'µ', '²', '³', '℃'])
            || UNITS.iter().any(|unit| unit.eq_ignore_ascii_case(word) && (unit.len() > 1 || *unit == word))
    };
    let words =
        bracketed().or_else(|| name.rsplit_once(' ').filter(|(_, last)| is_unit(last)).map(|(words, _)| words))?;
    Some(words.trim_end_matches(" in").split_whitespace().collect::<Vec<_>>().join("_"))
        .filter(|property| !property.is_empty())
}

/// Matches the index column that pandas writes, and the name that pandas gives it when reading the file back.
fn is_unnamed(name: &str) -> bool {
    name.is_empty() || name.starts_with("Unnamed: ")
}

/// Parses a numeric cell. The value is a number, unless that would lose digits (leading zeros, or too many digits).
/// Such cells are ids, such as card or article numbers, and stay strings. Returns `None` if the cell is not numeric.
fn value(cell: &str) -> Option<Value> {
    if is_padded(cell) { Some(Value::from(cell)) } else { unpadded(cell) }
}

fn is_padded(cell: &str) -> bool {
    cell.len() > 1 && cell.starts_with('0') && cell.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns true if the cell is an id rather than a quantity: it has leading zeros or too many digits, or is a
/// hexadecimal string that resembles exponent notation. `1e3` counts as a quantity.
pub(super) fn is_id(cell: &str) -> bool {
    let all_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some((mantissa, exponent)) = cell.split_once(['e', 'E']) {
        // A two-digit exponent without a sign indicates an id, since spreadsheets always write the sign.
        let is_hexadecimal = mantissa.len() > 1 || cell.contains('E') && exponent.len() > 1;
        return is_hexadecimal && all_digits(mantissa) && all_digits(exponent);
    }
    all_digits(cell.trim_prefix(['-', '+'])) && value(cell).is_some_and(|value| value.as_str().is_some())
}

/// The text that a row contributes to its recording's mark. Numeric strings are converted to numbers, as in the marks
/// of stored positions.
pub(super) fn text_of_mark(reported: &Value) -> String {
    let number_of = |name: &str, value: &Value| value.as_str().filter(|_| name != TIMESTAMP).and_then(number_of_text);
    match reported {
        Value::Object(members) if members.iter().any(|(name, value)| number_of(name, value).is_some()) => {
            let counted = members
                .iter()
                .map(|(name, value)| (name.clone(), number_of(name, value).unwrap_or_else(|| value.clone())));
            to_compact(&Value::Object(counted.collect()))
        }
        reported => to_compact(reported),
    }
}

/// The number that a cell counts as in a mark.
fn number_of_text(text: &str) -> Option<Value> {
    if text.contains(['.', 'e', 'E']) { number(text).map(Value::Number) } else { unpadded(text) }
}

fn unpadded(cell: &str) -> Option<Value> {
    let digits = cell.trim_prefix(['-', '+']);
    let is_integer = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let fits = |integer: i64| (-INTEGER_MAX..=INTEGER_MAX).contains(&integer);
    if is_integer && !cell.parse().is_ok_and(fits) {
        return Some(Value::from(cell));
    }
    let number = number(cell)?;
    // An oversized integer that was written with a fraction stays a string too.
    Some(if !is_integer && is_rounded(cell) { Value::from(cell) } else { Value::Number(number) })
}

/// Parses a cell as an integer, or else as a float. `NaN` and infinities are not JSON numbers.
fn number(cell: &str) -> Option<Number> {
    if let Ok(integer) = cell.parse::<i64>() {
        return Some(Number::Integer(integer));
    }
    cell.parse::<f64>().ok().filter(|float| float.is_finite()).map(Number::Float)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_stay_integers_and_floats_are_read_exactly() {
        assert!(matches!(number("73"), Some(Number::Integer(73))));
        assert!(matches!(number("-0007"), Some(Number::Integer(-7))));
        assert_eq!(number("74.93588199999998"), Some(Number::Float(74.935_881_999_999_98)));
        assert!(matches!(number("1e3"), Some(Number::Float(_))));
    }

    #[test]
    fn an_oversized_or_zero_padded_integer_stays_a_string() {
        assert_eq!(value("4503599627370496"), Some(Value::from(1 << 52)));
        assert_eq!(value("-4503599627370496"), Some(Value::from(-(1 << 52))));
        for id in [
            "4503599627370497",
            "-4503599627370497",
            "8949100000123456789",
            "89491000001234567893",
            "0089491000001234567893",
            "89491000001234567893.0",
            "8.9491000001234567893e19",
            "04012345678901",
            "007",
            "00",
        ] {
            assert_eq!(value(id), Some(Value::from(id)));
        }
    }

    #[test]
    fn a_zero_alone_or_with_a_sign_or_a_fraction_is_a_number() {
        for (cell, number) in [("0", 0.into()), ("-07", (-7).into()), ("0.5", 0.5.into()), ("00.5", 0.5.into())] {
            assert_eq!(value(cell), Some(number), "{cell}");
        }
    }

    #[test]
    fn zero_padded_digits_hash_as_numbers() {
        let object =
            |value: Value| Value::Object(Members::from([(TIMESTAMP.into(), "007".into()), ("v".into(), value)]));
        assert_eq!(text_of_mark(&object("007".into())), r#"{"timestamp":"007","v":7}"#);
        assert_eq!(
            text_of_mark(&object("89491000001234567893.0".into())),
            to_compact(&object(89_491_000_001_234_567_893.0.into()))
        );
        let card = "0089491000001234567893";
        assert_eq!(text_of_mark(&object(card.into())), to_compact(&object(card.into())));
    }

    #[test]
    fn non_finite_and_malformed_numbers_are_refused() {
        for cell in ["NaN", "inf", "-Infinity", "1e999", "0x10", "1,5", "1_000", "n/a", "--1", "-", "+"] {
            assert!(value(cell).is_none(), "{cell}");
        }
    }
}
