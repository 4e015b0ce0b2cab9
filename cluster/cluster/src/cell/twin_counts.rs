//! Counts each site's twins, in total and by condition, such as unapplied desired values or faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};
use twin_consensus::refusals::owner_changed;
use twin_core::alarm::Severity;
use twin_core::availability::{StoredAvailability, WITHOUT_CONNECTION};
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::{AttachmentNo, WallTime};
use twin_core::refusal::Refusal;
use twin_core::rows::{HomeRow, RowKind, decode};
use twin_core::view::{StoredTwin, UnappliedDesired};
use twin_storage::SameKeyRows;
use twin_storage::families::{Family, twin_alarms, twin_head};

use super::handle::CellHandle;
use crate::cell::grains::load_many;
use crate::limits::{
    ALARM_SHOWN_FOR, COUNT_PAUSE_TIMES, DAMAGED_TWINS_MAX, LATE_AFTER, LOAD_TWINS_MAX, LOST_DEVICES_MAX,
    OFFLINE_CAUSES_MAX, QUERY_PAGE_TWINS,
};
use crate::refusals::unreadable;

/// Summary counts of a site's twins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteCounts {
    /// Number of twins.
    pub twins: u64,
    /// Twins with a desired value that their device has neither applied nor rejected.
    pub unapplied: u64,
    /// Twins with a desired value that has been unapplied for longer than [`LATE_AFTER`].
    pub late: u64,
    /// The oldest late desired value: when it was set, and its twin. `None` if no twin is late.
    pub latest: Option<(WallTime, TwinId)>,
    /// Twins whose device has rejected a desired value.
    pub rejected: u64,
    /// One of the twins whose device has rejected a value.
    pub rejected_by: Option<TwinId>,
    /// The number of twins whose devices are held after a restore, and the id of the first such twin. A held device
    /// keeps the desired values that it received after the backup.
    pub held: Option<(u64, TwinId)>,
    /// Twins with an open alarm that was raised within the last [`ALARM_SHOWN_FOR`].
    pub alarms: u64,
    /// The newest of the open alarms counted in `alarms`.
    pub latest_alarm: Option<SiteAlarm>,
    /// Twins whose device last connected over MQTT.
    pub mqtt: u64,
    /// MQTT twins whose device disconnected on purpose and is not overdue.
    pub mqtt_left: u64,
    /// Twins whose device is connected over MQTT now.
    pub mqtt_connected: u64,
    /// MQTT devices that have lost their connection, whether or not their twins record that yet. The list is capped at
    /// `LOST_DEVICES_MAX`.
    pub mqtt_lost: Vec<(TwinId, AttachmentNo, StoredAvailability)>,
    /// The twins whose devices now report under another id; `None` if there are no such twins.
    pub renamed: Option<FaultCount>,
    /// The devices that are declared offline, grouped by the cause that they share. The empty key collects the devices
    /// with an individual fault, and the devices whose cause is not among the first [`OFFLINE_CAUSES_MAX`] causes.
    pub offline: BTreeMap<String, FaultCount>,
    /// Devices that are disconnected, or whose gateway is, but that are not declared offline. Excludes devices that
    /// have never been heard from, and devices whose messages arrive without a connection of their own.
    pub disconnected: u64,
    /// The devices that are not declared offline, but have a fault that leaves some of their values unknown, such as a
    /// broken sensor.
    pub sensor_faults: Option<FaultCount>,
    /// The twins with a missing or unreadable row, up to [`DAMAGED_TWINS_MAX`].
    pub damaged: BTreeSet<TwinId>,
}

/// A count of a site's devices that have one kind of fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultCount {
    /// Number of devices.
    pub devices: u64,
    /// The device that has had the fault longest.
    pub twin: TwinId,
    /// The availability that was declared for that device.
    pub availability: StoredAvailability,
}

impl FaultCount {
    fn add(count: Option<Self>, twin: TwinId, availability: StoredAvailability) -> Self {
        match count {
            Some(count) if count.availability.since <= availability.since => {
                Self { devices: count.devices + 1, ..count }
            }
            count => Self { devices: count.map_or(1, |count| count.devices + 1), twin, availability },
        }
    }
}

/// An alarm of a site's device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteAlarm {
    /// The device.
    pub twin: TwinId,
    /// The alarm's name, such as `freezer-too-warm`.
    pub name: String,
    /// The alarm's severity.
    pub severity: Severity,
    /// When the twin recorded the alarm.
    pub at: WallTime,
}

impl SiteCounts {
    fn add_twin(&mut self, rows: &SameKeyRows, unapplied: UnappliedDesired, now: WallTime) -> Result<(), Refusal> {
        let id = || twin_head::decode(&rows.key).map_err(|error| unreadable("a twin's id", error));
        self.twins += 1;
        if unapplied.is_rejected {
            self.rejected += 1;
            if self.rejected_by.is_none() {
                self.rejected_by = Some(id()?);
            }
        }
        if let Some(since) = unapplied.since {
            self.unapplied += 1;
            if since < before(now, LATE_AFTER) {
                self.late += 1;
                if self.latest.as_ref().is_none_or(|(oldest, _)| since < *oldest) {
                    self.latest = Some((since, id()?));
                }
            }
        }
        Ok(())
    }

    fn add_fault(&mut self, twin: TwinId, availability: StoredAvailability) {
        if !availability.declared.is_offline() {
            self.sensor_faults = Some(FaultCount::add(self.sensor_faults.take(), twin, availability));
            return;
        }
        let mut cause = availability.declared.cause.clone();
        if self.offline.len() >= OFFLINE_CAUSES_MAX && !self.offline.contains_key(&cause) {
            cause.clear();
        }
        let count = FaultCount::add(self.offline.remove(&cause), twin, availability);
        self.offline.insert(cause, count);
    }

    fn add_alarm(&mut self, alarm: SiteAlarm) {
        self.alarms += 1;
        if self.latest_alarm.as_ref().is_none_or(|latest| latest.at < alarm.at) {
            self.latest_alarm = Some(alarm);
        }
    }
}

fn before(now: WallTime, span: Duration) -> WallTime {
    WallTime::new(now.get().saturating_sub(span.as_millis() as i64))
}

type CountsBySite = BTreeMap<SiteId, SiteCounts>;

/// A function that counts one page of rows, starting after the given key, and adds the result to the totals. Returns
/// the cursor of the next page, if there are more rows.
type CountPage = fn(&CellHandle, &mut CountsBySite, Option<&[u8]>, WallTime) -> Result<Option<Bytes>, Refusal>;

impl CellHandle {
    /// Counts the twins of each non-empty site in the local replica. The count is throttled, and so is slow with many
    /// twins: after each read, it sleeps for [`COUNT_PAUSE_TIMES`] times the duration of that read.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if rows cannot be read.
    pub async fn count_twins(&self) -> Result<BTreeMap<SiteId, SiteCounts>, Refusal> {
        let counts = self.count_pages(count_twins, BTreeMap::new()).await?;
        let counts = self.count_pages(find_twins_without_home, counts).await?;
        let counts = self.count_pages(find_twins_without_head, counts).await?;
        self.count_pages(count_alarms, counts).await
    }

    async fn count_pages(&self, count: CountPage, mut counts: CountsBySite) -> Result<CountsBySite, Refusal> {
        let mut after: Option<Bytes> = None;
        loop {
            let cell = self.clone();
            let clock = self.node.clock.clone();
            let page = tokio::task::spawn_blocking(move || {
                let begun = clock.monotonic();
                let next = count(&cell, &mut counts, after.as_deref(), clock.wall())?;
                Ok((counts, next, clock.monotonic().saturating_sub(begun)))
            });
            let took;
            (counts, after, took) = page.await.unwrap_or_else(|_| Err(owner_changed()))?;
            if after.is_none() {
                return Ok(counts);
            }
            sleep_until(Instant::now() + took * COUNT_PAUSE_TIMES).await;
        }
    }
}

/// Counts a page of twins, in the order in which their rows are stored. Like a query, it reads the rows without loading
/// the twins.
fn count_twins(
    cell: &CellHandle,
    counts: &mut CountsBySite,
    after: Option<&[u8]>,
    now: WallTime,
) -> Result<Option<Bytes>, Refusal> {
    let reader = cell.store.reader();
    let page = reader.join(&[Family::TwinHead, Family::TwinHot, Family::TwinDesired], &[], after, QUERY_PAGE_TWINS);
    let page = page.map_err(|error| unreadable("twins", error))?;
    for rows in &page.rows {
        if count_twin(cell, counts, rows, now).is_err() {
            add_damaged(counts, site_in_head(rows.value(0)), &rows.key);
        }
    }
    Ok(page.next)
}

fn count_twin(cell: &CellHandle, counts: &mut CountsBySite, rows: &SameKeyRows, now: WallTime) -> Result<(), Refusal> {
    let broken = |error: &dyn std::fmt::Display| unreadable(String::from_utf8_lossy(&rows.key), error);
    let twin = StoredTwin { head: rows.value(0), hot: rows.value(1), desired: rows.value(2) };
    let site = SiteId::new(twin.site().map_err(|error| broken(&error))?).map_err(|error| broken(&error))?;
    let unapplied = twin.view().and_then(|view| view.unapplied()).map_err(|error| broken(&error))?;

    let site_counts = counts.entry(site.clone()).or_default();
    site_counts.add_twin(rows, unapplied, now)?;

    let availability = twin.availability().map_err(|error| broken(&error))?;
    let id = || twin_head::decode(&rows.key).map_err(|error| broken(&error));
    if twin.is_held().map_err(|error| broken(&error))? {
        site_counts.held.get_or_insert((0, id()?)).0 += 1;
    }
    match &availability {
        Some(stored) if stored.declared.has_fault() => site_counts.add_fault(id()?, stored.clone()),
        Some(stored) if stored.declared.is_renamed() => {
            site_counts.renamed = Some(FaultCount::add(site_counts.renamed.take(), id()?, stored.clone()));
        }
        _ => {}
    }

    let is_declared =
        |stored: &StoredAvailability| stored.declared.is_offline() || stored.declared.reason == WITHOUT_CONNECTION;
    if !availability.as_ref().is_some_and(is_declared) && twin.heard_at().map_err(|error| broken(&error))?.is_some() {
        let name = twin.gateway().map_err(|error| broken(&error))?.and_then(|(_, name)| name.parse().ok());
        let id = id()?;
        let is_connected =
            name.is_some_and(|name| cell.is_connected_through(&GatewayId { site: site.clone(), name }, &id));
        site_counts.disconnected += u64::from(!is_connected);
    }

    if let Some((mqtt, _)) = &cell.node.options.mqtt_gateway
        && twin.last_gateway().map_err(|error| broken(&error))?.is_some_and(|(_, name)| name == mqtt.as_str())
    {
        let is_connected = cell.is_connected_through(&GatewayId { site, name: mqtt.clone() }, &id()?);
        site_counts.mqtt += 1;
        site_counts.mqtt_left += u64::from(availability.as_ref().is_some_and(|stored| stored.declared.has_left()));
        site_counts.mqtt_connected += u64::from(is_connected);

        let Some(stored) = availability.filter(|stored| stored.declared.state.is_some()) else { return Ok(()) };
        let is_lost = !is_connected && (!stored.declared.is_offline() || stored.declared.is_lost());
        if is_lost && site_counts.mqtt_lost.len() < LOST_DEVICES_MAX {
            let attachment = twin.view().and_then(|view| view.attachment()).map_err(|error| broken(&error))?;
            site_counts.mqtt_lost.push((id()?, attachment, stored));
        }
    }

    Ok(())
}

/// Scans a page of head rows for twins whose home row is missing or unreadable.
fn find_twins_without_home(
    cell: &CellHandle,
    counts: &mut CountsBySite,
    after: Option<&[u8]>,
    _: WallTime,
) -> Result<Option<Bytes>, Refusal> {
    let page = cell.store.reader().join(&[Family::TwinHead, Family::Home], &[], after, QUERY_PAGE_TWINS);
    let page = page.map_err(|error| unreadable("twins", error))?;
    for rows in page.rows.iter().filter(|rows| home(rows.value(1)).is_none()) {
        add_damaged(counts, site_in_head(rows.value(0)), &rows.key);
    }
    Ok(page.next)
}

/// Scans a page of home rows for twins whose head row is missing, unreadable or from another incarnation.
fn find_twins_without_head(
    cell: &CellHandle,
    counts: &mut CountsBySite,
    after: Option<&[u8]>,
    _: WallTime,
) -> Result<Option<Bytes>, Refusal> {
    let page = cell.store.reader().join(&[Family::Home, Family::TwinHead], &[], after, QUERY_PAGE_TWINS);
    let page = page.map_err(|error| unreadable("twins", error))?;
    for rows in &page.rows {
        let incarnation = StoredTwin { head: rows.value(1), ..StoredTwin::default() }.incarnation().ok();
        let home = home(rows.value(0)).filter(|home| Some(home.incarnation) != incarnation);
        add_damaged(counts, home.map(|home| home.site), &rows.key);
    }
    Ok(page.next)
}

fn home(row: Option<&[u8]>) -> Option<HomeRow> {
    decode(RowKind::Home, row?).ok()
}

fn site_in_head(head: Option<&[u8]>) -> Option<SiteId> {
    SiteId::new(StoredTwin { head, ..StoredTwin::default() }.site().ok()?).ok()
}

fn add_damaged(counts: &mut CountsBySite, site: Option<SiteId>, key: &[u8]) {
    let Some(site) = site else { return };
    let damaged = &mut counts.entry(site).or_default().damaged;
    if damaged.len() < DAMAGED_TWINS_MAX {
        damaged.extend(twin_head::decode(key).ok());
    }
}

/// Scans a page of the twins that have ever raised an alarm, and counts those with a recent open alarm.
fn count_alarms(
    cell: &CellHandle,
    counts: &mut CountsBySite,
    after: Option<&[u8]>,
    now: WallTime,
) -> Result<Option<Bytes>, Refusal> {
    let reader = cell.store.reader();
    let scan = reader.scan(Family::TwinAlarms, &[], after, LOAD_TWINS_MAX);
    let scan = scan.map_err(|error| unreadable("alarms", error))?;
    let ids = scan.rows.iter().map(|(key, _)| twin_alarms::decode(key)).collect::<Result<Vec<TwinId>, _>>();

    for twin in load_many(reader, &ids.map_err(|error| unreadable("a twin's id", error))?)? {
        // Skip a damaged twin, since an earlier pass has already counted it.
        let Ok(twin) = twin else { continue };
        let open = twin.alarms().and_then(|alarms| alarms.latest_open(before(now, ALARM_SHOWN_FOR)));
        // A twin that was deleted since the scan has no site.
        if let Some((site, taken)) = twin.site().zip(open) {
            counts.entry(site.clone()).or_default().add_alarm(SiteAlarm {
                twin: twin.id().clone(),
                name: taken.alarm.name.clone(),
                severity: taken.alarm.severity,
                at: taken.taken_at,
            });
        }
    }

    Ok(scan.rows.into_iter().last().map(|(key, _)| key).filter(|_| scan.more))
}
