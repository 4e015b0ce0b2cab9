//! Events and alarms that are kept for observers who come back: the leader numbers them, and deletes the oldest past a bound.
//!
//! They are kept only where an observer is or was: the first one has this written down in a row, so that other leaders know. That ends for a kind
//! once all of it that was there without any observer has been deleted for want of room.
//!
//! **Invariant:** an event that is committed behind the beginning of an observation has a row, or some up to a later number are said to be gone.
//!
//! With rows, observers need no queue or registration: the last event id is an observer's position. A leader of a release without kept events stores
//! none, and a later `eventsFollow` does not show that gap.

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

/// The numbers and the bytes of kept events.
pub(super) struct EventRetention {
    /// Most bytes of kept events; alarms have one part in [`KEPT_ALARMS_PART`] of it for themselves.
    bytes_max: u64,
    numbers: RwLock<EventCounters>,
    /// Bytes of rows whose deletion is under way.
    deleting_bytes: AtomicU64,
    /// Notified when there are too many bytes, or fewer than before, or the epoch is over.
    look: Notify,
}

/// The state from which events are numbered.
#[derive(Default)]
pub(super) struct EventCounters {
    /// `None`: this node does not lead.
    lead: Option<LeaderHandle>,
    /// The last that was given. It never falls while the process runs, so that none comes twice in a term.
    last: u64,
    /// The number up to which events may have been deleted.
    gone: EventNo,
    events: EventKindState,
    alarms: EventKindState,
    /// Added since the row was written that says how many there are.
    uncounted_bytes: u64,
    /// The commit that says that events are kept.
    mark: CommitTicket,
}

#[derive(Clone, Copy, Debug, Default)]
struct EventKindState {
    /// The kind's row, without what is being deleted.
    row: KeptKindRow,
    /// The newest when the oldest had to go and there was no observer.
    alone_since: Option<EventNo>,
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

    /// The row that a commit takes along which is given to the committer before the numbers are given back.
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

/// The right to number events. **Invariant:** it is held until they are with the committer, so that their numbers rise in the order of their
/// commits: an observer that has one has all before it.
pub(super) struct EventNumberingGuard<'a> {
    numbers: RwLockWriteGuard<'a, EventCounters>,
    kept: &'a EventRetention,
}

impl EventNumberingGuard<'_> {
    /// Numbers an event, and adds its row to those of its commit. `None`: none of its kind are kept, or the epoch is over, and nothing of it is
    /// committed any more.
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
            self.kept.look.notify_one();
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
    /// Creates an empty retention of at most `bytes_max` bytes of events.
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, numbers: RwLock::default(), deleting_bytes: AtomicU64::default(), look: Notify::new() }
    }

    const fn bytes_max_of(&self, kind: EventKind) -> u64 {
        match kind {
            EventKind::Event => self.bytes_max,
            EventKind::Alarm => self.bytes_max / KEPT_ALARMS_PART,
        }
    }

    /// `Some`: no event of these kinds is kept, and none will be as long as this is held. Nobody waits for it but a first observer.
    pub(super) fn keep_none_of(&self, events: &[TwinEvent]) -> Option<RwLockReadGuard<'_, EventCounters>> {
        let numbers = self.numbers.read();
        let is_kept = events.iter().filter_map(kind_of).any(|kind| numbers.keeps(kind));
        (!is_kept).then_some(numbers)
    }

    /// Locks the numbering of events, waiting for its current users.
    pub(super) fn numbering(&self) -> EventNumberingGuard<'_> {
        EventNumberingGuard { numbers: self.numbers.write(), kept: self }
    }

    /// Bytes that are kept, as far as this node leads.
    pub(super) fn bytes(&self) -> u64 {
        let numbers = self.numbers.read();
        if numbers.lead.is_none() {
            return 0;
        }
        numbers.events.row.bytes + numbers.alarms.row.bytes + self.deleting_bytes.load(Ordering::Relaxed)
    }

    /// An epoch begins. All events that were committed before have a lower number than this.
    pub(super) fn begin(&self, lead: &LeaderHandle, reader: &GroupReader) -> EventNo {
        // Where it cannot be read, which the log says, nothing is kept until there is an observer, and those of before hear of a gap.
        let (row, uncounted_bytes) =
            KeptEventsBookkeeping::read(reader).and_then(|row| counted(reader, row)).unwrap_or_default();
        let mut numbers = self.numbers.write();
        let last = numbers.last + 1;
        let of_kind = |row| EventKindState { row, alone_since: None };
        let gone = row.gone();
        let events = of_kind(row.events);
        let alarms = of_kind(row.alarms);
        let lead_now = Some(lead.clone());
        let mark = CommitTicket::default();
        *numbers = EventCounters { lead: lead_now, last, gone, events, alarms, uncounted_bytes, mark };
        EventNo { term: lead.term, n: last }
    }

    /// The epoch is over.
    pub(super) fn end(&self) {
        self.numbers.write().lead = None;
        self.look.notify_one();
    }

    /// The present epoch; the default is none.
    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.numbers.read().lead.as_ref().map(|lead| lead.epoch).unwrap_or_default()
    }

    /// Begins to keep events for an observer: all that the epoch commits after this returns. An epoch that is over is followed by one that
    /// has to be asked again.
    pub(super) async fn keep(&self) -> LeaderEpoch {
        let (lead, mark) = {
            let mut numbers = self.numbers.write();
            let Some(lead) = numbers.lead.clone() else { return LeaderEpoch::default() };
            (numbers.events.alone_since, numbers.alarms.alone_since) = (None, None);
            if EventKind::ALL.into_iter().any(|kind| !numbers.keeps(kind)) {
                (numbers.events.row.is_kept, numbers.alarms.row.is_kept) = (true, true);
                // Who has an id of before may lack some.
                numbers.gone = EventNo { term: lead.term, n: numbers.last };
                let row = numbers.row(&lead);
                numbers.mark = lead.commit(vec![row], Vec::new(), CommitCallback::call(|_| ()));
            }
            (lead, numbers.mark)
        };
        if !lead.is_applied(mark) {
            // Refused where the log waits for room on the disk: then what is acknowledged later stands behind the mark.
            let _ = lead.confirmed().await;
        }
        lead.epoch
    }

    /// Keeps all events of a cell that has had none yet, so that none are said to be gone.
    pub(super) fn keep_from_beginning(&self, lead: &LeaderHandle) {
        let mut numbers = self.numbers.write();
        (numbers.events.row.is_kept, numbers.alarms.row.is_kept) = (true, true);
        let row = numbers.row(lead);
        numbers.mark = lead.commit(vec![row], Vec::new(), CommitCallback::call(|_| ()));
    }

    /// Deletes the oldest events whenever there are too many bytes. Returns when the epoch is over, or rows cannot be read.
    pub(super) async fn keep_bounded(
        self: Arc<Self>,
        reader: GroupReader,
        lead: LeaderHandle,
        observers: Arc<EventBroadcaster>,
    ) {
        // Up to where they are deleted, or on their way.
        let mut events = EventNo::default();
        let mut alarms = EventNo::default();
        let mut has_waited = false;
        while let Some(next) = self.next(&lead) {
            let RetentionAction::Delete(kind, enough) = next else {
                self.look.notified().await;
                continue;
            };
            let deleted = if kind == EventKind::Event { &mut events } else { &mut alarms };
            // Said where it was read.
            let Ok(oldest) = OldestEvents::read(&reader, kind, *deleted, enough).await else { return };
            if oldest.events.is_empty() {
                // They are on their way into rows.
                if has_waited || lead.confirmed().await.is_err() {
                    self.look.notified().await;
                }
                has_waited = !has_waited;
                continue;
            }
            has_waited = false;
            *deleted = oldest.up_to;
            self.delete(&lead, kind, oldest, observers.are_there());
        }
    }

    /// `None`: the epoch is over.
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
            // Nobody waits for the end of this, so one entry goes after the other.
            if !is_kept && bytes > 0 && self.deleting_bytes.load(Ordering::Relaxed) == 0 {
                return Some(RetentionAction::Delete(kind, bytes));
            }
        }
        Some(RetentionAction::Wait)
    }

    /// Deletes events in one entry. It asks for no room: it makes some. Nor is it waited for: in a storm it stands behind many others, and the
    /// next ones have to follow at once.
    fn delete(self: &Arc<Self>, lead: &LeaderHandle, kind: EventKind, oldest: OldestEvents, is_observed: bool) {
        let OldestEvents { events, bytes, up_to } = oldest;
        let mut rows: Vec<_> =
            events.into_iter().map(|no| RowChange::delete(Family::Cluster, cluster::event(kind, no))).collect();
        let deleting = EventDeletionGuard::new(self, bytes);
        let mut numbers = self.numbers.write();
        if !numbers.is_led_by(lead) {
            return;
        }
        numbers.gone = numbers.gone.max(up_to);
        let newest = EventNo { term: lead.term, n: numbers.last };
        let of_kind = numbers.of(kind);
        of_kind.row.bytes = of_kind.row.bytes.saturating_sub(bytes);
        of_kind.alone_since = (!is_observed).then(|| of_kind.alone_since.unwrap_or(newest));
        if of_kind.alone_since.is_some_and(|since| up_to > since) {
            // An observer that comes back lacks some anyway. The others go as well.
            of_kind.row.is_kept = false;
        }
        rows.push(numbers.row(lead));
        lead.commit(rows, Vec::new(), CommitCallback::call(move |_| drop(deleting)));
    }
}

/// Events that are being deleted, until that is committed or will never be.
struct EventDeletionGuard {
    kept: Arc<EventRetention>,
    bytes: u64,
}

impl EventDeletionGuard {
    fn new(kept: &Arc<EventRetention>, bytes: u64) -> Self {
        kept.deleting_bytes.fetch_add(bytes, Ordering::Relaxed);
        Self { kept: Arc::clone(kept), bytes }
    }
}

impl Drop for EventDeletionGuard {
    /// Takes no lock: a committer that has stopped drops this at once, under the one of the numbers.
    fn drop(&mut self) {
        self.kept.deleting_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.kept.look.notify_one();
    }
}

/// Adds what was committed behind the row's last count, which is little, and says how much it was.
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

/// The oldest of the kept events of a kind.
#[derive(Debug, Default)]
struct OldestEvents {
    events: Vec<EventNo>,
    bytes: u64,
    /// The number of the last of these events.
    up_to: EventNo,
}

impl OldestEvents {
    /// Reads the events after `after`, until they weigh `enough` or are as many as one entry deletes.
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
