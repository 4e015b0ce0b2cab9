//! Interprets a single spreadsheet cell.

use twin_core::value::{Number, Value};
use twin_table_file::{DecimalSeparator, NumberSpelling, cell};

use crate::currency::split_amount;
use crate::sheet::{Cell, CellKind};

impl<'a> Cell<'a> {
    /// Whether the cell is empty or a placeholder such as `n/a`, and so leaves its property unchanged. `NaN` and `nan`
    /// are placeholders, since data tools write them for a missing value, but `NAN` may be a name.
    pub(crate) fn is_placeholder(self) -> bool {
        let is_word = ["n/a", "null"].iter().any(|word| word.eq_ignore_ascii_case(self.text))
            || matches!(self.text, "NaN" | "nan");
        self.text.is_empty() || self.kind != CellKind::Literal && (is_word || is_dashes(self.text))
    }

    /// Whether this is a spreadsheet error value, or a long number whose last digits the spreadsheet has dropped.
    pub(crate) fn is_error(self) -> bool {
        self.kind != CellKind::Literal && (cell::is_error_value(self.text) || cell::is_rounded_id(self.text))
    }

    /// Determines which decimal marks make the cell a valid number. Returns `None` if the cell is not a number with
    /// either mark.
    pub(crate) fn spelling(self) -> Option<NumberSpelling> {
        let is_number = |mark| self.number(Some(mark));
        Some(match (is_number(DecimalSeparator::Point), is_number(DecimalSeparator::Comma)) {
            (None, None) => return None,
            (Some(_), None) => NumberSpelling::Only(DecimalSeparator::Point),
            (None, Some(_)) => NumberSpelling::Only(DecimalSeparator::Comma),
            (Some(one), Some(other)) if one == other => NumberSpelling::Plain,
            (Some(_), Some(_)) => NumberSpelling::Open,
        })
    }

    /// Parses a number. If `mark` is `None`, accepts only a number that has the same value with either decimal mark.
    pub(crate) fn number(self, mark: Option<DecimalSeparator>) -> Option<Value> {
        if self.kind == CellKind::Amount {
            return Cell { text: &split_amount(self.text)?.1, kind: CellKind::Plain }.number(mark);
        }

        let mark = match mark {
            _ if matches!(self.kind, CellKind::Number | CellKind::Rounded) => DecimalSeparator::Point,
            Some(mark) => mark,
            None if self.spelling()? == NumberSpelling::Plain => DecimalSeparator::Point,
            None => return None,
        };

        // `2,-` is a whole amount. `2-` is ambiguous: either a whole amount or a negative number.
        let whole = self.text.trim_end_matches(is_dash);
        let text = match whole.strip_suffix(if mark == DecimalSeparator::Point { '.' } else { ',' }) {
            _ if whole.len() == self.text.len() => self.text,
            Some(digits) => digits,
            None => return None,
        };

        let text = mark.number(text)?;
        let digits = text.trim_start_matches(['+', '-']).as_bytes();
        if matches!(digits, [b'0', b'0'..=b'9', ..]) {
            return None;
        }

        let integer = text.parse().map(Number::Integer);
        integer.or_else(|_| text.parse().map(Number::Float)).ok().map(Value::Number)
    }

    /// Parses the localised words that spreadsheets write for true and false.
    pub(crate) fn boolean(self) -> Option<bool> {
        const WORDS: [(&str, &str); 6] = [
            ("true", "false"),
            ("wahr", "falsch"),
            ("vrai", "faux"),
            ("verdadero", "falso"),
            ("vero", "falso"),
            ("waar", "onwaar"),
        ];
        self.either_of(&WORDS)
    }

    /// Like `boolean`, but also accepts 1/0 and yes/no words. For columns that are known to hold booleans.
    pub(crate) fn flag(self) -> Option<bool> {
        self.boolean().or_else(|| self.either_of(&[("1", "0"), ("yes", "no"), ("ja", "nein"), ("oui", "non")]))
    }

    /// Returns true if the cell is a code that only looks like a number: `007`, `+4930123`, `12E3`, or a barcode.
    pub(crate) fn is_code(self) -> bool {
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let text = self.text;
        is_digits(text) && (text.len() > 1 && text.starts_with('0') || is_barcode(text))
            || text.strip_prefix('+').is_some_and(|rest| is_digits(&rest.replace(' ', "")))
            || text.split_once(['e', 'E']).is_some_and(|(before, after)| is_digits(before) && is_digits(after))
    }

    /// Returns true if the cell is a number with a currency or in cents, such as `2,49 €`, `USD 3` or `99 ct`.
    pub(crate) fn is_amount(self) -> bool {
        let cents = self.text.strip_suffix("ct").map(str::trim);
        self.currency().is_some() || cents.is_some_and(|text| Cell { text, ..self }.spelling().is_some())
    }

    /// Marks an amount to be parsed as a number if `has_currency` is set, which means that its whole column uses the
    /// same currency.
    pub(crate) fn in_column(self, has_currency: bool) -> Self {
        let is_amount = has_currency && self.kind != CellKind::Masked && self.currency().is_some();
        if is_amount { Self { kind: CellKind::Amount, ..self } } else { self }
    }

    fn currency(self) -> Option<&'a str> {
        let (currency, text) = split_amount(self.text)?;
        Cell { text: &text, kind: CellKind::Plain }.spelling().map(|_| currency)
    }

    fn either_of(self, pairs: &[(&str, &str)]) -> Option<bool> {
        let is = |word: &str| word.eq_ignore_ascii_case(self.text);
        pairs.iter().find_map(|(yes, no)| (is(yes) || is(no)).then(|| is(yes)))
    }
}

/// Returns true if the cells contain amounts, all in the same currency, and no number without a currency.
pub(crate) fn has_one_currency<'a>(cells: impl Iterator<Item = Cell<'a>>) -> bool {
    let mut common = None;
    for cell in cells {
        let is_other = cell.currency().is_some_and(|currency| *common.get_or_insert(currency) != currency);
        if is_other || cell.spelling().is_some() {
            return false;
        }
    }
    common.is_some()
}

fn is_dash(c: char) -> bool {
    matches!(c, '-' | '\u{2013}' | '\u{2014}')
}

fn is_dashes(text: &str) -> bool {
    text.chars().count() <= 3 && text.chars().all(is_dash)
}

/// Returns true if `digits` is a UPC, EAN-13 or GTIN-14 with a valid check digit.
fn is_barcode(digits: &str) -> bool {
    let weighted =
        digits.bytes().rev().zip([1, 3].into_iter().cycle()).map(|(digit, weight)| u32::from(digit - b'0') * weight);
    (12..=14).contains(&digits.len()) && weighted.sum::<u32>() % 10 == 0
}
