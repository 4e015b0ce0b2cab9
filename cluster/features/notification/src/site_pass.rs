//! One pass over a site, which brings its escalations up to date.
//!
//! A pass reads without a lock. Only the decisions that would change a row are repeated under automation's lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use twin_automation::{Alarm, AlarmChange, Definitions, SiteTime, TwinFields};
use twin_automation_engine::limits::PAGE;
use twin_automation_engine::{AlarmRows, QueueProgress, UndeliveredSteps, alarm_subject, each_row, twin_of_alarm};
use twin_cluster::feature::FeatureContext;
use twin_cluster::rows::{decode, encode, unreadable};
use twin_cluster::run_blocking;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_people::{AddressBook, People};
use twin_storage::families::{Family, RowType};

use crate::escalation::{Addressees, Escalation, Facts, Output, Routes, SinkMessage, UndeliveredStep, follow};
use crate::feature::Notification;
use crate::limits::{ENDED_MAX, RECIPIENTS_MAX, WRITE_ROWS_MAX};
use crate::mail_queue::Owed;
use crate::message::AlarmUpdate;
use crate::mutes::{Mute, is_outage_muted};
use crate::policy::{Occasion, Policy, Target, step_sink};
use crate::wording::{Style, Wording};

/// The pending work of a site that has escalations, or alarms that may escalate.
pub(crate) struct Pending {
    /// The time until the next deadline.
    pub(crate) wait: Option<Duration>,
    /// The undelivered steps, with one entry per policy.
    pub(crate) undelivered: Vec<UndeliveredSteps>,
}

/// The rows about one subject: the alarms that share an owner, source, severity and name.
#[derive(Default)]
struct Subject {
    twin: Option<TwinId>,
    row: Option<Escalation>,
    ended: Option<Alarm>,
    open: Option<Alarm>,
    /// The policies that apply to the alarm.
    policies: Vec<Arc<Policy>>,
    is_muted: bool,
    has_change: bool,
    /// Loaded only if the subject has a change.
    wording: Wording,
    /// The alarm's sequence number in each sink queue that holds it, by sink. Only read for rows without receipts.
    queued: BTreeMap<u64, u64>,
}

impl Subject {
    fn policies(&self) -> Vec<&Policy> {
        self.policies.iter().map(Arc::as_ref).collect()
    }
}

/// The state that the passes of one tick share.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) notification: Notification,
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) book: Arc<AddressBook>,
    pub(crate) policies: Arc<Vec<Arc<Policy>>>,
    pub(crate) is_mail_refused: bool,
    pub(crate) fallback_ms: u64,
}

/// A pass over one site.
struct SitePass {
    context: Context,
    site: SiteId,
    /// The progress of the site's queues, by sink. Read after the site's escalations; a queue's progress only ever
    /// advances.
    queues: BTreeMap<u64, QueueProgress>,
}

/// Resolves step targets to recipients for one alarm.
struct SubjectRoutes<'a>(&'a SitePass, &'a Subject);

impl Routes for SubjectRoutes<'_> {
    fn resolve(&self, target: &Target) -> Addressees {
        let Context { definitions, book, is_mail_refused, .. } = &self.0.context;
        let addresses = match target {
            Target::Sink(name) => {
                let sink = step_sink(definitions, name);
                let is_blocked = sink.is_some_and(|sink| sink.paused.is_some());
                return Addressees { addresses: Vec::new(), sink: sink.map(|sink| sink.number), is_blocked };
            }
            Target::Role(role) => book.addresses(role, &self.0.site).into_iter().collect(),
            Target::Address(address) => vec![address.clone()],
        };
        let is_blocked = *is_mail_refused || definitions.mail_sink().is_none_or(|sink| sink.paused.is_some());
        Addressees { addresses, sink: None, is_blocked }
    }

    fn progress(&self, sink: u64) -> Option<QueueProgress> {
        self.0.queues.get(&sink).copied()
    }

    fn queued(&self, sink: u64) -> Option<u64> {
        self.1.queued.get(&sink).copied()
    }
}

pub(crate) fn key(row_type: &RowType, site: &SiteId, subject: &[u8]) -> Bytes {
    [&row_type.site_prefix(None, site)[..], subject].concat().into()
}

/// Calls `read` with the fields of an alarm's twin, or of its site. Does blocking I/O.
pub(crate) fn with_owner<T>(
    cell: &FeatureContext,
    site: &SiteId,
    twin: Option<&TwinId>,
    read: impl FnOnce(TwinFields<'_>) -> T,
) -> Result<T, Refusal> {
    let Some(twin) = twin else { return Ok(read(TwinFields::Site(site.as_str()))) };
    let head =
        cell.reader().get(Family::TwinHead, twin.as_str().as_bytes()).map_err(|error| unreadable("twins", error))?;
    let stored = StoredTwin { head: head.as_deref(), ..StoredTwin::default() };
    // Another site may have reused the id of a deleted twin.
    let own = if stored.site().is_ok_and(|own| own == site.as_str()) { stored } else { StoredTwin::default() };
    Ok(read(TwinFields::Stored(twin.as_str(), own)))
}

impl Context {
    /// Brings a site's escalations up to date. Returns `None` if the site has no pending work.
    pub(crate) async fn run_pass(self, site: &SiteId) -> Result<Option<Pending>, Refusal> {
        let notification = self.notification.clone();
        let is_open = notification.cell.check_site_is_open(site);
        let pass = SitePass { context: self, site: site.clone(), queues: BTreeMap::new() };
        let (mut subjects, mut pass) = run_blocking(move || pass.read().map(|subjects| (subjects, pass))).await?;
        // Read the mutes after the alarms, so that the pass sees every mute that was set before an alarm opened.
        let mutes = if is_open.is_ok() { notification.active_mutes(site).await? } else { Vec::new() };
        if subjects.is_empty() || is_open.is_err() {
            notification.outbox.lock().remove(site);
            return if subjects.is_empty() { Ok(None) } else { is_open.map(|()| None) };
        }
        let decide = move || {
            pass.read_routes(&mut subjects)?;
            pass.decide(&mut subjects, &mutes)?;
            Ok::<_, Refusal>((pass, subjects, mutes))
        };
        let (pass, subjects, mutes) = run_blocking(decide).await?;
        pass.update(subjects, &mutes).await
    }
}

impl SitePass {
    async fn update(&self, mut subjects: BTreeMap<Bytes, Subject>, mutes: &[Mute]) -> Result<Option<Pending>, Refusal> {
        let Notification { cell, automation, outbox } = &self.context.notification;
        let site = &self.site;
        let mut changed: Vec<_> = subjects.iter_mut().filter(|(_, subject)| subject.has_change).collect();
        for subjects in changed.chunks_mut(WRITE_ROWS_MAX) {
            let write = |rows: &mut AlarmRows<'_, '_>| {
                cell.check_site_is_open(site)?;
                for (id, subject) in subjects.iter_mut() {
                    self.write(rows, id, subject);
                }
                Ok::<_, Refusal>(())
            };
            automation.write_alarm_rows(write).await??;
        }
        self.drop_oldest_ended(&mut subjects).await?;

        let rows = || subjects.iter().filter_map(|(id, subject)| Some((id, subject, subject.row.as_ref()?)));
        let due = rows().flat_map(|(id, _, row)| {
            let due = row.recipients.iter().filter(|recipient| recipient.is_due);
            due.map(|recipient| {
                let owed = Owed {
                    site: site.clone(),
                    key: key(&RowType::ESCALATION, site, id),
                    is_rejected: recipient.is_rejected,
                };
                (recipient.address.clone(), owed)
            })
        });
        let due: Vec<_> = due.collect();
        if due.is_empty() {
            outbox.lock().remove(site)
        } else {
            outbox.lock().insert(site.clone(), due)
        };
        let now = automation.site_time(site)?;
        let wall = cell.clock().wall();
        let deadlines = rows()
            .filter_map(|(_, subject, row)| row.deadline(&subject.policies(), self.context.fallback_ms))
            .map(|at| at.since(now));
        let mute_ends = mutes.iter().filter_map(|mute| u64::try_from(mute.until.get() - wall.get()).ok());
        let wait = deadlines.chain(mute_ends).min().map(Duration::from_millis);
        Ok(rows().next().map(|_| Pending { wait, undelivered: self.undelivered(&subjects, now) }))
    }

    fn undelivered(&self, subjects: &BTreeMap<Bytes, Subject>, now: SiteTime) -> Vec<UndeliveredSteps> {
        let mut by_policy: BTreeMap<u64, UndeliveredSteps> = BTreeMap::new();
        for (twin, row) in subjects.values().filter_map(|subject| Some((&subject.twin, subject.row.as_ref()?))) {
            for UndeliveredStep { policy, index, since } in row.undelivered() {
                let total = by_policy.entry(policy).or_insert(UndeliveredSteps {
                    policy,
                    steps: 0,
                    oldest_ms: 0,
                    oldest: String::new(),
                });
                total.steps += 1;
                if now.since(since) >= total.oldest_ms {
                    let twin = twin.as_ref().map_or_default(|twin| format!(" on {twin}"));
                    total.oldest_ms = now.since(since);
                    total.oldest = format!("step {} of alarm {:?}{twin} in {}", index + 1, row.alarm.name, self.site);
                }
            }
        }
        by_policy.into_values().collect()
    }

    /// Reads the site's alarms and escalations. Does blocking I/O.
    fn read(&self) -> Result<BTreeMap<Bytes, Subject>, Refusal> {
        let cell = &self.context.notification.cell;
        let site = &self.site;
        let mut subjects: BTreeMap<Bytes, Subject> = BTreeMap::new();

        for row_type in [RowType::OPEN_ALARM, RowType::ENDED_ALARM, RowType::ESCALATION] {
            each_row(cell.reader(), (row_type.family, &row_type.site_prefix(None, site)), |key, value| {
                let broken = |error| unreadable("notification", error);
                let row: Option<Escalation> = (row_type == RowType::ESCALATION)
                    .then(|| decode(row_type.name, value))
                    .transpose()
                    .map_err(broken)?;
                let alarm = row
                    .as_ref()
                    .map_or_else(|| decode(row_type.name, value), |row| Ok(row.alarm.clone()))
                    .map_err(broken)?;
                let twin = twin_of_alarm(key);
                let subject = subjects.entry(alarm_subject(twin.as_ref(), &alarm)).or_default();
                subject.twin = twin;
                match row {
                    Some(row) => subject.row = Some(row),
                    None if alarm.is_open() => subject.open = Some(alarm),
                    None => subject.ended = Some(alarm),
                }
                Ok(())
            })?;
        }

        Ok(subjects)
    }

    /// Reads the site's queues. If there is a new alarm, also rereads the address book, which must be no older than the
    /// alarm. Does blocking I/O.
    fn read_routes(&mut self, subjects: &mut BTreeMap<Bytes, Subject>) -> Result<(), Refusal> {
        let Context { notification: Notification { cell, automation, .. }, definitions, book, policies, .. } =
            &mut self.context;
        if !policies.is_empty() && subjects.values().any(|subject| subject.row.is_none()) {
            *book = People::of(cell).address_book()?;
        }
        for sink in definitions.sinks.iter().map(|sink| sink.number) {
            self.queues.insert(sink, automation.queue_progress(&self.site, sink)?);
            if subjects.values().any(|subject| subject.row.as_ref().is_some_and(|row| row.lacks_receipt(sink))) {
                for (sequence, id) in automation.queued_alarms(&self.site, sink)? {
                    subjects.entry(id).and_modify(|subject| _ = subject.queued.insert(sink, sequence));
                }
            }
        }
        Ok(())
    }

    /// Finds the escalations that would change. Starts the site's clock as a side effect. Does blocking I/O.
    fn decide(&self, subjects: &mut BTreeMap<Bytes, Subject>, mutes: &[Mute]) -> Result<(), Refusal> {
        let Context { notification: Notification { cell, automation, .. }, policies, .. } = &self.context;
        let site = &self.site;
        let occasion = Occasion::now(cell, site)?;

        for subject in subjects.values_mut() {
            let Some(alarm) =
                subject.open.as_ref().or(subject.ended.as_ref()).or(subject.row.as_ref().map(|row| &row.alarm))
            else {
                continue;
            };
            let selecting = |owner: TwinFields<'_>| {
                policies.iter().filter_map(|policy| policy.applied_to(alarm, owner, occasion)).collect()
            };
            subject.policies = with_owner(cell, site, subject.twin.as_ref(), selecting)?;
            subject.is_muted = mutes.iter().any(|mute| mute.twin.is_none() || mute.twin == subject.twin)
                || alarm.audience.as_ref().is_some_and(|audience| audience.is_muted)
                || subject.twin.is_none() && is_outage_muted(cell, site, alarm, mutes)?;
            let (row, output) = self.follow(subject, automation.site_time(site)?);
            subject.has_change = subject.ended.is_some() || row != subject.row || !output.messages.is_empty();
            if subject.has_change {
                let owner = (site, subject.twin.as_ref());
                subject.wording = Wording::read(cell, &self.context.definitions, owner, alarm, Style::default())?;
            }
        }
        Ok(())
    }

    fn follow(&self, subject: &Subject, now: SiteTime) -> (Option<Escalation>, Output) {
        let facts = Facts {
            now,
            wall: self.context.notification.cell.clock().wall(),
            is_muted: subject.is_muted,
            policies: &subject.policies(),
            routes: &SubjectRoutes(self, subject),
            fallback_ms: self.context.fallback_ms,
        };
        follow(subject.row.clone(), subject.ended.as_ref(), subject.open.as_ref(), &facts)
    }

    /// Recomputes an escalation, this time from state that includes the log entries in flight, and writes the result.
    fn write(&self, rows: &mut AlarmRows<'_, '_>, id: &[u8], subject: &mut Subject) {
        let site = &self.site;
        let twin = subject.twin.clone();
        let row_key = key(&RowType::ESCALATION, site, id);
        let ended_key = key(&RowType::ENDED_ALARM, site, id);

        subject.row = rows.get(&row_key);
        subject.ended = rows.get(&ended_key);
        let mut occurrences = subject.open.iter().chain(subject.row.iter().map(|row| &row.alarm));
        subject.open = occurrences.find_map(|alarm| rows.open_alarm(site, twin.as_ref(), alarm));

        let (mut row, output) = self.follow(subject, rows.store_clock(site));
        for SinkMessage { sink, change, alarm } in output.messages {
            let mut alarm = rows.with_notes(site, twin.as_ref(), alarm);
            alarm.notes.drain(..alarm.notes.len().saturating_sub(1));
            let update = AlarmUpdate {
                wording: subject.wording.clone(),
                ..AlarmUpdate::new(site.clone(), twin.clone(), alarm.clone())
            };
            let sequence = rows.enqueue((site, twin.as_ref()), sink, (change, alarm), update.summary(change));
            if let (Some(row), Some(sequence), AlarmChange::Opened | AlarmChange::Repeated) =
                (&mut row, sequence, change)
            {
                row.note_queued(sink, sequence);
            }
        }

        if let Some(sink) = self.context.definitions.mail_sink().filter(|_| output.has_overflowed) {
            rows.count_dropped(site, sink.number, &format!("an alarm has more than {RECIPIENTS_MAX} recipients"));
        }

        if subject.ended.is_some() {
            rows.set(ended_key, None);
        }
        rows.set(row_key, row.as_ref().map(encode));
        subject.row = row;
    }

    /// Drops escalations of cleared alarms if the site has more than `ENDED_MAX`. Those with no e-mail due are dropped
    /// first, oldest first.
    async fn drop_oldest_ended(&self, subjects: &mut BTreeMap<Bytes, Subject>) -> Result<(), Refusal> {
        let site = &self.site;
        let is_owed = |row: &Escalation| row.recipients.iter().any(|recipient| recipient.is_due);
        let ended = subjects.iter().filter_map(|(id, subject)| {
            let row = subject.row.as_ref()?;
            Some((is_owed(row), row.ended_at?, id.clone()))
        });
        let mut ended: Vec<_> = ended.collect();
        ended.sort_unstable();
        ended.truncate(ended.len().saturating_sub(ENDED_MAX));

        for page in ended.chunks(PAGE) {
            let delete = |rows: &mut AlarmRows<'_, '_>| {
                self.context.notification.cell.check_site_is_open(site)?;
                for (is_owed, _, id) in page {
                    rows.set(key(&RowType::ESCALATION, site, id), None);
                    subjects.remove(id);
                    if let Some(sink) = self.context.definitions.mail_sink().filter(|_| *is_owed) {
                        rows.count_dropped(site, sink.number, "too many e-mails about cleared alarms were waiting");
                    }
                }
                Ok::<_, Refusal>(())
            };
            self.context.notification.automation.write_alarm_rows(delete).await??;
        }
        Ok(())
    }
}
