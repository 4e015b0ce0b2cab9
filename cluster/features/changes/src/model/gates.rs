//! The gates between two waves: the soak time, and a person's approval.
//!
//! **Invariant:** the rollout rule is evaluated again after each gate, so neither elapsed time nor an approval releases
//! a wave that has failed in the meantime.
//!
//! Approval is separate from `resume`, which overrides the rule. Otherwise a second click on a stale page could release
//! a failed wave.

use twin_core::numbers::WallTime;

use super::rows::{ChangeRow, ChangeStage, PauseReason};

impl ChangeRow {
    /// Whether the current wave has passed the rule once, and the next wave has not started.
    pub(crate) fn is_at_gate(&self) -> bool {
        matches!(self.stage, ChangeStage::Soaking | ChangeStage::Approving)
    }

    /// Whether `wave` is waiting at a gate.
    pub(crate) fn holds_at_gate(&self, wave: u32) -> bool {
        wave == self.wave && self.is_at_gate()
    }

    /// How long the current stage waits for devices, in milliseconds. A wave of method calls has no settle time, and
    /// ends with its last call.
    pub(crate) fn stage_wait_ms(&self) -> u64 {
        match self.stage {
            ChangeStage::Settling if self.plan.method.is_none() => self.plan.rule.settle_ms,
            ChangeStage::Soaking => self.plan.options.soak_ms,
            _ => 0,
        }
    }

    /// Advances a wave that has passed the rollout rule: to its next gate, else to the next wave, or to completion
    /// after the last wave. `is_gated` is set if both this wave and a later wave have twins.
    pub(crate) fn pass_wave(&mut self, is_gated: bool, now: WallTime) {
        if self.is_at_last_wave() {
            self.stage = ChangeStage::Completed;
            self.ended_at = now;
            return;
        }
        self.settled_ms = 0;
        let options = &self.plan.options;
        if is_gated && options.soak_ms > 0 && self.stage == ChangeStage::Settling {
            self.stage = ChangeStage::Soaking;
        } else if is_gated && options.needs_approval && self.stage != ChangeStage::Approving {
            self.stage = ChangeStage::Approving;
            self.hold = Some(PauseReason::Approval);
        } else {
            self.stage = self.first_stage_of_wave();
            self.wave += 1;
            if std::mem::take(&mut self.is_overruled) {
                self.first_watched_wave = self.wave;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use twin_cluster::rows::{decode, encode};

    use super::ChangeStage::{Approving, Changing, Completed, Settling, Soaking};
    use super::*;
    use crate::model::{RolloutOptions, RolloutWave};

    fn row(soak_ms: u64, needs_approval: bool) -> ChangeRow {
        let mut row = ChangeRow { settled_ms: 7, ..ChangeRow::for_tests(Settling) };
        row.plan.waves = vec![RolloutWave::Percent(1), RolloutWave::Percent(10_000)];
        row.plan.options = RolloutOptions { soak_ms, needs_approval, ..RolloutOptions::default() };
        row
    }

    /// Returns the stages that a change goes through after a wave first passes the rule, until the next wave begins or
    /// the change ends.
    fn stages(mut row: ChangeRow, is_gated: bool) -> Vec<ChangeStage> {
        let mut stages = Vec::new();
        while stages.is_empty() || row.is_at_gate() {
            row.pass_wave(is_gated, WallTime::new(3));
            assert_eq!(row.hold.take(), (row.stage == Approving).then_some(PauseReason::Approval));
            assert!(row.is_over() || row.settled_ms == 0);
            stages.push(row.stage.clone());
        }
        stages
    }

    #[test]
    fn a_wave_soaks_and_then_waits_for_approval() {
        assert_eq!(stages(row(0, false), true), [Changing]);
        assert_eq!(stages(row(1, false), true), [Soaking, Changing]);
        assert_eq!(stages(row(0, true), true), [Approving, Changing]);
        assert_eq!(stages(row(1, true), true), [Soaking, Approving, Changing]);
    }

    #[test]
    fn an_empty_or_last_wave_has_no_gates_and_an_overruled_one_keeps_them() {
        assert_eq!(stages(row(1, true), false), [Changing]);
        assert_eq!(stages(ChangeRow { wave: 1, ..row(1, true) }, true), [Completed]);
        assert_eq!(stages(ChangeRow { is_overruled: true, ..row(1, true) }, true), [Soaking, Approving, Changing]);
    }

    #[test]
    fn a_restored_wave_passes_its_gates_again() {
        for stage in [Soaking, Approving] {
            let restored = ChangeRow { stage, ..row(1, true) }.restored();
            assert_eq!((restored.stage, restored.hold), (Changing, Some(PauseReason::Restored)));
        }
    }

    #[test]
    fn options_stored_without_the_fields_of_gates_have_no_gates() {
        let stored = encode(&(Some(5_u64), None::<String>, None::<String>));
        let options: RolloutOptions = decode("options", &stored).unwrap();
        assert_eq!(options, RolloutOptions { prefetch_ms: Some(5), ..RolloutOptions::default() });
    }
}
