//! Dates that a spreadsheet has saved in its regional form, such as `05.01.2027` for `2027-01-05`.

use crate::dates::{is_date_or_time, is_month};

/// The order of day and month in dates that end with the year.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    /// `24.12.2026`
    DayFirst,
    /// `12/24/2026`
    MonthFirst,
}

/// A date written as three numbers, of which the first or the last is a four-digit year.
#[derive(Clone, Copy)]
pub(crate) struct NumericDate {
    numbers: [u16; 3],
    /// The separator, and whether the year comes first.
    pub(crate) form: (char, bool),
}

impl NumericDate {
    /// Reads a date without a time.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let separator = text.chars().find(|c| !c.is_ascii_digit()).filter(|c| matches!(c, '-' | '.' | '/'))?;
        let mut parts = text.trim_end_matches('.').split(separator).map(str::trim);
        let (Some(first), Some(second), Some(third), None) = (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return None;
        };
        let is_year_first = match [first.len(), second.len(), third.len()] {
            [4, 1 | 2, 1 | 2] => true,
            [1 | 2, 1 | 2, 4] => false,
            _ => return None,
        };
        let numbers = [first.parse().ok()?, second.parse().ok()?, third.parse().ok()?];
        Some(Self { numbers, form: (separator, is_year_first) })
    }

    /// Formats the date in ISO 8601. Returns `None` if the day does not exist.
    pub(crate) fn to_iso(self, order: DateOrder) -> Option<String> {
        let [first, second, third] = self.numbers;
        let (year, month, day) = match (self.form, order) {
            ((_, true), _) => (first, second, third),
            (_, DateOrder::DayFirst) => (third, second, first),
            (_, DateOrder::MonthFirst) => (third, first, second),
        };
        let days = match month {
            2 => 28 + u16::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
            4 | 6 | 9 | 11 => 30,
            1..=12 => 31,
            _ => return None,
        };
        (1..=days).contains(&day).then(|| format!("{year:04}-{month:02}-{day:02}"))
    }
}

/// The part of a date before its time.
pub(crate) fn without_time(text: &str) -> &str {
    let mut starts = text.match_indices(['T', ' ']).map(|(start, _)| start);
    // A space may also follow each point, as in `5. 1. 2027`.
    starts.find(|start| !text[..*start].ends_with('.')).map_or(text, |start| &text[..start])
}

/// Returns true if `text` is a time of day without a date.
pub(crate) fn is_time(text: &str) -> bool {
    is_date_or_time(text) && text.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with(':')
}

/// Whether `text` and `held` both lack a time, or both format their time the same way: with the same separator and
/// number of digits, and both with or without a zone or `AM`.
pub(crate) fn has_time_form(text: &str, held: &str) -> bool {
    let shape = |text: &str| {
        let time = if is_time(text) { text } else { &text[without_time(text).len()..] };
        let end = time.rfind(':').map_or(0, |_| time.find(['.', 'Z', '+', '-', 'A', 'P']).unwrap_or(time.len()));
        (time[..end].replace(|c: char| c.is_ascii_digit(), "9"), end < time.len())
    };
    let [(own, has_zone), (usual, usually_has_zone)] = [text, held].map(shape);
    // If the hour in `held` has a single digit, the hour in `text` may have one or two.
    has_zone == usually_has_zone && (own == usual || own == usual.replacen("9:", "99:", 1))
}

/// Returns true if `text` is an ISO 8601 date, with or without a time.
pub(crate) fn is_iso_date(text: &str) -> bool {
    let date = without_time(text);
    date.len() == 10 && NumericDate::parse(date).is_some_and(|date| date.form == ('-', true))
}

/// Returns true if `text` could be a time, or a date in any regional form: `5.1.27`, `5-Jan-27`, `January 5, 2027`.
pub(crate) fn may_be_date(text: &str) -> bool {
    let numbers = || text.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty());
    let has_month = || text.split(|c: char| !c.is_alphabetic()).any(is_month);
    match numbers().count() {
        0 => false,
        1 => has_month(),
        2 => {
            has_month()
                || is_date_or_time(text)
                || numbers().any(|digits| digits.len() == 4 && digits.starts_with("20"))
        }
        _ => true,
    }
}

/// Infers the order of day and month. Returns `None` unless all dates share one form and have exactly one valid
/// interpretation.
pub(crate) fn proven_order<'a>(texts: impl Iterator<Item = &'a str>) -> Option<DateOrder> {
    let mut form = None;
    let mut day_first = true;
    let mut month_first = true;
    let mut is_same = true;
    for text in texts {
        let date = NumericDate::parse(text).filter(|date| *form.get_or_insert(date.form) == date.form)?;
        let [one, other] = [DateOrder::DayFirst, DateOrder::MonthFirst].map(|order| date.to_iso(order));
        day_first &= one.is_some();
        month_first &= other.is_some();
        is_same &= one == other;
    }
    match (day_first, month_first) {
        (true, _) if is_same || !month_first => Some(DateOrder::DayFirst),
        // No region writes the month first with dots as separators, so such a date is a typo.
        (false, true) if form != Some(('.', false)) => Some(DateOrder::MonthFirst),
        _ => None,
    }
}
