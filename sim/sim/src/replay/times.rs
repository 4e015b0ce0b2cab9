//! Detects cells in the timestamp column that are not timestamps, as in a totals row or a note below the table.

/// Returns whether the timestamp `time` resembles the previous row's timestamp, `before`, whatever their format. Both
/// must be present or both empty. If `before` begins with a digit, so must `time`. If `before` contains digits, so must
/// `time`, and both or neither must be plain numbers. `time` may contain words only if `before` does.
pub(super) fn reads_like(before: &str, time: &str) -> bool {
    let begins_with_digit = |time: &str| time.trim_start_matches([' ', '-', '+', '.', '\'']).starts_with(is_digit);
    is_empty(time) == is_empty(before)
        && has_digits(time) >= has_digits(before)
        && begins_with_digit(time) >= begins_with_digit(before)
        && (!has_digits(before) || is_plain(time) == is_plain(before))
        && has_words(time) <= has_words(before)
}

/// Returns true if the first row's timestamp cell suggests a totals row. The first row has no predecessor, so it is
/// compared with the second row.
pub(super) fn is_total_before(first: &str, second: &str) -> bool {
    is_empty(first) && !is_empty(second) || has_digits(second) && !has_digits(first)
}

/// Returns true if the timestamp has several groups of digits, and is no elapsed time.
pub(super) fn resembles_date(time: &str) -> bool {
    time.split(|character| !is_digit(character)).filter(|digits| !digits.is_empty()).count() > 1 && !is_plain(time)
}

fn is_empty(time: &str) -> bool {
    time.trim().is_empty()
}

/// Returns true if the text is a number or a clock time (the formats of an elapsed time) rather than a date.
fn is_plain(time: &str) -> bool {
    let time = time.trim().trim_start_matches('\'');
    let is_clock = || time.contains(':') && time.chars().all(|c| is_digit(c) || matches!(c, ':' | '.' | ','));
    // Distinguish a number with thousands separators from a date: the number's inner groups have three digits, and the
    // date's have two.
    let mut groups = time.trim_start_matches(['-', '+']).split(['.', ',', ' ', '\'', '\u{a0}', '\u{202f}']);
    let first = groups.next().unwrap_or_default();
    let last = groups.next_back().unwrap_or_default();
    let mut is_grouped = || {
        let all_digits = |group: &str| group.chars().all(is_digit);
        all_digits(first) && all_digits(last) && groups.all(|group| group.len() == 3 && all_digits(group))
    };
    has_digits(time) && (time.parse::<f64>().is_ok() || is_clock() || is_grouped())
}

fn is_digit(character: char) -> bool {
    character.is_ascii_digit()
}

fn has_digits(time: &str) -> bool {
    time.contains(is_digit)
}

/// Returns true if the text has words that do not belong in a timestamp. English month and day names are allowed, as
/// are short words such as AM and time zone abbreviations.
fn has_words(time: &str) -> bool {
    const NAMES: [&str; 19] = [
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec", "mon", "tue", "wed", "thu",
        "fri", "sat", "sun",
    ];
    let words = time.split(|character: char| !character.is_alphabetic()).filter(|word| !word.is_empty());
    let mut others = words.filter(|word| {
        let is_zone = word.chars().count() <= 4 && word.chars().all(char::is_uppercase);
        let begins_as_name = || word.to_lowercase().get(..3).is_some_and(|start| NAMES.contains(&start));
        word.chars().count() > 2 && !is_zone && !begins_as_name()
    });
    others.next().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_timestamps_match_in_every_format() {
        for (before, time) in [
            ("2026-01-01T00:00:00Z", "2026-01-01 00:00:00.5+01:00"),
            ("12/31/2025 23:59", " 1/1/2026"),
            ("0", "-60.5"),
            ("Thu Jan 1 2026", "Fri Jan 2 2026"),
            ("A", "B"),
            ("start", "1"),
            ("1 January 2026 11:59 PM CEST", "2 February 2026 1:00 am UTC"),
            ("2026-01-01T00:00", "2026-01-01T00:00Z"),
            ("31. Dezember 2025", "1. Januar 2026"),
            ("", ""),
            ("", " "),
            ("999", "1,000.5"),
            ("1.234.567", "1.234.568"),
            ("59.5", "1:00.5"),
            ("1.7e9", "1700000001"),
            ("23:59", "0:00"),
            ("9.5.2026", "31.12.2026 10:00"),
            ("20260101T000000Z", "20260102T000000Z"),
            ("12:59 AM", "1:00 PM"),
        ] {
            assert!(reads_like(before, time), "{before:?} {time:?}");
        }
    }

    #[test]
    fn labels_and_elapsed_times_are_not_dates() {
        assert_eq!(["05.01.2027 10:00", "1/5/2027", "5 Jan 2027"].map(resembles_date), [true; 3]);
        assert_eq!(["t1", "", "0:05:00", "1,000.5"].map(resembles_date), [false; 4]);
    }

    #[test]
    fn totals_and_notes_do_not_match_a_timestamp() {
        for time in ["Total", "", " ", "Sum 2026", "(3 rows)", "-", "#VALUE!", "NaT", "3", "24:00", "1,000", "25.5"] {
            for before in ["2026-01-01T00:00:00Z", "1.5.2026", "1/5/2026 10:00"] {
                assert!(!reads_like(before, time), "{before:?} {time:?}");
            }
        }
        assert!(!reads_like("60", "2026-01-01") && !reads_like("", "2026-01-01") && !reads_like("A", ""));
        assert!(!reads_like("t1", "Total"));
        for (before, time) in
            [("1/5/2026", "1/5/2026 Total"), ("2026-01-01 00:00", "2 rows"), ("1.5.2026", "1.5.2026 Ergebnis")]
        {
            assert!(!reads_like(before, time), "{time:?}");
        }
        assert!(is_total_before("Total", "2026-01-01") && is_total_before("", "1") && is_total_before("", "A"));
        assert!(!is_total_before("A", "B") && !is_total_before("", "") && !is_total_before("1", ""));
    }
}
