//! Controls changes: start, pause, resume, approve, cancel, revert.

use std::sync::atomic::Ordering;

use ring::digest::{SHA256, digest};
use twin_cluster::FIRST_CELL;
use twin_consensus::WriteGuard;
use twin_consensus::boxed_future;
use twin_core::ids::ChangeId;
use twin_core::limits::CHANGE_ID_BYTES_MAX;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use crate::checks::{check_plan, check_start};
use crate::feature::Changes;
use crate::limits::{CHANGES_OPEN_MAX, LIST_ABANDONED_AFTER_MS, RETRY_AFTER_END_MS_MAX};
use crate::model::{
    ChangePlan, ChangeRow, ChangeStage, ChangeTargets, PauseReason, RolloutOptions, RolloutWave, WaveAdvanceRule,
};
use crate::stored::next_number;
use crate::view::{ChangeError, ChangeView};

impl Changes {
    /// Starts a change, which then runs in the background. Returns the change, and whether it is new. Repeating the
    /// request with the same plan has no effect. A change with implausible prices starts paused.
    ///
    /// # Errors
    /// [`ChangeError::Exists`] if a different change has this id, [`ChangeError::Reused`], [`ChangeError::TooMany`],
    /// and [`Refusal::Rule`] or [`Refusal::Invalid`] for an invalid plan.
    #[boxed_future]
    pub async fn start(&self, id: &ChangeId, plan: ChangePlan, by: &str) -> Result<(ChangeView, bool), ChangeError> {
        let now = self.cell.clock().wall();
        check_plan(&plan)?;
        let mut hold = None;
        if self.change_row(id)?.is_none() {
            check_start(&plan, now)?;
            self.check_contents(&plan).await?;
            hold = self.price_jumps(&plan).await?.pause_reason().map(PauseReason::Rule);
        }

        let lead = self.cell.lead()?;
        let writing = WriteGuard::new(lead.clone(), self.state.writing.lock().await)?;
        let rows = self.change_rows()?;
        if let Some((_, row)) = rows.iter().find(|(other, _)| other == id) {
            writing.confirm().await?;
            if row.plan != plan {
                return Err(ChangeError::Exists(id.clone()));
            }
            if !may_be_retried(id, row, &rows, now) {
                return Err(ChangeError::Reused(id.clone()));
            }
            return Ok((ChangeView::new(id.clone(), row.clone()), false));
        }

        let open = || rows.iter().filter(|(_, row)| !row.is_over());
        // End the reverted change in the same log entry that starts its revert, so that a refused revert leaves it
        // unchanged.
        let is_reverted =
            |other: &ChangeId| matches!(&plan.targets, ChangeTargets::Revert(reverted) if reverted == other);
        let mut ended = open().find(|(other, _)| is_reverted(other)).cloned();
        if ended.is_none() && open().count() >= CHANGES_OPEN_MAX {
            let uploading = self.state.listed.lock();
            let abandoned = open().filter(|(other, row)| is_abandoned(row, now) && !uploading.contains(other));
            ended = abandoned.min_by_key(|(_, row)| row.made_at).cloned();
        }
        if open().count() - usize::from(ended.is_some()) >= CHANGES_OPEN_MAX {
            writing.confirm().await?;
            return Err(ChangeError::TooMany);
        }
        self.check_wave_sites(&plan.waves)?;

        let mut row = ChangeRow {
            number: next_number(&rows),
            stage: if plan.targets == ChangeTargets::List {
                ChangeStage::Listing
            } else {
                ChangeStage::Gathering(None)
            },
            plan,
            by: by.to_owned(),
            made_at: now,
            hold,
            twins: 0,
            wave: 0,
            settled_ms: 0,
            is_overruled: false,
            begun_at: WallTime::default(),
            ended_at: WallTime::default(),
            is_archived: false,
            is_restored: false,
            first_watched_wave: 0,
            order: None,
            list_keys: None,
            prefetched_ms: 0,
            price_jumps: None,
        };
        self.start_if_due(&mut row)?;

        let mut written = vec![(id, &row)];
        if let Some((other, ended)) = &mut ended {
            cancel(ended, now);
            written.push((other, ended));
        }
        self.commit_change_rows(writing.lead(), &written).await?;
        drop(writing);

        if let Some((other, ended)) = &ended {
            self.audit(other, ended, "cancelled");
        }
        self.state.woken.notify_one();
        Ok((ChangeView::new(id.clone(), row), true))
    }

    /// Checks the sites that waves name. A misspelt site id would leave that site's twins to the last wave.
    ///
    /// # Errors
    /// A site does not exist, or is being deleted.
    pub fn check_wave_sites(&self, waves: &[RolloutWave]) -> Result<(), Refusal> {
        for wave in waves {
            let RolloutWave::Sites(sites) = wave else { continue };
            for site in sites {
                if self.cell_with_rows_of(site)? == FIRST_CELL {
                    self.cell.check_site_is_open(site)?;
                }
            }
        }
        Ok(())
    }

    /// Lists all retained changes, the newest first.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]
    pub async fn list(&self) -> Result<Vec<ChangeView>, ChangeError> {
        self.cell.confirm_committed().await?;
        let mut rows = self.change_rows()?;
        rows.sort_by_key(|(_, row)| std::cmp::Reverse(row.number));
        Ok(rows.into_iter().map(|(id, row)| ChangeView::new(id, row)).collect())
    }

    /// Returns the change with this id.
    ///
    /// # Errors
    /// [`ChangeError::NotFound`]
    pub async fn get(&self, id: &ChangeId) -> Result<ChangeView, ChangeError> {
        self.cell.confirm_committed().await?;
        let row = self.change_row(id)?.ok_or_else(|| ChangeError::NotFound(id.clone()))?;
        Ok(ChangeView::new(id.clone(), row))
    }

    /// Pauses a change. The steps in flight still complete, so a few hundred more twins may be changed.
    ///
    /// # Errors
    /// [`ChangeError::NotFound`], [`ChangeError::Over`]
    pub async fn pause(&self, id: &ChangeId) -> Result<ChangeView, ChangeError> {
        self.update_unless_over(id, |row| {
            if matches!(row.hold, None | Some(PauseReason::Approval)) {
                row.hold = Some(PauseReason::Asked);
            }
        })
        .await
    }

    /// Prepares for a recovery, in which a cell loses its latest log entries. Cancels the open changes that call a
    /// method or set an AWS job, and pauses the other open changes, as a restore would.
    pub(crate) async fn pause_all_for_recovery(&self) -> Result<(), Refusal> {
        let lead = self.cell.lead()?;
        for (id, _) in self.change_rows()?.into_iter().filter(|(_, row)| !row.is_over()) {
            let hold = |row: &mut ChangeRow| {
                *row = row.clone().restored();
                true
            };
            self.update_change(&lead, &id, Vec::new(), hold).await?;
        }
        self.state.woken.notify_one();
        Ok(())
    }

    /// Resumes a paused change. If its rollout rule had paused it, the rule is waived for the waves that have already
    /// started. A change whose list had faults starts without the faulty lines.
    ///
    /// # Errors
    /// As [`Self::pause`].
    pub async fn resume(&self, id: &ChangeId) -> Result<ChangeView, ChangeError> {
        let resumed = self.update_unless_over(id, |row| {
            match row.hold.take() {
                Some(PauseReason::Rule(_)) => row.is_overruled = true,
                // Keep waiting for approval: a script that pauses and resumes all changes must not approve a wave.
                Some(PauseReason::Asked) if row.stage == ChangeStage::Approving => {
                    row.hold = Some(PauseReason::Approval);
                }
                _ => {}
            }
            if row.stage == ChangeStage::Listing && row.twins > 0 {
                row.accept_list();
            }
        });
        let resumed = resumed.await;
        self.state.resumes.fetch_add(1, Ordering::SeqCst);
        resumed
    }

    /// Lets the next wave start, if the current wave still passes the rule. Unlike [`Self::resume`], this never
    /// overrides the rule. If `wave` is set, the approval applies only if that zero-based wave is the current wave.
    ///
    /// # Errors
    /// [`ChangeError::NoApprovalPending`], and as [`Self::pause`].
    pub async fn approve(&self, id: &ChangeId, wave: Option<u32>) -> Result<ChangeView, ChangeError> {
        let mut is_approved = false;
        let change = self.update_unless_over(id, |row| {
            let is_meant = wave.is_none_or(|wave| wave == row.wave);
            is_approved = row.hold.take_if(|hold| is_meant && *hold == PauseReason::Approval).is_some();
        });
        let change = change.await;
        self.state.resumes.fetch_add(1, Ordering::SeqCst);
        if change.is_ok() && !is_approved { Err(ChangeError::NoApprovalPending(id.clone())) } else { change }
    }

    /// Cancels a change. Twins that it has already changed keep their values. Idempotent.
    ///
    /// # Errors
    /// As [`Self::pause`].
    pub async fn cancel(&self, id: &ChangeId) -> Result<ChangeView, ChangeError> {
        let now = self.cell.clock().wall();
        match self.update_unless_over(id, |row| cancel(row, now)).await {
            Err(ChangeError::Over(_)) => {
                let change = self.get(id).await?;
                if change.state == crate::ChangeState::Cancelled {
                    Ok(change)
                } else {
                    Err(ChangeError::Over(id.clone()))
                }
            }
            done => done,
        }
    }

    /// Ends a change, and starts another change that restores the previous values of the properties that nobody has
    /// overwritten since.
    ///
    /// # Errors
    /// `ChangeError::NotFound`, [`ChangeError::PutAway`], [`ChangeError::Irreversible`], and as [`Self::start`].
    pub async fn revert(&self, id: &ChangeId, by: &str) -> Result<(ChangeView, bool), ChangeError> {
        // Fails if the change does not exist.
        let reverted = self.get(id).await?.plan;
        if reverted.method.is_some() {
            return Err(ChangeError::Irreversible(id.clone()));
        }
        let settle_ms = reverted.rule.settle_ms;
        if self.change_row(id)?.is_none_or(|row| row.is_archived) {
            return Err(ChangeError::PutAway(id.clone()));
        }

        let reverting = ChangeId::new(&revert_name(id)).map_err(|error| Refusal::Invalid {
            message: format!("cannot derive an id for the revert of change {id}: {error}"),
        })?;

        let plan = ChangePlan {
            targets: ChangeTargets::Revert(id.clone()),
            tags: None,
            desired: None,
            method: None,
            job: None,
            options: RolloutOptions::default(),
            start_at: None,
            waves: Vec::new(),
            rule: WaveAdvanceRule { next_applied: None, halt_rejected: None, at_least: 1, settle_ms },
        };
        self.start(&reverting, plan, by).await
    }

    async fn update_unless_over(
        &self,
        id: &ChangeId,
        steer: impl FnOnce(&mut ChangeRow),
    ) -> Result<ChangeView, ChangeError> {
        let lead = self.cell.lead()?;
        let mut is_over = false;
        let updated = self.update_change(&lead, id, Vec::new(), |row| {
            is_over = row.is_over();
            if !is_over {
                steer(row);
            }
            !is_over
        });
        let updated = updated.await?;
        let Some(row) = updated else {
            lead.confirmed().await?;
            return Err(if is_over { ChangeError::Over(id.clone()) } else { ChangeError::NotFound(id.clone()) });
        };
        self.state.woken.notify_one();
        Ok(ChangeView::new(id.clone(), row))
    }
}

/// Suffix of the ids of reverting changes.
const REVERT: &str = "-revert";

/// Id of the change that reverts `id`. An id that would be too long is truncated, and a hash distinguishes it from
/// others with the same prefix.
fn revert_name(id: &ChangeId) -> String {
    let id = id.as_str();
    if id.len() + REVERT.len() <= CHANGE_ID_BYTES_MAX {
        return format!("{id}{REVERT}");
    }
    let hash = digest(&SHA256, id.as_bytes());
    let hash = hash.as_ref().iter().take(4).fold(0_u32, |number, byte| (number << 8) | u32::from(*byte));
    let ending = format!("-{hash:08x}{REVERT}");
    id.chars().take(CHANGE_ID_BYTES_MAX - ending.len()).chain(ending.chars()).collect()
}

/// Whether a request with this change's id and plan can be a retry. Otherwise its sender expects a new change.
fn may_be_retried(id: &ChangeId, row: &ChangeRow, rows: &[(ChangeId, ChangeRow)], now: WallTime) -> bool {
    let is_reverted =
        rows.iter().any(|(_, other)| matches!(&other.plan.targets, ChangeTargets::Revert(of) if of == id));
    let is_old = row.stage == ChangeStage::Completed
        && !matches!(row.plan.targets, ChangeTargets::Revert(_))
        && now.get().saturating_sub(row.ended_at.get()) > RETRY_AFTER_END_MS_MAX;
    row.stage != ChangeStage::Cancelled && !is_reverted && !is_old
}

/// Whether the change has waited too long for a list with a usable line. A nightly job leaves such a change behind each
/// time its list is empty.
fn is_abandoned(row: &ChangeRow, now: WallTime) -> bool {
    row.stage == ChangeStage::Listing
        && row.twins == 0
        && now.get().saturating_sub(row.made_at.get()) >= LIST_ABANDONED_AFTER_MS
}

fn cancel(row: &mut ChangeRow, now: WallTime) {
    if row.is_at_gate() {
        // Mark the settle time as elapsed, so that devices that no longer confirm the change remain overdue.
        row.settled_ms = row.plan.rule.settle_ms;
    }
    (row.stage, row.hold, row.ended_at) = (ChangeStage::Cancelled, None, now);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_completed_change_can_be_retried_for_ten_minutes_and_a_revert_for_ever() {
        let id = ChangeId::new("monday").unwrap();
        let mut row = ChangeRow::for_tests(ChangeStage::Completed);
        let at = |minutes: i64| WallTime::new(minutes * 60_000);
        assert_eq!([10, 11].map(|minutes| may_be_retried(&id, &row, &[], at(minutes))), [true, false]);

        row.plan.targets = ChangeTargets::Revert(ChangeId::new("sunday").unwrap());
        assert!(may_be_retried(&id, &row, &[], at(11)));
    }
}
