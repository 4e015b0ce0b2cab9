//! Rows of changes.

use serde::{Deserialize, Serialize};
use twin_core::fleet_change::{FleetChangeAction, FleetChangedProperty};
use twin_core::numbers::ChangeOrder;
use twin_core::numbers::{CellId, WallTime};
use twin_core::record;
use twin_core::recovery::CounterRaise;
use twin_core::value::Value;
use twin_price_list::ListKeys;

use super::plan::{ChangePlan, WaveAdvanceRule};
use super::tally::ChangeTwinCounts;
use crate::limits::NEXT_APPLIED_DEFAULT;

record! {
    /// A change of many twins.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct ChangeRow {
        /// The number that identifies the change in the keys of its other rows. Unique among the stored changes.
        pub(crate) number: u64,
        /// The plan, as requested.
        pub(crate) plan: ChangePlan,
        /// Admin token that requested the change.
        pub(crate) by: String,
        /// When the change was requested.
        pub(crate) made_at: WallTime,
        /// The current stage.
        pub(crate) stage: ChangeStage,
        /// Why the change is paused; `None` if it is not paused.
        pub(crate) hold: Option<PauseReason>,
        /// Number of twins found so far.
        pub(crate) twins: u64,
        /// The current wave, zero-based.
        pub(crate) wave: u32,
        /// How long the wave has been settling, or soaking, in milliseconds.
        pub(crate) settled_ms: u64,
        /// Whether the operator resumed the change after its rollout rule had paused it. The rule is then waived for
        /// the waves that have already started.
        pub(crate) is_overruled: bool,
        /// When the first wave began; zero if it has not begun.
        pub(crate) begun_at: WallTime,
        /// When the change ended; zero while it is open.
        pub(crate) ended_at: WallTime,
        /// Whether the change is archived, so that only its per-site counts are retained.
        pub(crate) is_archived: bool = false,
        /// Whether the next pass must revisit the earlier waves; set by a restore, and cleared when that pass ends. A
        /// backup copies the other cells' twin rows before this row, so twins of earlier waves may be waiting again.
        pub(crate) is_restored: bool = false,
        /// First wave whose rejections still halt the change. The operator has overruled the rejections of earlier
        /// waves.
        pub(crate) first_watched_wave: u32 = 0,
        /// The change's position in the order in which changes started; `None` if it has not started, calls a method,
        /// or was stored without an order.
        pub(crate) order: Option<ChangeOrder> = None,
        /// The fields by which the change's list selects twins. `None` if there is no list, the list has an id column,
        /// its upload has not ended, or its lines were deleted after the change ended.
        pub(crate) list_keys: Option<ListKeys> = None,
        /// How long the current wave's gateways have been prefetching, in milliseconds.
        pub(crate) prefetched_ms: u64 = 0,
        /// Why the uploaded list's prices will pause the change once the list is accepted.
        pub(crate) price_jumps: Option<String> = None,
    }
}

/// The stage of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChangeStage {
    /// The change waits for its list.
    Listing,
    /// The change is searching for its twins. Holds the cursor from which the search continues.
    Gathering(Option<TargetSearchCursor>),
    /// The current wave's twins are being changed.
    Changing,
    /// The change waits for the current wave's devices to answer.
    Settling,
    /// The change has run to its end.
    Completed,
    /// The change was ended early.
    Cancelled,
    /// The current wave's gateways are fetching the content, before the wave's twins are changed.
    Prefetching,
    /// The current wave has passed the rollout rule, which is evaluated again after the soak time.
    Soaking,
    /// The current wave has passed the rollout rule, which is evaluated again once [`PauseReason::Approval`] is lifted.
    Approving,
}

record! {
    /// Position of a pass over all cells that searches for the twins of a change.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct TargetSearchCursor {
        /// Number of site moves when the pass began.
        pub(crate) placement: u64,
        /// The cell being searched.
        pub(crate) cell: CellId,
        /// The search's cursor within that cell; `None` to start at the cell's first twin.
        pub(crate) after: Option<String>,
    }
}

/// Why a change is paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PauseReason {
    /// The back office has paused the change.
    Asked,
    /// The change has failed its rollout rule or one of the node's own checks. Holds the explanation.
    Rule(String),
    /// The cluster was restored from a backup, or a cell recovered, so the change's later progress is unknown.
    Restored,
    /// The current wave has passed the rollout rule, and a person must approve the next wave.
    Approval,
}

record! {
    /// A site's share of a change.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SiteChangeShare {
        /// The site's wave, zero-based.
        pub wave: u32,
        /// Number of twins.
        pub twins: u64,
        /// The counts when the change was archived; `None` while each twin's state is still stored.
        pub last: Option<ChangeTwinCounts> = None,
    }
}

/// A twin's progress row in a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum ChangeTwinRow {
    /// Not changed yet. Holds the twin's own action, or `None` if the plan's patches apply.
    Waiting(Option<FleetChangeAction>),
    /// The twin was changed at these properties. Its grain writes this variant in the same log entry as the patch.
    Changed(Vec<FleetChangedProperty>),
    /// The twin was deleted, or moved to another site, before it was changed.
    Gone,
    /// The twin refused the change, for this reason.
    Refused(String),
    /// The twin will never be changed, because the change was reverted before it reached the twin.
    Withdrawn,
    /// The method call is in progress, or its node never committed the outcome.
    Calling,
    /// The device answered the call. A payload that is too large to be kept is null.
    Answered { status: i32, payload: Value },
    /// The call reached no handler, for this reason.
    Failed(String),
    /// The call was sent and not answered, for this reason.
    Unknown(String),
}

impl ChangeRow {
    #[cfg(test)]
    pub(crate) fn for_tests(stage: ChangeStage) -> Self {
        let rule = WaveAdvanceRule { next_applied: None, halt_rejected: None, at_least: 1, settle_ms: 0 };
        let targets = super::ChangeTargets::Where("tags.a = 1".to_owned());
        let tags = None;
        let desired = None;
        let start_at = None;
        let waves = Vec::new();

        Self {
            number: 1,
            plan: ChangePlan {
                targets,
                tags,
                desired,
                start_at,
                waves,
                rule,
                method: None,
                job: None,
                options: super::RolloutOptions::default(),
            },
            by: "admin".to_owned(),
            made_at: WallTime::new(1),
            stage,
            hold: None,
            twins: 1,
            wave: 0,
            settled_ms: 0,
            is_overruled: false,
            begun_at: WallTime::new(2),
            ended_at: WallTime::default(),
            is_archived: false,
            is_restored: false,
            first_watched_wave: 0,
            order: None,
            list_keys: None,
            prefetched_ms: 0,
            price_jumps: None,
        }
    }

    /// Returns true if the change has completed or was cancelled.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.stage, ChangeStage::Completed | ChangeStage::Cancelled)
    }

    /// Whether the change is about to search for its twins, and has not been assigned its `order` yet.
    pub(crate) fn needs_order(&self) -> bool {
        self.order.is_none()
            && self.plan.method.is_none()
            && self.hold.is_none()
            && self.stage == ChangeStage::Gathering(None)
    }

    /// Starts the change with its list, or pauses it because of the list's prices. So a `resume` that skips invalid
    /// lines does not also accept those prices.
    pub(crate) fn accept_list(&mut self) {
        match self.price_jumps.take() {
            Some(why) => self.hold = Some(PauseReason::Rule(why)),
            None => self.stage = ChangeStage::Gathering(None),
        }
    }

    /// The rule that judges the current wave. Without thresholds, a further wave requires that most devices have
    /// applied the change, unless it writes only tags. A `next` of 0 requires nothing.
    pub(crate) fn wave_rule(&self) -> WaveAdvanceRule {
        let ChangePlan { rule, tags, desired, .. } = &self.plan;
        let has_default =
            rule.halt_rejected.is_none() && (tags.is_none() || desired.is_some()) && !self.is_at_last_wave();
        let next_applied = rule.next_applied.or(has_default.then_some(NEXT_APPLIED_DEFAULT));
        WaveAdvanceRule { next_applied: next_applied.filter(|share| *share > 0), ..rule.clone() }
    }

    /// Whether the current wave is the last.
    pub(crate) fn is_at_last_wave(&self) -> bool {
        self.wave as usize + 1 >= self.plan.waves.len()
    }

    /// The stage with which each wave begins.
    pub(crate) fn first_stage_of_wave(&self) -> ChangeStage {
        if self.plan.options.prefetch_ms.is_some() { ChangeStage::Prefetching } else { ChangeStage::Changing }
    }

    /// Returns true if the deadline has passed by which the devices of `wave` must confirm the change.
    pub(crate) fn is_overdue(&self, wave: u32) -> bool {
        let is_sent = matches!(self.stage, ChangeStage::Settling | ChangeStage::Cancelled);
        wave < self.wave
            || self.stage == ChangeStage::Completed
            || self.holds_at_gate(wave)
            || wave == self.wave && is_sent && self.settled_ms >= self.plan.rule.settle_ms
    }

    /// Returns true if the change's site rows and twin rows are stored: it has begun, and is not archived.
    pub(crate) fn has_shares(&self) -> bool {
        self.begun_at != WallTime::default() && !self.is_archived
    }

    /// Returns the change's state after a restore: an open change is paused or cancelled, and never continues
    /// automatically.
    pub(crate) fn restored(self) -> Self {
        let stage = match self.stage {
            ChangeStage::Completed | ChangeStage::Cancelled => return self,
            // Devices may have been called or run an AWS job since the backup, and neither may happen twice.
            _ if self.plan.method.is_some() || self.plan.desired.as_ref().is_some_and(twin_core::aws::sets_job) => {
                let ended_at = self.made_at.max(self.begun_at);
                return Self { stage: ChangeStage::Cancelled, hold: None, ended_at, ..self };
            }
            ChangeStage::Listing => ChangeStage::Listing,
            ChangeStage::Prefetching => ChangeStage::Prefetching,
            ChangeStage::Gathering(_) => ChangeStage::Gathering(None),
            // A wave that had already passed the rollout rule must go through its soak time and approval again.
            ChangeStage::Changing | ChangeStage::Settling | ChangeStage::Soaking | ChangeStage::Approving => {
                ChangeStage::Changing
            }
        };
        Self { stage, hold: Some(PauseReason::Restored), is_restored: true, ..self }
    }
}

impl ChangeTwinRow {
    /// Returns the row with its version numbers raised into the range of a later lineage.
    pub(crate) fn raised(mut self, raise: CounterRaise) -> Self {
        if let Self::Changed(touched) | Self::Waiting(Some(FleetChangeAction::Undo(touched))) = &mut self {
            for touched in touched.iter_mut() {
                touched.raise(raise);
            }
        }
        self
    }
}
