//! Infers the type, number format and day/month order of a [`Table`]'s columns, as for a price list. Ambiguous values
//! are refused, never guessed.

use twin_core::value::{Number, Value};

use crate::columns::{Column, ColumnRole, ListField};
use crate::dates::with_month_number;
use crate::held::{HeldType, HeldValues};
use crate::options::ColumnType;
use crate::problem::{ListProblem, quoted};
use crate::respelled::{DateOrder, NumericDate, is_iso_date, proven_order, without_time};
use crate::sheet::{Cell, CellKind};
use crate::table::Table;
use crate::typing::{ColumnEvidence, convert, decimal_mark};

/// Minimum number of digits at which a whole number counts as a barcode or a serial number.
const CODE_DIGITS_MIN: usize = 8;

/// The parsed value of a cell, or `Ok(None)` if the cell is empty or a placeholder such as `-`.
pub type CellValue = Result<Option<Value>, ListProblem>;

/// A cell, with its text normalised for parsing as a number.
struct NumberCell<'a> {
    raw: Cell<'a>,
    digits: String,
    kind: CellKind,
}

impl<'a> NumberCell<'a> {
    /// Removes the column's unit and leading zeros, and normalises the sign to a leading ASCII minus.
    fn of(raw: Cell<'a>, unit: &str) -> Self {
        let letters =
            |text: &str| text.replace('℃', "c").replace('℉', "f").replace(['°', 'º', ' ', '\u{a0}'], "").to_lowercase();
        let (amount, suffix) =
            raw.text.split_at(raw.text.rfind(|c: char| c.is_ascii_digit()).map_or(0, |last| last + 1));
        let is_degrees = suffix.trim() == "°" && unit.starts_with('°');
        let has_unit = is_degrees || !suffix.is_empty() && !unit.is_empty() && letters(suffix) == letters(unit);
        let ends_in_minus = suffix == "-" && !unit.is_empty();

        let text = if has_unit || ends_in_minus { amount } else { raw.text };
        let unsigned = text.trim_start_matches(['-', '\u{2013}', '\u{2212}']).trim_start();
        let sign = "-".repeat(usize::from(unsigned != text) + usize::from(ends_in_minus));
        let zeros = unsigned.as_bytes().windows(2).take_while(|two| two[0] == b'0' && two[1].is_ascii_digit()).count();

        // If the cell's number format shows a unit other than the column's, treat the cell like text with that unit, so
        // that it is refused.
        let kind = match raw.kind {
            CellKind::Labelled if has_unit => CellKind::Number,
            CellKind::Labelled if !unit.is_empty() => CellKind::Plain,
            kind => kind,
        };
        Self { raw, digits: format!("{sign}{}", unsigned[zeros..].replace("E+0", "e")), kind }
    }

    fn number(&self) -> Cell<'_> {
        Cell { text: &self.digits, kind: self.kind }
    }
}

/// Infers a column's type from its cells alone. Returns `None` if the column mixes numbers and text, except that a
/// column with any code (such as `007`) or with mostly words is `Text`.
fn type_of(cells: &[(u64, &NumberCell<'_>)]) -> Option<ColumnType> {
    let is_code = |cell: Cell<'_>| {
        let is_long = cell.text.len() >= CODE_DIGITS_MIN;
        cell.is_code() && (is_long || !cell.text.starts_with('+'))
            || is_long && cell.text.bytes().all(|byte| byte.is_ascii_digit())
    };
    let numbers = cells.iter().filter(|(_, cell)| cell.number().spelling().is_some()).count();
    // Count only cells that start with a letter as words, since a text such as `5 °C` may be meant as a number.
    let words = cells.iter().filter(|(_, cell)| cell.raw.text.starts_with(char::is_alphabetic)).count();

    if cells.iter().all(|(_, cell)| cell.raw.boolean().is_some()) {
        Some(ColumnType::Boolean)
    } else if numbers == 0 || 2 * words > cells.len() || cells.iter().any(|(_, cell)| is_code(cell.raw)) {
        Some(ColumnType::Text)
    } else {
        (numbers == cells.len()).then_some(ColumnType::Number(None))
    }
}

impl Table {
    /// The type of column `at` according to the values that the listed twins hold in `field`, as in a price list.
    /// `None` if they hold none, or a mix.
    ///
    /// # Errors
    /// The column's dates are not written like the twins', and cannot be converted.
    pub fn held_type(
        &self,
        at: usize,
        field: &ListField,
        held: &HeldValues,
    ) -> Result<Option<ColumnType>, ListProblem> {
        let header = self.sheet.cell(0, at).text.to_owned();
        let column =
            Column { header, role: ColumnRole::Ignored, is_role_given: true, given_type: None, names_sites: false };
        let cells = self.rows.iter().filter_map(|row| Some((self.line(*row), self.cell(*row, at).ok()??)));
        let evidence = ColumnEvidence {
            column: &column,
            field,
            held,
            cells: cells.clone(),
            all_cells: cells,
            decimal: None,
            quotes_mark_text: false,
            lacks_site_key: false,
            is_site: &|_| false,
        };

        Ok(match held.types() {
            [(HeldType::Text, _)] => Some(evidence.decide()?.0),
            [(HeldType::Number, _)] => Some(ColumnType::Number(None)),
            [(HeldType::Boolean, _)] => Some(ColumnType::Boolean),
            _ => None,
        })
    }

    /// Parses the values of column `at`, one for each of [`Self::rows`]. Numbers may be followed by `unit`.
    ///
    /// # Errors
    /// The column has no single type or decimal mark.
    pub fn values(&self, at: usize, known: Option<ColumnType>, unit: &str) -> Result<Vec<CellValue>, ListProblem> {
        let header = self.sheet.cell(0, at).text;
        let cell = |row: usize| match self.sheet.cell(row, at) {
            // A number with an exponent below 10 is too small to be a rounded id.
            cell if matches!(known, Some(ColumnType::Number(_))) && cell.text.contains("E+0") => Ok(Some(cell)),
            _ => self.cell(row, at),
        };
        let cells = self.rows.iter().map(|row| Ok(cell(*row)?.map(|cell| NumberCell::of(cell, unit))));
        let cells: Vec<Result<_, ListProblem>> = cells.collect();
        let lines = self.rows.iter().map(|row| self.line(*row));
        let filled: Vec<_> =
            lines.clone().zip(&cells).filter_map(|(line, cell)| Some((line, cell.as_ref().ok()?.as_ref()?))).collect();

        let mixed = || {
            self.problem(0, format!("column {header} mixes numbers and text: correct it, or end its header in :text"))
        };
        let column_type = match known.or_else(|| type_of(&filled)).ok_or_else(mixed)? {
            ColumnType::Number(None) => {
                let mark = decimal_mark(filled.iter().map(|(line, cell)| (*line, cell.number())), None);
                let remedy = "use one decimal mark and no thousands separator, and add a zero to three decimals";
                ColumnType::Number(
                    mark.map_err(|one| ListProblem { detail: format!("{header}: {}; {remedy}", one.detail), ..one })?,
                )
            }
            other => other,
        };

        let column = Column {
            header: header.to_owned(),
            role: ColumnRole::Ignored,
            is_role_given: true,
            names_sites: false,
            given_type: Some(column_type),
        };
        let value = |(line, cell): (u64, Result<Option<NumberCell<'_>>, ListProblem>)| {
            let Some(cell) = cell? else { return Ok(None) };
            let cell = if matches!(column_type, ColumnType::Number(_)) { cell.number() } else { cell.raw };
            Ok(Some(match convert(cell, &column, column_type).map_err(|problem| problem.at_line(line))? {
                // Convert whole floats to integers, because pandas writes 3 as 3.0 in a column with empty cells.
                Value::Number(Number::Float(number)) => {
                    Value::Number(number.to_string().parse().map_or(Number::Float(number), Number::Integer))
                }
                value => value,
            }))
        };
        Ok(lines.zip(cells).map(value).collect())
    }

    /// Infers the order of day and month from the dates in `columns`.
    pub fn dates(&self, columns: &[usize]) -> TableDates {
        let texts = columns.iter().flat_map(|column| self.rows.iter().map(|row| self.sheet.cell(*row, *column).text));
        TableDates(proven_order(
            texts.flat_map(days).filter(|day| !is_iso_date(day) && NumericDate::parse(day).is_some()),
        ))
    }
}

/// The date in a cell, or the first and last dates of a period. Strips the midnight time that data tools append.
fn days(text: &str) -> impl Iterator<Item = &str> {
    let is_dashed = text.matches('-').count() == 1;
    let separator = ["..", "\u{2013}", " - ", " to ", " bis "].into_iter().find(|one| text.contains(one));
    text.splitn(2, separator.unwrap_or(if is_dashed { "-" } else { ".." })).map(str::trim).map(|day| {
        let date = without_time(day);
        if day[date.len()..].chars().all(|c| "T 0:.Z".contains(c)) { date } else { day }
    })
}

/// Parses the dates of a table, using the order of day and month that was inferred from its columns.
#[derive(Clone, Copy, Debug)]
pub struct TableDates(Option<DateOrder>);

impl TableDates {
    /// Formats a date as `2027-03-15`, and a period as `FIRST..LAST`. The error message tells the user how to fix the
    /// cell.
    pub fn to_iso(self, text: &str) -> Result<String, String> {
        let convert = |day: &str| {
            if let Some(numbers) = with_month_number(day) {
                return NumericDate::parse(&numbers)?.to_iso(DateOrder::DayFirst);
            }
            NumericDate::parse(day)?.to_iso(self.0.or_else(|| proven_order([day].into_iter()))?)
        };
        let unclear = |day| {
            format!("{} is not a date, or its day and month could be swapped: write it like 2027-03-15", quoted(day))
        };
        let days = days(text).map(|day| convert(day).ok_or_else(|| unclear(day)));
        Ok(days.collect::<Result<Vec<_>, _>>()?.join(".."))
    }
}
