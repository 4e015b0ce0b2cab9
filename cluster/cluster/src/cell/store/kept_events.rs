//! Retention of the device events and alarms that are stored for reconnecting observers. The leader numbers them, and
//! deletes the oldest when a size limit is exceeded.
//!
//! Events are stored only if there is or was an observer. The first observer sets a flag in a row, so that later
//! leaders keep storing events. When the retention task finds that no observer is left, it records the newest event
//! number. Once the size limit forces the deletion of an event beyond that number, a returning observer would miss
//! events anyway, so events of that kind are no longer stored.
//!
//! **Invariant:** an event committed after a subscription began either has a row, or lies within the range of event
//! numbers that is recorded as deleted.
//!
//! Since the events are rows, observers need no queue or registration: an observer's position is the id of the last
//! event that it received.

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::Notify;
use twin_consensus::{CommitCallback, LeaderEpoch, LeaderHandle};
use twin_core::event::{EventNo, TwinEvent};
use twin_core::grain::CommitTicket;
use twin_core::refusal::Refusal;
use twin_storage::families::Family;
use twin_storage::families::cluster::{self, EventKind};
use twin_storage::{GroupReader, RowChange};

use crate::cell::events::EventBroadcaster;
use crate::cell::events::replay::{KeptEventsBookkeeping, KeptKindRow, kind_of, scan};
use crate::limits::{
    KEPT_ALARMS_PART, KEPT_EVENTS_COUNTED_BYTES, KEPT_EVENTS_DELETED_MAX, KEPT_EVENTS_FREED_PART,
    KEPT_EVENTS_READ_BYTES,
};
use crate::rows::encode;
use crate::run_blocking;

/// Numbers the stored events, and tracks and limits their size.
pub(super) struct EventRetention {
    /// Maximum total size of stored events, in bytes. Alarms have a separate limit: this value divided by
    /// [`KEPT_ALARMS_PART`].
    bytes_max: u64,
    numbers: RwLock<EventCounters>,
    /// Bytes of rows whose deletion is under way.
    deleting_bytes: AtomicU64,
    /// Wakes the retention task when a limit is exceeded, a deletion finishes, or the epoch ends.
    wake: Notify,
}

/// The state used to number events and track their retention.
#[derive(Default)]
pub(super) struct EventCounters {
    /// The current leadership; `None` if this node does not lead.
    lead: Option<LeaderHandle>,
    /// The last event number assigned. Never decreases while the process runs, so no number is used twice in a term.
    last: u64,
    /// The event number up to which stored events may have been deleted.
    gone: EventNo,
    events: EventKindState,
    alarms: EventKindState,
    /// Bytes of events stored since the bookkeeping row was last written.
    uncounted_bytes: u64,
    /// The ticket of the commit that turned on event storage.
    mark: CommitTicket,
}

#[derive(Clone, Copy, Debug, Default)]
struct EventKindState {
    /// The retention state of this kind of event. Its byte count excludes rows that are being deleted.
    row: KeptKindRow,
    /// The newest event number at the moment when the retention task first found that no observer was left. Once an
    /// event beyond this number is deleted, events of this kind are no longer stored. `None` while there is an
    /// observer.
    unobserved_since: Option<EventNo>,
}

impl EventCounters {
    fn of(&mut self, kind: EventKind) -> &mut EventKindState {
        match kind {
            EventKind::Event => &mut self.events,
            EventKind::Alarm => &mut self.alarms,
        }
    }

    fn keeps(&self, kind: EventKind) -> bool {
        match kind {
            EventKind::Event => self.events.row.is_kept,
            EventKind::Alarm => self.alarms.row.is_kept,
        }
    }

    fn is_led_by(&self, lead: &LeaderHandle) -> bool {
        self.lead.as_ref().is_some_and(|now| now.epoch == lead.epoch)
    }

    /// Builds the bookkeeping row. The caller must pass it to the committer before releasing the lock on these
    /// counters.
    fn row(&mut self, lead: &LeaderHandle) -> RowChange {
        self.uncounted_bytes = 0;
        let row = KeptEventsBookkeeping {
            gone_term: self.gone.term,
            gone_n: self.gone.n,
            events: self.events.row,
            alarms: self.alarms.row,
            counted_term: lead.term,
            counted_n: self.last,
        };
        RowChange::put(Family::Cluster, cluster::events_gone(), encode(&row))
    }
}

/// The lock guard for numbering events.
///
/// **Invariant:** the lock is held until the events have been passed to the committer, so that their numbers follow the
/// commit order. An observer that has received an event has therefore received all earlier events.
pub(super) struct EventNumberingGuard<'a> {
    numbers: RwLockWriteGuard<'a, EventCounters>,
    kept: &'a EventRetention,
}

impl EventNumberingGuard<'_> {
    /// Numbers an event, and adds its row to `rows`. Returns `None` if its kind is not being stored, or if the epoch
    /// has ended, in which case the commit fails anyway.
    pub(super) fn keep(
        &mut self,
        lead: &LeaderHandle,
        kind: EventKind,
        row: Bytes,
        rows: &mut Vec<RowChange>,
    ) -> Option<EventNo> {
        if !self.numbers.keeps(kind) || !self.numbers.is_led_by(lead) {
            return None;
        }
        self.numbers.last += 1;
        let no = EventNo { term: lead.term, n: self.numbers.last };
        let bytes = row.len() as u64 + KEY_BYTES;
        rows.push(RowChange::put(Family::Cluster, cluster::event(kind, no), row));
        self.numbers.of(kind).row.bytes += bytes;
        self.numbers.uncounted_bytes += bytes;
        if self.numbers.uncounted_bytes > KEPT_EVENTS_COUNTED_BYTES {
            rows.push(self.numbers.row(lead));
        }
        Some(no)
    }
}

impl Drop for EventNumberingGuard<'_> {
    fn drop(&mut self) {
        if EventKind::ALL.into_iter().any(|kind| self.numbers.of(kind).row.bytes > self.kept.bytes_max_of(kind)) {
            self.kept.wake.notify_one();
        }
    }
}

/// Length of a row's key, in bytes.
const KEY_BYTES: u64 = 17;

/// The next action of the task that deletes old events.
enum RetentionAction {
    Delete(EventKind, u64),
    Wait,
}

impl EventRetention {
    /// Creates the retention state, with a limit of `bytes_max` bytes of events.
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, numbers: RwLock::default(), deleting_bytes: AtomicU64::default(), wake: Notify::new() }
    }

    const fn bytes_max_of(&self, kind: EventKind) -> u64 {
        match kind {
            EventKind::Event => self.bytes_max,
            EventKind::Alarm => self.bytes_max / KEPT_ALARMS_PART,
        }
    }

    /// Returns a guard if none of `events` needs to be stored. While the guard is held, event storage cannot be turned
    /// on. The lock is shared, so commits without stored events do not wait for each other.
    pub(super) fn guard_if_none_stored(&self, events: &[TwinEvent]) -> Option<RwLockReadGuard<'_, EventCounters>> {
        let numbers = self.numbers.read();
        let is_kept = events.iter().filter_map(kind_of).any(|kind| numbers.keeps(kind));
        (!is_kept).then_some(numbers)
    }

    /// Acquires the exclusive lock for numbering events.
    pub(super) fn numbering(&self) -> EventNumberingGuard<'_> {
        EventNumberingGuard { numbers: self.numbers.write(), kept: self }
    }

    /// Bytes of stored events; 0 unless this node leads.
    pub(super) fn bytes(&self) -> u64 {
        let numbers = self.numbers.read();
        if numbers.lead.is_none() {
            return 0;
        }
        numbers.events.row.bytes + numbers.alarms.row.bytes + self.deleting_bytes.load(Ordering::Relaxed)
    }

    /// Starts a leader epoch. Returns an event number higher than that of every event committed before this epoch.
    pub(super) fn begin(&self, lead: &LeaderHandle, reader: &GroupReader) -> EventNo {
        // If the bookkeeping row is unreadable, no events are stored until the next observer subscribes, and resuming
        // observers are told of a gap. The read has already logged the error.
        let (row, uncounted_bytes) =
            KeptEventsBookkeeping::read(reader).and_then(|row| counted(reader, row)).unwrap_or_default();
        let mut numbers = self.numbers.write();
        let last = numbers.last + 1;
        let of_kind = |row| EventKindState { row, unobserved_since: None };
        let gone = row.gone();
        let events = of_kind(row.events);
        let alarms = of_kind(row.alarms);
        let lead_now = Some(lead.clone());
        let mark = CommitTicket::default();
        *numbers = EventCounters { lead: lead_now, last, gone, events, alarms, uncounted_bytes, mark };
        EventNo { term: lead.term, n: last }
    }

    /// Ends the epoch, and with it the retention task.
    pub(super) fn end(&self) {
        self.numbers.write().lead = None;
        self.wake.notify_one();
    }

    /// The current epoch, or the default value if this node does not lead.
    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.numbers.read().lead.as_ref().map_or_default(|lead| lead.epoch)
    }

    /// Turns on event storage for an observer, and returns the current leadership epoch. All events that this epoch
    /// commits afterwards are stored. If the epoch changes, the caller must call this method again.
    pub(super) async fn keep(&self) -> LeaderEpoch {
        let (lead, mark) = {
            let mut numbers = self.numbers.write();
            let Some(lead) = numbers.lead.clone() else { return LeaderEpoch::default() };
            (numbers.events.unobserved_since, numbers.alarms.unobserved_since) = (None, None);
            if EventKind::ALL.into_iter().any(|kind| !numbers.keeps(kind)) {
                (numbers.events.row.is_kept, numbers.alarms.row.is_kept) = (true, true);
                // Events were not stored until now, so an observer with an earlier id may have missed some.
                numbers.gone = EventNo { term: lead.term, n: numbers.last };
                let row = numbers.row(&lead);
                numbers.mark = lead.commit(vec![row], Vec::new(), CommitCallback::call(|_| ()));
            }
            (lead, numbers.mark)
        };
        if !lead.is_applied(mark) {
            // The wait may fail, for example on a full disk. Ignoring the failure is safe: the log entry that turns on
            // event storage precedes every event that is acknowledged later.
            let _ = lead.confirmed().await;
        }
        lead.epoch
    }

    /// Turns on event storage in a cell that has had no events yet, without recording a gap.
    pub(super) fn store_from_beginning(&self, lead: &LeaderHandle) {
        let mut numbers = self.numbers.write();
        (numbers.events.row.is_kept, numbers.alarms.row.is_kept) = (true, true);
        let row = numbers.row(lead);
        numbers.mark = lead.commit(vec![row], Vec::new(), CommitCallback::call(|_| ()));
    }

    /// The retention task: deletes the oldest events whenever a size limit is exceeded. Returns when the epoch ends, or
    /// rows cannot be read.
    pub(super) async fn enforce_limits(
        self: Arc<Self>,
        reader: GroupReader,
        lead: LeaderHandle,
        observers: Arc<EventBroadcaster>,
    ) {
        // For each kind of event, the event number up to which deletions have been submitted.
        let mut events = EventNo::default();
        let mut alarms = EventNo::default();
        let mut has_waited = false;

        while let Some(next) = self.next(&lead) {
            let RetentionAction::Delete(kind, enough) = next else {
                self.wake.notified().await;
                continue;
            };

            let deleted = if kind == EventKind::Event { &mut events } else { &mut alarms };
            // Give up if the rows cannot be read. The read has already logged the error.
            let Ok(oldest) = OldestEvents::read(&reader, kind, *deleted, enough).await else { return };
            if oldest.events.is_empty() {
                // No committed rows are left to delete, so the byte count must include uncommitted events. Wait for
                // their commit and retry once; after that, wait for a notification.
                if has_waited || lead.confirmed().await.is_err() {
                    self.wake.notified().await;
                }
                has_waited = !has_waited;
                continue;
            }

            has_waited = false;
            *deleted = oldest.up_to;
            self.delete(&lead, kind, oldest, observers.has_observers());
        }
    }

    /// Returns the retention task's next action; `None` once the epoch has ended.
    fn next(&self, lead: &LeaderHandle) -> Option<RetentionAction> {
        let mut numbers = self.numbers.write();
        if !numbers.is_led_by(lead) {
            return None;
        }
        for kind in EventKind::ALL {
            let KeptKindRow { is_kept, bytes } = numbers.of(kind).row;
            let bytes_max = self.bytes_max_of(kind);
            if is_kept && bytes > bytes_max {
                let freed = bytes_max / KEPT_EVENTS_FREED_PART;
                return Some(RetentionAction::Delete(kind, bytes - bytes_max + freed));
            }
            // Delete the remaining events of a kind that is no longer stored. That is not urgent, so keep only one
            // deletion in flight.
            if !is_kept && bytes > 0 && self.deleting_bytes.load(Ordering::Relaxed) == 0 {
                return Some(RetentionAction::Delete(kind, bytes));
            }
        }
        Some(RetentionAction::Wait)
    }

    /// Deletes events in one log entry, which bypasses the budgets because it frees space. Does not wait for the
    /// commit: during a burst of events the entry queues behind many other entries, and the next deletions must be
    /// submitted without delay.
    fn delete(self: &Arc<Self>, lead: &LeaderHandle, kind: EventKind, oldest: OldestEvents, is_observed: bool) {
        let OldestEvents { events, bytes, up_to } = oldest;
        let mut rows: Vec<_> =
            events.into_iter().map(|no| RowChange::delete(Family::Cluster, cluster::event(kind, no))).collect();

        // Count the bytes until their deletion commits or fails. The guard must take no lock: a stopped committer drops
        // it immediately, while `numbers` is still locked.
        self.deleting_bytes.fetch_add(bytes, Ordering::Relaxed);
        let deleting = DropGuard::new(Arc::clone(self), move |kept| {
            kept.deleting_bytes.fetch_sub(bytes, Ordering::Relaxed);
            kept.wake.notify_one();
        });

        let mut numbers = self.numbers.write();
        if !numbers.is_led_by(lead) {
            return;
        }
        numbers.gone = numbers.gone.max(up_to);
        let newest = EventNo { term: lead.term, n: numbers.last };
        let of_kind = numbers.of(kind);
        of_kind.row.bytes = of_kind.row.bytes.saturating_sub(bytes);
        of_kind.unobserved_since = (!is_observed).then(|| of_kind.unobserved_since.unwrap_or(newest));
        if of_kind.unobserved_since.is_some_and(|since| up_to > since) {
            // A returning observer would miss events anyway. So stop storing this kind of event, and delete its
            // remaining rows.
            of_kind.row.is_kept = false;
        }
        rows.push(numbers.row(lead));
        lead.commit(rows, Vec::new(), CommitCallback::call(move |_| drop(deleting)));
    }
}

/// Updates the bookkeeping row's byte counts with the few events that were committed since the row was last written.
/// Returns the updated row, and the number of bytes added.
fn counted(reader: &GroupReader, mut row: KeptEventsBookkeeping) -> Result<(KeptEventsBookkeeping, u64), Refusal> {
    let mut uncounted_bytes = 0;
    let counted = EventNo { term: row.counted_term, n: row.counted_n };
    for (kind, of_kind) in EventKind::ALL.into_iter().zip([&mut row.events, &mut row.alarms]) {
        let mut after = counted;
        let mut more = true;
        while more {
            let page = scan(reader, kind, after, (KEPT_EVENTS_DELETED_MAX, KEPT_EVENTS_READ_BYTES))?;
            more = page.1;
            after = page.0.last().map_or(after, |(no, _)| *no);
            let bytes: u64 = page.0.iter().map(|(_, row)| row.len() as u64 + KEY_BYTES).sum();
            of_kind.bytes += bytes;
            uncounted_bytes += bytes;
        }
    }
    Ok((row, uncounted_bytes))
}

/// The oldest stored events of one kind.
#[derive(Debug, Default)]
struct OldestEvents {
    events: Vec<EventNo>,
    bytes: u64,
    /// The number of the last of these events.
    up_to: EventNo,
}

impl OldestEvents {
    /// Reads the events after `after`, until they total `enough` bytes or reach the maximum number of deletions per log
    /// entry.
    async fn read(reader: &GroupReader, kind: EventKind, after: EventNo, enough: u64) -> Result<Self, Refusal> {
        let reader = reader.clone();
        run_blocking(move || Self::read_now(&reader, kind, after, enough)).await
    }

    fn read_now(reader: &GroupReader, kind: EventKind, after: EventNo, enough: u64) -> Result<Self, Refusal> {
        let mut oldest = Self { up_to: after, ..Self::default() };
        let mut more = true;
        while more && oldest.bytes < enough && oldest.events.len() < KEPT_EVENTS_DELETED_MAX {
            let bounds = (KEPT_EVENTS_DELETED_MAX - oldest.events.len(), KEPT_EVENTS_READ_BYTES);
            let page = scan(reader, kind, oldest.up_to, bounds)?;
            more = page.1;
            for (no, row) in page.0 {
                if oldest.bytes >= enough {
                    break;
                }
                oldest.events.push(no);
                oldest.bytes += row.len() as u64 + KEY_BYTES;
                oldest.up_to = no;
            }
        }
        Ok(oldest)
    }
}
