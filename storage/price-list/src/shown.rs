//! Renders a worksheet's cell as the spreadsheet displays it, but without thousands separators and currency.
//!
//! **Invariant:** a cell whose format hides or changes a part of its value is [`CellKind::Rounded`] or
//! [`CellKind::Masked`].

use calamine::{DataRef, ExcelDateTime, ExcelDateTimeType};

use crate::currency::is_currency;
use crate::number_format::{NumberFormat, Section};
use crate::sheet::CellKind;

const DAY_S: u64 = 86_400;
/// Number of significant digits that spreadsheets keep. Further digits are floating-point noise, as in 1.1 * 3.
const SIGNIFICANT_DIGITS: usize = 15;

pub(crate) fn shown(value: &DataRef<'_>, format: &NumberFormat, is_1904: bool) -> (String, CellKind) {
    match value {
        DataRef::Int(number) => shown_number(*number as f64, format),
        DataRef::Float(number) => shown_number(*number, format),
        DataRef::String(text) => shown_text(text, format),
        DataRef::SharedString(text) => shown_text(text, format),
        DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => (text.clone(), CellKind::Quoted),
        DataRef::Bool(truth) => (truth.to_string(), CellKind::Plain),
        DataRef::DateTime(time) => shown_time(time.as_f64(), format, is_1904),
        DataRef::Error(error) => (error.to_string(), CellKind::Plain),
        DataRef::Empty => (String::new(), CellKind::Plain),
    }
}

fn shown_text(text: &str, format: &NumberFormat) -> (String, CellKind) {
    match &format.text {
        Some(Section { prefix, pattern, suffix, .. }) if !text.is_empty() && matches!(&**pattern, "@" | "G") => {
            (format!("{prefix}{text}{suffix}"), CellKind::Quoted)
        }
        Some(_) => (text.to_owned(), CellKind::Masked),
        None => (text.to_owned(), CellKind::Quoted),
    }
}

/// Writes a date, a time of day or a duration as in ISO 8601.
fn shown_time(serial: f64, format: &NumberFormat, is_1904: bool) -> (String, CellKind) {
    // Spreadsheets show no date for a negative serial number, or beyond the year 9999.
    if !(0.0..2_958_466.0).contains(&serial) {
        return ("#####".to_owned(), CellKind::Plain);
    }

    let shows = |part| format.section_of(serial).is_some_and(|(section, _)| section.time_parts.contains(part));
    let total_ms = (serial * (DAY_S * 1000) as f64).round() as u64;
    let total_s = total_ms / 1000;
    let days = if shows('+') { 0 } else { total_s / DAY_S };
    let clock = [(total_s - days * DAY_S) / 3600, total_s / 60 % 60, total_s % 60];
    let (year, month, day, ..) =
        ExcelDateTime::new(days as f64, ExcelDateTimeType::DateTime, is_1904).to_ymd_hms_milli();

    let is_date_shown = match days {
        0 => !['y', 'm', 'd'].into_iter().any(shows),
        _ => shows('m') && (shows('d') || day == 1),
    };
    let is_clock_shown = total_ms.is_multiple_of(1000)
        && ['y', 'm', 'h', 'n', 's'].into_iter().any(shows)
        && clock.into_iter().zip(['h', 'n', 's']).all(|(value, part)| value == 0 || shows(part));

    let [hour, minute, second] = clock;
    let text = match (days, clock) {
        (0, _) => format!("{hour:02}:{minute:02}:{second:02}"),
        (_, [0, 0, 0]) => format!("{year:04}-{month:02}-{day:02}"),
        _ => format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}"),
    };
    (text, if is_date_shown && is_clock_shown { CellKind::Plain } else { CellKind::Masked })
}

fn shown_number(number: f64, format: &NumberFormat) -> (String, CellKind) {
    if number.abs() >= 1e15 {
        return (format!("{number:.5E}").replace('E', "E+"), CellKind::Plain);
    }
    let section = format.section_of(number);
    let exact = section.and_then(|(section, adds_sign)| exact_number(number, section, adds_sign));
    exact.unwrap_or_else(|| match section {
        Some((section, _)) if section.percents > 0 => (format!("{}%", denoised(number * 100.0)), CellKind::Rounded),
        _ => (denoised(number).to_string(), CellKind::Rounded),
    })
}

/// Formats a number as the section shows it. Returns `None` if the section changes or hides the value.
fn exact_number(number: f64, section: &Section, adds_sign: bool) -> Option<(String, CellKind)> {
    if section.is_split || section.percents > 1 || !section.time_parts.is_empty() {
        return None;
    }

    let digits = exact_digits(denoised(number.abs() * 100_f64.powi(section.percents)), &section.pattern)?;
    let is_minus = |c| "-−–()".contains(c);
    let has_own_sign = number < 0.0 && !adds_sign;
    if has_own_sign && !section.prefix.contains(is_minus) && !section.suffix.contains(is_minus) {
        return None;
    }

    let [prefix, suffix] = [&section.prefix, &section.suffix].map(|literal| {
        let literal = literal.replace(|c| has_own_sign && is_minus(c), "");
        if matches!(literal.trim(), "" | "+") || is_currency(literal.trim()) { String::new() } else { literal }
    });
    if [&prefix, &suffix].iter().any(|literal| literal.contains(|c: char| c.is_ascii_digit())) {
        return None;
    }

    let is_padded = digits.starts_with('0') && digits.len() > 1 && !digits.contains('.');
    let kind = if prefix.is_empty() && suffix.is_empty() && !is_padded {
        CellKind::Number
    } else if section.percents == 0 && [&prefix, &suffix].iter().any(|literal| literal.contains(char::is_alphabetic)) {
        CellKind::Labelled
    } else {
        CellKind::Plain
    };

    let sign = if number < 0.0 { "-" } else { "" };
    // The format `0.-` shows the whole amount 2 as `2.-`.
    let point = if section.pattern.ends_with('.') && !suffix.is_empty() { "." } else { "" };
    Some((format!("{sign}{prefix}{digits}{point}{suffix}"), kind))
}

/// Formats the digits of a non-negative number. Returns `None` if the pattern rounds, scales or hides it.
fn exact_digits(number: f64, pattern: &str) -> Option<String> {
    let text = number.to_string();
    if pattern == "G" {
        return Some(text);
    }

    let places = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    if pattern.contains('/') {
        return (places == 0).then_some(text);
    }

    let mantissa = pattern.split('E').next()?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    // In a format, a comma that is not a thousands separator divides the displayed value by 1,000.
    let is_scaled = whole.rsplit_once(',').is_some_and(|(_, group)| group.len() < 3) || fraction.contains([',', '.']);
    if is_scaled || !mantissa.contains(['0', '#', '?']) || number == 0.0 && !mantissa.contains('0') {
        return None;
    }

    if mantissa.len() < pattern.len() {
        // In scientific notation, the displayed exponent is a multiple of the number of placeholders before the point.
        let scientific = format!("{number:e}");
        let (digits, exponent) = scientific.split_once('e')?;
        let before =
            exponent.parse::<isize>().ok()?.checked_rem_euclid(whole.len().cast_signed()).map_or(0, |rest| rest + 1);
        return (digits.replace('.', "").len() <= before.cast_unsigned() + fraction.len()).then_some(text);
    }

    let places_min = fraction.rfind('0').map_or(0, |last| last + 1).min(SIGNIFICANT_DIGITS);
    match places.max(places_min) {
        _ if places > fraction.len() => None,
        // Keep leading zeros, which are significant in article numbers.
        0 => Some(format!("{text:0>width$}", width = whole.matches('0').count().min(64))),
        shown => {
            Some(format!("{text}{}{}", if places == 0 && shown > 0 { "." } else { "" }, "0".repeat(shown - places)))
        }
    }
}

fn denoised(number: f64) -> f64 {
    format!("{number:.*e}", SIGNIFICANT_DIGITS - 1).parse().unwrap_or(number)
}
