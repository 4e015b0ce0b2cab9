//! A site's outages. A failed bus, bridge or broker raises a single alarm, which names the affected devices.

use twin_automation::limits::{ALARM_DETAILS_BYTES_MAX, OFFLINE_ALARM_MS};
use twin_automation::{Alarm, AlarmSource, Ending, Environment as _, OutageChange, SiteTime, Stamp};
use twin_core::alarm::Severity;
use twin_core::availability::clipped;
use twin_core::ids::{SiteId, TwinId};
use twin_core::json::compact_len;
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::value::{Members, Value};

use crate::batch::Batch;
use crate::limits::{ALARM_REASON_BYTES_MAX, OUTAGE_DEVICES_NAMED_MAX, OUTAGES_MAX};
use crate::site_alarms::SiteAlarms;

/// The name of the alarm that all outages beyond [`OUTAGES_MAX`] share.
const OTHER_OUTAGES: &str = "devices-offline";

record! {
    /// A failed component, such as a bus, and the devices that are offline because of it.
    #[derive(Debug)]
    pub(crate) struct Outage {
        /// The name of the alarm.
        name: String,
        reason: String,
        /// When the alarm is due, on the site's clock. `alarm_at` is the same deadline in wall time.
        due: SiteTime,
        alarm_at: WallTime,
        devices: u64,
        /// The first offline devices, for the alarm's details.
        named: Vec<TwinId>,
    }
}

impl Outage {
    fn alarm(&self, severity: Severity, at: WallTime) -> Alarm {
        let members =
            [("reason".into(), self.reason.as_str().into()), ("offline".into(), self.devices.cast_signed().into())];
        let details = details_naming(members.into(), "devices", self.named.iter().map(TwinId::as_str));
        Alarm::new(0, AlarmSource::System, self.name.clone(), severity, at).with_details(details)
    }
}

/// Adds a list of `names` to an alarm's details under `key`, with as many names as fit.
pub fn details_naming<'a>(mut members: Members, key: &str, names: impl Iterator<Item = &'a str>) -> Value {
    members.insert(key.into(), Value::Array(Vec::new()));
    let mut bytes = compact_len(&Value::Object(members.clone()));
    let fitting = names.take_while(|name| {
        bytes += name.len() + r#""","#.len();
        bytes <= ALARM_DETAILS_BYTES_MAX
    });
    members.insert(key.into(), Value::Array(fitting.map(Into::into).collect()));
    Value::Object(members)
}

/// Derives an outage's alarm name from its cause: `Modbus bus cold` becomes `modbus-bus-cold-offline`.
pub fn outage_alarm_name(cause: &str) -> String {
    let words = cause.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).chain(["offline"]);
    words.map(str::to_ascii_lowercase).collect::<Vec<_>>().join("-")
}

impl Batch<'_> {
    /// Records that a device has joined or left an outage.
    pub(crate) fn change_outage(&mut self, site: &SiteId, twin: &TwinId, cause: &str, change: OutageChange) {
        let mut row = self.site_alarms(site);
        let mut name = outage_alarm_name(cause);
        let is_known = row.outages.iter().any(|outage| outage.name == name);
        if !is_known && (row.outages.len() >= OUTAGES_MAX || !matches!(change, OutageChange::Joined { .. })) {
            OTHER_OUTAGES.clone_into(&mut name);
        }

        match (row.outages.iter().position(|outage| outage.name == name), change) {
            (None, OutageChange::Joined { reason, due, alarm_at }) => {
                let reason = clipped(&reason, ALARM_REASON_BYTES_MAX);
                row.outages.push(Outage { name, reason, due, alarm_at, devices: 1, named: vec![twin.clone()] });
            }
            (Some(at), OutageChange::Joined { .. }) if !row.outages[at].named.contains(twin) => {
                let outage = &mut row.outages[at];
                outage.devices += 1;
                if outage.named.len() < OUTAGE_DEVICES_NAMED_MAX {
                    outage.named.push(twin.clone());
                }
            }
            (Some(at), OutageChange::Escalated(severity)) => {
                let now = self.runtime.context.clock.wall();
                match row.open_at(AlarmSource::System, &name) {
                    Some(open) if row.alarms[open].severity >= severity => return,
                    Some(open) => drop(self.clear_site_alarm(
                        site,
                        &mut row,
                        open,
                        Stamp { at: now, by: None },
                        Ending::Superseded,
                    )),
                    None => {}
                }
                let alarm = row.outages[at].alarm(severity, now);
                self.open_site_alarm(site, &mut row, alarm);
            }
            (Some(at), OutageChange::Left { at: left_at, ending }) => {
                // An outage that is reported late may begin and end between two periodic reviews, so open its alarm
                // before ending it.
                self.open_due_outages(site, &mut row);
                let outage = &mut row.outages[at];
                outage.devices = outage.devices.saturating_sub(1);
                outage.named.retain(|named| named != twin);
                if outage.devices == 0 {
                    row.outages.remove(at);
                    if let Some(open) = row.open_at(AlarmSource::System, &name) {
                        self.clear_site_alarm(site, &mut row, open, Stamp { at: left_at, by: None }, ending);
                    }
                }
            }
            _ => return,
        }

        self.store_site_alarms(site, row);
    }

    /// Opens the outage alarms that are due. Also stores the site's clock, if some outage's alarm is not due yet.
    pub(crate) fn review_outages(&mut self, site: &SiteId) {
        let mut row = self.site_alarms(site);
        if row.outages.iter().any(|outage| outage.due > self.runtime.site_time(site)) {
            self.clocks.insert(site.clone());
        }
        if self.open_due_outages(site, &mut row) {
            self.store_site_alarms(site, row);
        }
    }

    /// After an operator has cleared the alarm of a continuing outage, sets a new deadline at which the alarm reopens.
    pub(crate) fn rearm_outage(&mut self, site: &SiteId, row: &mut SiteAlarms, cleared: &Alarm) {
        let is_cleared = |outage: &&mut Outage| cleared.source == AlarmSource::System && outage.name == cleared.name;
        if let Some(outage) = row.outages.iter_mut().find(is_cleared) {
            outage.due = self.runtime.site_time(site).plus(OFFLINE_ALARM_MS);
            outage.alarm_at =
                WallTime::new(self.runtime.context.clock.wall().get().saturating_add_unsigned(OFFLINE_ALARM_MS));
        }
    }

    /// Opens the alarms of outages that are due. Returns whether any alarm was opened.
    fn open_due_outages(&mut self, site: &SiteId, row: &mut SiteAlarms) -> bool {
        let now = self.runtime.context.clock.wall();
        let is_due = |outage: &&Outage| {
            outage.due <= self.runtime.site_time(site)
                && row.open_at(AlarmSource::System, &outage.name).is_none()
                && self.runtime.has_system_alarms(site)
        };
        let due = row.outages.iter().filter(is_due);
        let alarms: Vec<_> = due.map(|outage| outage.alarm(Severity::Major, outage.alarm_at.min(now))).collect();
        let has_opened = !alarms.is_empty();
        for alarm in alarms {
            self.open_site_alarm(site, row, alarm);
        }
        has_opened
    }
}
