//! Stored alarm rows, and the interface through which the notification feature accesses them.
//!
//! **Invariant:** [`AlarmRows`] reads alarms and writes rows under the ledger's lock. So it sees an acknowledgement
//! that is still in flight, and each queued message is ordered before or after that acknowledgement.

use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use twin_automation::{Alarm, AlarmChange, Definitions, Environment as _, Item, ItemContent, SiteLookup, SiteTime};
use twin_cluster::rows::encode;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;

use crate::batch::Batch;
use crate::feature::Automation;
use crate::jobs::Leader;
use crate::keys;
use crate::limits::QUEUE_BYTES_MAX;
use crate::queues::{ItemClass, QueueProgress, QueueRow, read_items};
use crate::runtime::site_lookup;

/// Builds the part of a key that identifies an alarm's subject: twin, NUL, source, severity, name. The subject stays
/// the same when the alarm reopens.
pub fn alarm_subject(twin: Option<&TwinId>, alarm: &Alarm) -> Bytes {
    let twin = twin.map_or("", TwinId::as_str).as_bytes();
    [twin, &[0, alarm.source as u8, alarm.severity as u8], alarm.name.as_bytes()].concat().into()
}

impl Batch<'_> {
    /// Writes or deletes an alarm's row in the alarm list.
    pub(crate) fn set_alarm(&mut self, site: &SiteId, twin: Option<&TwinId>, alarm: &Alarm, is_kept: bool) {
        self.set(keys::alarm(site, twin, alarm), is_kept.then(|| encode(alarm)));
        self.note_changed_alarms(site);
    }

    /// Adds a cleared alarm to the site's record, if records are kept. If a notification policy exists, also stores the
    /// alarm for the notification feature, which may not have seen the alarm while it was open.
    pub(crate) fn end_alarm(&mut self, site: &SiteId, twin: Option<&TwinId>, alarm: &Alarm) {
        let definitions = self.runtime.definitions();
        if definitions.keeps_record() {
            self.record_alarm(site, twin, alarm);
        }
        if !definitions.policies.is_empty() {
            let key = [keys::of_site(&RowType::ENDED_ALARM, site), alarm_subject(twin, alarm)].concat();
            self.set(key.into(), Some(encode(alarm)));
        }
    }

    pub(crate) fn note_changed_alarms(&mut self, site: &SiteId) {
        if let Some(sites) = self.ledger.changed_alarms.as_mut().filter(|sites| !sites.contains(site)) {
            sites.insert(site.clone());
        }
    }
}

/// The rows being collected for one log entry. Only rows of [open](Self::is_open) sites may be written.
pub struct AlarmRows<'a, 'b> {
    pub(crate) batch: &'a mut Batch<'b>,
    leader: &'a Leader,
}

impl AlarmRows<'_, '_> {
    /// Returns true if the site is in this cell, and is neither moving nor being deleted.
    pub fn is_open(&self, site: &SiteId) -> bool {
        self.leader.is_open(site)
    }

    /// Reads a site's clock, and stores it with the entry.
    pub fn store_clock(&mut self, site: &SiteId) -> SiteTime {
        self.batch.clocks.insert(site.clone());
        self.leader.runtime.site_time(site)
    }

    /// Reads a row, including writes of log entries that are not applied yet.
    pub fn get<T: DeserializeOwned>(&self, key: &Bytes) -> Option<T> {
        self.batch.get(key)
    }

    /// Writes or deletes a row.
    pub fn set(&mut self, key: Bytes, value: Option<Bytes>) {
        self.batch.set(key, value);
    }

    /// Reads the stored state of this occurrence of an alarm; `None` if the occurrence is no longer open.
    pub fn open_alarm(&self, site: &SiteId, twin: Option<&TwinId>, alarm: &Alarm) -> Option<Alarm> {
        let open: Alarm = self.get(&keys::alarm_position(&RowType::OPEN_ALARM, site, twin, Some(alarm.number)))?;
        (open.opened_at == alarm.opened_at).then(|| self.with_notes(site, twin, open))
    }

    /// Attaches an alarm's stored notes.
    pub fn with_notes(&self, site: &SiteId, twin: Option<&TwinId>, alarm: Alarm) -> Alarm {
        self.batch.with_notes(site, twin, alarm)
    }

    /// Records that a site's alarms have changed, for [`Automation::take_changed_alarms`].
    pub fn note_change(&mut self, site: &SiteId) {
        self.batch.note_changed_alarms(site);
    }

    /// Queues a message about an alarm for a sink, with a human-readable text. Returns its sequence number, or `None`
    /// if the sink was just removed.
    pub fn enqueue(
        &mut self,
        (site, twin): (&SiteId, Option<&TwinId>),
        sink: u64,
        (change, alarm): (AlarmChange, Alarm),
        text: String,
    ) -> Option<u64> {
        let content = ItemContent::Alarm(change, Box::new(Alarm { sinks: Vec::new(), ..alarm }));
        let item = Item { text: Some(text), ..Item::new(twin.cloned(), self.leader.cell.clock().wall(), content) };
        self.batch.enqueue(site, sink, encode(&item), ItemClass::of(&item))
    }

    /// Counts a dropped e-mail in the status of its sink.
    pub fn count_dropped(&mut self, site: &SiteId, sink: u64, reason: &str) {
        self.batch.count_dropped(site, sink, reason);
    }
}

impl Automation {
    /// Commits the rows that `fill` writes, and waits until they are applied.
    pub async fn write_alarm_rows<T>(&self, fill: impl FnOnce(&mut AlarmRows<'_, '_>) -> T) -> Result<T, Refusal> {
        let leader = self.leader()?;
        leader.runtime.write(|batch| fill(&mut AlarmRows { batch, leader: &leader })).await
    }

    /// Returns the sites whose alarms have changed since the last call; `None` if any site may have changed. The
    /// changes may still be in flight.
    pub fn take_changed_alarms(&self) -> Result<Option<Vec<SiteId>>, Refusal> {
        let changed = self.leader()?.runtime.ledger.lock().changed_alarms.replace(<_>::default());
        Ok(changed.map(|sites| sites.into_iter().collect()))
    }

    /// Returns the definitions that this cell's leader uses, and a lookup of site profiles with which callers can
    /// evaluate their own conditions.
    pub fn definitions_in_use(&self) -> Result<(Arc<Definitions>, SiteLookup), Refusal> {
        let runtime = self.leader()?.runtime;
        Ok((runtime.definitions(), site_lookup(&runtime.context)))
    }

    /// Reads a site's clock.
    pub fn site_time(&self, site: &SiteId) -> Result<SiteTime, Refusal> {
        Ok(self.leader()?.runtime.site_time(site))
    }

    /// Reads the progress of a site's queue for a sink. Does blocking I/O.
    pub fn queue_progress(&self, site: &SiteId, sink: u64) -> Result<QueueProgress, Refusal> {
        let row: QueueRow = keys::read(self.cell.reader(), &keys::queue(site, sink))?.unwrap_or_default();
        Ok(QueueProgress { first: row.first, last_dropped: row.last_dropped_alarm })
    }

    /// Reads the sequence number and [subject](alarm_subject) of each opened or repeated alarm in a site's queue for a
    /// sink, oldest first. Does blocking I/O.
    pub fn queued_alarms(&self, site: &SiteId, sink: u64) -> Result<Vec<(u64, Bytes)>, Refusal> {
        let items = read_items(self.cell.reader(), (site, sink), 0, usize::MAX, 2 * QUEUE_BYTES_MAX.get() as usize)?;
        let alarms = items.iter().filter(|stored| stored.is_alarm).filter_map(|stored| {
            match keys::parse(&stored.value).ok()? {
                Item {
                    twin, content: ItemContent::Alarm(AlarmChange::Opened | AlarmChange::Repeated, alarm), ..
                } => Some((stored.sequence, alarm_subject(twin.as_ref(), &alarm))),
                _ => None,
            }
        });
        Ok(alarms.collect())
    }
}
