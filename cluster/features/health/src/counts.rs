//! The counts of a cell's twins and problems. All readers share the counts, which are refreshed only on demand.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use twin_automation::LapseCause;
use twin_automation_engine::Automation;
use twin_cluster::feature::Devices;
use twin_cluster::{SiteCounts, SiteView};
use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use crate::feature::Health;
use crate::lapses::SiteLapses;
use crate::limits::{COUNT_INTERVAL, COUNT_WAIT, COUNTS_KEPT_FOR, SCRAPE_PAUSE_TIMES, SITES_PAGE};
use crate::verdict::ProblemKind;

/// The twin counts of each site in a cell.
#[derive(Debug)]
pub struct CellCounts {
    /// When counting ended.
    pub at: WallTime,
    by_site: BTreeMap<SiteId, CountedSite>,
}

/// The twin counts and audit findings of one site.
#[derive(Debug)]
pub struct CountedSite {
    /// The counts.
    pub twins: SiteCounts,
    /// The twins that are not watched.
    pub lapses: Arc<SiteLapses>,
    /// The site's incarnation and epoch when counting began.
    placement: (u64, u64),
}

impl CellCounts {
    /// Returns a site's counts, or `None` if the site was created or moved here after counting began.
    pub fn of(&self, site: &SiteView) -> Option<&CountedSite> {
        self.by_site.get(&site.id).filter(|counted| counted.placement == (site.incarnation, site.epoch))
    }
}

/// Totals for one kind of problem over a cell's sites.
#[derive(Clone, Debug, Default)]
pub struct ProblemTotal {
    /// The number of sites with the problem.
    pub sites: u64,
    /// The sum of the problem's counts over those sites.
    pub count: u64,
}

/// The total of each kind of problem that a cell has.
pub type ProblemTotals = BTreeMap<ProblemKind, ProblemTotal>;

/// The latest counts of a cell on this node.
#[derive(Debug, Default)]
pub(crate) struct LatestCounts {
    counts: Option<Arc<CellCounts>>,
    totals: Option<ProblemTotals>,
    is_counting: bool,
    /// The revision of the definitions when counting began. A different revision triggers a recount.
    revision: Option<u64>,
    /// The monotonic time at which counting ended, and how long counting took.
    ended: Option<(Duration, Duration)>,
}

impl Health {
    /// Returns the counts of the cell's twins, and starts a recount if one is due. `None`: there are no recent counts,
    /// and the recount has not finished yet.
    pub async fn counts(&self) -> Option<Arc<CellCounts>> {
        self.count_after(|_| COUNT_INTERVAL).await;
        self.state.counts.borrow().counts.clone()
    }

    /// Like [`Self::counts`], but does not wait for the minimum interval between counts. Used when the counts lack a
    /// site that the caller needs.
    pub async fn recount(&self) -> Option<Arc<CellCounts>> {
        self.count_after(|_| Duration::ZERO).await;
        self.state.counts.borrow().counts.clone()
    }

    /// Drops the counts of an earlier leadership.
    pub(crate) fn forget_counts(&self) {
        self.state.counts.send_modify(|latest| {
            *latest = LatestCounts { is_counting: latest.is_counting, ..LatestCounts::default() }
        });
    }

    /// Refreshes [`Self::problem_totals`] if they are due, and waits briefly for the result.
    pub async fn renew_totals(&self) {
        if self.cell.is_leader() {
            self.count_after(|took| COUNT_INTERVAL.max(took * SCRAPE_PAUSE_TIMES)).await;
        }
    }

    /// Returns the totals of the latest count, for metrics. Returns `None` if there is no count, or this node is not
    /// the leader.
    pub fn problem_totals(&self) -> Option<ProblemTotals> {
        self.state.counts.borrow().totals.clone().filter(|_| self.cell.is_leader())
    }

    /// Returns the number of twins with a lapse of `cause` in the latest count, or `None` if there is no count or this
    /// node is not the leader.
    pub fn unwatched_total(&self, cause: LapseCause) -> Option<u64> {
        let counts = self.state.counts.borrow().counts.clone().filter(|_| self.cell.is_leader())?;
        Some(counts.by_site.values().filter_map(|site| site.lapses.get(&cause)).map(|count| count.twins).sum())
    }

    /// Starts a count, unless a count is running, or the definitions are unchanged and the `pause` after the previous
    /// count has not elapsed. Waits briefly for the count to finish.
    async fn count_after(&self, pause: impl FnOnce(Duration) -> Duration) {
        let begun = self.cell.clock().monotonic();
        let revision = self.cell.feature::<Automation>().definitions_in_use().ok().map(|(used, _)| used.revision);
        let is_due = self.state.counts.send_if_modified(|latest| {
            let age = latest.ended.map(|(at, took)| (begun.saturating_sub(at), took));
            if latest.is_counting || latest.revision == revision && age.is_some_and(|(age, took)| age < pause(took)) {
                return false;
            }
            latest.counts.take_if(|_| age.is_some_and(|(age, took)| age > COUNTS_KEPT_FOR + took * SCRAPE_PAUSE_TIMES));
            latest.is_counting = true;
            true
        });
        if is_due {
            drop(self.cell.spawn(self.clone().count(begun, revision)));
        }
        let mut latest = self.state.counts.subscribe();
        let counted = async { latest.wait_for(|latest| !latest.is_counting).await.is_ok() };
        drop(tokio::time::timeout(COUNT_WAIT, counted).await);
    }

    async fn count(self, begun: Duration, revision: Option<u64>) {
        let counts = match self.count_sites().await {
            Ok(by_site) => Some(Arc::new(CellCounts { at: self.cell.clock().wall(), by_site })),
            Err(refusal) => {
                tracing::warn!(%refusal, "failed to count twins for the site summary");
                None
            }
        };
        let totals = match &counts {
            Some(counts) => self.total_problems(counts).await.ok(),
            None => None,
        };
        let now = self.cell.clock().monotonic();
        let ended = Some((now, now.saturating_sub(begun)));
        self.state.counts.send_replace(LatestCounts { counts, totals, is_counting: false, revision, ended });
    }

    async fn count_sites(&self) -> Result<BTreeMap<SiteId, CountedSite>, Refusal> {
        let epoch = self.cell.lead()?.epoch;
        let audit = self.recent_audit(&self.own_sites().await?).await?;
        let mut counts = Devices(&self.cell).count_twins().await?;
        if self.cell.lead()?.epoch != epoch {
            return Err(owner_changed());
        }
        let counted = audit.sites.iter().map(|(site, audited)| {
            let twins = counts.remove(site).unwrap_or_default();
            (site.clone(), CountedSite { twins, lapses: audited.lapses.clone(), placement: audited.placement })
        });
        Ok(counted.collect())
    }

    async fn total_problems(&self, counts: &CellCounts) -> Result<ProblemTotals, Refusal> {
        let alarms = self.open_alarms(None).await;
        let mut totals = ProblemTotals::new();
        let mut after = None;
        loop {
            let page = self.cell.sites().sites_stale(after, SITES_PAGE).await?;
            for problems in self.assess(&page.sites, Some(counts), alarms.as_ref()).await? {
                for of_kind in problems.chunk_by(|one, other| one.kind == other.kind) {
                    let ProblemTotal { sites, count } = totals.entry(of_kind[0].kind).or_default();
                    *sites += 1;
                    *count = of_kind.iter().fold(*count, |sum, problem| sum.saturating_add(problem.count));
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(totals);
            }
        }
    }
}
