//! A site's system alarms about its gateways, its unwatched twins and unknown devices. The health and ingest features
//! open and clear these alarms.

use twin_automation::limits::OFFLINE_ALARM_MS;
use twin_automation::{Alarm, AlarmChange, AlarmSource, Ending, Environment as _, Stamp};
use twin_core::alarm::Severity;
use twin_core::availability::clipped;
use twin_core::grain::TurnHook as _;
use twin_core::ids::{GatewayName, SiteId};
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};

use crate::alarm_rows::AlarmRows;
use crate::batch::Batch;
use crate::feature::Automation;
use crate::limits::ALARM_REASON_BYTES_MAX;
use crate::outages::details_naming;
use crate::site_alarms::SiteAlarms;

/// The evidence for one alarm about a site's gateways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GatewayFinding {
    /// These gateways have the fault.
    Faulty {
        /// The gateways.
        gateways: Vec<GatewayName>,
        /// Why the first of these gateways is faulty, in human-readable form.
        reason: String,
    },
    /// There is no evidence either way, so the alarm stays as it is.
    Undecided,
    /// No gateway has the fault.
    Healthy,
}

impl Automation {
    /// Opens, updates or clears a site's system alarms, each given by its name. Does nothing until automation is
    /// [activated](Self::activate).
    pub async fn follow_findings(&self, site: &SiteId, findings: &[(&str, GatewayFinding)]) -> Result<(), Refusal> {
        let leader = self.leader()?;
        let follow = |batch: &mut Batch<'_>| {
            if leader.runtime.is_active() && leader.is_open(site) {
                for (name, finding) in findings {
                    batch.follow_finding(site, name, finding);
                }
            }
        };
        leader.runtime.write(follow).await
    }
}

impl AlarmRows<'_, '_> {
    /// Opens the alarm of a lapse, or updates the open alarm. If `renews` is set or the severity has risen, a new
    /// occurrence supersedes the open alarm, so that people are notified again. This way an acknowledgement covers only
    /// the twins that the person saw, and escalations and pagers need no separate restart mechanism.
    pub fn raise_lapse(&mut self, site: &SiteId, mut new: Alarm, renews: bool) {
        let mut row = self.batch.site_alarms(site);
        let may_open = self.batch.may_open(site, &row, &new.name);
        new.sinks.extend(new.audience.iter().flat_map(|audience| &audience.sinks));

        match row.open_at(AlarmSource::System, &new.name) {
            None if may_open => self.batch.open_site_alarm(site, &mut row, new),
            None => return,
            Some(at) if may_open && (renews || new.severity > row.alarms[at].severity) => {
                self.batch.clear_site_alarm(
                    site,
                    &mut row,
                    at,
                    Stamp { at: new.opened_at, by: None },
                    Ending::Superseded,
                );
                self.batch.open_site_alarm(site, &mut row, new);
            }
            Some(at) => {
                let open = &mut row.alarms[at];
                if open.details == new.details && open.audience == new.audience {
                    return;
                }
                open.details = new.details;
                open.audience = new.audience;
                if new.sinks.iter().all(|sink| open.sinks.contains(sink)) {
                    self.batch.set_alarm(site, None, open, true);
                } else {
                    open.sinks.extend(new.sinks);
                    self.batch.announce(site, AlarmChange::Repeated, open, new.opened_at);
                }
            }
        }

        self.batch.store_site_alarms(site, row);
    }

    /// Ends the alarm of a lapse, if it is open.
    pub fn end_lapse(&mut self, site: &SiteId, name: &str, ending: Ending) {
        let mut row = self.batch.site_alarms(site);
        if let Some(at) = row.open_at(AlarmSource::System, name) {
            let stamp = Stamp { at: self.batch.runtime.context.clock.wall(), by: None };
            self.batch.clear_site_alarm(site, &mut row, at, stamp, ending);
            self.batch.store_site_alarms(site, row);
        }
    }
}

impl Batch<'_> {
    /// Returns whether a system alarm may open. False if the site's system alarms are disabled, or if the alarm was
    /// cleared manually in the last five minutes.
    fn may_open(&self, site: &SiteId, row: &SiteAlarms, name: &str) -> bool {
        let now = self.runtime.context.clock.wall();
        let is_recent = |stamp: &Stamp| stamp.by.is_some() && now.get().abs_diff(stamp.at.get()) < OFFLINE_ALARM_MS;
        let is_dismissed =
            row.alarms.iter().any(|alarm| alarm.name == name && alarm.cleared.as_ref().is_some_and(is_recent));
        !is_dismissed && self.runtime.has_system_alarms(site)
    }

    fn follow_finding(&mut self, site: &SiteId, name: &str, finding: &GatewayFinding) {
        let mut row = self.site_alarms(site);
        let now = self.runtime.context.clock.wall();
        let named = |alarm: &Alarm| alarm.details.as_object().and_then(|details| details.get("gateways")).cloned();

        match (row.open_at(AlarmSource::System, name), finding) {
            (Some(at), GatewayFinding::Healthy) => {
                let names = if let Some(Value::Array(names)) = named(&row.alarms[at]) { names } else { <_>::default() };
                let ending = self.ending_of_gateways(site, names.iter().filter_map(|name| name.as_str()?.parse().ok()));
                self.clear_site_alarm(site, &mut row, at, Stamp { at: now, by: None }, ending);
            }
            (open, GatewayFinding::Faulty { gateways, reason }) => {
                let reason =
                    Members::from([("reason".into(), clipped(reason, ALARM_REASON_BYTES_MAX).as_str().into())]);
                let details = details_naming(reason, "gateways", gateways.iter().map(GatewayName::as_str));
                let new =
                    Alarm::new(0, AlarmSource::System, name.to_owned(), Severity::Major, now).with_details(details);

                let has_rule_alarm =
                    gateways.iter().all(|name| row.gateways.iter().any(|(_, covered)| covered == name));
                let may_open = !has_rule_alarm && self.may_open(site, &row, name);
                match open.map(|at| &mut row.alarms[at]) {
                    Some(alarm) if named(alarm) != named(&new) => {
                        (alarm.details, alarm.is_cut, alarm.count) = (new.details, new.is_cut, alarm.count + 1);
                        self.announce(site, AlarmChange::Repeated, alarm, now);
                    }
                    None if may_open => {
                        self.open_site_alarm(site, &mut row, new);
                    }
                    _ => return,
                }
            }
            _ => return,
        }

        self.store_site_alarms(site, row);
    }
}
