//! Determines one type and one number format for a column, or reports why the column is ambiguous.

use twin_core::value::Value;
use twin_core::view::Scalar;
use twin_table_file::{DecimalSeparator, NumberSpelling};

use crate::columns::{Column, ColumnRole, ListField};
use crate::dates::{is_date_or_time, is_serial_number, is_serial_of_short_date, is_short_date};
use crate::held::{HeldType, HeldValues};
use crate::magnitude::{Magnitude, numeric_value};
use crate::options::ColumnType;
use crate::problem::{ListProblem, quoted};
use crate::respelled::{NumericDate, has_time_form, is_iso_date, may_be_date, proven_order, without_time};
use crate::sheet::{Cell, CellKind};

/// A whole number with at least this many digits is more likely a barcode than an amount.
const LONG_NUMBER_DIGITS: usize = 12;

/// Headers that name a site, in lower case and without a following `id`, `no` or `nr`.
const SITE_HEADERS: [&str; 10] =
    ["site", "store", "shop", "branch", "outlet", "filiale", "markt", "magasin", "tienda", "winkel"];

/// How a column is read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ColumnReading {
    /// The column's header.
    pub header: String,
    /// `id`, `site`, `key`, `value` or `ignored`.
    pub role: &'static str,
    /// The property that a key column matches or a value column sets, such as `desired.price`.
    pub property: Option<String>,
    /// The type of a value column, and the source that determined the type: `option`, `twins`, `cells`, or `none`
    /// if no line that has a value finds a twin.
    pub value_type: Option<(ColumnType, &'static str)>,
    /// Whether all of the column's numbers have the same currency.
    pub(crate) has_currency: bool,
}

/// A cell with its line number.
pub(crate) type LineCell<'a> = (u64, Cell<'a>);

/// The evidence for a value column's type.
pub(crate) struct ColumnEvidence<'a, I> {
    pub(crate) column: &'a Column,
    pub(crate) field: &'a ListField,
    pub(crate) held: &'a HeldValues,
    /// The cells that have a value, in the rows that select a twin.
    pub(crate) cells: I,
    /// The cells that have a value, in all rows.
    pub(crate) all_cells: I,
    pub(crate) decimal: Option<DecimalSeparator>,
    /// Whether the file leaves numbers unquoted, so that a quoted cell can be taken as text.
    pub(crate) quotes_mark_text: bool,
    /// Whether the list selects twins by tags without a site column, so that each row applies to all sites.
    pub(crate) lacks_site_key: bool,
    pub(crate) is_site: &'a dyn Fn(&str) -> bool,
}

impl<'a, I: Iterator<Item = LineCell<'a>> + Clone> ColumnEvidence<'a, I> {
    /// Determines the column's type. Also returns the source that determined it.
    pub(crate) fn decide(&self) -> Result<(ColumnType, &'static str), ListProblem> {
        check_name(self.column, self.field, self.held)?;
        self.check_sites()?;

        let Some((first_line, _)) = self.cells.clone().next() else {
            let unused = match self.held.types() {
                [] => (ColumnType::Text, "none"),
                [(HeldType::Number, _)] => (ColumnType::Number(None), "twins"),
                [(HeldType::Boolean, _)] => (ColumnType::Boolean, "twins"),
                _ => (ColumnType::Text, "twins"),
            };
            return Ok(self.column.given_type.map_or(unused, |given| (given, "option")));
        };

        let (column_type, source) = match (self.column.given_type, self.held.types()) {
            (Some(given), _) => (given, "option"),
            (None, []) => (self.type_of_cells()?, "cells"),
            (None, [(HeldType::Text, _)]) => {
                self.check_dates()?;
                (self.type_of_dates()?, "twins")
            }
            (None, [(HeldType::Number, _)]) => (ColumnType::Number(None), "twins"),
            (None, [(HeldType::Boolean, _)]) => (ColumnType::Boolean, "twins"),
            (None, types) => {
                let types: Vec<_> =
                    types.iter().map(|(held, twin)| format!("{} (such as {twin})", held.plural())).collect();
                let detail = format!(
                    "the twins have a mix of {} in {}: set the column's type to the one that the devices expect; it applies to all listed twins",
                    types.join(" and "),
                    self.field
                );
                return Err(self.problem("type-conflict", first_line, detail, &["number", "text", "ignore"]));
            }
        };

        let column_type = match column_type {
            ColumnType::Number(None) => ColumnType::Number(
                decimal_mark(self.cells.clone(), self.decimal)
                    .map_err(|problem| problem.in_column(&self.column.header))?,
            ),
            other => other,
        };

        self.check_converted_numbers(column_type)?;
        Ok((column_type, source))
    }

    /// Refuses a number that a spreadsheet has turned into a date, whether it was saved as a date or as its serial
    /// number.
    fn check_converted_numbers(&self, column_type: ColumnType) -> Result<(), ListProblem> {
        if self.column.given_type.is_some() || self.held.dated_twin.is_some() {
            return Ok(());
        }

        let number = |cell: Cell<'_>| match column_type {
            ColumnType::Number(mark) => numeric_value((&cell.number(mark)?).into()),
            _ => numeric_value(Scalar::Text(cell.text)),
        };
        let is_word =
            |cell: Cell<'_>| number(cell).is_none() && !is_short_date(cell.text) && !is_date_or_time(cell.text);
        // Skip columns that consist mostly of words, where `Mars 12` may be a name rather than a date.
        if column_type == ColumnType::Text
            && 2 * self.all_cells.clone().filter(|(_, cell)| is_word(*cell)).count() >= self.all_cells.clone().count()
        {
            return Ok(());
        }

        let numbers = self.all_cells.clone().filter_map(|(_, cell)| number(cell));
        let usual =
            numbers.filter(|number| !is_serial_of_short_date(*number)).fold(self.held.magnitude, Magnitude::with);
        // Look for dates only in a text column. In any other column, a date is rejected later, and only its own line
        // fails.
        let is_date = |text| {
            column_type == ColumnType::Text
                && (is_short_date(text) || self.held.magnitude.has_fraction && is_date_or_time(text))
        };
        let is_serial = |number| usual.is_outlier(number) && is_serial_of_short_date(number);

        let mut cells = self.all_cells.clone().filter(|(_, cell)| cell.kind != CellKind::Literal);
        let Some((line, cell)) = cells.find(|(_, cell)| is_date(cell.text) || number(*cell).is_some_and(is_serial))
        else {
            return Ok(());
        };

        let detail = format!(
            "{} may be a number such as 1.05 that a spreadsheet converted to a date: correct the cell, or set the column's type if the \
             value is right",
            quoted(cell.text)
        );
        Err(self.problem("number-as-date", line, detail, &[column_type.name()]))
    }

    /// Refuses a value column that seems to hold site ids. Treating it as a value instead of a key would apply one
    /// store's prices to all stores.
    fn check_sites(&self) -> Result<(), ListProblem> {
        if self.column.is_role_given || self.column.given_type.is_some() {
            return Ok(());
        }

        let header = self.column.header.to_lowercase();
        let name = ["id", "no", "nr"].iter().find_map(|suffix| header.strip_suffix(suffix)).unwrap_or(&header);
        if self.lacks_site_key && SITE_HEADERS.contains(&name.trim_end_matches(['_', '-'])) {
            let detail = "the column seems to contain site ids, but is not marked as the site column: it would be stored as a property, \
                and each line would apply to all sites";
            let choices = ["site", "ignore", &self.field.to_string()];
            return Err(ListProblem::new("site-column", detail).decided_by_column(&self.column.header, &choices));
        }

        let sites = self.all_cells.clone().filter(|(_, cell)| (self.is_site)(cell.text));
        let Some((line, example)) = sites.clone().next() else { return Ok(()) };
        let sites = sites.count();
        let all = self.all_cells.clone().count();
        // If site ids are numbers, any quantity may look like a site id.
        let is_quantity = example.spelling().is_some() && (sites < all || !self.held.types().is_empty());
        if is_quantity || 2 * sites < all {
            return Ok(());
        }

        let detail = format!(
            "the column holds site ids, such as {}, but would be written to the twins as a property",
            quoted(example.text)
        );
        Err(self.problem("site-column", line, detail, &["site", "ignore", &self.field.to_string()]))
    }

    /// Refuses a serial number in place of a date. It is not converted, because spreadsheets use different epochs.
    fn check_dates(&self) -> Result<(), ListProblem> {
        let Some(twin) = &self.held.dated_twin else { return Ok(()) };
        let Some((line, cell)) = self.all_cells.clone().find(|(_, cell)| is_serial_number(*cell)) else {
            return Ok(());
        };
        let detail = format!(
            "{} looks like a spreadsheet's serial number, but twins such as {twin} hold a date or time in {}: \
             format the column as dates or times and save again, or store the number as text",
            quoted(cell.text),
            self.field
        );
        Err(self.problem("serial-date", line, detail, &["ignore", "text"]))
    }

    /// Chooses between `Text` and `Date` for a text column, so that its dates keep the format of the dates that the
    /// twins hold. Dates are converted only to ISO 8601, and only if the column's cells prove the order of day and
    /// month.
    fn type_of_dates(&self) -> Result<ColumnType, ListProblem> {
        let Some(held) = self.held.date() else { return Ok(ColumnType::Text) };
        let is_iso = is_iso_date(held);
        let is_plain_iso = is_iso && without_time(held) == held;
        let form = |text| NumericDate::parse(without_time(text)).map(|date| date.form);
        let has_date_form = |text| if is_iso { is_iso_date(text) } else { form(text) == form(held) };
        let has_held_form = |text| has_date_form(text) && has_time_form(text, held);
        let respelled = self.all_cells.clone().filter(|(_, cell)| may_be_date(cell.text) && !has_held_form(cell.text));
        let Some((line, cell)) = respelled.clone().next() else { return Ok(ColumnType::Text) };
        if let Some(order) = proven_order(respelled.map(|(_, cell)| cell.text)).filter(|_| is_plain_iso) {
            return Ok(ColumnType::Date(order));
        }
        let detail = format!(
            "{} is not written like the twins' dates or times in {}, such as {held}: write the column in their form, or set its type",
            quoted(cell.text),
            self.field
        );
        let is_convertible = is_plain_iso && NumericDate::parse(cell.text).is_some();
        let choices: &[&str] = if is_convertible { &["day-first", "month-first", "text"] } else { &["ignore", "text"] };
        Err(self.problem("date-format", line, detail, choices))
    }

    /// Infers the type from the column's cells. Used if no twin has the property yet.
    fn type_of_cells(&self) -> Result<ColumnType, ListProblem> {
        let cells = || self.cells.clone();
        if cells().all(|(_, cell)| cell.boolean().is_some()) {
            return Ok(ColumnType::Boolean);
        }

        let has_other_currency = |cell: Cell<'_>| cell.kind != CellKind::Amount && cell.is_amount();
        if let Some((line, amount)) = cells().next().filter(|_| cells().all(|(_, cell)| has_other_currency(cell))) {
            let detail = format!(
                "the amounts, such as {}, are in cents or in several currencies: write plain numbers, or set the column's type to text if the devices expect text",
                quoted(amount.text)
            );
            return Err(self.problem("type-conflict", line, detail, &["text"]));
        }

        let is_whole = |cell: Cell<'_>| cell.text.bytes().all(|byte| byte.is_ascii_digit());
        let is_long = |cell: Cell<'_>| is_whole(cell) && cell.text.len() >= LONG_NUMBER_DIGITS;
        let are_codes = cells().all(|(_, cell)| cell.is_code() || is_whole(cell))
            && (cells().all(|(_, cell)| cell.is_code())
                || cells().any(|(_, cell)| cell.is_code() && (!is_long(cell) || cell.text.starts_with('0'))));
        let is_typed = |cell: Cell<'_>| cell.spelling().is_some() && !cell.is_code() || cell.boolean().is_some();
        let typed = cells().find(|(_, cell)| is_typed(*cell));
        let words = cells().filter(|(_, cell)| cell.text.starts_with(char::is_alphabetic) && !is_typed(*cell)).count();
        let Some((typed_line, typed)) = typed.filter(|_| !are_codes && 2 * words <= cells().count()) else {
            return Ok(ColumnType::Text);
        };

        let choices = &["number", "text"];
        if let Some((line, long)) = cells().find(|(_, cell)| is_long(*cell)) {
            return Err(self.problem(
                "type-conflict",
                line,
                format!("{} may be a barcode or a number: set the column's type to text or number", quoted(long.text)),
                choices,
            ));
        }

        let is_number = |cell: Cell<'_>| cell.spelling().is_some() && !cell.is_code();
        if let Some((line, other)) = cells().find(|(_, cell)| is_number(*cell) != is_number(typed) || !is_typed(*cell))
        {
            let detail = format!(
                "the column mixes types: {} has a different type than {} in line {typed_line}",
                quoted(other.text),
                quoted(typed.text)
            );
            return Err(self.problem("type-conflict", line, detail, choices));
        }

        if let Some((line, cell)) = cells().find(|(_, cell)| self.quotes_mark_text && cell.kind == CellKind::Quoted) {
            let detail = format!("{} looks like a number, but the file marks it as text", quoted(cell.text));
            return Err(self.problem("type-conflict", line, detail, choices));
        }

        Ok(ColumnType::Number(None))
    }

    fn problem(&self, code: &'static str, line: u64, detail: String, choices: &[&str]) -> ListProblem {
        ListProblem::new(code, detail).at_line(line).decided_by_column(&self.column.header, choices)
    }
}

/// The decimal mark that a column's cells imply, or else the mark from the `decimal` option.
pub(crate) fn decimal_mark<'a>(
    cells: impl Iterator<Item = LineCell<'a>>,
    decimal: Option<DecimalSeparator>,
) -> Result<Option<DecimalSeparator>, ListProblem> {
    let mut point = None;
    let mut comma = None;
    let mut open = None;
    for (line, cell) in cells {
        match cell.spelling() {
            Some(NumberSpelling::Only(DecimalSeparator::Point)) => point = point.or(Some((line, cell))),
            Some(NumberSpelling::Only(DecimalSeparator::Comma)) => comma = comma.or(Some((line, cell))),
            Some(NumberSpelling::Open) => open = open.or(Some((line, cell))),
            Some(NumberSpelling::Plain) | None => {}
        }
    }

    let (line, detail) = match (point, comma, open) {
        (Some(_), Some(_), _) | (_, _, Some(_)) if decimal.is_some() => return Ok(decimal),
        (None, None, None) => return Ok(decimal),
        (Some(_), None, _) => return Ok(Some(DecimalSeparator::Point)),
        (None, Some(_), _) => return Ok(Some(DecimalSeparator::Comma)),
        (Some((line, point)), Some((other, comma)), _) => (
            line,
            format!(
                "{} has a decimal point, but {} in line {other} has a decimal comma",
                quoted(point.text),
                quoted(comma.text)
            ),
        ),
        (None, None, Some((line, cell))) => {
            (line, format!("the separator in {} is ambiguous: it may mark decimals or thousands", quoted(cell.text)))
        }
    };

    Err(ListProblem::new("decimal-mark", detail)
        .at_line(line)
        .decided_by("decimal", "point")
        .decided_by("decimal", "comma"))
}

/// Refuses a header that differs from the twins' property only in case or by a typo.
pub(crate) fn check_name(column: &Column, field: &ListField, held: &HeldValues) -> Result<(), ListProblem> {
    let misspelt = held.similar.as_ref().filter(|_| held.is_empty());
    let (keys, code, difference) = match (&held.other_case, misspelt) {
        _ if column.is_role_given => return Ok(()),
        (Some(keys), _) => (keys, "header-case", "in case"),
        (None, Some(keys)) => (keys, "header-spelling", "by a typo"),
        (None, None) => return Ok(()),
    };
    let existing = format!("{}.{}", field.section().name(), keys.join("."));
    let detail = format!("the header differs only {difference} from the twins' property {existing}");
    let problem = ListProblem::new(code, detail).decided_by_column(&column.header, &[&existing]);
    // Suggest keeping the header's spelling only for a value column, which may be meant to create a property. A key
    // column for a tag that no twin has would select nothing.
    let is_value = matches!(column.role, ColumnRole::Value(_));
    Err(if is_value { problem.decided_by_column(&column.header, &[&field.to_string()]) } else { problem })
}

/// Converts a non-placeholder cell to a value of `column_type`.
pub(crate) fn convert(cell: Cell<'_>, column: &Column, column_type: ColumnType) -> Result<Value, ListProblem> {
    // Do not suggest an option: reading the column as text would also turn the numbers on all other lines into text.
    let conflict = |code, expected: &str| {
        ListProblem::new(code, format!("{} is not {expected}: correct the cell", quoted(cell.text)))
            .in_column(&column.header)
    };

    if cell.is_error() {
        return Err(error_value(cell, column));
    }
    if cell.kind == CellKind::Labelled && matches!(column_type, ColumnType::Number(_)) {
        // The text that the number format adds may be a unit, but may also scale the number, like `ct` or `k`. So treat
        // the cell as `Rounded`.
        let sign = if cell.text.starts_with('-') { "-" } else { "" };
        let stored = format!("{sign}{}", cell.text.trim_matches(|c: char| !c.is_ascii_digit()));
        return convert(Cell { text: &stored, kind: CellKind::Rounded }, column, column_type);
    }

    check_shown(cell, column, column_type)?;
    match column_type {
        ColumnType::Text => Ok(cell.text.into()),
        ColumnType::Date(_) if is_iso_date(cell.text) || !(may_be_date(cell.text) || is_serial_number(cell)) => {
            Ok(cell.text.into())
        }
        ColumnType::Date(order) => {
            let date = NumericDate::parse(cell.text).and_then(|date| date.to_iso(order));
            let expected = || format!("a {} date with a year of four digits and no time", column_type.name());
            date.map(|date| date.as_str().into()).ok_or_else(|| conflict("date-format", &expected()))
        }
        ColumnType::Boolean => cell.flag().map(Value::Bool).ok_or_else(|| conflict("type-conflict", "true or false")),
        ColumnType::Number(mark) => cell.number(mark).ok_or_else(|| match mark.filter(|_| cell.spelling().is_some()) {
            Some(DecimalSeparator::Point) => {
                conflict("decimal-mark", "in this column's number format, which is 1234.50")
            }
            Some(DecimalSeparator::Comma) => {
                conflict("decimal-mark", "in this column's number format, which is 1234,50")
            }
            None if cell.is_amount() => {
                conflict("text-for-number", "a plain number, and the column's numbers do not all have one currency")
            }
            None => conflict("text-for-number", "a number"),
        }),
    }
}

/// Refuses a cell whose displayed value differs from its stored value, unless an option gives the column's type.
pub(crate) fn check_shown(cell: Cell<'_>, column: &Column, column_type: ColumnType) -> Result<(), ListProblem> {
    if !matches!(cell.kind, CellKind::Rounded | CellKind::Masked) || column.given_type.is_some() {
        return Ok(());
    }
    let detail = format!(
        "the spreadsheet cell stores {}, but its format shows a rounded or different value: apply ROUND or change the format, or set the \
         column's type to use the stored value",
        quoted(cell.text)
    );
    Err(ListProblem::new("rounded-number", detail).decided_by_column(&column.header, &[column_type.name()]))
}

pub(crate) fn error_value(cell: Cell<'_>, column: &Column) -> ListProblem {
    let detail = format!(
        "{} is a spreadsheet error value or a truncated number: correct the cell and save again",
        quoted(cell.text)
    );
    ListProblem::new("spreadsheet-error", detail).in_column(&column.header)
}
