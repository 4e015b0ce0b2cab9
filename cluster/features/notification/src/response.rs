//! The links by which people respond to an alarm without signing in, and the escalation progress shown on the alarm's
//! page.
//!
//! **Invariants**
//! - A code is valid for one person and one occurrence. Only its hash is stored, and only the e-mail contains the
//!   plaintext.
//! - Checking a code changes nothing, since mail scanners open links.
//! - A code acknowledges at most once: it works only while the alarm's acknowledgement is unchanged since the e-mail
//!   was written. So a retry is harmless, and no second commit has to mark the code as used.

use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use twin_automation::{Alarm, AlarmSource, SiteTime, Stamp};
use twin_automation_engine::alarm_subject;
use twin_cluster::rows::{decode, unreadable};
use twin_cluster::run_blocking;
use twin_core::alarm::Severity;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_people::limits::NAME_BYTES_MAX;
use twin_people::{People, Secret};
use twin_storage::families::RowType;

use crate::escalation::{Escalation, Recipient};
use crate::feature::Notification;
use crate::follower::refresh_registry;
use crate::limits::{LINK_LIFE_MS, LINKS_MAX};
use crate::policy::{Occasion, Policy, Target};
use crate::site_pass::{key, with_owner};
use crate::wording::unwatched_devices;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

record! {
    /// The stored form of the link code in one e-mail.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct Link {
        secret: Secret,
        /// The time of the acknowledgement that the alarm had when the e-mail was written; `None` if it was
        /// unacknowledged.
        acknowledged_at: Option<WallTime>,
        /// The mail server has accepted the e-mail.
        is_sent: bool,
    }
}

impl Recipient {
    /// Adds the link for a delivery attempt. If the list is full, evicts a failed attempt's link if there is one, and
    /// otherwise the second oldest link, so that the first e-mail's link stays valid.
    pub(crate) fn add_link(&mut self, code: &str, alarm: &Alarm, now: WallTime) {
        if self.links.len() >= LINKS_MAX {
            self.links.remove(self.links.iter().position(|link| !link.is_sent).unwrap_or(1));
        }
        let secret = Secret::new(code, WallTime::new(now.get().saturating_add_unsigned(LINK_LIFE_MS)));
        let acknowledged_at = alarm.acknowledged.as_ref().map(|stamp| stamp.at);
        self.links.push(Link { secret, acknowledged_at, is_sent: false });
    }

    /// Marks the newest link as sent. That link belongs to the successful attempt, because an address has only one
    /// delivery attempt at a time.
    pub(crate) fn note_link_sent(&mut self) {
        if let Some(link) = self.links.last_mut() {
            link.is_sent = true;
        }
    }
}

/// Names one occurrence of an alarm.
#[derive(Clone, Debug)]
pub struct AlarmReference {
    /// The site.
    pub site: SiteId,
    /// The alarm's twin, or `None` if the alarm belongs to the site.
    pub twin: Option<TwinId>,
    /// The alarm's name.
    pub name: String,
    /// The occurrence's number.
    pub number: u64,
}

impl AlarmReference {
    /// Returns the URL fragment of the alarm's page in the console.
    pub(crate) fn fragment(&self) -> String {
        let [twin, name] =
            [self.twin.as_ref().map_or("", TwinId::as_str), &self.name].map(|text| utf8_percent_encode(text, ESCAPED));
        format!("#/alarm/{}?twin={twin}&name={name}&number={}", self.site, self.number)
    }
}

/// The person who has presented a valid code.
#[derive(Debug)]
#[non_exhaustive]
pub struct LinkHolder {
    /// The address that got the e-mail.
    pub address: String,
    /// When the occurrence that the code refers to was opened.
    pub opened_at: WallTime,
    /// Whether the person may acknowledge the alarm and add notes.
    pub may_steer: bool,
    acknowledged_at: Option<WallTime>,
}

impl LinkHolder {
    /// Returns true if the alarm has been acknowledged since the e-mail was written.
    pub fn is_used(&self, alarm: &Alarm) -> bool {
        alarm.acknowledged.as_ref().map(|stamp| stamp.at) != self.acknowledged_at
    }

    /// The name that is recorded for the person's actions.
    pub fn name(&self) -> String {
        let room = NAME_BYTES_MAX - Stamp::BY_LINK.len();
        let fitting = self.address.char_indices().take_while(|(at, character)| at + character.len_utf8() <= room);
        fitting.map(|(_, character)| character).chain(Stamp::BY_LINK.chars()).collect()
    }
}

/// A recipient of an alarm's notifications. Addresses are not shown.
#[derive(Debug)]
#[non_exhaustive]
pub struct Contact {
    /// The contact's role, or `None` for a plain address or a sink.
    pub role: Option<DefinitionName>,
    /// Whether the contact is the person who is viewing the alarm.
    pub is_reader: bool,
    /// When the latest message became due or, for the next step's contact, when that step fires.
    pub at: WallTime,
}

/// How far an open alarm has escalated.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// The people whose e-mails the mail server has accepted.
    pub told: Vec<Contact>,
    /// The target of the next step.
    pub next: Option<Contact>,
}

impl Notification {
    /// Checks a link's code. Returns `None` if the code is wrong or has expired, or if its recipient is no longer
    /// responsible for the alarm.
    pub async fn link_holder(&self, alarm: AlarmReference, code: String) -> Result<Option<LinkHolder>, Refusal> {
        self.cell.confirm_committed().await?;
        refresh_registry(&self.cell).await;
        let this = self.clone();
        run_blocking(move || this.check_code(&alarm, &code)).await
    }

    /// Returns the titles of the devices named by an alarm about unwatched devices, as shown in its e-mail.
    pub async fn unwatched_devices(&self, site: SiteId, alarm: Alarm) -> Result<Vec<String>, Refusal> {
        let cell = self.cell.clone();
        run_blocking(move || unwatched_devices(&cell, &site, &alarm)).await
    }

    /// Reads an alarm's progress, for the person with the address `reader`.
    pub async fn progress(&self, alarm: AlarmReference, reader: String) -> Result<Progress, Refusal> {
        let this = self.clone();
        run_blocking(move || {
            let Some(row) = this.escalation(&alarm)?.filter(|row| row.alarm.is_open()) else {
                return Ok(Progress::default());
            };
            let offset_ms = this.cell.clock().wall().get() - this.automation.site_time(&alarm.site)?.0.cast_signed();
            let contact = |role: Option<&DefinitionName>, is_reader, at: SiteTime| Contact {
                role: role.cloned(),
                is_reader,
                at: WallTime::new(offset_ms.saturating_add_unsigned(at.0)),
            };
            let policies = this.policies_of(&alarm, &row)?;
            let next = row.next_step(&policies.iter().map(Arc::as_ref).collect::<Vec<_>>());
            let told = row.recipients.iter().filter(|one| one.is_told && !one.is_due);
            Ok(Progress {
                told: told.map(|one| contact(one.role.as_ref(), one.address == reader, one.due_at)).collect(),
                next: next.map(|(at, step)| contact(step.to.role(), false, at)),
            })
        })
        .await
    }

    /// Returns the holder of a link's code, if valid. Does blocking I/O.
    fn check_code(&self, alarm: &AlarmReference, code: &str) -> Result<Option<LinkHolder>, Refusal> {
        let Some(row) = self.escalation(alarm)? else { return Ok(None) };
        let now = self.cell.clock().wall();
        let mut links = row.recipients.iter().flat_map(|one| one.links.iter().map(move |link| (one, link)));
        let Some((Recipient { address, role, .. }, link)) = links.find(|(_, link)| link.secret.accepts(code, now))
        else {
            return Ok(None);
        };
        let book = People::of(&self.cell).address_book()?;
        let own = Target::Address(address.clone());
        let names_address =
            |policy: &Arc<Policy>| policy.fallback == own || policy.steps.iter().any(|step| step.to == own);
        let may_steer =
            self.policies_of(alarm, &row)?.iter().any(names_address) || book.may_steer(address, &alarm.site);
        let may_read =
            may_steer || role.as_ref().is_some_and(|role| book.addresses(role, &alarm.site).contains(address));
        Ok(may_read.then(|| LinkHolder {
            address: address.clone(),
            opened_at: row.alarm.opened_at,
            may_steer,
            acknowledged_at: link.acknowledged_at,
        }))
    }

    /// Reads an alarm's escalation. Looks up each source and severity by key, so that a caller without a token cannot
    /// cause a scan. Does blocking I/O.
    fn escalation(&self, alarm: &AlarmReference) -> Result<Option<Escalation>, Refusal> {
        let row_type = RowType::ESCALATION;
        for (source, severity) in
            AlarmSource::ALL.into_iter().flat_map(|source| Severity::ALL.map(|severity| (source, severity)))
        {
            let guess = Alarm::new(alarm.number, source, alarm.name.clone(), severity, WallTime::default());
            let key = key(&row_type, &alarm.site, &alarm_subject(alarm.twin.as_ref(), &guess));
            let stored =
                self.cell.reader().get(row_type.family, &key).map_err(|error| unreadable("notification", error))?;
            let Some(stored) = stored else { continue };
            let row: Escalation = decode(row_type.name, &stored).map_err(|error| unreadable("notification", error))?;
            if row.alarm.number == alarm.number {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Returns the policies that currently apply to an alarm. Does blocking I/O.
    fn policies_of(&self, alarm: &AlarmReference, row: &Escalation) -> Result<Vec<Arc<Policy>>, Refusal> {
        let (definitions, sites) = self.automation.definitions_in_use()?;
        let all = definitions.policies.iter().map(|stored| Policy::of_stored(stored, &sites).map(Arc::new));
        let all: Vec<_> = all.collect::<Result<_, _>>()?;
        let occasion = Occasion::now(&self.cell, &alarm.site)?;
        with_owner(&self.cell, &alarm.site, alarm.twin.as_ref(), |owner| {
            all.iter().filter_map(|policy| policy.applied_to(&row.alarm, owner, occasion)).collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_attempts_do_not_displace_a_delivered_link() {
        let now = WallTime::default();
        let alarm = Alarm::new(1, AlarmSource::Rule, "warm".to_owned(), Severity::Major, now);
        let mut recipient = Recipient::default();
        for code in ["failed-1", "sent-1", "failed-2", "failed-3", "failed-4", "sent-2", "sent-3", "sent-4"] {
            recipient.add_link(code, &alarm, now);
            if code.starts_with("sent") {
                recipient.note_link_sent();
            }
        }
        let is_valid = |code| recipient.links.iter().any(|link| link.secret.accepts(code, now));
        assert_eq!(["sent-1", "sent-2", "sent-3", "sent-4"].map(is_valid), [true, false, true, true]);
    }
}
