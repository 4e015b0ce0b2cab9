//! Runs the audit periodically, and updates each site's timers and alarms to match its lapses.
//!
//! **Invariant:** a cell reports an audit as complete, which the heartbeat requires, only after the audit's alarms are
//! committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use twin_automation::{Alarm, CoveragePair, Ending, LapseCause};
use twin_automation_engine::{
    AlarmRows, AuditStatus, Automation, AutomationSettings, each_row, sites_with, twin_of_alarm,
};
use twin_cluster::feature::FeatureContext;
use twin_cluster::rows::{decode, encode, unreadable};
use twin_cluster::{SiteView, run_blocking};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_notification::Notification;
use twin_storage::families::{RowType, twin_head};

use crate::audit::{AuditedSite, CellAudit};
use crate::evidence::{Auditor, Sites, TWIN_ROWS};
use crate::feature::Health;
use crate::lapse_timers::{LapseFacts, Timer, Timers};
use crate::lapses::alarm_name;
use crate::limits::{AUDIT_INTERVAL, AUDIT_OVERDUE, AUDIT_RETRY, LAPSE_SITES_AT_ONCE};

const ROW: RowType = RowType::SITE_LAPSES;

type SiteTimers = BTreeMap<LapseCause, Timers>;

/// Runs the audit loop until the leadership ends.
pub(crate) async fn run(health: &Health) {
    let speedup = health.cell.settings::<AutomationSettings>().delivery_speedup.unwrap_or(1);
    let mut follower = Follower { health, speedup, followed: None };
    let mut pause = AUDIT_RETRY;
    while health.cell.pause(pause).await {
        pause = follower.interval();
        if let Err(refusal) = follower.pass().await {
            tracing::debug!(%refusal, "failed to audit coverage; retrying");
        }
    }
}

struct Follower<'a> {
    health: &'a Health,
    speedup: u32,
    followed: Option<Arc<CellAudit>>,
}

impl Follower<'_> {
    fn interval(&self) -> Duration {
        AUDIT_RETRY.max(AUDIT_INTERVAL / self.speedup)
    }

    async fn pass(&mut self) -> Result<(), Refusal> {
        let audit = self.health.recent_audit(&Sites::new()).await?;
        if self.followed.as_ref().is_some_and(|followed| Arc::ptr_eq(followed, &audit)) {
            return Ok(());
        }
        let automation = self.health.cell.feature::<Automation>();
        let unheard = self.follow_sites(&audit).await?;
        let life = 2 * (audit.period + self.interval()) + AUDIT_OVERDUE / self.speedup;
        automation.set_audit(AuditStatus { unheard, ..audit.status.clone() }, life)?;
        self.followed = Some(audit);
        Ok(())
    }

    /// Updates the timers and alarms of the audited sites. Returns a description of a lapse alarm that has no route, if
    /// there is one. A failure in one site does not block the others.
    async fn follow_sites(&self, audit: &CellAudit) -> Result<Option<String>, Refusal> {
        let cell = self.health.cell.clone();
        let stored: BTreeSet<_> = run_blocking(move || sites_with(cell.reader(), &ROW)).await?.into_iter().collect();
        let mut passes = Vec::new();
        for (site, audited) in &audit.sites {
            if stored.contains(site) || audited.may_alarm() {
                passes.push(self.follow_site(site, audited));
            }
        }
        let outcomes: Vec<_> = stream::iter(passes).buffer_unordered(LAPSE_SITES_AT_ONCE).collect().await;
        outcomes.into_iter().try_fold(None, |first, outcome| Ok(first.or(outcome?)))
    }

    /// Updates one site's timers and alarms. Skips a site that is moving, or has moved since the audit began; the next
    /// audit covers it.
    async fn follow_site(&self, site: &SiteId, audited: &AuditedSite) -> Result<Option<String>, Refusal> {
        let cell = &self.health.cell;
        if cell.check_site_is_open(site).is_err() {
            return Ok(None);
        }

        let automation = cell.feature::<Automation>();
        let mutes = cell.feature::<Notification>().active_mutes(site).await?;
        let own = (cell.clone(), site.clone());
        let read = move || {
            Ok::<_, Refusal>((
                own.0.sites().site_stale(&own.1).ok(),
                read_timers(&own.0, &own.1)?,
                open_alarms(&own.0, &own.1)?,
            ))
        };
        let (view, stored, alarms) = run_blocking(read).await?;
        let Some(view) = view.filter(|view| audited.is_of(view)) else { return Ok(None) };

        let facts = LapseFacts {
            found: &audited.lapses,
            now: automation.site_time(site)?,
            wall: cell.clock().wall(),
            speedup: self.speedup.into(),
            muted: &mutes.iter().filter_map(|mute| mute.twin.clone()).collect(),
            alarms: &alarms,
        };
        let mut timers = stored.clone();
        let decisions = LapseCause::ALL.map(|cause| (cause, timers.entry(cause).or_default().step(cause, &facts)));
        timers.retain(|_, timers| !timers.twins.is_empty());

        let mut endings = Vec::new();
        let mut unheard = None;
        for (cause, decision) in &decisions {
            let name = alarm_name(*cause);
            if decision.has_no_route && mutes.iter().all(|mute| mute.twin.is_some()) {
                unheard = Some(format!("alarm {name} in {site}"));
            } else if decision.ends && facts.open_alarm(None, &name).is_some() {
                let last = stored.get(cause).map_or_default(|timers| timers.twins.clone());
                let cell = cell.clone();
                let view = view.clone();
                endings.push((name, run_blocking(move || ending(cell, view, &last)).await?));
            }
        }

        let write = |rows: &mut AlarmRows<'_, '_>| {
            if !rows.is_open(site) {
                return;
            }
            if timers != stored {
                rows.set(ROW.site_prefix(None, site), (!timers.is_empty()).then(|| encode(&timers)));
            }
            if timers != stored || decisions.iter().any(|(_, decision)| decision.is_waiting) {
                rows.store_clock(site);
            }

            for (_, decision) in decisions {
                if let Some(alarm) = decision.alarm {
                    rows.raise_lapse(site, alarm, decision.renews);
                }
            }
            for (name, ending) in endings {
                rows.end_lapse(site, &name, ending);
            }
        };
        automation.write_alarm_rows(write).await.map(|()| unheard)
    }
}

/// Reads a site's timers. If the row is damaged, the timers restart. Does blocking I/O.
fn read_timers(cell: &FeatureContext, site: &SiteId) -> Result<SiteTimers, Refusal> {
    let row =
        cell.reader().get(ROW.family, &ROW.site_prefix(None, site)).map_err(|error| unreadable("lapses", error))?;
    Ok(row.and_then(|row| decode(ROW.name, &row).ok()).unwrap_or_default())
}

/// Reads a site's open alarms, ordered by twin. Does blocking I/O.
pub(crate) fn open_alarms(cell: &FeatureContext, site: &SiteId) -> Result<Vec<(Option<TwinId>, Alarm)>, Refusal> {
    let row_type = RowType::OPEN_ALARM;
    let mut alarms = Vec::new();
    each_row(cell.reader(), (row_type.family, &row_type.site_prefix(None, site)), |key, value| {
        alarms.extend(decode(row_type.name, value).ok().map(|alarm| (twin_of_alarm(key), alarm)));
        Ok(())
    })?;
    Ok(alarms)
}

/// Determines why a lapse ended. `last` holds the timers of the twins that last had the lapse. The lapse counts as
/// recovered only if rules of at least the former severity watch those twins. Does blocking I/O.
fn ending(cell: FeatureContext, site: SiteView, last: &[Timer]) -> Result<Ending, Refusal> {
    let keys: Vec<_> = last.iter().map(|timer| twin_head::key(&timer.twin)).collect();
    let rows = cell.reader().join_keys(&TWIN_ROWS, &keys).map_err(|error| unreadable("twins", error))?;
    let auditor = Auditor::current(cell, Sites::from([(site.id.clone(), site)]))?;
    let other = rows.iter().zip(last).find_map(|(rows, timer)| {
        let Some(mut twin) = auditor.judge(rows) else { return Some(Ending::DeviceGone) };
        twin.pairs.retain(|pair| pair.severity >= Some(timer.severity));
        let is_exceeded = twin.pairs.iter().any(|pair| pair.limit.as_ref().is_some_and(|limit| limit.is_exceeded));
        if twin.pairs.is_empty() {
            Some(Ending::Deselected)
        } else if twin.pairs.iter().filter_map(CoveragePair::cause).any(|cause| cause != LapseCause::Outside) {
            Some(Ending::Superseded)
        } else {
            is_exceeded.then_some(Ending::Outside)
        }
    });
    Ok(other.unwrap_or(Ending::Recovered))
}
