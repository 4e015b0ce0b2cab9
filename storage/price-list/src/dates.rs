//! Recognises dates and times, the serial numbers that spreadsheets save in their place, and numbers that a spreadsheet
//! mistook for dates.

use calamine::{ExcelDateTime, ExcelDateTimeType};
use twin_core::value::{Number, Value};
use twin_table_file::DecimalSeparator;

use crate::sheet::{Cell, CellKind};

/// The abbreviations of each month in English, German, French, Spanish, Italian and Dutch.
const MONTHS: &str = "jan janv ene gen,feb févr,mar mär mrz märz mars mrt,apr avr abr,may mai mag mei,jun juni juin giu,jul juli juil lug,\
    aug août ago,sep sept set,oct okt ott,nov,dec dez déc dic";

/// Returns true for a time of day, or for a date such as `2027-01-05`, `5.1.2027` or `1/5/27`, with or without a time.
pub(crate) fn is_date_or_time(text: &str) -> bool {
    let head = text.split(['T', ' ']).next().unwrap_or_default();
    let Some(separator) = head.chars().find(|c| !c.is_ascii_digit()) else { return false };
    let mut lengths =
        head.split(separator).map(|part| if part.bytes().all(|byte| byte.is_ascii_digit()) { part.len() } else { 0 });
    matches!(
        (separator, [lengths.next(), lengths.next(), lengths.next(), lengths.next()]),
        (':', [Some(1 | 2), Some(2), None | Some(2), None])
            | ('/', [Some(1 | 2), Some(1 | 2), Some(2), None])
            | (
                '-' | '.' | '/',
                [Some(4), Some(1 | 2), Some(1 | 2), None]
                    | [Some(1 | 2), Some(1 | 2), Some(4), None]
                    | [Some(2), Some(2), Some(2), None]
            )
    )
}

/// Returns true if the cell could be a spreadsheet serial number: a date from 1927 to 9999 as days since 1900, or a
/// time as a fraction of a day.
pub(crate) fn is_serial_number(cell: Cell<'_>) -> bool {
    let is_serial = |mark| match cell.number(Some(mark)) {
        Some(Value::Number(Number::Integer(days))) => matches!(days, 0 | 10_000..2_958_466),
        Some(Value::Number(Number::Float(days))) => (0.0..1.0).contains(&days) || (1e4..2_958_466.0).contains(&days),
        _ => false,
    };
    cell.kind != CellKind::Literal && (is_serial(DecimalSeparator::Point) || is_serial(DecimalSeparator::Comma))
}

/// Returns true for a month name with a day or a year, such as `01. Mai`, `1-May` or `Jan 99`. A spreadsheet shows
/// `1.05` or `1.99` in this form after mistaking the number for a date.
pub(crate) fn is_short_date(text: &str) -> bool {
    let mut parts = text.split(['.', '-', '/', ' ']).filter(|part| !part.is_empty());
    let (Some(first), Some(second), None) = (parts.next(), parts.next(), parts.next()) else { return false };
    [(first, second), (second, first)]
        .into_iter()
        .any(|(number, month)| number.len() <= 2 && number.parse::<u8>().is_ok() && is_month(month))
}

/// Returns true if `word` is the abbreviation of a month.
pub(crate) fn is_month(word: &str) -> bool {
    let word = word.to_lowercase();
    MONTHS.split([' ', ',']).any(|known| known == word)
}

/// Converts a date with a month name, such as `15 March 2027` or `Mar 15, 2027`, to the numeric form `15.3.2027`.
pub(crate) fn with_month_number(text: &str) -> Option<String> {
    let parts: Vec<&str> = text.split(['.', ',', '-', '/', ' ']).filter(|part| !part.is_empty()).collect();
    let [first, second, year] = parts[..] else { return None };

    [(first, second), (second, first)].into_iter().find_map(|(day, name)| {
        let name = name.to_lowercase();
        let month = MONTHS.split(',').position(|all| all.split(' ').any(|short| name.starts_with(short)))?;
        Some(format!("{day}.{}.{year}", month + 1))
    })
}

/// Whether `number` may be the date serial number that a spreadsheet stored after mistaking a decimal for a date.
/// `1.05` becomes a day of the current year, assumed to be from 2020 to 2049. `1.99` becomes the first day of a month
/// from 1930 to 2049.
pub(crate) fn is_serial_of_short_date(number: f64) -> bool {
    number.fract() == 0.0 && (10_959.0..54_789.0).contains(&number) && {
        let (year, _, day, ..) = ExcelDateTime::new(number, ExcelDateTimeType::DateTime, false).to_ymd_hms_milli();
        year >= 2020 || day == 1
    }
}
