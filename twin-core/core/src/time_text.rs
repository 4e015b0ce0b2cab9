//! [`WallTime`] as RFC 3339 text in UTC, with milliseconds.

use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};
use jiff::fmt::StdIoWrite;
use jiff::fmt::temporal::{DateTimePrinter, Pieces};
use jiff::tz::Offset;

use crate::numbers::WallTime;

/// The Unix epoch. Times are computed as civil times, because a `jiff::Timestamp` ends a day before the year 9999 does.
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
const YEAR_0: DateTime = datetime(0, 1, 1, 0, 0, 0, 0);

/// Formats a time such as `2026-03-01T12:34:56.789Z`. Times outside the years 0..=9999, which RFC 3339 cannot
/// represent, are clamped: a gateway's clock may be arbitrarily wrong, and the document must still be readable.
pub fn rfc3339(time: WallTime) -> String {
    String::from_utf8_lossy(&rfc3339_bytes(time)).into_owned()
}

/// Formats the time as `rfc3339` does, into ASCII bytes.
pub(crate) fn rfc3339_bytes(time: WallTime) -> [u8; 24] {
    const PRINTER: DateTimePrinter = DateTimePrinter::new().precision(Some(3));
    let civil = EPOCH.saturating_add(SignedDuration::from_millis(time.get())).max(YEAR_0);
    let mut text = [b'Z'; 24];
    PRINTER.print_datetime(&civil, StdIoWrite(&mut text[..])).expect("a time of these years has 23 characters");
    text
}

/// Parses a time such as `2026-12-24`, `2026-12-24T18:00` or `2026-12-24T18:00:00.123`. A time of day may end with `Z`
/// or an offset such as `+01:00`, `+0100` or `+01`; the default is UTC. Fractions are truncated to milliseconds.
/// Returns `None` if the text is not a valid time.
pub fn parse_time(text: &str) -> Option<WallTime> {
    // jiff also accepts ISO 8601's basic format, and an hour without minutes.
    let is_extended = text.get(4..5) == Some("-") && (text.len() == 10 || text.get(13..14) == Some(":"));
    instant(&pieces(text).filter(|_| is_extended)?)
}

/// Parses a device's timestamp, which must include a time zone. Accepts the forms of [`parse_time`], and also ISO
/// 8601's basic format, a decimal comma, or a zone after a space, such as `UTC`.
pub fn parse_zoned_time(text: &str) -> Option<WallTime> {
    let text = text.trim().replace(" +", "+").replace(" -", "-");
    let bare = text.trim_suffix("UTC").trim_suffix("GMT");
    let pieces = pieces(bare.trim_end()).filter(|pieces| pieces.time().is_some())?;
    instant(&pieces).filter(|_| pieces.offset().is_some() || bare != text)
}

/// Parses ISO 8601 without a time zone annotation. Cuts the fraction to milliseconds, since jiff reads only nine
/// digits.
fn pieces(text: &str) -> Option<Pieces<'static>> {
    let (whole, fraction) = text.split_at(text.find(['.', ',']).map_or(text.len(), |at| at + 1));
    let digits = fraction.bytes().take_while(u8::is_ascii_digit).count();
    let text = [whole, &fraction[..digits.min(3)], &fraction[digits..]].concat();
    Pieces::parse(&text).ok().filter(|pieces| pieces.time_zone_annotation().is_none()).map(Pieces::into_owned)
}

fn instant(pieces: &Pieces<'_>) -> Option<WallTime> {
    let offset_s = i64::from(pieces.to_numeric_offset().map_or(0, Offset::seconds));
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default()).duration_since(EPOCH);
    (offset_s.abs() < 24 * 3600).then(|| WallTime::new(local.as_millis() as i64 - offset_s * 1000))
}

/// Converts a Unix timestamp in seconds, milliseconds, microseconds or nanoseconds. The unit is inferred from the
/// magnitude, which is unambiguous for the years 1973 to 5138.
pub fn epoch_time(epoch: f64) -> WallTime {
    let ms = match epoch {
        ..1e11 => epoch * 1e3,
        ..1e14 => epoch,
        ..1e17 => epoch / 1e3,
        _ => epoch / 1e6,
    };
    WallTime::new(ms.round() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_instants_are_written_as_rfc_3339() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (951_868_799_999, "2000-02-29T23:59:59.999Z"),
            (1_709_210_096_007, "2024-02-29T12:34:56.007Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (i64::MAX, "9999-12-31T23:59:59.999Z"),
            (i64::MIN, "0000-01-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc3339(WallTime::new(ms)), text);
        }
    }

    #[test]
    fn iso_8601_dates_and_times_are_parsed_and_malformed_ones_refused() {
        for (text, same) in [
            ("2026-12-24", "2026-12-24T00:00:00.000Z"),
            ("2026-12-24T18:00", "2026-12-24T18:00:00.000Z"),
            ("2026-12-24 18:00:07", "2026-12-24T18:00:07.000Z"),
            ("2026-12-24T00:30:00+01:00", "2026-12-23T23:30:00.000Z"),
            ("2026-12-24T23:30:00.5-01:00", "2026-12-25T00:30:00.500Z"),
            ("2021-05-07T00:50:38.0543092Z", "2021-05-07T00:50:38.054Z"),
            ("9999-12-31T23:59:59.999999999999Z", "9999-12-31T23:59:59.999Z"),
            ("0001-01-01T00:00:00", "0001-01-01T00:00:00.000Z"),
        ] {
            assert_eq!(parse_time(text).map(rfc3339).as_deref(), Some(same), "{text}");
        }
        for text in [
            "",
            "today",
            "2026-12",
            "2026-02-29",
            "2026-13-01",
            "26-12-24",
            "20261224",
            "2026-12-24T18:00[Europe/Paris]",
            "2026-12-24T",
            "2026-12-24T24:00",
            "2026-12-24T18",
            "2026-12-24T18:60",
            "2026-12-24T18:00:61",
            "2026-12-24T18:00:00.",
            "2026-12-24T18:00:00.x",
            "2026-12-24T18:00+1",
            "2026-12-24T18:00:00+25:00",
            "2026-12-24T18:00:00:00",
            "\u{fc}026-12-24",
            "2026-12-24T18:00:00\u{fc}",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }

    #[test]
    fn devices_times_are_read_in_every_usual_form_but_never_without_a_zone() {
        let expected = parse_time("2027-01-04T05:00:00Z").unwrap();
        for text in [
            "2027-01-04T06:00:00+0100",
            "2027-01-04T06:00+01",
            "2027-01-03T23:30:00-0530",
            "2027-01-04 06:00:00 +0100",
            "2027-01-04 05:00:00 UTC",
            "2027-01-04 05:00:00 +0000 UTC",
            "2027-01-04T05:00:00,000Z",
            "20270104T060000+0100",
            "20270104T050000Z",
        ] {
            assert_eq!(parse_zoned_time(text), Some(expected), "{text}");
        }
        for text in ["2027-01-04T05:00:00", "2027-01-04", "20270104T050000", "2027-01-04 06:00:00 CET", "UTC"] {
            assert_eq!(parse_zoned_time(text), None, "{text}");
        }
        for per_second in [1.0, 1e3, 1e6, 1e9] {
            assert_eq!(epoch_time((expected.get() / 1000) as f64 * per_second), expected);
        }
    }

    #[test]
    fn times_of_eight_centuries_round_trip() {
        for day in (-135_140..157_054).step_by(97) {
            let time = WallTime::new(day * 86_400_001);
            assert_eq!(parse_time(&rfc3339(time)), Some(time));
        }
    }
}
