//! A site's system alarms about its gateways, which follow the findings of the health feature.

use twin_automation::limits::OFFLINE_ALARM_MS;
use twin_automation::{Alarm, AlarmChange, AlarmSource, Environment as _, Stamp};
use twin_core::alarm::Severity;
use twin_core::availability::clipped;
use twin_core::grain::TurnHook as _;
use twin_core::ids::{GatewayName, SiteId};
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};

use crate::batch::Batch;
use crate::feature::Automation;
use crate::limits::ALARM_REASON_BYTES_MAX;
use crate::outages::details_naming;

/// The evidence for one alarm about a site's gateways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GatewayFinding {
    /// These gateways have the fault.
    Faulty {
        /// The gateways.
        gateways: Vec<GatewayName>,
        /// The reason of the first one, for people.
        reason: String,
    },
    /// There is no evidence either way, so the alarm stays as it is.
    Undecided,
    /// No gateway has the fault.
    Healthy,
}

impl Automation {
    /// Opens, updates or clears a site's system alarms, each given by its name. Does nothing until automation is [activated](Self::activate).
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

impl Batch<'_> {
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
                let mut clearings =
                    row.alarms.iter().filter(|alarm| alarm.name == name).filter_map(|alarm| alarm.cleared.as_ref());
                let is_dismissed =
                    clearings.any(|stamp| stamp.by.is_some() && stamp.at > now.minus_ms(OFFLINE_ALARM_MS));
                match open.map(|at| &mut row.alarms[at]) {
                    Some(alarm) if named(alarm) != named(&new) => {
                        (alarm.details, alarm.is_cut, alarm.count) = (new.details, new.is_cut, alarm.count + 1);
                        self.announce(site, AlarmChange::Repeated, alarm, now);
                    }
                    None if !has_rule_alarm && !is_dismissed && self.runtime.has_system_alarms(site) => {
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
