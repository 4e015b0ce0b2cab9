//! Keeps a change's prefetched and replaced contents in the gateways' caches while the change is open, even if it is
//! paused.
//!
//! Cells keep prefetches only in memory, under a lease, so the first cell's leader renews them periodically.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use twin_content_delivery::limits::{PREFETCH_CONTENTS_MAX, PREFETCH_LEASE};
use twin_core::content::{ContentId, names_in_value};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::families::cluster as cluster_family;

use crate::feature::Changes;
use crate::limits::{CHANGE_CHECK_INTERVAL, CHANGE_PIN_INTERVAL, CHANGE_PIN_PAUSE_TIMES};
use crate::model::{ChangeStage, ChangeTwinRow};
use crate::stored::twin_row;
use crate::tasks::change_task;

impl Changes {
    /// Renews the prefetches of open changes, and ends the prefetches of ended changes. Runs until the cell stops.
    pub(crate) async fn keep_pins(&self) {
        let clock = self.cell.clock();
        let mut renews_at = clock.monotonic() + CHANGE_PIN_INTERVAL;
        while self.cell.pause(CHANGE_CHECK_INTERVAL).await {
            let begun = clock.monotonic();
            if begun >= renews_at {
                if let Err(refusal) = self.renew_pins().await {
                    tracing::debug!(%refusal, "failed to renew the advance file downloads (prefetches) of bulk changes");
                }
                let pause = clock.monotonic().saturating_sub(begun) * CHANGE_PIN_PAUSE_TIMES;
                renews_at = clock.monotonic() + pause.clamp(CHANGE_PIN_INTERVAL, PREFETCH_LEASE / 2);
            }
            if let Err(refusal) = self.end_prefetches().await {
                tracing::debug!(%refusal, "failed to end the advance file downloads (prefetches) of bulk changes");
            }
        }
    }

    async fn renew_pins(&self) -> Result<(), Refusal> {
        for (id, row) in self.read_blocking(Self::change_rows).await? {
            if row.is_over() || row.plan.options.prefetch_ms.is_none() || !row.has_shares() {
                continue;
            }
            // Skip a wave that is still prefetching, since the driver renews its prefetch.
            let waves = row.wave + u32::from(row.stage != ChangeStage::Prefetching);
            let number = row.number;
            let shares = self.read_blocking(move |this| this.change_shares(number)).await?;
            let sites: Vec<SiteId> =
                shares.into_iter().filter(|(_, share)| share.wave < waves).map(|(site, _)| site).collect();
            let (progress, _) = self.send_prefetch(&id, &row, &sites, Some(number)).await?;
            self.state.prefetched.lock().entry(id).or_default().extend(progress);
        }
        Ok(())
    }

    /// Ends the prefetches of ended changes. Each cell is asked only once. If a cell misses the request, its prefetch
    /// ends when the lease expires.
    async fn end_prefetches(&self) -> Result<(), Refusal> {
        let prefetching = self.state.prefetching.lock().clone();
        for id in prefetching {
            if self.change_row(&id)?.is_some_and(|row| !row.is_over()) {
                continue;
            }
            self.state.prefetching.lock().remove(&id);
            let end = |cell| self.cell.ask::<Self, _>(cell, change_task::EndPrefetch(id.clone()));
            let asked: Vec<_> = self.cell.cell_ids()?.into_iter().map(end).collect();
            join_all(asked).await;
        }
        Ok(())
    }

    /// The contents that a change has replaced in a site's twins, and that a revert would need; at most
    /// `PREFETCH_CONTENTS_MAX` of them. Does blocking I/O.
    pub(crate) fn replaced_contents(&self, number: u64, site: &SiteId) -> Result<BTreeSet<ContentId>, Refusal> {
        let mut replaced = BTreeSet::new();
        self.each_change_row(&cluster_family::change_twins_of(number, site), |about, value| {
            if let cluster_family::ClusterRowKind::ChangeTwin(_, _, twin) = about
                && let ChangeTwinRow::Changed(touched) = twin_row(&twin, value)?
            {
                let before = touched.iter().filter_map(|property| property.before.as_ref()?.value.as_ref());
                let room = PREFETCH_CONTENTS_MAX - replaced.len();
                replaced.extend(before.flat_map(names_in_value).take(room));
            }
            Ok(())
        })?;
        Ok(replaced)
    }
}
