//! Writes and trims a site's record: past alarms, notes, and the departures of twins.
//!
//! **Invariant:** a full record drops the oldest entries of the twin whose entries take the most space, so a flapping
//! device does not evict other devices' entries.
//!
//! Past alarms are recorded only while a series has `keep` or `decimals`, so a cluster that needs no reports does not
//! store them.

use std::collections::{BinaryHeap, VecDeque};

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};
use twin_automation::{Alarm, Environment as _, Note, RecordEntry, SiteTime};
use twin_cluster::rows::encode;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::GroupReader;
use twin_storage::families::RowType;

use crate::alarm_list::ListedAlarm;
use crate::batch::Batch;
use crate::jobs::{Leader, pause};
use crate::keys::{self, FAMILY};
use crate::limits::{EXPIRY_INTERVAL, NOTES_MAX, PAGE, RECORD_BYTES_MAX, RECORD_KEEP_MS, RECORD_TRIM_BYTES};

/// The reserved alarm number under which notes about a twin's removal from alarm rules are stored. No alarm has this
/// number.
pub(crate) const REMOVAL_NUMBER: u64 = 0;
/// The reserved alarm number under which notes about a change of a twin's limit, offset or site are stored. No alarm
/// has this number.
pub(crate) const ADJUSTMENT_NUMBER: u64 = u64::MAX;

record! {
    pub(crate) struct RecordRow {
        /// When the entry was last changed, on the site's clock, so that a wrong wall clock cannot expire the entry.
        written: SiteTime,
        pub(crate) entry: RecordEntry,
    }
}

fn notes_key(site: &SiteId, twin: Option<&TwinId>, alarm: &Alarm) -> Bytes {
    keys::record(site, twin, (alarm.opened_at, alarm.number), b'n')
}

fn notes_in(row: Option<RecordRow>) -> Vec<Note> {
    if let Some(RecordRow { entry: RecordEntry::Notes(notes), .. }) = row { notes } else { Vec::new() }
}

/// Attaches an alarm's notes, skipping empty ones. An open alarm has no notes until it is acknowledged.
fn add_notes(mut alarm: Alarm, read: impl FnOnce(&Alarm) -> Option<RecordRow>) -> Alarm {
    if alarm.acknowledged.is_some() || !alarm.is_open() {
        alarm.notes = notes_in(read(&alarm));
        alarm.notes.retain(|note| !note.text.is_empty());
    }
    alarm
}

/// Attaches a listed alarm's stored notes. Does blocking I/O.
pub(crate) fn with_notes(reader: &GroupReader, ListedAlarm { site, twin, alarm }: ListedAlarm) -> ListedAlarm {
    let alarm = add_notes(alarm, |alarm| keys::read(reader, &notes_key(&site, twin.as_ref(), alarm)).ok()?);
    ListedAlarm { site, twin, alarm }
}

/// Finds the latest recorded alarm of a twin, or of the site itself, that `is_wanted` accepts. Does blocking I/O.
pub(crate) fn find_recorded(
    reader: &GroupReader,
    site: &SiteId,
    twin: Option<&TwinId>,
    is_wanted: impl Fn(&Alarm) -> bool,
) -> Result<Option<Alarm>, Refusal> {
    let mut latest = None;
    keys::each(reader, (FAMILY, &keys::alarm_position(&RowType::RECORD, site, twin, None)), |_, value| {
        if let RecordRow { entry: RecordEntry::Alarm(alarm), .. } = keys::parse(value)?
            && is_wanted(&alarm)
        {
            latest = Some(*alarm);
        }
        Ok(())
    })?;
    Ok(latest)
}

impl Batch<'_> {
    pub(crate) fn with_notes(&self, site: &SiteId, twin: Option<&TwinId>, alarm: Alarm) -> Alarm {
        add_notes(alarm, |alarm| self.get(&notes_key(site, twin, alarm)))
    }

    pub(crate) fn record_alarm(&mut self, site: &SiteId, twin: Option<&TwinId>, alarm: &Alarm) {
        let key = keys::record(site, twin, (alarm.opened_at, alarm.number), b'a');
        self.record(site, key, RecordEntry::Alarm(Box::new(Alarm { sinks: Vec::new(), ..alarm.clone() })));
    }

    pub(crate) fn record_note(&mut self, site: &SiteId, twin: Option<&TwinId>, alarm: &Alarm, note: Note) {
        self.add_note(site, notes_key(site, twin, alarm), note);
    }

    pub(crate) fn copy_notes(&mut self, site: &SiteId, twin: &TwinId, from: &Alarm, to: &Alarm) {
        let notes = notes_in(self.get(&notes_key(site, Some(twin), from)));
        if !notes.is_empty() {
            self.record(site, notes_key(site, Some(twin), to), RecordEntry::Notes(notes));
        }
    }

    pub(crate) fn record_retag(
        &mut self,
        site: &SiteId,
        twin: &TwinId,
        removal: Option<Box<Note>>,
        adjustment: Option<Box<Note>>,
    ) {
        for (number, note) in [(REMOVAL_NUMBER, removal), (ADJUSTMENT_NUMBER, adjustment)] {
            if let Some(note) = note {
                self.add_note(site, keys::record(site, Some(twin), (note.at, number), b'n'), *note);
            }
        }
    }

    /// Adds a note, unless it has the same author and non-empty text as the last note, as happens after a retry. If the
    /// list is full, the new note replaces the last note.
    fn add_note(&mut self, site: &SiteId, key: Bytes, note: Note) {
        let mut notes = notes_in(self.get(&key));
        if note.text.is_empty() || notes.last().is_none_or(|last| last.by != note.by || last.text != note.text) {
            notes.truncate(NOTES_MAX - 1);
            notes.push(note);
            self.record(site, key, RecordEntry::Notes(notes));
        }
    }

    pub(crate) fn record(&mut self, site: &SiteId, key: Bytes, entry: RecordEntry) {
        let value = encode(&RecordRow { written: self.runtime.site_time(site), entry });
        let grown = self.ledger.recorded_bytes.entry(site.clone()).or_default();
        *grown += (key.len() + value.len()) as u64;
        if *grown > RECORD_TRIM_BYTES {
            self.runtime.signals.record.notify_one();
        }
        self.clocks.insert(site.clone());
        self.set(key, Some(value));
    }

    /// Deletes an entry that has not expired, and increments its twin's count of dropped entries.
    fn drop_entry(&mut self, site: &SiteId, key: Bytes) {
        let counter = keys::record(site, keys::twin_of_alarm(&key).as_ref(), (WallTime::default(), 0), b'x');
        let before = match self.get(&counter) {
            Some(RecordRow { entry: RecordEntry::Dropped(before, _), .. }) => before,
            _ => 0,
        };
        let entry = RecordEntry::Dropped(before + 1, keys::parse_record(&key).0.min(self.runtime.context.clock.wall()));
        self.set(counter, Some(encode(&RecordRow { written: self.runtime.site_time(site), entry })));
        self.set(key, None);
    }
}

/// Trims all records once an hour. Also trims a record as soon as it has grown by [`RECORD_TRIM_BYTES`]. Never returns.
pub(crate) async fn run(leader: &Leader) {
    let mut all_at = Instant::now();
    loop {
        let sites = if timeout_at(all_at, leader.runtime.signals.record.notified()).await.is_ok() {
            let mut ledger = leader.runtime.ledger.lock();
            Ok(ledger.recorded_bytes.extract_if(|_, bytes| *bytes > RECORD_TRIM_BYTES).map(|(site, _)| site).collect())
        } else {
            all_at = Instant::now() + EXPIRY_INTERVAL;
            leader.blocking(|leader| keys::sites_with(leader.cell.reader(), &RowType::RECORD)).await
        };
        for site in sites.unwrap_or_default() {
            let begun = Instant::now();
            if let Err(refusal) = trim(leader, &site).await {
                tracing::debug!(%site, %refusal, "failed to trim the record of past alarms; retrying later");
            }
            // Pause for as long as the work took, to leave half of the time to other work.
            pause(begun.elapsed()).await;
        }
    }
}

async fn trim(leader: &Leader, site: &SiteId) -> Result<(), Refusal> {
    let Some(now) = leader.runtime.running_time(site).filter(|_| leader.is_open(site)) else { return Ok(()) };
    let prefix = keys::of_site(&RowType::RECORD, site);
    // Alarms and notes are kept at least as long as the readings. Departures are kept longer, since they attribute the
    // points of a series to tenures.
    let points_ms = leader.runtime.definitions().longest_keep_ms();
    let read = move |leader: &Leader| {
        let mut expired = Vec::new();
        let mut owners: Vec<OwnerRows> = Vec::new();
        let mut owner = None;
        keys::each(leader.cell.reader(), (FAMILY, &prefix), |key, value| {
            let row: RecordRow = keys::parse(value)?;
            let is_departure = matches!(row.entry, RecordEntry::Departure(_));
            let keep_ms = if is_departure { RECORD_KEEP_MS + points_ms } else { RECORD_KEEP_MS.max(points_ms) };
            if now.since(row.written) > keep_ms {
                expired.push(Bytes::copy_from_slice(key));
            } else if !matches!(row.entry, RecordEntry::Dropped(..)) {
                let twin = Some(keys::twin_of_alarm(key));
                if owner != twin {
                    owner = twin;
                    owners.push(VecDeque::new());
                }
                let at = owners.len() - 1;
                owners[at].push_back((Bytes::copy_from_slice(key), (key.len() + value.len()) as u64));
            }
            Ok(())
        })?;
        Ok((expired, excess(owners, RECORD_BYTES_MAX)))
    };

    let (expired, dropped) = leader.blocking(read).await?;

    let pages = expired.chunks(PAGE).map(|page| (page, false)).chain(dropped.chunks(PAGE).map(|page| (page, true)));
    for (page, is_dropped) in pages {
        let delete = |batch: &mut Batch<'_>| {
            if !leader.is_open(site) {
                return Err(owner_changed());
            }
            for key in page.iter().cloned() {
                if is_dropped { batch.drop_entry(site, key) } else { batch.set(key, None) }
            }
            Ok(())
        };
        leader.runtime.write(delete).await??;
    }
    Ok(())
}

/// The keys and sizes of one twin's entries, oldest first.
type OwnerRows = VecDeque<(Bytes, u64)>;

/// Picks the entries whose removal brings a record within its budget.
fn excess(mut owners: Vec<OwnerRows>, budget_bytes: u64) -> Vec<Bytes> {
    let size = |rows: &OwnerRows| rows.iter().map(|(_, bytes)| bytes).sum::<u64>();
    let mut largest: BinaryHeap<(u64, usize)> = owners.iter().map(size).zip(0..).collect();
    let mut total: u64 = owners.iter().map(size).sum();
    let mut picked = Vec::new();
    while total > budget_bytes
        && let Some((own_bytes, at)) = largest.pop()
        && let Some((key, bytes)) = owners[at].pop_front()
    {
        total -= bytes;
        largest.push((own_bytes - bytes, at));
        picked.push(key);
    }
    picked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flapping_device_loses_its_own_oldest_entries() {
        let rows = |twin: &str, count| (0..count).map(|at| (format!("{twin}{at}").into(), 10)).collect();
        assert_eq!(excess(vec![rows("quiet", 2), rows("flapping", 6)], 50), ["flapping0", "flapping1", "flapping2"]);
        assert!(excess(vec![rows("quiet", 2), rows("flapping", 6)], 80).is_empty());
    }
}
