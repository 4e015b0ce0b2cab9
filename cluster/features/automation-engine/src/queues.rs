//! The durable queues of sinks: one for each site and sink, bounded by dropping the oldest items.
//!
//! Because each site has its own queue, the queue moves with the site, and a flood from one site cannot drop another
//! site's alarms.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashSet;
use tokio::sync::Notify;
use twin_automation::{AlarmChange, Item, ItemContent};
use twin_cluster::rows::encode;
use twin_core::alarm::Severity;
use twin_core::ids::SiteId;
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::{GroupReader, RowChange};

use crate::batch::Batch;
use crate::keys::{self, FAMILY};
use crate::limits::{QUEUE_BYTES_MAX, QUEUE_PARTS, SINK_BYTES_MAX, TURN_ITEMS_MAX};
use crate::settings::count;

record! {
    /// The counters of a queue.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(crate) struct QueueRow {
        /// A random stream id, which is part of each delivery's id.
        pub(crate) stream: u64,
        /// Lower bound on the sequence numbers of the queued items.
        pub(crate) first: u64,
        /// The sequence number of the next item.
        pub(crate) next: u64,
        /// Number of items.
        pub(crate) items: u64,
        /// Bytes of the items' keys and values.
        pub(crate) bytes: u64,
        /// The part of `bytes` that alarms take.
        pub(crate) alarm_bytes: u64,
        /// Items dropped so far.
        pub(crate) dropped: u64,
        /// How many of the `dropped` items have been reported to the receiver.
        pub(crate) reported: u64,
        /// The sequence number of the latest item that reports the opening of a critical alarm.
        pub(crate) last_critical: Option<u64> = None,
        /// When an item was last dropped.
        pub(crate) dropped_at: Option<WallTime> = None,
        /// The highest sequence number of a dropped alarm item.
        pub(crate) last_dropped_alarm: u64 = 0,
    }
}

/// The delivery progress of the alarm items in a site's queue. Alarm items leave the queue in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueProgress {
    /// Alarm items from this sequence number on are still queued.
    pub first: u64,
    /// The sequence number of the last dropped alarm item. Later items that have left the queue were accepted; earlier
    /// items may have been dropped.
    pub last_dropped: u64,
}

impl QueueRow {
    pub(crate) fn has_critical_alarm(&self) -> bool {
        self.last_critical.is_some_and(|sequence| sequence >= self.first)
    }
}

/// How a queue treats an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ItemClass {
    Other,
    /// An alarm item. A full queue drops other items first.
    Alarm,
    /// An item that reports the opening of a critical alarm. It also gives its site priority in the delivery schedule.
    /// A repeated alarm gives no priority, since that could starve other sites.
    Critical,
}

impl ItemClass {
    pub(crate) fn of(item: &Item) -> Self {
        match &item.content {
            ItemContent::Alarm(AlarmChange::Opened, alarm) if alarm.severity == Severity::Critical => Self::Critical,
            ItemContent::Alarm(..) => Self::Alarm,
            _ => Self::Other,
        }
    }
}

/// A stored item.
#[derive(Clone, Debug)]
pub(crate) struct QueuedItem {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) sequence: u64,
    pub(crate) is_alarm: bool,
}

impl QueuedItem {
    fn bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64
    }
}

/// Items to take out of a queue.
#[derive(Debug)]
pub(crate) struct Removal {
    pub(crate) site: SiteId,
    pub(crate) stream: u64,
    /// The items, each with a flag that is `true` if the item was dropped rather than delivered.
    pub(crate) items: Vec<(QueuedItem, bool)>,
    /// No item below this sequence number remains.
    pub(crate) first: u64,
    /// The number of dropped items that have been reported to the receiver.
    pub(crate) reported: u64,
}

impl Removal {
    /// Creates an empty removal.
    pub(crate) const fn new(site: SiteId, row: &QueueRow) -> Self {
        Self { site, stream: row.stream, items: Vec::new(), first: row.first, reported: 0 }
    }
}

/// A sink's latest errors, each with the time at which requests began to fail.
#[derive(Default)]
pub(crate) struct SinkFailures {
    pub(crate) of_queues: Option<(String, WallTime)>,
    /// The latest error from resending the open alarms to Alertmanager.
    pub(crate) of_repeats: Option<(String, WallTime)>,
}

/// The queues of one sink that have work for its sender.
#[derive(Default)]
pub(crate) struct SinkQueues {
    pub(crate) sites: BTreeMap<SiteId, QueueRow>,
    pub(crate) bytes: u64,
    /// The sites whose queues have changed since the sender last read them.
    pub(crate) changed: HashSet<SiteId>,
    pub(crate) failures: SinkFailures,
    /// The number of messages, such as e-mails, that another feature has yet to send through the sink.
    /// `failure_outside` is that feature's latest error.
    pub(crate) waiting_outside: u64,
    pub(crate) failure_outside: Option<(String, WallTime)>,
    /// Why this leader last dropped an item.
    pub(crate) drop_reason: Option<String>,
    /// Notified when a queue has changed.
    pub(crate) filled: Arc<Notify>,
    /// Notified when an operator ends the backoff after failures.
    pub(crate) retry: Arc<Notify>,
    /// Notified when a queue or the sink exceeds its size limit.
    pub(crate) overfull: Arc<Notify>,
}

impl SinkQueues {
    /// Returns the next queue to trim, and its target size in bytes; `None` if no open site has a queue that needs
    /// trimming.
    pub(crate) fn next_to_trim(&self, is_open: impl Fn(&SiteId) -> bool) -> Option<(SiteId, QueueRow, u64)> {
        let is_over = |row: &QueueRow| self.bytes > SINK_BYTES_MAX || row.bytes > QUEUE_BYTES_MAX.get();
        let mut over: Vec<_> = self.sites.iter().filter(|(_, row)| row.bytes > 0 && is_over(row)).collect();
        over.sort_unstable_by_key(|(_, row)| std::cmp::Reverse(row.bytes));
        let (site, row) = over.into_iter().find(|(site, _)| is_open(site))?;
        let bound = row.bytes.min(QUEUE_BYTES_MAX.get());
        Some((site.clone(), *row, bound - bound.div_ceil(QUEUE_PARTS)))
    }
}

/// Reads a page of a queue's items, starting at sequence number `from`. Does blocking I/O.
pub(crate) fn read_items(
    reader: &GroupReader,
    (site, sink): (&SiteId, u64),
    from: u64,
    items_max: usize,
    bytes_max: usize,
) -> Result<Vec<QueuedItem>, Refusal> {
    let after = keys::item(site, sink, from, None);
    let page = reader.scan_within(FAMILY, &keys::items(site, sink), Some(&after), (items_max, bytes_max));
    let item = |(key, value): (Bytes, Bytes)| {
        let keys::ItemKey { sequence, is_alarm } = keys::parse_item(&key)?;
        Ok(QueuedItem { key, value, sequence, is_alarm })
    };
    page.map_err(keys::broken)?.rows.into_iter().map(item).collect()
}

/// Picks the oldest items whose removal brings a queue down to `target_bytes`. Alarm items are skipped as long as they
/// fit into the part of the queue that is reserved for them.
pub(crate) fn pick_oldest(
    site: SiteId,
    row: QueueRow,
    target_bytes: u64,
    oldest: impl IntoIterator<Item = QueuedItem>,
) -> Removal {
    let mut removal = Removal::new(site, &row);
    let mut bytes = row.bytes;
    let mut alarm_bytes = row.alarm_bytes;
    let mut is_prefix = true;

    for item in oldest {
        if bytes <= target_bytes || removal.items.len() == TURN_ITEMS_MAX {
            break;
        }
        if item.is_alarm && alarm_bytes <= target_bytes / (QUEUE_PARTS - 1) {
            is_prefix = false;
            continue;
        }
        bytes = bytes.saturating_sub(item.bytes());
        alarm_bytes = alarm_bytes.saturating_sub(if item.is_alarm { item.bytes() } else { 0 });
        if is_prefix {
            removal.first = item.sequence + 1;
        }
        removal.items.push((item, true));
    }

    removal
}

impl Batch<'_> {
    /// Appends an encoded item, unless its sink has just been removed. Returns its sequence number.
    pub(crate) fn enqueue(&mut self, site: &SiteId, sink: u64, value: Bytes, class: ItemClass) -> Option<u64> {
        let is_alarm = class != ItemClass::Other;
        let id = (site.clone(), sink);
        let mut row = match self.queues.get(&id) {
            Some(Some(row)) => *row,
            _ if self.runtime.definitions.borrow().sink(sink).is_none() => return None,
            _ => self.stored_queue(site, sink).unwrap_or_else(|| QueueRow {
                stream: self.runtime.nonce(),
                next: 1,
                ..QueueRow::default()
            }),
        };
        let key = keys::item(site, sink, row.next, Some(is_alarm));
        let bytes = (key.len() + value.len()) as u64;
        if class == ItemClass::Critical {
            row.last_critical = Some(row.next);
        }
        (row.next, row.items, row.bytes) = (row.next + 1, row.items + 1, row.bytes + bytes);
        row.alarm_bytes += if is_alarm { bytes } else { 0 };
        self.rows.push(RowChange::put(FAMILY, key, value));
        self.queues.insert(id, Some(row));
        Some(row.next - 1)
    }

    /// Removes items from a queue; the caller must have checked that they still exist. Deletes the queue if it is empty
    /// and its sink was removed. Returns the number of dropped items.
    pub(crate) fn dequeue(&mut self, sink: u64, Removal { site, stream, items, first, reported }: Removal) -> u64 {
        let Some(mut row) = self.stored_queue(&site, sink).filter(|row| row.stream == stream) else {
            self.reload_queue(&site, sink);
            return 0;
        };

        let dropped = items.iter().filter(|(_, is_dropped)| *is_dropped).count() as u64;
        if items.iter().any(|(item, _)| item.is_alarm) {
            self.note_changed_alarms(&site);
        }

        for (item, is_dropped) in items {
            if is_dropped && item.is_alarm {
                row.last_dropped_alarm = row.last_dropped_alarm.max(item.sequence);
            }
            (row.items, row.bytes) = (row.items.saturating_sub(1), row.bytes.saturating_sub(item.bytes()));
            row.alarm_bytes = row.alarm_bytes.saturating_sub(if item.is_alarm { item.bytes() } else { 0 });
            self.rows.push(RowChange::delete(FAMILY, item.key));
        }

        (row.first, row.reported, row.dropped) =
            (row.first.max(first), row.reported.max(reported), row.dropped + dropped);
        if dropped > 0 {
            row.dropped_at = Some(self.runtime.context.clock.wall());
        }

        let is_needed = row.items > 0 || self.runtime.definitions.borrow().sink(sink).is_some();
        self.queues.insert((site, sink), is_needed.then_some(row));
        dropped
    }

    /// Counts a dropped message that was never in the queue. The drop is marked as reported, so that the receiver gets
    /// no gap message for it.
    pub(crate) fn count_dropped(&mut self, site: &SiteId, sink: u64, reason: &str) {
        let id = (site.clone(), sink);
        let stored = self.queues.get(&id).copied().flatten().or_else(|| self.stored_queue(site, sink));
        let mut row = stored.unwrap_or(QueueRow { next: 1, ..QueueRow::default() });
        row.dropped += 1;
        row.reported += 1;
        row.dropped_at = Some(self.runtime.context.clock.wall());
        self.queues.insert(id, Some(row));
        self.ledger.sinks.entry(sink).or_default().drop_reason = Some(format!("site {site}: {reason}"));
        count(&self.runtime.settings.counters.items_dropped, 1);
    }

    pub(crate) fn has_queue(&self, site: &SiteId, sink: u64) -> bool {
        self.stored_queue(site, sink).is_some()
    }

    /// Brings the ledger's view of a queue up to date from its row.
    pub(crate) fn reload_queue(&mut self, site: &SiteId, sink: u64) {
        self.publish_queue(site.clone(), sink, self.stored_queue(site, sink));
    }

    pub(super) fn store_queues(&mut self) {
        for ((site, sink), row) in std::mem::take(&mut self.queues) {
            self.set(keys::queue(&site, sink), row.as_ref().map(encode));
            self.publish_queue(site, sink, row);
        }
    }

    fn stored_queue(&self, site: &SiteId, sink: u64) -> Option<QueueRow> {
        self.get(&keys::queue(site, sink))
    }

    fn publish_queue(&mut self, site: SiteId, sink: u64, row: Option<QueueRow>) {
        let is_removed = || self.runtime.definitions.borrow().sink(sink).is_none();
        let row = row.filter(|row| row.items > 0 || row.dropped > row.reported || is_removed());
        let queues = self.ledger.sinks.entry(sink).or_default();
        queues.changed.insert(site.clone());
        let before = match row {
            Some(row) => queues.sites.insert(site, row),
            None => queues.sites.remove(&site),
        };
        queues.bytes = queues.bytes - before.map_or(0, |row| row.bytes) + row.map_or(0, |row| row.bytes);
        queues.filled.notify_one();
        if row.is_some_and(|row| row.bytes > QUEUE_BYTES_MAX.get() || queues.bytes > SINK_BYTES_MAX) {
            queues.overfull.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a queue of 100-byte items. `is_alarm` decides by sequence number which items are alarms.
    fn queue(count: u64, is_alarm: impl Fn(u64) -> bool) -> (QueueRow, Vec<QueuedItem>) {
        let item = |sequence| QueuedItem {
            key: Bytes::new(),
            value: vec![0; 100].into(),
            sequence,
            is_alarm: is_alarm(sequence),
        };
        let items: Vec<QueuedItem> = (1..=count).map(item).collect();
        let alarm_bytes = 100 * items.iter().filter(|item| item.is_alarm).count() as u64;
        (
            QueueRow {
                first: 1,
                next: count + 1,
                items: count,
                bytes: 100 * count,
                alarm_bytes,
                ..QueueRow::default()
            },
            items,
        )
    }

    fn dropped(count: u64, is_alarm: impl Fn(u64) -> bool, target_bytes: u64) -> (Vec<u64>, u64) {
        let (row, items) = queue(count, is_alarm);
        let removal = pick_oldest(SiteId::default_site(), row, target_bytes, items);
        (removal.items.iter().map(|(item, _)| item.sequence).collect(), removal.first)
    }

    #[test]
    fn a_queue_row_without_its_optional_fields_is_read() {
        let row: QueueRow = keys::parse(&encode(&[7, 1, 3, 2, 200, 100, 5, 4])).unwrap();
        assert_eq!((row.reported, row.has_critical_alarm(), row.dropped_at), (4, false, None));
    }

    #[test]
    fn readings_cannot_displace_alarms_within_their_reserve() {
        assert_eq!(dropped(34, |sequence| sequence == 2 || sequence == 3, 3000), (vec![1, 4, 5, 6], 2));
    }

    #[test]
    fn alarms_beyond_their_reserve_are_dropped_oldest_first() {
        assert_eq!(dropped(33, |_| true, 3000), (vec![1, 2, 3], 4));
        assert_eq!(dropped(3, |_| true, 0), (vec![1, 2, 3], 4));
    }

    #[test]
    fn at_the_bound_of_a_cell_the_largest_open_queue_is_trimmed() {
        let row = |bytes| QueueRow { bytes, ..QueueRow::default() };
        let sites = [("small", 1600), ("large", 3200), ("moving", 6400)]
            .map(|(site, bytes)| (site.parse().unwrap(), row(bytes)));
        let mut queues = SinkQueues { sites: sites.into(), bytes: SINK_BYTES_MAX, ..SinkQueues::default() };
        let is_open = |site: &SiteId| site.as_str() != "moving";
        assert_eq!(queues.next_to_trim(is_open), None);
        queues.bytes += 1;
        assert_eq!(queues.next_to_trim(is_open), Some(("large".parse().unwrap(), row(3200), 3000)));
    }
}
