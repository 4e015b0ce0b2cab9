//! Composes the text of alarm e-mails and of one-line summaries for sinks. The format is plain text, and every string
//! that comes from a device or a site is reduced to one line.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use twin_automation::{Alarm, AlarmChange, Ending, Stamp};
use twin_core::alarm::Severity;
use twin_core::ids::{SiteId, TwinId};
use twin_sinks::{Mail, one_line};
use twin_words::Language;

use crate::limits::{MAIL_LISTED_MAX, TITLE_CHARS_MAX};
use crate::response::AlarmReference;
use crate::wording::Wording;

/// The state of one alarm, with the data needed to describe it in a message.
#[derive(Clone)]
pub(crate) struct AlarmUpdate {
    pub(crate) site: SiteId,
    pub(crate) twin: Option<TwinId>,
    pub(crate) alarm: Alarm,
    pub(crate) wording: Wording,
    /// Whether the recipient is notified as a step's fallback.
    pub(crate) is_fallback: bool,
    /// The code in the recipient's link to the alarm.
    pub(crate) code: Option<String>,
}

/// Returns the label for an open alarm's severity, or for the way a cleared alarm ended.
fn state(alarm: &Alarm, language: Language) -> String {
    match (alarm.is_open().then_some(alarm.severity), alarm.ending) {
        (Some(Severity::Critical), _) => language.say("Critical", &[]),
        (Some(Severity::Major), _) => language.say("Major", &[]),
        (Some(_), _) => language.say("Warning", &[]),
        (None, Some(Ending::Recovered)) => language.say("Cleared", &[]),
        (None, Some(Ending::Manual)) => language.say("Closed by hand", &[]),
        (None, Some(Ending::Edited)) => language.say("Rule or limit edited", &[]),
        (None, Some(Ending::Deselected)) => language.say("No longer checked", &[]),
        (None, Some(Ending::Deleted)) => language.say("Rule deleted", &[]),
        (None, Some(Ending::DeviceGone)) => language.say("Device gone", &[]),
        (None, Some(Ending::Superseded)) => language.say("Alarm replaced", &[]),
        (None, Some(Ending::Past)) => language.say("Past alarm", &[]),
        (None, Some(Ending::Outside)) => language.say("Still outside its limit", &[]),
        (None, None) => language.say("Ended", &[]),
    }
}

impl AlarmUpdate {
    pub(crate) fn new(site: SiteId, twin: Option<TwinId>, alarm: Alarm) -> Self {
        Self { site, twin, alarm, wording: Wording::default(), is_fallback: false, code: None }
    }

    /// Returns the headline, such as `Critical: Dairy fridge is too warm (Kassel Harbour)`.
    fn headline(&self) -> String {
        let language = self.wording.style.language;
        let named = |title: &str, id: &str| one_line(if title.is_empty() { id } else { title }, TITLE_CHARS_MAX);
        let site = named(&self.wording.site, self.site.as_str());
        let device = self.twin.as_ref().map(|twin| named(&self.wording.twin, twin.as_str()));
        let name = named("", &self.alarm.name);
        let subject = match (&self.wording.alarm.title, device) {
            (Some(title), Some(device)) if !title.contains("{device}") => format!("{device}: {title} ({site})"),
            (Some(title), device) => {
                format!("{} ({site})", title.replace("{device}", device.as_ref().unwrap_or(&site)))
            }
            (None, Some(device)) => {
                language.say("{name} on {device} in {site}", &[("name", &name), ("device", &device), ("site", &site)])
            }
            (None, None) => language.say("{name} in {site}", &[("name", &name), ("site", &site)]),
        };
        format!("{}: {}", state(&self.alarm, language), one_line(&subject, 4 * TITLE_CHARS_MAX))
    }

    /// Returns a one-line summary of a change to the alarm, for a sink.
    pub(crate) fn summary(&self, change: AlarmChange) -> String {
        let by = self.alarm.acknowledged.as_ref().and_then(|stamp| stamp.by.as_deref()).unwrap_or_default();
        let more = match change {
            AlarmChange::Cleared => Ending::caution(self.alarm.ending).unwrap_or_default().to_owned(),
            AlarmChange::Acknowledged => {
                return format!("Acknowledged by {}. {}", one_line(by, TITLE_CHARS_MAX), self.headline());
            }
            _ => self.wording.details(&self.alarm).join(", "),
        };
        if more.is_empty() { self.headline() } else { format!("{}. {}", self.headline(), one_line(&more, 300)) }
    }

    fn lines(&self) -> Vec<String> {
        let Self { alarm, wording, .. } = self;
        let language = wording.style.language;
        let time = |at| wording.style.zone.format(at, language.time_pattern());
        let person = |by: &str| {
            by.strip_suffix(Stamp::BY_LINK)
                .map_or_else(|| by.to_owned(), |name| language.say("{name} (by link)", &[("name", name)]))
        };
        let stamp = |what: String, Stamp { at, by }: &Stamp| match by {
            Some(by) => {
                language.say("{what} {time} by {name}", &[("what", &what), ("time", &time(*at)), ("name", &person(by))])
            }
            None => format!("{what} {}", time(*at)),
        };

        let mut opened = time(alarm.opened_at);
        if alarm.is_approximate {
            opened = language.say("about {time}", &[("time", &opened)]);
        }

        let mut lines =
            vec![language.say("Opened {time} ({zone})", &[("time", &opened), ("zone", wording.style.zone.name())])];
        lines.extend(wording.details(alarm));
        lines.extend(wording.alarm.instruction.clone().filter(|_| alarm.is_open()));
        lines.extend(
            alarm.acknowledged.as_ref().map(|acknowledged| stamp(language.say("Acknowledged", &[]), acknowledged)),
        );
        lines.extend(
            alarm.notes.iter().map(|note| {
                language.say("Note by {name}: {text}", &[("name", &person(&note.by)), ("text", &note.text)])
            }),
        );

        match &alarm.cleared {
            Some(end) if alarm.ending == Some(Ending::Recovered) => {
                lines.push(stamp(language.say("Cleared", &[]), end));
            }
            Some(end) => lines.extend([
                stamp(language.say("Ended", &[]), end),
                language.say("This is no all-clear. The cause of the alarm may remain.", &[]),
            ]),
            None if alarm.acknowledged.is_none() => {
                lines.push(language.say("Nobody has acknowledged this alarm.", &[]));
            }
            None => lines.push(language.say("The alarm is still open. Please acknowledge it again.", &[])),
        }

        if self.is_fallback && alarm.is_open() {
            lines.push(language.say("You get this alarm because its usual recipients could not be reached.", &[]));
        }

        lines.iter().map(|line| one_line(line, 700)).collect()
    }

    fn paragraph(&self, console_url: Option<&str>) -> String {
        let Self { site, twin, alarm: Alarm { name, number, .. }, code, .. } = self.clone();
        let page = AlarmReference { site, twin, name, number }.fragment();
        // Put the code first in the query: it may end in a hyphen, which mail clients drop from the end of a link.
        let page = code.map_or_else(|| page.clone(), |code| page.replacen('?', &format!("?code={code}&"), 1));
        let link = console_url.map(|url| format!("{url}/{page}"));
        [self.headline()].into_iter().chain(self.lines()).chain(link).collect::<Vec<_>>().join("\n  ")
    }
}

/// Puts open alarms first and recoveries last, so that the subject is an all-clear only if all alarms have recovered.
/// Within each group, the most severe come first.
pub(crate) fn order(all: &mut [AlarmUpdate]) {
    all.sort_by_key(|update| {
        let is_recovered = update.alarm.ending == Some(Ending::Recovered);
        (!update.alarm.is_open(), is_recovered, Reverse(update.alarm.severity), update.alarm.opened_at)
    });
}

/// Composes the e-mail about the alarms in `all`, which must be sorted by [`order`]. Each alarm uses its site's
/// language, and the summary uses the language of the first alarm.
pub(crate) fn compose(to: String, identity: String, all: &[AlarmUpdate], console_url: Option<&str>) -> Mail {
    let language = all.first().map_or_default(|update| update.wording.style.language);
    let mut subject = all.first().map_or_default(AlarmUpdate::headline);
    let mut paragraphs = Vec::new();

    if all.len() > 1 {
        let open = all.iter().filter(|update| update.alarm.is_open()).count();
        let stores = all.iter().map(|update| &update.site).collect::<BTreeSet<_>>().len();
        let cleared = all.iter().filter(|update| update.alarm.ending == Some(Ending::Recovered)).count();
        let others = all.len() - open - cleared;
        let counts = [stores, open, cleared, others].map(|count| count.to_string());
        let values: Vec<_> =
            ["count", "open", "cleared", "others"].into_iter().zip(counts.iter().map(String::as_str)).collect();

        subject =
            language.say("{first}, and {count} more", &[("first", &subject), ("count", &(all.len() - 1).to_string())]);
        paragraphs.push(if others == 0 {
            language.say("Alarms in {count} stores: {open} open, {cleared} cleared.", &values)
        } else {
            language.say(
                "Alarms in {count} stores: {open} open, {cleared} cleared, {others} ended without a recovery.",
                &values,
            )
        });
    }

    paragraphs.extend(all.iter().take(MAIL_LISTED_MAX).map(|update| update.paragraph(console_url)));
    if all.len() > MAIL_LISTED_MAX {
        let link = console_url.map_or_default(|url| format!(": {url}/#/alarms"));
        let count = (all.len() - MAIL_LISTED_MAX).to_string();
        paragraphs.push(language.say("{count} more alarms are in the console", &[("count", &count)]) + &link);
    }

    Mail { to, subject, text: paragraphs.join("\n\n") + "\n", identity }
}

#[cfg(test)]
mod tests {
    use twin_automation::AlarmSource;
    use twin_core::site::SiteProfile;
    use twin_core::time_text::parse_time;

    use super::*;
    use crate::wording::Style;

    #[test]
    fn definitions_take_the_languages_that_have_a_catalogue() {
        assert!(Language::all().map(Language::code).eq(twin_automation::limits::LANGUAGES));
    }

    #[test]
    fn only_recoveries_read_as_cleared() {
        let update = |ending| {
            let alarm = Alarm::new(1, AlarmSource::Rule, "warm".to_owned(), Severity::Critical, <_>::default());
            let alarm = Alarm { cleared: Some(Stamp { at: <_>::default(), by: None }), ending, ..alarm };
            AlarmUpdate::new("kassel".parse().unwrap(), None, alarm)
        };
        let mail = |mut all: Vec<AlarmUpdate>| {
            order(&mut all);
            compose(String::new(), String::new(), &all, None)
        };
        assert_eq!(mail(vec![update(Some(Ending::Recovered))]).subject, "Cleared: warm in kassel");
        for ending in [Some(Ending::Edited), Some(Ending::Manual), Some(Ending::Deleted), None] {
            let text = mail(vec![update(ending)]).text + &update(ending).summary(AlarmChange::Cleared);
            assert!(!text.to_lowercase().contains("cleared") && text.matches("may remain").count() == 2, "{text}");
        }
        let both = mail(vec![update(Some(Ending::Recovered)), update(Some(Ending::Edited))]);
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
        let profile = SiteProfile { time_zone: Some("Europe/Berlin".to_owned()), ..SiteProfile::default() };
        let update = AlarmUpdate {
            wording: Wording {
                site: "Kassel\r\nBcc: x@other.example".to_owned(),
                twin: "=?utf-8?q?=0A?=".to_owned(),
                style: Style::of(&profile),
                ..Wording::default()
            },
            ..AlarmUpdate::new("kassel".parse().unwrap(), "fridge".parse().ok(), alarm)
        };
        let mail = compose(String::new(), String::new(), &[update], Some("https://twins.example"));
        assert_eq!(mail.subject, "Critical: warm on = ?utf-8?q?=0A?= in Kassel  Bcc: x@other.example");
        let lines: Vec<&str> = mail.text.lines().skip(1).collect();
        assert_eq!(
            lines,
            [
                "  Opened 1 Jul 12:00 (Europe/Berlin)",
                "  9  Cleared: all  https: //other.example",
                "  Nobody has acknowledged this alarm.",
                "  https://twins.example/#/alarm/kassel?twin=fridge&name=warm&number=1"
            ]
        );
    }
}
