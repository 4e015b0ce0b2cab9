//! Applies the current wave of a change, in all cells at once.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use twin_cluster::FIRST_CELL;
use twin_consensus::boxed_future;
use twin_consensus::limits::RETRY_UNAVAILABLE_MS;
use twin_core::ids::{ChangeId, SiteId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use crate::apply::{PatchOrder, SiteChangeOrder};
use crate::driver::{ChangeDriver, ChangeDriverStep};
use crate::feature::Changes;
use crate::limits::{CHANGE_CALLS_MAX, CHANGE_CHECK_INTERVAL, CHANGE_COUNT_PAUSE_TIMES, CHANGE_STEP_SITES_MAX};
use crate::model::{ChangeRow, ChangeStage, PauseReason};
use crate::site_cursors::{PassOrder, SiteCursor, SiteCursors};
use crate::tasks::change_task;

/// The sites of a wave that one cell had when the wave began.
struct SiteQueue {
    sites: SiteCursors,
    /// This queue's share of the method calls that may be in flight.
    calls_max: usize,
    /// Set after a step for several sites was refused, so that the next step covers only one site. The sites may be in
    /// different cells by now.
    steps_one_site: bool,
    /// A warning that the first site is stuck has been logged.
    has_warned: bool,
}

/// Chooses the order of a wave's pass. A change that may halt, or that calls devices, goes site by site, so that a
/// failure affects few sites.
fn pass_order(row: &ChangeRow) -> PassOrder {
    if row.plan.rule.halt_rejected.is_some() || row.plan.method.is_some() {
        PassOrder::BySite
    } else {
        PassOrder::ByTwinId
    }
}

impl ChangeDriver {
    /// Applies the change to all twins of the current wave that are still waiting.
    #[boxed_future]
    pub(crate) async fn change_wave(&self, id: &ChangeId, row: &ChangeRow) -> Result<ChangeDriverStep, Refusal> {
        let clock = self.changes.cell.clock();
        let is_same =
            |now: &ChangeRow| now.hold.is_none() && now.stage == ChangeStage::Changing && now.wave == row.wave;
        let next_wave = row.wave + 1;

        let queues = self.site_queues(row).await?;
        let begun = clock.monotonic();
        let advance = |queue| self.advance(id, row, begun, queue);
        let mut idle = queues;
        let mut steps = FuturesUnordered::new();
        let mut count_at = clock.monotonic();
        let ends_at = row.plan.job.as_ref().and_then(|job| job.execution_max_ms);
        let ends_at = ends_at.map(|limit| clock.monotonic() + Duration::from_millis(limit));

        loop {
            if clock.monotonic() >= count_at {
                let counting = clock.monotonic();
                // If any cell's twins cannot be counted, the rule cannot be checked, so the wave stalls in all cells.
                if let Some(why) = self.halt_reason_of(id, row, row.first_watched_wave..next_wave).await? {
                    return self.stop_by_rule(id, why, is_same).await;
                }
                let took = clock.monotonic().saturating_sub(counting);
                count_at = clock.monotonic() + (took * CHANGE_COUNT_PAUSE_TIMES).max(CHANGE_CHECK_INTERVAL);
            }

            if !self.changes.change_row(id)?.is_some_and(|now| is_same(&now)) {
                return Ok(ChangeDriverStep::Next);
            }
            steps.extend(idle.drain(..).filter(|queue| !queue.sites.is_empty()).map(advance));
            if !steps.is_empty() && ends_at.is_some_and(|ends_at| clock.monotonic() >= ends_at) {
                return self.end_overdue_job(id, is_same).await;
            }
            let Some(queue) = steps.next().await else { break };
            idle.push(queue);
        }

        let settles = |row: &mut ChangeRow| {
            let goes = is_same(row);
            (row.stage, row.settled_ms, row.is_restored) = (ChangeStage::Settling, 0, false);
            goes
        };
        self.changes.update_change(&self.lead, id, Vec::new(), settles).await?;
        Ok(ChangeDriverStep::Next)
    }

    /// Cancels a job whose execution time has elapsed before all its twins were processed.
    async fn end_overdue_job(
        &self,
        id: &ChangeId,
        is_same: impl Fn(&ChangeRow) -> bool,
    ) -> Result<ChangeDriverStep, Refusal> {
        let why = PauseReason::Rule("maxExecutionTimeInSeconds elapsed before the job reached all devices".to_owned());
        let ended = |row: &mut ChangeRow| {
            let ends = is_same(row);
            (row.stage, row.hold, row.ended_at) = (ChangeStage::Cancelled, Some(why), self.changes.cell.clock().wall());
            ends
        };
        self.changes.update_change(&self.lead, id, Vec::new(), ended).await?;
        Ok(ChangeDriverStep::Next)
    }

    /// Groups the sites of the current wave into one queue per cell. After a restore, also includes the sites of
    /// earlier waves.
    async fn site_queues(&self, row: &ChangeRow) -> Result<Vec<SiteQueue>, Refusal> {
        let number = row.number;
        let present = row.wave;
        let order = pass_order(row);
        let first = if row.is_restored { 0 } else { present };
        let read = move |this: &Changes| {
            let mut queues: BTreeMap<CellId, Vec<SiteId>> = BTreeMap::new();
            for (site, share) in this.change_shares(number)? {
                if (first..=present).contains(&share.wave) {
                    queues.entry(this.cell_with_rows_of(&site)?).or_default().push(site);
                }
            }
            let calls_max = (CHANGE_CALLS_MAX / queues.len().max(1)).max(1);
            let queue = |sites| SiteQueue {
                sites: SiteCursors::new(number, order, sites),
                calls_max,
                steps_one_site: false,
                has_warned: false,
            };
            Ok(queues.into_values().map(queue).collect())
        };
        self.changes.read_blocking(read).await
    }

    /// Changes a batch of twins in the queue's next sites, by asking the cell that now holds the first of these sites.
    /// A refusal leaves the sites' cursors unchanged. `begun` is when this leader began the wave, by its monotonic
    /// clock.
    async fn advance(&self, id: &ChangeId, row: &ChangeRow, begun: Duration, mut queue: SiteQueue) -> SiteQueue {
        let is_alone = queue.steps_one_site || pass_order(row) == PassOrder::BySite;
        let sites_max = if is_alone { 1 } else { CHANGE_STEP_SITES_MAX };
        let cursors: Vec<_> = std::iter::from_fn(|| queue.sites.pop()).take(sites_max).collect();
        let Some(SiteCursor { site, after }) = cursors.first().cloned() else { return queue };

        let stepped = async {
            let cell = self.changes.cell_with_rows_of(&site)?;
            if cell != FIRST_CELL {
                // Confirm the leadership first: a newer leader may have paused the change.
                self.lead.proven().await?;
            }

            let mut change = row.clone();
            if let Some(job) = &mut change.plan.job {
                let elapsed = self.changes.cell.clock().monotonic().saturating_sub(begun);
                job.connect_timeout_ms = job.connect_timeout_ms.saturating_sub(elapsed.as_millis() as u64);
            }

            let id = id.clone();
            let calls_max = queue.calls_max;
            if cursors.len() != 1 {
                let order = PatchOrder { id, change, cursors: cursors.clone() };
                return self.changes.cell.ask::<Changes, _>(cell, change_task::PatchSites(Box::new(order))).await;
            }

            let order = SiteChangeOrder { id, change, site: site.clone(), after, calls_max };
            let after = self.changes.cell.ask::<Changes, _>(cell, change_task::Step(Box::new(order))).await?;
            Ok(if after.is_some() { vec![SiteCursor { site: site.clone(), after }] } else { Vec::new() })
        };

        let unfinished = match stepped.await {
            Ok(unfinished) => {
                (queue.steps_one_site, queue.has_warned) = (false, false);
                unfinished
            }
            Err(_) if cursors.len() > 1 => {
                queue.steps_one_site = true;
                cursors
            }
            Err(refusal) => {
                if !matches!(refusal, Refusal::Busy { .. }) && !std::mem::replace(&mut queue.has_warned, true) {
                    tracing::warn!(change = %id, %site, %refusal, "failed to apply a bulk change to a site's twins; retrying");
                }
                self.changes
                    .cell
                    .pause(refusal.retry_after().unwrap_or(Duration::from_millis(RETRY_UNAVAILABLE_MS)))
                    .await;
                queue.sites.defer(cursors[0].clone());
                Vec::new()
            }
        };

        for cursor in unfinished {
            queue.sites.push(cursor);
        }
        queue
    }
}
