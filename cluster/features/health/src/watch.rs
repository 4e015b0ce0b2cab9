//! Raises and clears the system alarms about a site's gateways, and about a site that a recovery has emptied.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::Notify;
use twin_automation::limits::OFFLINE_ALARM_MS;
use twin_automation::{Alarm, AlarmSource, Audience};
use twin_automation_engine::{AlarmRows, Automation, GatewayFinding};
use twin_cluster::feature::{Driver, async_trait};
use twin_cluster::{FIRST_CELL, GatewayView, SiteChange, SiteView};
use twin_consensus::refusals::owner_changed;
use twin_core::alarm::Severity;
use twin_core::ids::{GatewayId, GatewayName, MQTT_GATEWAY, SiteId};
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use crate::feature::Health;
use crate::limits::{SITES_PAGE, WATCH_INTERVAL, WATCH_PAUSE_TIMES};

pub(crate) const GATEWAY_ALARM: &str = "gateway-offline";
const BOX_ALARM: &str = "box-fault";
const EMPTIED_ALARM: &str = "site-emptied";
const HEARTBEAT_JOB: &str = "heartbeat";
const AUDIT_JOB: &str = "audit";
const DIRECT_JOB: &str = "direct devices";

/// Runs the health feature's background jobs until the leadership ends.
pub(crate) async fn run(health: Health) {
    let watch = Watch { begun: health.cell.clock().monotonic(), health: health.clone() };
    health.cell.supervise(watch, &Notify::new()).await;
}

#[derive(Clone)]
struct Watch {
    health: Health,
    /// When the leadership began. Nothing is known about the gateways before that.
    begun: Duration,
}

#[async_trait]
impl Driver for Watch {
    type Job = &'static str;

    const KIND: &'static str = "health";

    async fn pending(&self) -> Result<Vec<Self::Job>, Refusal> {
        let heartbeat = (self.health.cell.id() == FIRST_CELL).then_some(HEARTBEAT_JOB);
        Ok(["watch", DIRECT_JOB, AUDIT_JOB].into_iter().chain(heartbeat).collect())
    }

    async fn drive(&self, job: &Self::Job) {
        let cell = &self.health.cell;
        if *job == HEARTBEAT_JOB {
            return crate::heartbeat::run(cell).await;
        } else if *job == DIRECT_JOB {
            return crate::direct::run(&self.health).await;
        } else if *job == AUDIT_JOB {
            return crate::lapse_alarms::run(&self.health).await;
        }
        let mut took = Duration::ZERO;
        let mut faulty_since = BTreeMap::new();
        while cell.pause(WATCH_INTERVAL.max(took * WATCH_PAUSE_TIMES).min(WATCH_INTERVAL * 6)).await {
            let begun = cell.clock().monotonic();
            if let Err(refusal) = self.check_all_sites(&mut faulty_since).await {
                tracing::debug!(%refusal, "failed to check the gateways for system alarms");
            }
            took = cell.clock().monotonic().saturating_sub(begun);
        }
    }
}

impl Watch {
    /// Updates the gateway and box alarms of all sites. `faulty_since` holds the monotonic time at which each site's
    /// current box fault was first seen.
    async fn check_all_sites(&self, faulty_since: &mut BTreeMap<SiteId, Duration>) -> Result<(), Refusal> {
        let cell = &self.health.cell;
        let now = cell.clock().monotonic();
        let wait = Duration::from_millis(OFFLINE_ALARM_MS);

        let mut after = None;
        let mut is_prepared = false;
        loop {
            let page = cell.sites().sites_stale(after, SITES_PAGE).await?;
            for (site, box_faults) in page.sites.iter().zip(self.health.box_faults(&page.sites).await?) {
                let offline = offline_finding(&site.gateways, |gateway| self.offline_for(site, gateway));
                let mut of_boxes = box_finding(&site.gateways, box_faults);
                if !matches!(of_boxes, GatewayFinding::Faulty { .. }) {
                    faulty_since.remove(&site.id);
                } else if now < *faulty_since.entry(site.id.clone()).or_insert(now) + wait {
                    of_boxes = GatewayFinding::Undecided;
                }

                let findings = [(GATEWAY_ALARM, offline), (BOX_ALARM, of_boxes)];
                let is_faulty = findings.iter().any(|(_, finding)| matches!(finding, GatewayFinding::Faulty { .. }));
                if is_faulty && site.has_system_alarms && !std::mem::replace(&mut is_prepared, true) {
                    self.health.prepare_alarms().await;
                }
                cell.feature::<Automation>().follow_findings(&site.id, &findings).await?;
                if site.is_emptied {
                    self.report_emptied(&site.id).await?;
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Opens the alarm of a site that a recovery has emptied. Only a person ends it, since no twin is left to show a
    /// fault.
    async fn report_emptied(&self, site: &SiteId) -> Result<(), Refusal> {
        let cell = &self.health.cell;
        let automation = cell.feature::<Automation>();
        automation.activate().await?;

        let fallbacks = automation.definitions_in_use()?.0.policies.iter().map(|policy| policy.number).collect();
        let reason = "the recovery of the site's cell has lost its twins, gateways and record";
        let alarm = Alarm {
            details: Value::Object([("reason".into(), reason.into())].into()),
            audience: Some(Box::new(Audience { fallbacks, ..Audience::default() })),
            ..Alarm::new(0, AlarmSource::System, EMPTIED_ALARM.to_owned(), Severity::Critical, cell.clock().wall())
        };
        let raise = |rows: &mut AlarmRows<'_, '_>| rows.is_open(site).then(|| rows.raise_lapse(site, alarm, false));
        automation.write_alarm_rows(raise).await?.ok_or_else(owner_changed)?;

        cell.sites().put_site(site, SiteChange { is_loss_reported: true, ..SiteChange::default() }).await.map(drop)
    }

    fn offline_for(&self, site: &SiteView, gateway: &GatewayName) -> Duration {
        let (_, since) =
            self.health.cell.gateway_connection(&GatewayId { site: site.id.clone(), name: gateway.clone() });
        self.health.cell.clock().monotonic().saturating_sub(since.unwrap_or_default().max(self.begun))
    }
}

/// Checks for offline gateways. A gateway that has never connected counts as not installed yet.
fn offline_finding(gateways: &[GatewayView], offline_for: impl Fn(&GatewayName) -> Duration) -> GatewayFinding {
    let offline = gateways
        .iter()
        .filter(|gateway| !gateway.connected && gateway.has_connected && gateway.name.as_str() != MQTT_GATEWAY);
    let (due, recent): (Vec<_>, Vec<_>) = offline
        .map(|gateway| gateway.name.clone())
        .partition(|name| offline_for(name) >= Duration::from_millis(OFFLINE_ALARM_MS));
    match (due.is_empty(), recent.is_empty()) {
        (true, true) => GatewayFinding::Healthy,
        (true, false) => GatewayFinding::Undecided,
        (false, _) => GatewayFinding::Faulty { gateways: due, reason: "offline for more than five minutes".to_owned() },
    }
}

/// Checks for faulty boxes. Ignores offline boxes, whose self-test results are stale.
fn box_finding(gateways: &[GatewayView], mut faults: Vec<(GatewayName, String)>) -> GatewayFinding {
    if faults.is_empty() {
        return GatewayFinding::Healthy;
    }
    faults.retain(|(name, _)| gateways.iter().any(|gateway| gateway.name == *name && gateway.connected));
    match faults.first().map(|(_, reason)| reason.clone()) {
        Some(reason) => GatewayFinding::Faulty { gateways: faults.into_iter().map(|(name, _)| name).collect(), reason },
        None => GatewayFinding::Undecided,
    }
}
