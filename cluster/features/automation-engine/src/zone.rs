//! A site's time zone.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use twin_core::numbers::WallTime;
use twin_core::site::SiteProfile;

use crate::limits::OFFSETS_AHEAD;

/// A zone of the IANA database.
#[derive(Clone, Debug)]
pub struct SiteZone(TimeZone);

impl SiteZone {
    /// Finds a zone, whatever the case of its name.
    pub fn named(name: &str) -> Option<Self> {
        TimeZone::get(name).ok().filter(|zone| zone.iana_name().is_some()).map(Self)
    }

    /// A site's own zone; `None`: it has none, or this node's database lacks it.
    pub fn own(profile: &SiteProfile) -> Option<Self> {
        Self::named(profile.time_zone.as_deref()?)
    }

    /// A site's zone, or UTC.
    pub fn of(profile: &SiteProfile) -> Self {
        Self::own(profile).unwrap_or(Self(TimeZone::UTC))
    }

    /// The zone's name, such as `Europe/Berlin`.
    pub fn name(&self) -> &str {
        self.0.iana_name().unwrap_or("UTC")
    }

    /// A local time in RFC 3339, such as `2026-12-24T18:00:00+01:00`.
    pub fn rfc3339(&self, at: WallTime) -> String {
        let at = timestamp(at);
        format!("{:.0}", at.display_with_offset(self.0.to_offset(at)))
    }

    /// A local time for people, such as `24 Dec 18:00`.
    pub fn for_people(&self, at: WallTime) -> String {
        self.0.to_datetime(timestamp(at)).strftime("%-d %b %H:%M").to_string()
    }

    pub(crate) fn offset_s(&self, at: WallTime) -> i32 {
        self.0.to_offset(timestamp(at)).seconds()
    }

    /// The offsets from now on, each with the time until which it applies.
    pub(crate) fn offsets(&self, now: WallTime) -> Vec<(WallTime, i32)> {
        let end = now.plus(OFFSETS_AHEAD);
        let changes = self.0.following(timestamp(now)).map(|change| WallTime::new(change.timestamp().as_millisecond()));
        changes.take_while(|at| *at < end).chain([end]).map(|until| (until, self.offset_s(until.minus_ms(1)))).collect()
    }

    pub(crate) fn date(&self, at: WallTime) -> Date {
        self.0.to_datetime(timestamp(at)).date()
    }

    /// The first instant of a local day. A day may have 23 or 25 hours.
    pub(crate) fn start_of(&self, date: Date) -> Option<WallTime> {
        Some(WallTime::new(self.0.to_timestamp(date.at(0, 0, 0, 0)).ok()?.as_millisecond()))
    }
}

fn timestamp(at: WallTime) -> Timestamp {
    Timestamp::from_millisecond(at.get()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use twin_core::time_text::parse_time;

    use super::*;

    #[test]
    fn a_zone_has_its_offsets_and_its_short_and_long_days() {
        let berlin = SiteZone::named("europe/berlin").unwrap();
        assert_eq!(berlin.name(), "Europe/Berlin");
        let at = |text| parse_time(text).unwrap();
        assert_eq!(berlin.rfc3339(at("2027-07-01T10:00:00.5Z")), "2027-07-01T12:00:00+02:00");
        let offsets = berlin.offsets(at("2027-01-01"));
        assert_eq!(offsets[..2], [(at("2027-03-28T01:00:00Z"), 3600), (at("2027-10-31T01:00:00Z"), 7200)]);
        let hours = |text: &str| {
            let date: Date = text.parse().unwrap();
            (berlin.start_of(date.tomorrow().unwrap()).unwrap().get() - berlin.start_of(date).unwrap().get())
                / 3_600_000
        };
        assert_eq!([hours("2027-03-28"), hours("2027-10-31")], [23, 25]);
        for unknown in ["", "Berlin", "Europe", "+01:00", "Etc/Unknown", "../../etc/passwd"] {
            assert!(SiteZone::named(unknown).is_none(), "{unknown}");
        }
    }
}
