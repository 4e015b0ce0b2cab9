//! Counts the devices' progress in a change. Progress is read from the twins' current rows, so an open change adds no
//! cost to reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use tokio::time::timeout;
use twin_consensus::boxed_future;
use twin_core::ids::{ChangeId, SiteId};
use twin_core::numbers::{CellId, WallTime};
use twin_core::refusal::Refusal;

use crate::ChangeView;
use crate::feature::Changes;
use crate::limits::{
    CHANGE_COUNT_PAUSE_TIMES, CHANGE_COUNTS_AGE_MAX, CHANGE_LATE_SHOWN_MAX, CHANGES_ENDED_MAX, CHANGES_OPEN_MAX,
};
use crate::limits::{LISTED_COUNT_PAUSE_TIMES, LISTED_COUNTS_MAX, LISTED_COUNTS_WAIT};
use crate::model::{ChangeRow, ChangeSample, ChangeTwinCounts, SiteChangeShare, TwinRolloutState};
use crate::model::{UNCONFIRMED, overdue_reason};
use crate::stored::CachedChangeCounts;
use crate::tasks::change_task;
use crate::view::{ChangeCounts, ChangeError};

impl Changes {
    /// Counts the twins of a change by state. For a large change the result may be a few seconds old: a count is cached
    /// for a multiple of the time that it took.
    ///
    /// # Errors
    /// [`ChangeError::NotFound`], and [`Refusal::Busy`] while other scans hold all permits.
    #[boxed_future]
    pub async fn counts(&self, id: &ChangeId) -> Result<Arc<ChangeCounts>, ChangeError> {
        self.cell.confirm_committed().await?;
        // Read the resume counter before the row, so that cached counts are never mistaken for the counts of a later
        // pause.
        let resumes = self.state.resumes.load(Ordering::SeqCst);
        let row = self.change_row(id)?.ok_or_else(|| ChangeError::NotFound(id.clone()))?;

        let clock = self.cell.clock();
        let known = self.state.counted.lock().get(id).cloned();
        // Do not reuse counts from before a pause: they would misreport why the change paused, and which twins a resume
        // changes next.
        let paused_in = row.hold.as_ref().map(|_| (row.wave, resumes));
        let stage = (row.number, row.is_over(), paused_in);
        if let Some(known) = known.filter(|known| (known.number, known.is_over, known.paused_in) == stage) {
            let age = clock.monotonic().saturating_sub(known.at);
            if age < (known.took * CHANGE_COUNT_PAUSE_TIMES).min(CHANGE_COUNTS_AGE_MAX) {
                return Ok(known.counts);
            }
        }

        let begun = clock.monotonic();
        let counts = Arc::new(self.count_change(id, &row, None).await?);
        let at = clock.monotonic();
        let counted = CachedChangeCounts {
            at,
            took: at.saturating_sub(begun),
            number: row.number,
            is_over: row.is_over(),
            paused_in,
            counts: counts.clone(),
        };

        self.state.counted.lock().insert(id.clone(), counted);
        Ok(counts)
    }

    /// Returns the total twin counts of the first `LISTED_COUNTS_MAX` of `changes` that have begun. Counts that are not
    /// available within [`LISTED_COUNTS_WAIT`] are omitted.
    pub async fn recent_counts(&self, changes: &[ChangeView]) -> BTreeMap<ChangeId, ChangeTwinCounts> {
        let begun = changes.iter().filter(|change| change.begun_at.is_some()).take(LISTED_COUNTS_MAX);
        let wanted: Vec<_> = begun.map(|change| (change.id.clone(), change.state.is_over())).collect();
        let cached = |this: &Self, (id, is_over): &(ChangeId, bool)| {
            this.state.counted.lock().get(id).filter(|known| known.is_over == *is_over).cloned()
        };
        let this = self.clone();
        let outdated = wanted.clone();
        let recount = self.cell.spawn(async move {
            let Ok(_recounting) = timeout(LISTED_COUNTS_WAIT, this.state.recounting.lock()).await else { return };
            for change in &outdated {
                let age = |known: &CachedChangeCounts| this.cell.clock().monotonic().saturating_sub(known.at);
                let is_outdated =
                    cached(&this, change).is_none_or(|known| age(&known) >= known.took * LISTED_COUNT_PAUSE_TIMES);
                if is_outdated && this.counts(&change.0).await.is_err() {
                    return;
                }
            }
        });
        drop(timeout(LISTED_COUNTS_WAIT, recount).await);
        wanted.iter().filter_map(|change| Some((change.0.clone(), cached(self, change)?.counts.total))).collect()
    }

    /// Counts the twins that had no previous content, so that reverting the change has nothing to restore for them.
    /// Returns `None` if the change does not exist or its `desired` names no content, or if counting fails or takes
    /// longer than [`LISTED_COUNTS_WAIT`], which bounds the delay of a revert.
    pub async fn count_without_previous(&self, id: &ChangeId) -> Option<u64> {
        let row = self.change_row(id).ok()?.filter(|row| !row.plan.contents().is_empty())?;
        let counts = timeout(LISTED_COUNTS_WAIT, self.count_change(id, &row, None)).await.ok()?.ok()?;
        Some(counts.total.without_previous)
    }

    /// Counts the twins of one wave, or of all waves if `wave` is `None`. Each site is counted in its own cell.
    #[boxed_future]
    pub(crate) async fn count_change(
        &self,
        id: &ChangeId,
        row: &ChangeRow,
        wave: Option<u32>,
    ) -> Result<ChangeCounts, Refusal> {
        let number = row.number;
        let wave_at_gate = row.is_at_gate().then_some(row.wave);
        let read = move |this: &Self| {
            let mut counted = Vec::new();
            let mut by_cell = BTreeMap::<(CellId, bool), Vec<(SiteId, SiteChangeShare)>>::new();
            for (site, share) in this.change_shares(number)? {
                match share.last {
                    _ if wave.is_some_and(|wave| wave != share.wave) => {}
                    Some(last) => counted.push((site, share, last)),
                    None => {
                        let is_at_gate = wave_at_gate == Some(share.wave);
                        by_cell.entry((this.cell_with_rows_of(&site)?, is_at_gate)).or_default().push((site, share));
                    }
                }
            }
            Ok((counted, by_cell))
        };
        let (sites, by_cell) = self.read_blocking(read).await?;

        let mut counts = ChangeCounts { sites, ..ChangeCounts::default() };
        let asked = by_cell.iter().map(|((cell, is_at_gate), shares)| {
            let sites = shares.iter().map(|(site, _)| site.clone()).collect();
            let options = row.plan.options.clone();
            if *is_at_gate {
                self.cell.ask::<Self, _>(*cell, change_task::CountAtGate { number, sites, options }).boxed()
            } else if options.has_prefetch_or_conditions() {
                self.cell.ask::<Self, _>(*cell, change_task::CountBy { number, sites, options }).boxed()
            } else {
                self.cell.ask::<Self, _>(*cell, change_task::Count { number, sites }).boxed()
            }
        });
        let answers = try_join_all(asked.collect::<Vec<_>>()).await;
        let answers = answers.inspect_err(
            |refusal| tracing::debug!(change = %id, %refusal, "failed to count the devices that applied a bulk change"),
        )?;

        for (shares, (tallies, mut late)) in by_cell.into_values().zip(answers) {
            for ((site, share), mut tally) in shares.into_iter().zip(tallies) {
                // Count twins without a row as gone: a site that was deleted and recreated in another cell has no rows
                // there.
                tally.gone += share.twins.saturating_sub(tally.twins());
                let overdue = self.overdue_twins(row, &site, share.wave, &tally);
                if row.is_overdue(share.wave) {
                    tally.reject_unconfirmed(overdue);
                }
                // Relabel the listed late twins as rejected only if all of the site's unconfirmed twins are overdue.
                // Otherwise the counts do not say which of them are overdue.
                if tally.overdue > 0 && tally.unconfirmed == 0 {
                    for twin in late.iter_mut().filter(|twin| twin.site == site && twin.reason == UNCONFIRMED) {
                        TwinRolloutState::Rejected.name().clone_into(&mut twin.state);
                        twin.reason = overdue_reason(row);
                    }
                }
                counts.sites.push((site, share, tally));
            }
            counts.late.extend(late);
        }

        for (_, _, tally) in &counts.sites {
            counts.total.add_all(tally);
        }
        counts.sites.sort_by(|one, other| one.0.cmp(&other.0));
        counts.late.sort_by(|one, other| (&one.site, &one.twin).cmp(&(&other.site, &other.twin)));
        counts.late.truncate(CHANGE_LATE_SHOWN_MAX);
        self.note_in_timeline(row, wave, &counts);
        Ok(counts)
    }

    /// Records a site's current counts, and returns how many of its unconfirmed twins received the change at least the
    /// settle time ago.
    fn overdue_twins(&self, row: &ChangeRow, site: &SiteId, wave: u32, tally: &ChangeTwinCounts) -> u64 {
        if row.is_over() {
            return tally.unconfirmed;
        }
        let mut changes = self.state.unconfirmed.lock();
        let sites = changes.entry(row.number).or_default();
        if tally.pending + tally.unconfirmed == 0 {
            sites.remove(site);
            return 0;
        }
        let now = self.cell.clock().monotonic();
        let settle = Duration::from_millis(row.plan.rule.settle_ms);
        let history = sites.entry(site.clone()).or_default();
        let fallen_back = history.record_fallbacks(tally.pending, tally.unconfirmed, row.holds_at_gate(wave));
        history.record(tally.unconfirmed, now, settle).max(fallen_back)
    }

    /// Earlier counts of a change, oldest first. Includes only the counts that this node has made since it started.
    ///
    /// # Errors
    /// [`ChangeError::NotFound`].
    pub fn timeline(&self, id: &ChangeId) -> Result<Vec<ChangeSample>, ChangeError> {
        let row = self.change_row(id)?.ok_or_else(|| ChangeError::NotFound(id.clone()))?;
        let timelines = self.state.timelines.lock();
        Ok(timelines.get(&row.number).map_or_default(|timeline| timeline.samples().to_vec()))
    }

    /// Adds the counts of one wave, or of all waves, to the change's timeline. Does nothing before the change has
    /// begun.
    fn note_in_timeline(&self, row: &ChangeRow, wave: Option<u32>, counts: &ChangeCounts) {
        if row.begun_at == WallTime::default() {
            return;
        }
        // Initialise the counts of every wave to zero, since a wave may have no sites.
        let counted = wave.map_or(0..=row.wave, |wave| wave..=wave);
        let mut waves: BTreeMap<u32, ChangeTwinCounts> =
            counted.map(|wave| (wave, ChangeTwinCounts::default())).collect();
        for (_, share, tally) in &counts.sites {
            waves.entry(share.wave).or_default().add_all(tally);
        }
        let mut timelines = self.state.timelines.lock();
        timelines.entry(row.number).or_default().note(self.cell.clock().wall(), row.wave, waves);
        if timelines.len() > CHANGES_OPEN_MAX + CHANGES_ENDED_MAX {
            timelines.pop_first();
        }
    }
}
