//! Detects whether a recording's newest row is last or first.

use std::collections::VecDeque;

use twin_table_file::DecimalSeparator;

/// Maximum number of numeric fields examined in a timestamp. No timestamp format has more fields before its time zone.
const NUMBERS_MAX: usize = 8;

/// Compares the timestamps of a recording's rows, in any format.
#[derive(Debug, Default)]
pub(super) struct RowOrderDetector {
    day_first: TimestampSteps,
    month_first: TimestampSteps,
}

/// Counts the forward and backward time steps between consecutive rows, for one interpretation of dates such as
/// `1/2/2026`.
#[derive(Debug, Default)]
struct TimestampSteps {
    first: Option<DateTimeParts>,
    last: Option<DateTimeParts>,
    later: u64,
    earlier: u64,
    /// The number of timestamps that are invalid in this interpretation.
    unread: u64,
}

/// Year, month, day, hour, minute and second. A plain number is stored as the second.
type DateTimeParts = [f64; 6];

impl RowOrderDetector {
    /// Adds the next row's timestamp.
    pub(super) fn add(&mut self, time: &str) {
        let day_first = moment(time, true);
        // Most timestamps begin with a year, and so are unambiguous.
        let has_year_first = time.trim_start().bytes().take(4).filter(u8::is_ascii_digit).count() == 4;
        self.day_first.add(day_first);
        self.month_first.add(if has_year_first { day_first } else { moment(time, false) });
    }

    /// Returns true if the rows are in descending time order. A few ascending steps are tolerated, such as the repeated
    /// hour at the end of daylight saving time.
    pub(super) fn is_newest_first(&self) -> bool {
        let unread = self.day_first.unread.min(self.month_first.unread);
        let mut ways = [&self.day_first, &self.month_first].into_iter().filter(|steps| steps.unread == unread);
        ways.all(|steps| steps.last < steps.first && steps.earlier > 10 * steps.later)
    }
}

impl TimestampSteps {
    fn add(&mut self, moment: Option<DateTimeParts>) {
        let Some(moment) = moment else {
            self.unread += 1;
            return;
        };
        if let Some(last) = self.last.replace(moment) {
            self.later += u64::from(moment > last);
            self.earlier += u64::from(moment < last);
        }
        self.first.get_or_insert(moment);
    }
}

/// Parses a timestamp just enough to compare it with others in the same file. Ignores time zones.
fn moment(time: &str, is_day_first: bool) -> Option<DateTimeParts> {
    let time = time.trim().trim_start_matches('\'');
    if let Some(number) = DecimalSeparator::Point.number(time).or_else(|| DecimalSeparator::Comma.number(time)) {
        return Some([0.0, 0.0, 0.0, 0.0, 0.0, number.parse().ok()?]);
    }

    let is_digit = |c: char| c.is_ascii_digit();
    let numbers = time.split(|c| !is_digit(c)).filter(|part| !part.is_empty());
    let mut numbers: VecDeque<&str> = numbers.take(NUMBERS_MAX).collect();
    let mark = time.trim_start_matches(|c| !is_digit(c)).trim_start_matches(is_digit).chars().next();
    let words = || time.split(|c: char| !c.is_alphabetic());

    let [year, month, day] = if let Some(month) = words().find_map(month) {
        let day = numbers.pop_front()?;
        // In `Thu Jan 1 08:00:00 2026`, the year comes last.
        let year = numbers.iter().position(|number| number.len() == 4).unwrap_or(0);
        [numbers.remove(year)?.parse().ok()?, month, day.parse().ok()?]
    } else if mark == Some(':') {
        [0, 1, 1]
    } else {
        let mut next = || numbers.pop_front();
        let first = next()?;
        let parts = if let (8, Some((year, rest))) = (first.len(), first.split_at_checked(4)) {
            [year, &rest[..2], &rest[2..]]
        } else {
            [first, next()?, next()?]
        };
        let [one, two, three] = parts.map(|part| part.parse::<u32>().ok());
        let one = one?;
        let two = two?;
        let three = three?;
        match mark {
            _ if first.len() >= 4 => [one, two, three],
            _ if is_day_first || mark == Some('.') => [three, two, one],
            _ => [three, one, two],
        }
    };

    let mut clock = numbers.into_iter().map(|number| number.parse::<f64>().unwrap_or_default());
    let mut hour = clock.next().unwrap_or_default();
    let half = words().find_map(|word| ["am", "pm"].iter().position(|half| word.eq_ignore_ascii_case(half)));
    if let Some(half) = half {
        hour = hour % 12.0 + 12.0 * half as f64;
    }

    let is_date = (1..=12).contains(&month) && (1..=31).contains(&day);
    let mut next = || clock.next().unwrap_or_default();
    is_date.then(|| [year.into(), month.into(), day.into(), hour, next(), next()])
}

/// Parses a month's name in English, German or a language with similar spelling.
fn month(word: &str) -> Option<u32> {
    const MONTHS: [&str; 16] = [
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec", "m\u{e4}r", "mai", "okt",
        "dez",
    ];
    const NUMBERS: [u32; 16] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 3, 5, 10, 12];
    let start: String = word.chars().take(3).flat_map(char::to_lowercase).collect();
    MONTHS.iter().position(|name| *name == start).map(|at| NUMBERS[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_newest_first(times: &[&str]) -> bool {
        let mut order = RowOrderDetector::default();
        for time in times {
            order.add(time);
        }
        order.is_newest_first()
    }

    #[test]
    fn row_order_is_detected_in_every_timestamp_format() {
        for times in [
            &["2026-01-05 08:00:00", "2026-01-05T08:05:00Z", "2026-01-06 08:00:00.5+01:00"][..],
            &["31.12.2025 23:55", "01.01.2026 00:00"],
            &["31/01/2026 10:00", "01/02/2026 09:00"],
            &["1/31/2026 10:00 AM", "1/31/2026 1:00 PM", "2/1/2026 12:30 AM"],
            &["02/01/2026", "03/01/2026", "04/01/2026"],
            &["20251231T235500Z", "20260101T000000Z"],
            &["Wed Dec 31 08:00:00 2025", "Thu Jan 1 07:00:00 2026"],
            &["31. Dezember 2025", "1. Januar 2026"],
            &["31-Dec-25 10:00", "01-Jan-26 09:00"],
            &["-60.5", "0", "1,000.5"],
            &["9:59", "10:00:30"],
        ] {
            assert!(!is_newest_first(times), "{times:?}");
            let newest_first: Vec<&str> = times.iter().rev().copied().collect();
            assert!(is_newest_first(&newest_first), "{newest_first:?}");
        }
    }

    #[test]
    fn unordered_rows_are_not_reversed() {
        for times in [
            &[][..],
            &["2026-01-05"],
            &["2026-01-05", "2026-01-05"],
            &["t3", "t2", "t1"],
            &["C", "B", "A"],
            &["2026-01-05", "2026-01-07", "2026-01-04"],
        ] {
            assert!(!is_newest_first(times), "{times:?}");
        }
        // Daylight saving time ends, so one hour repeats.
        let mut times: Vec<String> =
            (0..48).map(|hour| format!("2026-10-25 {:02}:{:02}", hour / 2, hour % 2 * 30)).collect();
        times.splice(6..6, ["2026-10-25 02:00".to_owned(), "2026-10-25 02:30".to_owned()]);
        assert!(!is_newest_first(&times.iter().map(String::as_str).collect::<Vec<_>>()));
        assert!(is_newest_first(&times.iter().rev().map(String::as_str).collect::<Vec<_>>()));
    }
}
