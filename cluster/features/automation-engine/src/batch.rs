//! Writes automation's rows in a total order.
//!
//! **Invariant:** a [`Batch`] holds the ledger's lock until its rows are submitted to the committer. So a queue's
//! sequence numbers increase in commit order, and a read-modify-write sees the value that the latest batch wrote, even
//! if that batch is not applied yet. An actor's batch writes a site's rows only after checking, under that lock, that
//! the site is open.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use parking_lot::MutexGuard;
use serde::de::DeserializeOwned;
use twin_automation::limits::{ALARM_DETAILS_BYTES_MAX, NOTE_CHARS_MAX};
use twin_automation::limits::{EDIT_BYTES_MAX, SERIES_POINTS_MAX};
use twin_automation::store::EditRecord;
use twin_automation::{
    Agenda, Alarm, Effects, Environment as _, OfflineGateway, OutageChange, Point, SiteTime, TurnCounts,
};
use twin_automation::{Departure, FormerReading, Note};
use twin_cluster::rows::encode;
use twin_consensus::CommitCallback;
use twin_consensus::refusals::owner_changed;
use twin_core::grain::CommitTicket;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::Incarnation;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::RowType;

use crate::behaviours::mailbox::{Addressees, TurnMail};
use crate::keys::{self, FAMILY};
use crate::limits::NOTES_MAX;
use crate::queues::{ItemClass, QueueRow, SinkQueues};
use crate::runtime::Runtime;
use crate::status::{AuditStatus, UndeliveredSteps};

/// Upper bound on the size of a small row, such as a clock or a queue's counters, including its key.
const SMALL_ROW_BYTES: usize = 200;
/// Upper bound on the size of an alarm's row, including its key.
const ALARM_ROW_BYTES: usize = 600 + ALARM_DETAILS_BYTES_MAX;
/// Upper bound on the size of a twin's stored points: four series, at up to 29 bytes per point.
const SERIES_ROW_BYTES: usize = 4 * 29 * SERIES_POINTS_MAX;

/// The leader's cache of automation state, which can be rebuilt from the stored rows.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The latest values of rows that are updated by read-modify-write, with their commit tickets.
    in_flight: HashMap<Bytes, (CommitTicket, Option<Bytes>)>,
    order: VecDeque<(CommitTicket, Bytes)>,
    /// The sites that may have wake-ups, each with its earliest deadline. The deadline is `None` while the scheduler
    /// reads the site's wake-ups.
    pub(crate) deadlines: HashMap<SiteId, Option<SiteTime>>,
    /// The queues that each sink's sender must serve, by sink.
    pub(crate) sinks: HashMap<u64, SinkQueues>,
    /// The sites that may have an open site-level alarm.
    pub(crate) alarmed_sites: HashSet<SiteId>,
    /// The sites whose alarms have changed since the notification feature last polled; `None` if any site may have
    /// changed.
    pub(crate) changed_alarms: Option<HashSet<SiteId>>,
    /// The undelivered notification steps that the notification feature last reported, with the
    /// [time](crate::AutomationSettings::delivery_time) of that report.
    pub(crate) undelivered: Option<(Vec<UndeliveredSteps>, Duration)>,
    /// The result of the latest coverage audit, and the monotonic time at which the next audit is overdue.
    pub(crate) audit: Option<(AuditStatus, Duration)>,
    /// Bytes added to each site's record since the record was last trimmed.
    pub(crate) recorded_bytes: HashMap<SiteId, u64>,
}

impl Ledger {
    /// Records a deadline of a site. Returns whether it is now the site's earliest deadline.
    pub(crate) fn note_deadline(&mut self, site: &SiteId, due: SiteTime) -> bool {
        let earliest = self.deadlines.entry(site.clone()).or_default();
        let is_earlier = earliest.is_none_or(|earliest| due < earliest);
        if is_earlier {
            *earliest = Some(due);
        }
        is_earlier
    }
}

/// The effects of a turn. The parts that need no lock are already encoded.
pub(crate) struct TurnRows {
    site: SiteId,
    twin: TwinId,
    rows: Vec<RowChange>,
    wake_added: Option<SiteTime>,
    points: Vec<(u64, Option<Point>)>,
    incarnation: Incarnation,
    /// Alarm rows to write (`true`) or delete (`false`), in order.
    alarms: Vec<(Alarm, bool)>,
    ended: Vec<Alarm>,
    notes: Vec<(Alarm, Note)>,
    inherited_notes: Vec<(Alarm, Alarm)>,
    departure: Option<Box<Departure>>,
    former_readings: Vec<FormerReading>,
    removal: Option<Box<Note>>,
    adjustment: Option<Box<Note>>,
    /// Encoded items, each with its class and its sinks.
    items: Vec<(Bytes, ItemClass, Vec<u64>)>,
    offline_gateways: Vec<OfflineGateway>,
    outages: Vec<(String, OutageChange)>,
    mail: TurnMail,
    pub(crate) counts: TurnCounts,
    edit: Option<Box<EditRecord>>,
}

impl TurnRows {
    pub(crate) fn new(
        site: SiteId,
        twin: &TwinId,
        incarnation: Incarnation,
        agenda: &Agenda,
        mut effects: Effects,
    ) -> Self {
        let mail = TurnMail::take_from(&mut effects);
        let Effects {
            is_agenda_changed,
            wakes_removed,
            wake_added,
            alarms,
            ended,
            notes,
            inherited_notes,
            departure,
            former_readings,
            removal,
            adjustment,
            points,
            items,
            offline_gateways,
            outages,
            edit,
            kept_call,
            counts,
            ..
        } = effects;
        let mut rows = Vec::new();
        if is_agenda_changed {
            let value = (!agenda.is_empty()).then(|| encode(agenda));
            rows.push(RowChange { family: FAMILY, key: RowType::AGENDA.twin_key(twin), value });
        }
        rows.extend(wakes_removed.into_iter().map(|due| RowChange::delete(FAMILY, keys::wake_up(&site, due, twin))));
        rows.extend(wake_added.map(|due| RowChange::put(FAMILY, keys::wake_up(&site, due, twin), encode(&()))));

        if let Some((until, kept)) = kept_call.as_deref() {
            rows.push(RowChange::put(FAMILY, keys::kept_call(&site, *until, Some((twin, kept.key()))), encode(kept)));
        }
        let items = items.into_iter().map(|(item, sinks)| (encode(&item), ItemClass::of(&item), sinks));
        Self {
            site,
            twin: twin.clone(),
            rows,
            wake_added,
            points,
            incarnation,
            alarms,
            ended,
            notes,
            inherited_notes,
            departure,
            former_readings,
            removal,
            adjustment,
            items: items.collect(),
            offline_gateways,
            outages,
            edit,
            counts,
            mail,
        }
    }

    /// Upper bound on the bytes that the turn adds to its log entry.
    pub(crate) fn bytes(&self) -> usize {
        let rows: u64 = self.rows.iter().map(RowChange::size_bytes).sum();
        let items: usize = self.items.iter().map(|(item, _, sinks)| sinks.len() * (item.len() + SMALL_ROW_BYTES)).sum();
        let series = if self.points.is_empty() && self.former_readings.is_empty() { 0 } else { SERIES_ROW_BYTES };
        // An edit's record also contains the cluster's previous values.
        let edit = if self.edit.is_some() { 3 * EDIT_BYTES_MAX } else { 0 };
        let alarms = (self.alarms.len() + 2 * self.ended.len()) * ALARM_ROW_BYTES;
        let notes =
            (self.notes.len() + self.inherited_notes.len()) * NOTES_MAX * (4 * NOTE_CHARS_MAX + SMALL_ROW_BYTES);
        rows as usize
            + items
            + alarms
            + notes
            + self.removal.iter().chain(&self.adjustment).map(|note| ALARM_ROW_BYTES + note.text.len()).sum::<usize>()
            + series
            + self.departure.as_ref().map_or(0, |departure| 2 * encode(departure).len())
            + edit
            + self.mail.bytes()
            + SMALL_ROW_BYTES * (1 + 16 * (self.offline_gateways.len() + self.outages.len()))
    }
}

/// The rows being collected for one log entry.
pub(crate) struct Batch<'a> {
    pub(crate) runtime: &'a Runtime,
    pub(crate) ledger: MutexGuard<'a, Ledger>,
    /// Rows that no later batch needs to read before they are applied.
    pub(crate) rows: Vec<RowChange>,
    /// Rows that later batches may read while they are in flight.
    tracked: HashMap<Bytes, Option<Bytes>>,
    /// The queues that the batch has changed. A value of `None` marks a deleted queue.
    pub(crate) queues: HashMap<(SiteId, u64), Option<QueueRow>>,
    /// The sites whose clocks are stored with the batch.
    pub(crate) clocks: BTreeSet<SiteId>,
    pub(crate) addressees: Addressees,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(runtime: &'a Runtime) -> Self {
        let (rows, tracked, queues, clocks, addressees) = Default::default();
        Self { runtime, ledger: runtime.ledger.lock(), rows, tracked, queues, clocks, addressees }
    }

    /// Reads a row that is written by [`Self::set`]. An unreadable row is logged, and counts as absent.
    pub(crate) fn get<T: DeserializeOwned>(&self, key: &Bytes) -> Option<T> {
        // Skip cached values that are already applied. They may be stale if the site has since moved to another cell
        // and back.
        let in_flight = || self.ledger.in_flight.get(key).filter(|(ticket, _)| !self.runtime.lead.is_applied(*ticket));
        match self.tracked.get(key).or_else(|| in_flight().map(|(_, value)| value)) {
            Some(value) => keys::parse(value.as_ref()?).ok(),
            None => keys::read(&self.runtime.context.reader, key).ok()?,
        }
    }

    pub(crate) fn set(&mut self, key: Bytes, value: Option<Bytes>) {
        self.tracked.insert(key, value);
    }

    pub(crate) fn add_turn(
        &mut self,
        TurnRows {
            site,
            twin,
            rows,
            wake_added,
            points,
            incarnation,
            alarms,
            ended,
            notes,
            inherited_notes,
            departure,
            former_readings,
            removal,
            adjustment,
            items,
            offline_gateways,
            outages,
            edit,
            mail,
            ..
        }: TurnRows,
    ) {
        // Store the site's clock with each change of an agenda, so that a new leader's clock lags by no more than the
        // duration of the failover.
        if !rows.is_empty() && !self.clocks.contains(&site) {
            self.clocks.insert(site.clone());
        }
        self.rows.extend(rows);

        if wake_added.is_some_and(|due| self.ledger.note_deadline(&site, due)) {
            self.runtime.signals.deadline.notify_one();
        }
        if !points.is_empty() {
            self.change_points(&site, &twin, incarnation, points);
        }

        for (alarm, is_kept) in &alarms {
            self.set_alarm(&site, Some(&twin), alarm, *is_kept);
        }
        for alarm in &ended {
            self.end_alarm(&site, Some(&twin), alarm);
        }
        for (alarm, note) in notes {
            self.record_note(&site, Some(&twin), &alarm, note);
        }
        for (alarm, heir) in &inherited_notes {
            self.copy_notes(&site, &twin, alarm, heir);
        }

        self.record_retag(&site, &twin, removal, adjustment);
        if let Some(departure) = departure {
            self.record_departure(&site, &twin, departure);
        }
        for reading in &former_readings {
            // Ignore a failure, since the twin has already accepted the report.
            drop(self.add_former_reading(&site, &twin, reading));
        }

        for (item, class, sinks) in items {
            for sink in sinks {
                self.enqueue(&site, sink, item.clone(), class);
            }
        }
        if let Some(record) = edit {
            self.record_edit(&site, &record);
        }

        for offline in offline_gateways {
            self.note_offline_gateway(&site, offline);
        }
        for (cause, change) in outages {
            self.change_outage(&site, &twin, &cause, change);
        }
        self.add_mail(&site, &twin, mail);
    }

    /// Passes all rows to `commit`, then releases the ledger's lock.
    pub(crate) fn commit_with(mut self, commit: &mut dyn FnMut(Vec<RowChange>) -> CommitTicket) -> CommitTicket {
        for site in std::mem::take(&mut self.clocks) {
            let now = self.runtime.site_time(&site);
            self.rows.push(RowChange::put(FAMILY, keys::of_site(&RowType::SITE_CLOCK, &site), encode(&now)));
        }
        self.store_queues();
        let Self { runtime, mut ledger, mut rows, tracked, addressees, .. } = self;
        rows.extend(tracked.iter().map(|(key, value)| RowChange {
            family: FAMILY,
            key: key.clone(),
            value: value.clone(),
        }));
        let ticket = commit(rows);
        addressees.schedule(runtime);

        let Ledger { in_flight, order, .. } = &mut *ledger;
        while order.front().is_some_and(|(ticket, _)| runtime.lead.is_applied(*ticket))
            && let Some((applied, key)) = order.pop_front()
        {
            if in_flight.get(&key).is_some_and(|(latest, _)| *latest == applied) {
                in_flight.remove(&key);
            }
        }
        for (key, value) in tracked {
            order.push_back((ticket, key.clone()));
            in_flight.insert(key, (ticket, value));
        }
        ticket
    }

    /// Commits an actor's batch. The future resolves when the rows are applied.
    fn commit(self) -> impl Future<Output = Result<(), Refusal>> + use<> {
        let (sender, applied) = tokio::sync::oneshot::channel();
        if self.rows.is_empty() && self.tracked.is_empty() && self.queues.is_empty() && self.clocks.is_empty() {
            drop(sender.send(Ok(())));
        } else {
            let lead = &self.runtime.lead;
            let mut done = Some(CommitCallback::call(move |result| drop(sender.send(result))));
            self.commit_with(&mut |rows| {
                let Some(done) = done.take() else { unreachable!("a batch commits once") };
                lead.commit(rows, Vec::new(), done)
            });
        }
        async { applied.await.unwrap_or_else(|_| Err(owner_changed())) }
    }
}

impl Runtime {
    /// Commits the rows that `fill` adds to a batch, and waits until they are applied. Refused while the log waits for
    /// disk space.
    pub(crate) async fn write<T>(&self, fill: impl FnOnce(&mut Batch<'_>) -> T) -> Result<T, Refusal> {
        self.lead.settled()?;
        let (result, applied) = {
            let mut batch = Batch::new(self);
            (fill(&mut batch), batch.commit())
        };
        applied.await.map(|()| result)
    }
}
