//! Drives one change from stage to stage.

use std::ops::Range;
use std::time::Duration;

use twin_cluster::SiteHold;
use twin_cluster::feature::Placement;
use twin_cluster::feature::{Driver, async_trait};
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_consensus::limits::RETRY_UNAVAILABLE_MS;
use twin_core::ids::ChangeId;
use twin_core::refusal::Refusal;

use crate::feature::Changes;
use crate::limits::{CHANGE_CHECK_INTERVAL, CHANGE_COUNT_PAUSE_TIMES, CHANGE_SETTLED_KEPT};
use crate::model::{
    ChangeRow, ChangeStage, PauseReason, RolloutDecision, WavePhase, awaits_late_twins, halt_reason, judge,
};

/// Next step of a driver.
pub(crate) enum ChangeDriverStep {
    /// Take the next step immediately.
    Next,
    /// Check again after this pause.
    After(Duration),
    /// Stop: the change has ended, or waits for the back office.
    Over,
}

/// Drives changes under one leadership of the first cell.
#[derive(Clone)]
pub(crate) struct ChangeDriver {
    pub(crate) changes: Changes,
    pub(crate) lead: LeaderHandle,
}

#[async_trait]
impl Driver for ChangeDriver {
    type Job = ChangeId;
    const KIND: &'static str = "change";

    async fn pending(&self) -> Result<Vec<ChangeId>, Refusal> {
        let rows = self.changes.read_blocking(Changes::change_rows).await?;
        let is_open = |number: u64| rows.iter().any(|(_, row)| row.number == number && !row.is_over());
        self.changes.state.unconfirmed.lock().retain(|number, _| is_open(*number));
        let to_archive = crate::retention::due(&rows, self.changes.cell.clock().wall());
        let is_running = |row: &ChangeRow| !row.is_over() && row.hold.is_none() && row.stage != ChangeStage::Listing;
        Ok(rows
            .into_iter()
            .filter(|(id, row)| is_running(row) || row.is_over() && row.list_keys.is_some() || to_archive.contains(id))
            .map(|(id, _)| id)
            .collect())
    }

    async fn drive(&self, id: &ChangeId) {
        let mut refused_before = false;
        let mut site_hold = None;
        loop {
            let pause = match self.next_step(id, &mut site_hold).await {
                Ok(ChangeDriverStep::Over) => return,
                Ok(ChangeDriverStep::Next) => continue,
                Ok(ChangeDriverStep::After(pause)) => pause,
                Err(refusal) => {
                    if !std::mem::replace(&mut refused_before, true) {
                        tracing::warn!(change = %id, %refusal, "bulk change cannot make progress; retrying");
                    }
                    refusal.retry_after().unwrap_or(Duration::from_millis(RETRY_UNAVAILABLE_MS))
                }
            };
            if !self.changes.cell.pause(pause).await {
                return;
            }
        }
    }
}

impl ChangeDriver {
    /// Runs the change's next step. During the search for the change's twins, `site_hold` keeps site moves blocked from
    /// one successful step to the next.
    #[boxed_future]
    async fn next_step(&self, id: &ChangeId, site_hold: &mut Option<SiteHold>) -> Result<ChangeDriverStep, Refusal> {
        let held = site_hold.take();
        // Wait until earlier proposals are either applied or lost for good, so that the rows show which twins are
        // changed.
        self.lead.confirmed().await?;
        let Some(row) = self.changes.change_row(id)? else { return Ok(ChangeDriverStep::Over) };

        if row.is_over() && row.list_keys.is_some() {
            self.changes.delete_list_lines(&self.lead, row.number).await?;
            self.changes.update_change(&self.lead, id, Vec::new(), |row| row.list_keys.take().is_some()).await?;
            return Ok(ChangeDriverStep::Next);
        } else if row.is_over() {
            return self.changes.archive(&self.lead, id, &row).await;
        }
        if row.hold.is_some() {
            return Ok(ChangeDriverStep::Over);
        }

        let held = held.filter(|_| matches!(row.stage, ChangeStage::Gathering(_)));
        match &row.stage {
            ChangeStage::Gathering(cursor) => {
                if cursor.is_none()
                    && let Some(step) = self.wait_for_start(id, &row).await?
                {
                    if matches!(step, ChangeDriverStep::After(_)) && row.plan.options.prefetch_ms.is_some() {
                        return self.prefetch_wave(id, &row).await;
                    }
                    return Ok(step);
                }

                if row.needs_order() {
                    let start = |row: &mut ChangeRow| {
                        row.order = row.order.or_else(|| self.changes.next_order().ok().filter(|_| row.needs_order()));
                        true
                    };
                    self.changes.update_change(&self.lead, id, Vec::new(), start).await?;
                    return Ok(ChangeDriverStep::Next);
                }

                let held = match held {
                    Some(held) => held,
                    None => Placement(&self.changes.cell).hold_sites().await?,
                };
                let step = self.gather_twins(id, &row, cursor.clone(), &held).await?;
                *site_hold = Some(held);
                Ok(step)
            }
            ChangeStage::Prefetching => self.prefetch_wave(id, &row).await,
            ChangeStage::Changing => self.change_wave(id, &row).await,
            ChangeStage::Settling | ChangeStage::Soaking | ChangeStage::Approving => self.settle_wave(id, &row).await,
            ChangeStage::Listing | ChangeStage::Completed | ChangeStage::Cancelled => Ok(ChangeDriverStep::Over),
        }
    }

    /// Waits for the devices of the current wave, and decides whether the next wave starts. The wait time keeps
    /// elapsing even while requests to count the twins are refused.
    #[boxed_future]
    async fn settle_wave(&self, id: &ChangeId, row: &ChangeRow) -> Result<ChangeDriverStep, Refusal> {
        let clock = self.changes.cell.clock();
        let begun = clock.monotonic();
        let waited = || row.settled_ms.saturating_add(clock.monotonic().saturating_sub(begun).as_millis() as u64);
        let wait_ms = row.stage_wait_ms();
        let has_waited = row.settled_ms >= wait_ms;
        let mut refused_before = false;

        loop {
            let counting = clock.monotonic();
            let (verdict, took) = match self.judge_settling(id, row, has_waited).await {
                Ok(verdict) => (verdict, clock.monotonic().saturating_sub(counting)),
                Err(refusal) => {
                    if !std::mem::replace(&mut refused_before, true) {
                        tracing::warn!(change = %id, %refusal, "failed to count the devices that applied a rollout wave; retrying");
                    }
                    (RolloutDecision::Wait, Duration::ZERO)
                }
            };

            let is_same = (row.wave, row.stage.clone());
            let now = clock.wall();
            let is_same = |row: &ChangeRow| row.hold.is_none() && (row.wave, &row.stage) == (is_same.0, &is_same.1);
            match verdict {
                RolloutDecision::Next => {
                    let is_gated = self.is_gated(row).await?;
                    let next = |row: &mut ChangeRow| {
                        let goes = is_same(row);
                        row.pass_wave(is_gated, now);
                        goes
                    };
                    self.changes.update_change(&self.lead, id, Vec::new(), next).await?;
                    return Ok(ChangeDriverStep::Next);
                }
                RolloutDecision::Pause(why) => {
                    let why =
                        if row.is_at_gate() { format!("after wave {} had passed, {why}", row.wave + 1) } else { why };
                    return self.stop_by_rule(id, why, is_same).await;
                }
                RolloutDecision::Wait => {}
            }

            let interval = (took * CHANGE_COUNT_PAUSE_TIMES).max(CHANGE_CHECK_INTERVAL);
            let left = Duration::from_millis(wait_ms.saturating_sub(waited()));
            if !self.changes.cell.pause(if has_waited { interval } else { interval.min(left) }).await {
                return Ok(ChangeDriverStep::Over);
            }
            if !self.changes.change_row(id)?.is_some_and(|row| is_same(&row)) {
                return Ok(ChangeDriverStep::Next);
            }

            // Save the elapsed waiting time, so that a later leader continues from it. Counting the twins also needs
            // the saved time, to tell which devices are overdue.
            let has_time_ended = !has_waited && waited() >= wait_ms;
            if has_time_ended || clock.monotonic().saturating_sub(begun) >= CHANGE_SETTLED_KEPT {
                let kept = |row: &mut ChangeRow| {
                    row.settled_ms = waited();
                    is_same(row)
                };
                self.changes.update_change(&self.lead, id, Vec::new(), kept).await?;
                return Ok(ChangeDriverStep::Next);
            }
        }
    }

    /// Whether the change's gates apply after the current wave. They apply only if both the current wave and a later
    /// wave have twins.
    async fn is_gated(&self, row: &ChangeRow) -> Result<bool, Refusal> {
        if !row.plan.options.has_gates() {
            return Ok(false);
        }
        let number = row.number;
        let shares = self.changes.read_blocking(move |this| this.change_shares(number)).await?;
        let waves = || shares.iter().map(|(_, share)| share.wave);
        Ok(waves().any(|wave| wave == row.wave) && waves().any(|wave| wave > row.wave))
    }

    /// Counts the twins of a wave that has been rolled out, and applies the rollout rule. `has_waited` is set once the
    /// wave's settle or soak time is over.
    async fn judge_settling(
        &self,
        id: &ChangeId,
        row: &ChangeRow,
        has_waited: bool,
    ) -> Result<RolloutDecision, Refusal> {
        if row.stage == ChangeStage::Soaking && !has_waited {
            let next_wave = row.wave + 1;
            let why = self.halt_reason_of(id, row, row.first_watched_wave..next_wave).await?;
            return Ok(why.map_or(RolloutDecision::Wait, RolloutDecision::Pause));
        }
        if let Some(why) = self.halt_reason_of(id, row, row.first_watched_wave..row.wave).await? {
            return Ok(RolloutDecision::Pause(why));
        }

        let rule = &row.wave_rule();
        let wave = self.changes.count_change(id, row, Some(row.wave)).await?.total;
        // A wave of method calls has no settle time: each call has its own timeout, and the wave ends with the last
        // call.
        let is_settled = (has_waited || row.is_at_gate()) && row.plan.method.is_none();
        let is_settled = is_settled && (row.is_overruled || !awaits_late_twins(rule, &wave));
        let verdict = if row.wave == 0 && wave.twins() == 0 && row.twins > 0 {
            RolloutDecision::Pause(
                "the first wave has no twins, so the change would reach the later waves untested".to_owned(),
            )
        } else {
            judge(rule, &wave, if is_settled { WavePhase::Settled } else { WavePhase::Settling })
        };

        // The last wave has no next wave to hold back, so only the `halt` threshold pauses it.
        let is_waived = row.is_overruled || row.is_at_last_wave() && halt_reason(rule, &wave).is_none();
        if !is_waived || !matches!(verdict, RolloutDecision::Pause(_)) {
            return Ok(verdict);
        }
        let is_over = is_settled || wave.open() == 0 || row.is_overruled && row.plan.method.is_none();
        Ok(if is_over { RolloutDecision::Next } else { RolloutDecision::Wait })
    }

    /// Returns the reason to halt the change if one of `waves` has too many rejections. Each wave is judged separately,
    /// so that a large wave does not mask a small wave's rejections.
    pub(crate) async fn halt_reason_of(
        &self,
        id: &ChangeId,
        row: &ChangeRow,
        waves: Range<u32>,
    ) -> Result<Option<String>, Refusal> {
        if row.plan.rule.halt_rejected.is_none() || row.is_overruled {
            return Ok(None);
        }
        for wave in waves {
            let counts = self.changes.count_change(id, row, Some(wave)).await?;
            if let Some(why) = halt_reason(&row.plan.rule, &counts.total) {
                return Ok(Some(if wave == row.wave { why } else { format!("in wave {}, {why}", wave + 1) }));
            }
        }
        Ok(None)
    }

    /// Pauses a change for the reason `why`, unless `is_same` finds that its state has changed meanwhile.
    pub(crate) async fn stop_by_rule(
        &self,
        id: &ChangeId,
        why: String,
        is_same: impl Fn(&ChangeRow) -> bool,
    ) -> Result<ChangeDriverStep, Refusal> {
        tracing::warn!(change = %id, %why, "bulk change paused: a rollout threshold (`next` or `halt`) was violated");
        let stopped = |row: &mut ChangeRow| {
            let stops = is_same(row);
            if stops {
                row.hold = Some(PauseReason::Rule(why));
            }
            stops
        };
        self.changes.update_change(&self.lead, id, Vec::new(), stopped).await?;
        Ok(ChangeDriverStep::Next)
    }
}
