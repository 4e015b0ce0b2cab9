//! Numbers with a decimal point or a decimal comma, and with thousands separators.

use std::borrow::Cow;

/// The decimal separator of a table's numbers. Of point and comma, the one that is not the decimal separator is the
/// thousands separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalSeparator {
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
}

/// How a cell's number depends on the decimal separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberSpelling {
    /// The same number with either decimal separator, such as `12` or `1 250`.
    Plain,
    /// The cell is a valid number only with this decimal separator, such as `12.5` or `1.234,5`.
    Only(DecimalSeparator),
    /// Ambiguous: `1.250` is 1.25 or 1250.
    Open,
}

impl NumberSpelling {
    /// Classifies a cell. `None`: the cell is not a number.
    pub fn of(cell: &str) -> Option<Self> {
        match (DecimalSeparator::Point.number(cell), DecimalSeparator::Comma.number(cell)) {
            (None, None) => None,
            (Some(_), None) => Some(Self::Only(DecimalSeparator::Point)),
            (None, Some(_)) => Some(Self::Only(DecimalSeparator::Comma)),
            (Some(with_point), Some(with_comma)) if with_point == with_comma => Some(Self::Plain),
            (Some(_), Some(_)) => Some(Self::Open),
        }
    }
}

impl DecimalSeparator {
    /// Normalises a number to a decimal point and no thousands separators. `None`: the cell is not a number.
    pub fn number(self, cell: &str) -> Option<Cow<'_, str>> {
        let cell = cell.trim();
        self.usual_number(cell).or_else(|| Some(Cow::Owned(self.usual_number(&usual(cell)?)?.into_owned())))
    }

    fn usual_number(self, cell: &str) -> Option<Cow<'_, str>> {
        let (point, other) = match self {
            Self::Point => ('.', ','),
            Self::Comma => (',', '.'),
        };
        let is_plain = |c: char| c.is_ascii_digit() || matches!(c, '.' | '-' | '+' | 'e' | 'E');
        if self == Self::Point && cell.chars().all(is_plain) || cell.bytes().all(|byte| byte.is_ascii_digit()) {
            return is_number(cell).then_some(Cow::Borrowed(cell));
        }

        let (mantissa, exponent) = cell.find(['e', 'E']).map_or((cell, ""), |at| cell.split_at(at));
        let (whole, fraction) = mantissa.split_once(point).unwrap_or((mantissa, ""));
        // Also accept the Unicode minus sign.
        let sign = whole.chars().next().filter(|first| matches!(first, '-' | '+' | '\u{2212}'));
        let whole = &whole[sign.map_or(0, char::len_utf8)..];
        let mark = whole.chars().find(|c| !c.is_ascii_digit());

        let mut number = String::with_capacity(cell.len());
        number.extend(sign.filter(|sign| *sign != '+').map(|_| '-'));
        match mark {
            None => number.push_str(whole),
            Some(mark) if mark == other || matches!(mark, ' ' | '\u{a0}' | '\u{202f}' | '\'' | '\u{2019}') => {
                number.push_str(&ungrouped(whole, mark)?);
            }
            Some(_) => return None,
        }
        if !fraction.is_empty() {
            number.push('.');
            number.push_str(fraction);
        }
        number.push_str(exponent);
        is_number(&number).then_some(Cow::Owned(number))
    }
}

/// Returns true if the cell looks like a negative number in accounting notation, `(12.5)` or `12.5-`. Such cells alone
/// do not make a column numeric.
pub fn is_of_accounts(cell: &str) -> bool {
    let cell = cell.trim();
    cell.starts_with('(') && cell.ends_with(')') || cell.ends_with('-')
}

/// Converts accounting notation to a leading minus sign, and full-width characters to ASCII. `None`: the cell has
/// neither.
fn usual(cell: &str) -> Option<String> {
    const WIDE: std::ops::RangeInclusive<char> = '\u{ff01}'..='\u{ff5e}';
    let narrow = |wide: char| if WIDE.contains(&wide) { char::from((wide as u32 - 0xff00 + 0x20) as u8) } else { wide };
    let narrowed: String = cell.chars().map(narrow).collect();
    let inner =
        narrowed.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).or_else(|| narrowed.strip_suffix('-'));
    match inner {
        Some(inner) => inner.starts_with(|first: char| first.is_ascii_digit()).then(|| format!("-{inner}")),
        None => (narrowed != cell).then_some(narrowed),
    }
}

/// Removes the thousands separators. `None`: the digits are not in groups of three, or begin with a zero.
fn ungrouped(whole: &str, mark: char) -> Option<String> {
    let (first, rest) = whole.split_once(mark)?;
    let is_first = (1..=3).contains(&first.len()) && !first.starts_with('0');
    (is_first && rest.split(mark).all(|group| group.len() == 3)).then(|| whole.replace(mark, ""))
}

/// Returns true if the text is a finite number. Excludes `inf`, `NaN` and values that overflow `f64`.
fn is_number(text: &str) -> bool {
    text.ends_with(|last: char| last.is_ascii_digit() || last == '.') && text.parse::<f64>().is_ok_and(f64::is_finite)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_parsed_with_the_given_decimal_separator() {
        for (cell, with_point, with_comma) in [
            ("12", Some("12"), Some("12")),
            ("12.5", Some("12.5"), None),
            ("12,5", None, Some("12.5")),
            ("1.250", Some("1.250"), Some("1250")),
            ("1,250", Some("1250"), Some("1.250")),
            ("0.125", Some("0.125"), None),
            ("1234.567", Some("1234.567"), None),
            ("1,234,567.5", Some("1234567.5"), None),
            ("1.234.567", None, Some("1234567")),
            ("-1.234,5", None, Some("-1234.5")),
            ("1 250", Some("1250"), Some("1250")),
            ("1\u{a0}234,5", None, Some("1234.5")),
            ("1'234.5", Some("1234.5"), None),
            ("\u{2212}3", Some("-3"), Some("-3")),
            ("1e-3", Some("1e-3"), Some("1e-3")),
            ("5,64E+02", None, Some("5.64E+02")),
            (" 7 ", Some("7"), Some("7")),
            ("(1,234.5)", Some("-1234.5"), None),
            ("12,5-", None, Some("-12.5")),
            ("\u{ff11}\u{ff12}\u{ff0e}\u{ff15}", Some("12.5"), None),
            ("\u{ff0d}\u{ff13}", Some("-3"), Some("-3")),
            ("(-3)", None, None),
            ("(a)", None, None),
            ("-", None, None),
        ] {
            assert_eq!(DecimalSeparator::Point.number(cell).as_deref(), with_point, "{cell:?}");
            assert_eq!(DecimalSeparator::Comma.number(cell).as_deref(), with_comma, "{cell:?}");
        }
        for cell in [
            "", "-", ".", ",", "1.2.3", "12 34", "1,23,456", "inf", "NaN", "1e999", "e5", "about 5", "5 V", "1_000",
            "0x10",
        ] {
            assert_eq!(NumberSpelling::of(cell), None, "{cell:?}");
        }
    }

    #[test]
    fn a_spelling_is_classified_by_its_possible_decimal_separators() {
        for (cell, spelling) in [
            ("12", NumberSpelling::Plain),
            ("1 250", NumberSpelling::Plain),
            ("12.5", NumberSpelling::Only(DecimalSeparator::Point)),
            ("1.234,5", NumberSpelling::Only(DecimalSeparator::Comma)),
            ("1.250", NumberSpelling::Open),
            ("-12,345", NumberSpelling::Open),
        ] {
            assert_eq!(NumberSpelling::of(cell), Some(spelling), "{cell}");
        }
    }
}
