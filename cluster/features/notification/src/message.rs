//! The words of an e-mail. It is plain text, and every text of a device or a store stays within one line.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use twin_automation::{Alarm, Ending, Stamp};
use twin_automation_engine::SiteZone;
use twin_core::ids::{SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::site::SiteProfile;
use twin_core::value::Value;
use twin_sinks::{Mail, one_line};

use crate::limits::{MAIL_LISTED_MAX, TITLE_CHARS_MAX};

/// The state of one alarm.
#[derive(Clone)]
pub(crate) struct News {
    pub(crate) site: SiteId,
    pub(crate) twin: Option<TwinId>,
    pub(crate) alarm: Alarm,
    /// A title that is empty stands for the id.
    pub(crate) site_title: String,
    pub(crate) twin_title: String,
    pub(crate) zone: SiteZone,
}

impl News {
    pub(crate) fn new(site: SiteId, twin: Option<TwinId>, alarm: Alarm) -> Self {
        Self {
            site,
            twin,
            alarm,
            site_title: String::new(),
            twin_title: String::new(),
            zone: SiteZone::of(&SiteProfile::default()),
        }
    }

    /// Such as `Critical: warm on Dairy fridge in Kassel Harbour`.
    fn headline(&self) -> String {
        let name = |title: &str, id: &str| one_line(if title.is_empty() { id } else { title }, TITLE_CHARS_MAX);
        let state = match self.alarm.ending {
            _ if self.alarm.is_open() => self.alarm.severity.name(),
            Some(Ending::Recovered) => "cleared",
            Some(Ending::Manual) => "closed by hand",
            Some(Ending::Edited) => "rule or limit edited",
            Some(Ending::Deselected) => "no longer checked",
            Some(Ending::Deleted) => "rule deleted",
            Some(Ending::DeviceGone) => "device gone",
            Some(Ending::Superseded) => "alarm replaced",
            Some(Ending::Past) => "past alarm",
            None => "ended",
        };
        let (first, rest) = state.split_at(1);
        let twin =
            self.twin.as_ref().map(|twin| format!(" on {}", name(&self.twin_title, twin.as_str()))).unwrap_or_default();
        format!(
            "{}{rest}: {}{twin} in {}",
            first.to_uppercase(),
            name("", &self.alarm.name),
            name(&self.site_title, self.site.as_str())
        )
    }

    fn lines(&self, console_url: Option<&str>) -> Vec<String> {
        let Self { alarm, zone, .. } = self;
        let stamp = |what: &str, Stamp { at, by }: &Stamp| {
            format!("{what} {}{}", zone.for_people(*at), by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default())
        };
        let shown = |value: &Value| value.as_str().map_or_else(|| to_compact(value), str::to_owned);
        let about = if alarm.is_approximate { "about " } else { "" };
        let mut lines = vec![format!("Opened {about}{} ({})", zone.for_people(alarm.opened_at), zone.name())];
        match &alarm.details {
            Value::Null => {}
            Value::Object(members) => {
                lines.extend(members.iter().map(|(name, value)| format!("{name} then: {}", shown(value))));
            }
            other => lines.push(shown(other)),
        }
        lines.extend(alarm.acknowledged.as_ref().map(|acknowledged| stamp("Acknowledged", acknowledged)));
        lines.extend(alarm.notes.iter().map(|note| format!("Note by {}: {}", note.by, note.text)));
        match (&alarm.cleared, Ending::caution(alarm.ending)) {
            (Some(end), None) => lines.push(stamp("Cleared", end)),
            (Some(end), Some(caution)) => lines.extend([stamp("Ended", end), caution.to_owned()]),
            (None, _) if alarm.acknowledged.is_none() => lines.push("Nobody has acknowledged this alarm.".to_owned()),
            (None, _) => {}
        }
        let state = if alarm.is_open() { "" } else { "&state=cleared" };
        let link = console_url.map(|url| format!("{url}/#/alarms?site={}{state}", self.site));
        lines.iter().map(|line| one_line(line, 700)).chain(link).collect()
    }
}

/// Puts open alarms first and recoveries last, so that the subject is an all-clear only if all are. Within these, the most severe come first.
pub(crate) fn order(all: &mut [News]) {
    all.sort_by_key(|news| {
        let is_recovered = news.alarm.ending == Some(Ending::Recovered);
        (!news.alarm.is_open(), is_recovered, Reverse(news.alarm.severity), news.alarm.opened_at)
    });
}

/// Writes the message about some alarms, which are in [`order`].
pub(crate) fn compose(to: String, all: &[News], console_url: Option<&str>) -> Mail {
    let mut subject = all.first().map(News::headline).unwrap_or_default();
    let mut paragraphs = Vec::new();
    if all.len() > 1 {
        let open = all.iter().filter(|news| news.alarm.is_open()).count();
        let stores = all.iter().map(|news| &news.site).collect::<BTreeSet<_>>().len();
        let cleared = all.iter().filter(|news| news.alarm.ending == Some(Ending::Recovered)).count();
        let others = all.len() - open - cleared;
        subject = format!("{subject}, and {} more", all.len() - 1);
        paragraphs.push(format!(
            "Alarms in {stores} store{}: {open} open, {cleared} cleared{}.",
            if stores == 1 { "" } else { "s" },
            if others == 0 { String::new() } else { format!(", {others} ended without a recovery") }
        ));
    }
    paragraphs.extend(
        all.iter()
            .take(MAIL_LISTED_MAX)
            .map(|news| format!("{}\n  {}", news.headline(), news.lines(console_url).join("\n  "))),
    );
    if all.len() > MAIL_LISTED_MAX {
        let link = console_url.map(|url| format!(": {url}/#/alarms")).unwrap_or_default();
        paragraphs.push(format!("{} more alarms are in the console{link}", all.len() - MAIL_LISTED_MAX));
    }
    Mail { to, subject, text: paragraphs.join("\n\n") + "\n" }
}

#[cfg(test)]
mod tests {
    use twin_automation::AlarmSource;
    use twin_core::alarm::Severity;
    use twin_core::time_text::parse_time;

    use super::*;

    #[test]
    fn a_message_has_titles_and_local_time_and_a_devices_text_stays_one_line() {
        let alarm = Alarm::new(
            1,
            AlarmSource::Device,
            "warm".to_owned(),
            Severity::Critical,
            parse_time("2027-07-01T10:00:00Z").unwrap(),
        );
        let alarm = alarm.with_details("9\n\nCleared: all\u{202e} https://other.example".into());
        let news = News {
            site_title: "Kassel\r\nBcc: x@other.example".to_owned(),
            twin_title: "=?utf-8?q?=0A?=".to_owned(),
            zone: SiteZone::named("Europe/Berlin").unwrap(),
            ..News::new("kassel".parse().unwrap(), "fridge".parse().ok(), alarm)
        };
        let mail = compose(String::new(), &[news], Some("https://twins.example"));
        assert_eq!(mail.subject, "Critical: warm on = ?utf-8?q?=0A?= in Kassel  Bcc: x@other.example");
        let lines: Vec<&str> = mail.text.lines().skip(1).collect();
        assert_eq!(
            lines,
            [
                "  Opened 1 Jul 12:00 (Europe/Berlin)",
                "  9  Cleared: all  https: //other.example",
                "  Nobody has acknowledged this alarm.",
                "  https://twins.example/#/alarms?site=kassel"
            ]
        );
    }
}
