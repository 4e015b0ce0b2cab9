//! The words of an e-mail. It is plain text, and every text of a device or a store stays within one line.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use twin_automation::{Alarm, AlarmChange, Ending, Stamp};
use twin_automation_engine::SiteZone;
use twin_cluster::feature::FeatureContext;
use twin_core::ids::{SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::refusal::Refusal;
use twin_core::site::SiteProfile;
use twin_core::value::Value;
use twin_sinks::{Mail, one_line};

use crate::limits::{MAIL_LISTED_MAX, TITLE_CHARS_MAX};
use crate::look::with_owner;

/// The state of one alarm.
#[derive(Clone)]
pub(crate) struct News {
    pub(crate) site: SiteId,
    pub(crate) twin: Option<TwinId>,
    pub(crate) alarm: Alarm,
    pub(crate) titles: Titles,
    /// The reader is the fallback of a step.
    pub(crate) is_fallback: bool,
    /// `None`: UTC.
    pub(crate) zone: Option<SiteZone>,
}

/// The titles of an alarm's site and twin. One that is empty stands for the id.
#[derive(Clone, Default)]
pub(crate) struct Titles {
    site: String,
    twin: String,
}

impl Titles {
    /// Blocks.
    pub(crate) fn read(cell: &FeatureContext, site: &SiteId, twin: Option<&TwinId>) -> Result<Self, Refusal> {
        Ok(Self {
            site: cell.sites().site_of_copy(site).map(|site| site.title).unwrap_or_default(),
            twin: with_owner(cell, site, twin, |owner| owner.title().unwrap_or_default().to_owned())?,
        })
    }
}

impl News {
    pub(crate) fn new(site: SiteId, twin: Option<TwinId>, alarm: Alarm) -> Self {
        Self { site, twin, alarm, titles: Titles::default(), is_fallback: false, zone: None }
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
        let twin = self
            .twin
            .as_ref()
            .map(|twin| format!(" on {}", name(&self.titles.twin, twin.as_str())))
            .unwrap_or_default();
        format!(
            "{}{rest}: {}{twin} in {}",
            first.to_uppercase(),
            name("", &self.alarm.name),
            name(&self.titles.site, self.site.as_str())
        )
    }

    /// One line about a change, for a sink.
    pub(crate) fn summary(&self, change: AlarmChange) -> String {
        let by = self.alarm.acknowledged.as_ref().and_then(|stamp| stamp.by.as_deref()).unwrap_or_default();
        let more = match change {
            AlarmChange::Cleared => Ending::caution(self.alarm.ending).unwrap_or_default().to_owned(),
            AlarmChange::Acknowledged => {
                return format!("Acknowledged by {}. {}", one_line(by, TITLE_CHARS_MAX), self.headline());
            }
            _ => self.details().join(", "),
        };
        if more.is_empty() { self.headline() } else { format!("{}. {}", self.headline(), one_line(&more, 300)) }
    }

    fn details(&self) -> Vec<String> {
        let shown = |value: &Value| value.as_str().map_or_else(|| to_compact(value), str::to_owned);
        match &self.alarm.details {
            Value::Null => Vec::new(),
            Value::Object(members) if self.alarm.audience.is_some() => {
                let shown = |name: &str| match members.get(name) {
                    Some(Value::Array(items)) => items.iter().map(shown).collect::<Vec<_>>().join(", "),
                    other => other.map(shown).unwrap_or_default(),
                };
                let [count, devices, rules, reason] = ["unwatched", "devices", "rules", "reason"].map(shown);
                vec![format!("Devices not monitored by {rules}: {count} ({devices})"), format!("Reason: {reason}")]
            }
            Value::Object(members) => {
                members.iter().map(|(name, value)| format!("{name} then: {}", shown(value))).collect()
            }
            other => vec![shown(other)],
        }
    }

    fn lines(&self, console_url: Option<&str>) -> Vec<String> {
        let alarm = &self.alarm;
        let zone = self.zone.clone().unwrap_or_else(|| SiteZone::of(&SiteProfile::default()));
        let stamp = |what: &str, Stamp { at, by }: &Stamp| {
            format!("{what} {}{}", zone.for_people(*at), by.as_ref().map(|by| format!(" by {by}")).unwrap_or_default())
        };
        let about = if alarm.is_approximate { "about " } else { "" };
        let mut lines = vec![format!("Opened {about}{} ({})", zone.for_people(alarm.opened_at), zone.name())];
        lines.extend(self.details());
        lines.extend(alarm.acknowledged.as_ref().map(|acknowledged| stamp("Acknowledged", acknowledged)));
        lines.extend(alarm.notes.iter().map(|note| format!("Note by {}: {}", note.by, note.text)));
        match (&alarm.cleared, Ending::caution(alarm.ending)) {
            (Some(end), None) => lines.push(stamp("Cleared", end)),
            (Some(end), Some(caution)) => lines.extend([stamp("Ended", end), caution.to_owned()]),
            (None, _) if alarm.acknowledged.is_none() => lines.push("Nobody has acknowledged this alarm.".to_owned()),
            (None, _) => {}
        }
        if self.is_fallback && alarm.is_open() {
            lines.push("You get this alarm because its usual recipients could not be reached.".to_owned());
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
pub(crate) fn compose(to: String, identity: String, all: &[News], console_url: Option<&str>) -> Mail {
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
    Mail { to, subject, text: paragraphs.join("\n\n") + "\n", identity }
}

#[cfg(test)]
mod tests {
    use twin_automation::AlarmSource;
    use twin_core::alarm::Severity;
    use twin_core::time_text::parse_time;

    use super::*;

    #[test]
    fn only_recoveries_read_as_cleared() {
        let news = |ending| {
            let alarm = Alarm::new(1, AlarmSource::Rule, "warm".to_owned(), Severity::Critical, <_>::default());
            let alarm = Alarm { cleared: Some(Stamp { at: <_>::default(), by: None }), ending, ..alarm };
            News::new("kassel".parse().unwrap(), None, alarm)
        };
        let mail = |mut all: Vec<News>| {
            order(&mut all);
            compose(String::new(), String::new(), &all, None)
        };
        assert_eq!(mail(vec![news(Some(Ending::Recovered))]).subject, "Cleared: warm in kassel");
        for ending in [Some(Ending::Edited), Some(Ending::Manual), Some(Ending::Deleted), None] {
            let text = mail(vec![news(ending)]).text + &news(ending).summary(AlarmChange::Cleared);
            assert!(!text.to_lowercase().contains("cleared") && text.matches("may remain").count() == 2, "{text}");
        }
        let both = mail(vec![news(Some(Ending::Recovered)), news(Some(Ending::Edited))]);
        assert_eq!(both.subject, "Rule or limit edited: warm in kassel, and 1 more");
        assert!(both.text.starts_with("Alarms in 1 store: 0 open, 1 cleared, 1 ended without a recovery."));
    }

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
            titles: Titles { site: "Kassel\r\nBcc: x@other.example".to_owned(), twin: "=?utf-8?q?=0A?=".to_owned() },
            zone: SiteZone::named("Europe/Berlin"),
            ..News::new("kassel".parse().unwrap(), "fridge".parse().ok(), alarm)
        };
        let mail = compose(String::new(), String::new(), &[news], Some("https://twins.example"));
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
