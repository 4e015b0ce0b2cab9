//! Raises an alarm for device ids that have no twin, but keep posting values for a property that has a limit. A
//! possible cause is that a probe's id was mistyped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use twin_automation::{Alarm, AlarmSource, Audience, Definitions, Ending, UNKNOWN_DEVICES_ALARM};
use twin_automation_engine::{AlarmRows, Automation, AutomationSettings, details_naming};
use twin_core::alarm::Severity;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use crate::feature::Ingest;
use crate::limits::{UNKNOWN_CHECK_INTERVAL, UNKNOWN_FOR, UNKNOWN_IDS_MAX, UNKNOWN_RENEW_AFTER};

/// The monotonic times of the first and the latest message from each unknown device id. Kept in memory, so lost in a
/// failover.
#[derive(Debug, Default)]
pub(crate) struct UnknownDevices(BTreeMap<TwinId, (Duration, Duration)>);

impl UnknownDevices {
    /// Records a message. If the map is full, evicts the id that has posted for the shortest time.
    pub(crate) fn hear(&mut self, id: TwinId, now: Duration) {
        self.forget_silent(now);
        if self.0.len() >= UNKNOWN_IDS_MAX && !self.0.contains_key(&id) {
            let briefest = self.0.iter().min_by_key(|(_, (first, last))| (last.saturating_sub(*first), *last));
            briefest.map(|(id, _)| id.clone()).into_iter().for_each(|id| _ = self.0.remove(&id));
        }
        self.0.entry(id).or_insert((now, now)).1 = now;
    }

    fn forget_silent(&mut self, now: Duration) {
        self.0.retain(|_, (_, last)| now < *last + UNKNOWN_FOR);
    }

    /// Returns the ids that have posted for long enough to raise the alarm.
    fn due(&self) -> Vec<TwinId> {
        self.0.iter().filter(|(_, (first, last))| *first + UNKNOWN_FOR <= *last).map(|(id, _)| id.clone()).collect()
    }
}

/// The state of the unknown-devices alarm while it may be open.
#[derive(Debug)]
struct Raised {
    /// The earliest time at which the alarm may clear.
    until: Duration,
    /// The ids in the last notification, and the time of that notification.
    told: Option<(Vec<TwinId>, Duration)>,
}

impl Raised {
    /// Returns true if a new alarm should supersede the open alarm, which may have been acknowledged.
    fn renews(&self, due: &[TwinId], now: Duration) -> bool {
        self.told
            .as_ref()
            .is_some_and(|(ids, at)| *at + UNKNOWN_RENEW_AFTER <= now && due.iter().any(|id| !ids.contains(id)))
    }
}

/// Builds the alarm for `ids`. The devices belong to no site, so the alarm notifies the fallback of every policy.
fn alarm(ids: &[TwinId], definitions: &Definitions, now: WallTime) -> Alarm {
    let members = [
        ("unwatched".into(), i64::try_from(ids.len()).unwrap_or(i64::MAX).into()),
        ("reason".into(), "their ids have no twin; see `twinctl messages`, or the boxes' maps".into()),
    ];
    let fallbacks: BTreeSet<u64> = definitions.policies.iter().map(|policy| policy.number).collect();
    Alarm {
        details: details_naming(members.into(), "devices", ids.iter().map(TwinId::as_str)),
        audience: Some(Box::new(Audience { fallbacks, ..Audience::default() })),
        ..Alarm::new(0, AlarmSource::System, UNKNOWN_DEVICES_ALARM.to_owned(), Severity::Major, now)
    }
}

impl Ingest {
    /// The monotonic time, which a simulation speeds up.
    pub(crate) fn sender_time(&self) -> Duration {
        self.cell.settings::<AutomationSettings>().delivery_time(self.cell.clock())
    }

    /// Keeps the unknown-devices alarm up to date until the leadership ends.
    pub(crate) async fn follow_unknown_devices(&self) {
        let speedup = self.cell.settings::<AutomationSettings>().delivery_speedup.unwrap_or(1);
        *self.state.unknown.lock() = UnknownDevices::default();

        // An earlier leader may have opened the alarm.
        let mut raised = Some(Raised { until: self.sender_time() + UNKNOWN_FOR, told: None });
        while self.cell.pause(UNKNOWN_CHECK_INTERVAL / speedup).await {
            if let Err(refusal) = self.update_alarm(&mut raised).await {
                tracing::debug!(%refusal, "failed to follow the devices without a twin; retrying");
            }
        }
    }

    async fn update_alarm(&self, raised: &mut Option<Raised>) -> Result<(), Refusal> {
        let now = self.sender_time();
        let (due, is_quiet) = {
            let mut unknown = self.state.unknown.lock();
            unknown.forget_silent(now);
            (unknown.due(), unknown.0.is_empty())
        };
        let ends = is_quiet && raised.as_ref().is_some_and(|raised| raised.until <= now);
        let renews = raised.as_ref().is_some_and(|raised| raised.renews(&due, now));
        if due.is_empty() && !ends {
            return Ok(());
        }

        let site = SiteId::default_site();
        let automation = self.cell.feature::<Automation>();
        let (definitions, _) = automation.definitions_in_use()?;
        let write = |rows: &mut AlarmRows<'_, '_>| match (rows.is_open(&site), ends) {
            (true, true) => rows.end_lapse(&site, UNKNOWN_DEVICES_ALARM, Ending::Deselected),
            (true, false) => rows.raise_lapse(&site, alarm(&due, &definitions, self.cell.clock().wall()), renews),
            (false, _) => {}
        };
        automation.write_alarm_rows(write).await?;

        let told = raised.take().and_then(|raised| raised.told).filter(|_| !renews).or(Some((due, now)));
        *raised = (!ends).then_some(Raised { until: now, told });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn an_id_is_due_after_two_hours_of_messages_despite_a_flood_of_others() {
        let id: TwinId = "probe-1".parse().unwrap();
        let mut unknown = UnknownDevices::default();
        unknown.hear(id.clone(), Duration::ZERO);
        unknown.hear(id.clone(), HOUR);
        for other in 0..2 * UNKNOWN_IDS_MAX {
            unknown.hear(format!("a-{other}").parse().unwrap(), HOUR);
        }
        assert_eq!((unknown.due(), unknown.0.len()), (vec![], UNKNOWN_IDS_MAX));

        unknown.hear(id.clone(), 2 * HOUR);
        assert_eq!(unknown.due(), std::slice::from_ref(&id));

        unknown.hear(id, 4 * HOUR);
        assert_eq!(unknown.due(), []);
    }
}
