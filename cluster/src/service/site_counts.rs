//! Counts the twins of each site, and those that lack a desired value.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use twin_consensus::refusals::owner_changed;
use twin_core::alarm::Severity;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::twin::Twin;
use twin_core::view::Audience;
use twin_storage::families::{Family, site_twin};

use super::cluster::Cluster;
use crate::cell::Cell;
use crate::grains::load_many;
use crate::limits::{ALARM_SHOWN_FOR, COUNT_PAUSE_TIMES, LATE_AFTER, LOAD_TWINS_MAX};
use crate::refusals::unreadable;

/// The twins of a site in a few numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteCounts {
    /// Number of twins.
    pub twins: u64,
    /// Twins that lack a desired value which their device did not refuse.
    pub unapplied: u64,
    /// Twins that have lacked one for longer than [`LATE_AFTER`].
    pub late: u64,
    /// The twin that has lacked a value for longest, and when that was set; `None`: no twin is late.
    pub latest: Option<(WallTime, TwinId)>,
    /// Twins whose device refuses a desired value.
    pub rejected: u64,
    /// A twin whose device refuses a value.
    pub rejected_by: Option<TwinId>,
    /// Twins with an alarm of the last [`ALARM_SHOWN_FOR`] that has not ended.
    pub alarms: u64,
    /// The newest of these alarms.
    pub latest_alarm: Option<SiteAlarm>,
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
    /// When the twin took it.
    pub at: WallTime,
}

impl SiteCounts {
    fn add(&mut self, twin: &Twin, now: WallTime) -> Result<(), Refusal> {
        let before = |span: Duration| WallTime::new(now.get().saturating_sub(span.as_millis() as i64));
        let view = twin.view(&Audience::BackOffice)?;
        let unapplied = view.unapplied().map_err(|error| unreadable(twin.id(), error))?;
        self.twins += 1;
        if unapplied.is_rejected {
            self.rejected += 1;
            self.rejected_by.get_or_insert_with(|| twin.id().clone());
        }
        if let Some(since) = unapplied.since {
            self.unapplied += 1;
            if since < before(LATE_AFTER) {
                self.late += 1;
                if self.latest.as_ref().is_none_or(|(oldest, _)| since < *oldest) {
                    self.latest = Some((since, twin.id().clone()));
                }
            }
        }
        if let Some(taken) = twin.alarms().and_then(|alarms| alarms.latest_open(before(ALARM_SHOWN_FOR))) {
            self.alarms += 1;
            if self.latest_alarm.as_ref().is_none_or(|latest| latest.at < taken.taken_at) {
                self.latest_alarm = Some(SiteAlarm {
                    twin: twin.id().clone(),
                    name: taken.alarm.name.clone(),
                    severity: taken.alarm.severity,
                    at: taken.taken_at,
                });
            }
        }
        Ok(())
    }
}

impl Cluster {
    /// Counts the twins of each site that has any, as they are applied here. Takes little of the node at a time, and so a while where there
    /// are many: it pauses for [`COUNT_PAUSE_TIMES`] times as long as it reads.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] where rows cannot be read.
    pub async fn count_twins(&self) -> Result<BTreeMap<SiteId, SiteCounts>, Refusal> {
        let (mut counts, mut after) = (BTreeMap::new(), None);
        loop {
            let (cell, now, begun) =
                (self.inner.cell.clone(), self.inner.node.clock.wall(), self.inner.node.clock.monotonic());
            let page = tokio::task::spawn_blocking(move || count_page(&cell, counts, after, now)).await;
            (counts, after) = page.unwrap_or_else(|_| Err(owner_changed()))?;
            if after.is_none() {
                return Ok(counts);
            }
            let took = self.inner.node.clock.monotonic().saturating_sub(begun);
            sleep_until(Instant::now() + took * COUNT_PAUSE_TIMES).await;
        }
    }
}

type SiteCountsPage = (BTreeMap<SiteId, SiteCounts>, Option<bytes::Bytes>);

/// Adds the twins that come behind a key of the listing. Gives the key of the last one, if there are more.
fn count_page(
    cell: &Cell,
    mut counts: BTreeMap<SiteId, SiteCounts>,
    after: Option<bytes::Bytes>,
    now: WallTime,
) -> Result<SiteCountsPage, Refusal> {
    let scan = cell.reader().scan(Family::SiteTwin, &[], after.as_deref(), LOAD_TWINS_MAX);
    let scan = scan.map_err(|error| unreadable("the listing", error))?;
    let listed: Vec<(SiteId, TwinId)> = scan
        .rows
        .iter()
        .map(|(key, _)| site_twin::decode(key).map_err(|error| unreadable("the listing", error)))
        .collect::<Result<_, _>>()?;
    let ids: Vec<TwinId> = listed.iter().map(|(_, twin)| twin.clone()).collect();
    for ((site, _), twin) in listed.into_iter().zip(load_many(cell.reader(), &ids)?) {
        let twin = twin?;
        // One that was deleted since the scan does not count.
        if twin.exists() {
            counts.entry(site).or_default().add(&twin, now)?;
        }
    }
    Ok((counts, scan.rows.into_iter().last().map(|(key, _)| key).filter(|_| scan.more)))
}
