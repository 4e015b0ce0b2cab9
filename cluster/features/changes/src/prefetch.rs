//! Sends a change's contents to a wave's gateways, before the wave's twins are patched to refer to them.
//!
//! A prefetch is only a hint: it selects no twins, and its request is repeated periodically. So the only state that a
//! new leader needs is the time waited so far.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use twin_consensus::boxed_future;
use twin_content_delivery::{ContentDelivery, PrefetchProgress};
use twin_core::content::ContentId;
use twin_core::ids::{ChangeId, SiteId};
use twin_core::numbers::CellId;
use twin_core::record;
use twin_core::refusal::Refusal;

use crate::driver::{ChangeDriver, ChangeDriverStep};
use crate::feature::Changes;
use crate::limits::{CHANGE_CHECK_INTERVAL, CHANGE_SETTLED_KEPT};
use crate::model::{ChangePlan, ChangeRow, ChangeStage, assign};
use crate::tasks::{ChangeTaskDone, change_task};

record! {
    /// The progress of a prefetch in one site.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct SitePrefetch {
        /// Connected gateways that have all of the contents.
        pub complete: u32,
        /// Connected gateways that can fetch content.
        pub gateways: u32,
        /// `false` while gateways may still be reconnecting after a failover or a move.
        pub is_settled: bool,
    }
}

/// A request for the gateways in some of a cell's sites to fetch contents and keep them cached.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PrefetchOrder {
    id: ChangeId,
    contents: BTreeSet<ContentId>,
    sites: Vec<SiteId>,
    /// The change's number, if the gateways must also keep the contents that the change has replaced. Finding these
    /// contents reads the rows of the change's twins.
    pins_replaced_by: Option<u64>,
}

impl Changes {
    /// The latest progress of each site that this node has asked to prefetch for a change.
    pub fn prefetched(&self, id: &ChangeId) -> BTreeMap<SiteId, SitePrefetch> {
        self.state.prefetched.lock().get(id).cloned().unwrap_or_default()
    }

    /// Asks the cells of `sites` to prefetch. Returns the progress of the sites whose cells responded, and whether all
    /// cells responded.
    pub(crate) async fn send_prefetch(
        &self,
        id: &ChangeId,
        row: &ChangeRow,
        sites: &[SiteId],
        pins_replaced_by: Option<u64>,
    ) -> Result<(BTreeMap<SiteId, SitePrefetch>, bool), Refusal> {
        let mut by_cell = BTreeMap::<CellId, Vec<SiteId>>::new();
        for site in sites {
            by_cell.entry(self.cell_with_rows_of(site)?).or_default().push(site.clone());
        }

        let asked = by_cell.into_iter().map(|(cell, sites)| {
            let order = PrefetchOrder { id: id.clone(), contents: row.plan.contents(), sites, pins_replaced_by };
            self.cell.ask::<Self, _>(cell, change_task::Prefetch(order))
        });

        let mut progress = BTreeMap::new();
        let mut has_all = true;
        for answer in join_all(asked.collect::<Vec<_>>()).await {
            match answer {
                Ok(sites) => progress.extend(sites),
                Err(_) => has_all = false,
            }
        }

        // Record the prefetch only after sending the request. If the change ended before the request reached a cell,
        // `end_prefetches` will then end that late prefetch too.
        self.state.prefetching.lock().insert(id.clone());
        Ok((progress, has_all))
    }

    /// Starts or renews a prefetch in this cell's sites, and returns their progress. Does blocking I/O.
    pub(crate) fn prefetch_in_sites(&self, order: PrefetchOrder) -> Result<ChangeTaskDone, Refusal> {
        let PrefetchOrder { id, contents, sites, pins_replaced_by } = order;
        let delivery = self.cell.feature::<ContentDelivery>();
        let mut progress = BTreeMap::new();
        for site in sites {
            let pins = pins_replaced_by.map(|number| self.replaced_contents(number, &site)).transpose()?;
            let asked = delivery.prefetch(&site, &id, &contents, &pins.unwrap_or_default());
            let of_site = match asked.and_then(|()| delivery.prefetch_progress(&site, &id)) {
                Ok(PrefetchProgress { complete, gateways, is_settled, .. }) => {
                    SitePrefetch { complete, gateways, is_settled }
                }
                // Wait for a moving site, but not for a deleted site.
                Err(refusal) => SitePrefetch { is_settled: refusal.retry_after().is_none(), ..SitePrefetch::default() },
            };
            progress.insert(site, of_site);
        }
        Ok(ChangeTaskDone::Prefetched(progress))
    }
}

impl ChangeDriver {
    /// Prefetches for the current wave until its gateways have the contents or the prefetch times out. A scheduled
    /// change prefetches until its start, and that time counts towards its first wave's timeout.
    #[boxed_future]
    pub(crate) async fn prefetch_wave(&self, id: &ChangeId, row: &ChangeRow) -> Result<ChangeDriverStep, Refusal> {
        let clock = self.changes.cell.clock();
        let begun = clock.monotonic();
        let elapsed = || clock.monotonic().saturating_sub(begun);
        let waited_ms = || row.prefetched_ms.saturating_add(elapsed().as_millis() as u64);
        let is_same = |now: &ChangeRow| now.hold.is_none() && (now.wave, &now.stage) == (row.wave, &row.stage);

        // Earlier waves can still fail during a long prefetch, so count their twins again. Counting also tracks the
        // settle time of stores in those waves that came online late.
        if let Some(why) = self.halt_reason_of(id, row, row.first_watched_wave..row.wave).await? {
            return self.stop_by_rule(id, why, is_same).await;
        }

        let start_at = row.plan.start_at.filter(|_| row.stage != ChangeStage::Prefetching);
        let left_ms = || match start_at {
            Some(start_at) => start_at.get().saturating_sub(clock.wall().get()).max(0).cast_unsigned(),
            None => row.plan.options.prefetch_ms.unwrap_or(0).saturating_sub(waited_ms()),
        };
        let sites =
            if start_at.is_some() { self.likely_first_sites(id, row).await? } else { self.sites_of_wave(row).await? };

        let is_done = loop {
            let is_complete = self.ask_to_prefetch(id, row, &sites).await?;
            if start_at.is_none() && (is_complete || left_ms() == 0) {
                break true;
            }
            if left_ms() == 0 || elapsed() >= CHANGE_SETTLED_KEPT {
                break false;
            }
            if !self.changes.cell.pause(CHANGE_CHECK_INTERVAL.min(Duration::from_millis(left_ms()))).await {
                return Ok(ChangeDriverStep::Over);
            }
            if !self.changes.change_row(id)?.is_some_and(|now| is_same(&now)) {
                return Ok(ChangeDriverStep::Next);
            }
        };

        let save = |now: &mut ChangeRow| {
            let goes = is_same(now);
            if is_done {
                (now.stage, now.prefetched_ms) = (ChangeStage::Changing, 0);
            } else {
                now.prefetched_ms = waited_ms();
            }
            goes
        };

        self.changes.update_change(&self.lead, id, Vec::new(), save).await?;
        Ok(ChangeDriverStep::Next)
    }

    async fn sites_of_wave(&self, row: &ChangeRow) -> Result<Vec<SiteId>, Refusal> {
        let number = row.number;
        let wave = row.wave;
        let shares = self.changes.read_blocking(move |this| this.change_shares(number)).await?;
        Ok(shares.into_iter().filter(|(_, share)| share.wave == wave).map(|(site, _)| site).collect())
    }

    /// The sites that the first wave would have if the change started now. Once the query has found any sites, later
    /// calls reuse its result.
    async fn likely_first_sites(&self, id: &ChangeId, row: &ChangeRow) -> Result<Vec<SiteId>, Refusal> {
        let known = self.changes.prefetched(id);
        if !known.is_empty() {
            return Ok(known.into_keys().collect());
        }
        let count = ChangePlan { tags: None, desired: None, ..row.plan.clone() };
        let twins = self.changes.preview_in_all_cells(&count).await?.sites;
        Ok(assign(&row.plan.waves, &twins).into_iter().filter(|(_, wave)| *wave == 0).map(|(site, _)| site).collect())
    }

    /// Asks each site's cell to prefetch, and records the progress. Returns whether all cells responded and all
    /// connected gateways have the contents.
    async fn ask_to_prefetch(&self, id: &ChangeId, row: &ChangeRow, sites: &[SiteId]) -> Result<bool, Refusal> {
        let (progress, has_all) = self.changes.send_prefetch(id, row, sites, None).await?;
        let is_complete = has_all && progress.values().all(|site| site.is_settled && site.complete >= site.gateways);
        self.changes.state.prefetched.lock().entry(id.clone()).or_default().extend(progress);
        Ok(is_complete)
    }
}
