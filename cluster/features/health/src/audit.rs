//! Finds the twins that are not watched: counted for all of a cell's sites, or listed for one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use twin_automation::LapseCause;
use twin_automation_engine::Automation;
use twin_cluster::limits::COUNT_PAUSE_TIMES;
use twin_cluster::rows::unreadable;
use twin_cluster::{SiteView, run_blocking};
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, site_twin, twin_head};

use crate::evidence::{Auditor, Sites, TWIN_ROWS, TwinCoverage};
use crate::feature::Health;
use crate::limits::{AUDIT_PAGE, SITES_PAGE};

/// A site's lapses by cause. A twin counts once for each of its causes.
pub type SiteLapses = BTreeMap<LapseCause, LapseCount>;

/// The twins of a site that have one cause of a lapse.
#[derive(Clone, Debug)]
pub struct LapseCount {
    /// Number of twins.
    pub twins: u64,
    /// The first of them, with its rule or series and the reason.
    pub(crate) example: (TwinId, DefinitionName, String),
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
    /// Judges a page of a site's twins as they are now.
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
            // The rows of a site that has left meanwhile are incomplete.
            cell.check_site(&id)?;
            let auditor = Auditor::current(cell, Sites::from([(id, site)]))?;
            let twins = rows.iter().filter_map(|rows| auditor.judge(rows)).collect();
            Ok(CoveragePage { twins, next: ids.pop().filter(|_| page.more) })
        })
        .await
    }

    /// Reads the sites whose rows are all in this cell.
    pub(crate) async fn own_sites(&self) -> Result<Sites, Refusal> {
        let mut sites = Sites::new();
        let mut after = None;
        loop {
            let page = self.cell.sites().sites_of_copy(after, SITES_PAGE).await?;
            sites.extend(page.sites.into_iter().map(|site| (site.id.clone(), site)));
            after = page.next;
            if after.is_none() {
                return Ok(sites);
            }
        }
    }

    /// Counts the lapses of these sites, at the pace of the count of twins.
    pub(crate) async fn audit(&self, sites: Sites) -> Result<BTreeMap<SiteId, SiteLapses>, Refusal> {
        let mut found: BTreeMap<SiteId, SiteLapses> = BTreeMap::new();
        if !self.cell.feature::<Automation>().definitions_in_use()?.0.has_monitoring() {
            return Ok(found);
        }
        let cell = self.cell.clone();
        let auditor = Arc::new(run_blocking(move || Auditor::current(cell, sites)).await?);
        let mut after: Option<Bytes> = None;
        loop {
            let auditor = auditor.clone();
            let took;
            (found, after, took) = run_blocking(move || {
                let begun = auditor.cell.clock().monotonic();
                let page = auditor.cell.reader().join(&TWIN_ROWS, &[], after.as_deref(), AUDIT_PAGE);
                let page = page.map_err(|error| unreadable("twins", error))?;
                page.rows.iter().filter_map(|rows| auditor.judge(rows)).for_each(|twin| count(&mut found, twin));
                Ok((found, page.next, auditor.cell.clock().monotonic().saturating_sub(begun)))
            })
            .await?;
            if after.is_none() {
                return Ok(found);
            } else if !self.cell.pause(took * COUNT_PAUSE_TIMES).await {
                return Err(owner_changed());
            }
        }
    }
}

fn count(found: &mut BTreeMap<SiteId, SiteLapses>, TwinCoverage { site, twin, pairs }: TwinCoverage) {
    let mut causes = BTreeSet::new();
    for pair in pairs {
        let Some(lapse) = pair.lapse.filter(|lapse| causes.insert(lapse.cause)) else { continue };
        let entry = found.entry(site.clone()).or_default().entry(lapse.cause);
        entry.or_insert_with(|| LapseCount { twins: 0, example: (twin.clone(), pair.name, lapse.reason) }).twins += 1;
    }
}
