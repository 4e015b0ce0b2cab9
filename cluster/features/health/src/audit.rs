//! Finds unwatched twins. Counts them for all of a cell's sites, or lists them for one site.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use twin_automation::CoveragePair;
use twin_automation_engine::{AuditStatus, Automation};
use twin_cluster::feature::FeatureContext;
use twin_cluster::limits::COUNT_PAUSE_TIMES;
use twin_cluster::rows::unreadable;
use twin_cluster::{SiteView, run_blocking};
use twin_consensus::LeaderEpoch;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{MQTT_GATEWAY, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::site::SiteProfile;
use twin_storage::families::{Family, site_twin, twin_head};

use crate::evidence::{Auditor, Evidence, Sites, TWIN_ROWS, TwinCoverage};
use crate::feature::Health;
use crate::lapses::{LapseCount, SiteLapses};
use crate::limits::{AUDIT_INTERVAL, AUDIT_PAGE, AUDIT_PAGE_WORK_MAX, AUDIT_PAUSE_TIMES, SITES_PAGE};

/// The result of one audit pass over a cell's twins.
#[derive(Debug)]
pub(crate) struct CellAudit {
    pub(crate) sites: BTreeMap<SiteId, AuditedSite>,
    pub(crate) status: AuditStatus,
    /// When the pass began, by the monotonic clock.
    pub(crate) begun: Duration,
    /// The minimum time from `begun` to the next pass, unless definitions or sites change.
    pub(crate) period: Duration,
    epoch: LeaderEpoch,
}

/// A site's part of an audit.
#[derive(Debug)]
pub(crate) struct AuditedSite {
    pub(crate) lapses: Arc<SiteLapses>,
    /// The site's incarnation and epoch when the pass began.
    pub(crate) placement: (u64, u64),
    /// Whether the site's `opens` date has passed, or the site has had a connection or a message.
    is_installed: bool,
}

impl AuditedSite {
    /// Creates the site's entry. `has_opened` is true if the site's `opens` date has passed.
    fn new(site: &SiteView, has_opened: bool) -> Self {
        let is_installed = has_opened
            || site.gateways.iter().any(|gateway| gateway.has_connected && gateway.name.as_str() != MQTT_GATEWAY);
        Self { lapses: Arc::default(), placement: (site.incarnation, site.epoch), is_installed }
    }

    /// Returns true if the site has been neither moved nor recreated since the pass began.
    pub(crate) fn is_of(&self, site: &SiteView) -> bool {
        self.placement == (site.incarnation, site.epoch)
    }

    pub(crate) fn may_alarm(&self) -> bool {
        self.is_installed && self.lapses.values().any(|count| !count.unwatched.is_empty())
    }
}

impl CellAudit {
    fn add(&mut self, auditor: &Auditor, twin: &Evidence<'_>) {
        let mut pairs = twin.pairs();
        let AuditStatus { has_devices, idle_rules, idle_policies, limit_warnings, watched_twins, .. } =
            &mut self.status;
        *has_devices = *has_devices || !pairs.is_empty() || !twin.id.is_of_box_in(&twin.site.id);
        for pair in &pairs {
            if pair.is_of_rule() {
                idle_rules.remove(&pair.name);
            }
            let warnings = pair.limit.iter().flat_map(|limit| &limit.warnings);
            limit_warnings.extend(warnings.map(|warning| (pair.name.clone(), warning.clone())));
        }
        let watched = pairs.iter().filter(|pair| pair.limit.as_ref().is_some_and(|limit| limit.is_watched));
        for template in watched.map(|pair| &pair.name).collect::<BTreeSet<_>>() {
            *watched_twins.entry(template.clone()).or_default() += 1;
        }
        auditor.reach.retain_idle(idle_policies, twin.fields());
        let Some(site) = self.sites.get_mut(&twin.site.id) else { return };
        site.is_installed = site.is_installed || twin.shows_installation();
        pairs.sort_by_key(CoveragePair::cause);
        for of_cause in pairs.chunk_by(|one, other| one.cause() == other.cause()) {
            let Some(lapse) = &of_cause[0].lapse else { continue };
            let count = Arc::make_mut(&mut site.lapses).entry(lapse.cause).or_insert_with(|| {
                let example = (twin.id.clone(), of_cause[0].clone());
                LapseCount { twins: 0, example, unwatched: Vec::new() }
            });
            count.add(&twin.id, twin.stake(lapse.cause, of_cause));
        }
    }
}

/// Returns the sites whose `opens` date has passed. Does blocking I/O.
fn opened_sites(Auditor { cell, .. }: &Auditor) -> Result<BTreeSet<SiteId>, Refusal> {
    let now = cell.clock().wall();
    let profiles = cell.site_profiles().all()?;

    let opened = profiles.into_iter().filter(|(_, SiteProfile { calendar, .. })| {
        calendar.settings.contains_key("opens")
            && !calendar.closures.iter().any(|one| one.is_planned && now < one.time.end)
    });
    Ok(opened.map(|(site, _)| site).collect())
}

/// A page of a site's twins.
#[derive(Debug)]
pub struct CoveragePage {
    /// The twins, ordered by id.
    pub twins: Vec<TwinCoverage>,
    /// The id after which the next page begins.
    pub next: Option<TwinId>,
}

impl Health {
    /// Evaluates the current coverage of one page of a site's twins.
    pub async fn site_coverage(&self, site: SiteView, after: Option<TwinId>) -> Result<CoveragePage, Refusal> {
        let cell = self.cell.clone();
        run_blocking(move || {
            let id = site.id.clone();
            let after = after.map(|twin| site_twin::key(&id, &twin));
            let page = cell.reader().scan(Family::SiteTwin, &site_twin::prefix(&id), after.as_deref(), AUDIT_PAGE);
            let page = page.map_err(|error| unreadable("twins", error))?;
            let ids = page.rows.iter().map(|(key, _)| site_twin::decode(key).map(|(_, twin)| twin));
            let mut ids = ids.collect::<Result<Vec<_>, _>>().map_err(|error| unreadable("twins", error))?;
            let rows = cell.reader().join_keys(&TWIN_ROWS, &ids.iter().map(twin_head::key).collect::<Vec<_>>());
            let rows = rows.map_err(|error| unreadable("twins", error))?;
            // If the site has left the cell meanwhile, the rows that were read are incomplete.
            cell.check_site(&id)?;
            let auditor = Auditor::current(cell, Sites::from([(id, site)]))?;
            let twins = rows.iter().filter_map(|rows| auditor.judge(rows)).collect();
            Ok(CoveragePage { twins, next: ids.pop().filter(|_| page.more) })
        })
        .await
    }

    /// Lists the sites whose data is entirely in this cell.
    pub(crate) async fn own_sites(&self) -> Result<Sites, Refusal> {
        let mut sites = Sites::new();
        let mut after = None;
        loop {
            let page = self.cell.sites().sites_stale(after, SITES_PAGE).await?;
            sites.extend(page.sites.into_iter().map(|site| (site.id.clone(), site)));
            after = page.next;
            if after.is_none() {
                return Ok(sites);
            }
        }
    }

    /// Returns a recent audit. Reuses the latest audit only if its period is longer than `AUDIT_INTERVAL` and has not
    /// ended, the leadership and the definitions are unchanged, and it covers every `needed` site. Otherwise runs a new
    /// audit.
    pub(crate) async fn recent_audit(&self, needed: &Sites) -> Result<Arc<CellAudit>, Refusal> {
        let mut latest = self.state.audit.lock().await;
        let epoch = self.cell.lead()?.epoch;
        let revision = self.cell.feature::<Automation>().definitions_in_use()?.0.revision;
        let is_recent = |audit: &Arc<CellAudit>| {
            (audit.epoch, audit.status.revision) == (epoch, revision)
                && audit.period > AUDIT_INTERVAL
                && self.cell.clock().monotonic() < audit.begun + audit.period
                && needed.values().all(|site| audit.sites.get(&site.id).is_some_and(|audited| audited.is_of(site)))
        };
        let audit = match latest.take().filter(is_recent) {
            Some(audit) => audit,
            None => Arc::new(self.audit(COUNT_PAUSE_TIMES, Auditor::current).await?),
        };
        Ok(latest.insert(audit).clone())
    }

    /// Audits all sites. After each page, pauses for `pause_times` times the duration of the page's work.
    pub(crate) async fn audit(
        &self,
        pause_times: u32,
        auditor: impl FnOnce(FeatureContext, Sites) -> Result<Auditor, Refusal> + Send + 'static,
    ) -> Result<CellAudit, Refusal> {
        let epoch = self.cell.lead()?.epoch;
        let begun = self.cell.clock().monotonic();
        // Read the sites before the twins: a site that arrives later would be audited only in part.
        let sites = self.own_sites().await?;

        let cell = self.cell.clone();
        let prepare = move || auditor(cell, sites).and_then(|auditor| Ok((opened_sites(&auditor)?, Arc::new(auditor))));
        let (opened, auditor) = run_blocking(prepare).await?;

        let definitions = &auditor.definitions;
        let status = AuditStatus {
            revision: definitions.revision,
            idle_rules: definitions
                .rules
                .iter()
                .filter(|rule| rule.is_audited() && !rule.is_of_watch())
                .map(|rule| rule.name.clone())
                .collect(),
            idle_policies: definitions.policies.iter().map(|policy| policy.name.clone()).collect(),
            ..AuditStatus::default()
        };
        let sites =
            auditor.sites.iter().map(|(id, site)| (id.clone(), AuditedSite::new(site, opened.contains(id)))).collect();
        let work_since =
            |cell: &FeatureContext, at| cell.clock().monotonic().saturating_sub(at).min(AUDIT_PAGE_WORK_MAX);
        let mut audit =
            CellAudit { sites, status, begun, period: work_since(&self.cell, begun) * AUDIT_PAUSE_TIMES, epoch };

        let mut after: Option<Bytes> = None;
        let mut has_more = definitions.has_monitoring();
        while has_more {
            let auditor = auditor.clone();
            let work;
            (audit, after, work) = run_blocking(move || {
                let begun = auditor.cell.clock().monotonic();
                let page = auditor.cell.reader().join(&TWIN_ROWS, &[], after.as_deref(), AUDIT_PAGE);
                let page = page.map_err(|error| unreadable("twins", error))?;
                page.rows.iter().filter_map(|rows| auditor.evidence(rows)).for_each(|twin| audit.add(&auditor, &twin));
                drop(page.rows);
                Ok::<_, Refusal>((audit, page.next, work_since(&auditor.cell, begun)))
            })
            .await?;
            audit.period += work * AUDIT_PAUSE_TIMES;
            has_more = after.is_some();
            if has_more && pause_times > 0 && !self.cell.pause(work * pause_times).await {
                return Err(owner_changed());
            }
        }

        if self.cell.lead()?.epoch == epoch { Ok(audit) } else { Err(owner_changed()) }
    }
}
