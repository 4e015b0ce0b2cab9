//! Views of changes for callers.

use serde::{Deserialize, Serialize};
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use crate::limits::CHANGES_OPEN_MAX;
use crate::model::{ChangePlan, ChangeRow, ChangeStage, ChangeTargets, ChangeTwinCounts, PauseReason, SiteChangeShare};

/// A change of many twins.
#[derive(Clone, Debug, PartialEq)]
pub struct ChangeView {
    /// Id of the change.
    pub id: ChangeId,
    /// The plan, as requested.
    pub plan: ChangePlan,
    /// Admin token that requested the change.
    pub by: String,
    /// The current state.
    pub state: ChangeState,
    /// Why the change is paused, or why the node ended it; `None` if it is running, has completed, or was cancelled by
    /// a user.
    pub hold: Option<PauseReason>,
    /// Number of twins found so far.
    pub twins: u64,
    /// The current wave, zero-based.
    pub wave: u32,
    /// The change has not accepted a list yet, so an upload may replace its list.
    pub takes_list: bool,
    /// The current wave is waiting for its gateways to fetch the content.
    pub is_prefetching: bool,
    /// The current wave has passed the rollout rule, and is waiting out its soak time.
    pub is_soaking: bool,
    /// When the change was requested.
    pub made_at: WallTime,
    /// When the first wave began; `None` if it has not begun.
    pub begun_at: Option<WallTime>,
    /// When the change ended; `None` while it is open.
    pub ended_at: Option<WallTime>,
}

/// State of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeState {
    /// The change waits for its list.
    Listing,
    /// The change begins at a later time.
    Scheduled,
    /// The change is searching for its twins.
    Preparing,
    /// Twins are being changed, or the change is waiting for their devices to answer.
    Running,
    /// The change is paused until the back office resumes or approves it.
    Paused,
    /// The change has run through all of its waves.
    Completed,
    /// The change was ended early.
    Cancelled,
}

impl ChangeState {
    /// The state's name in JSON documents.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Listing => "listing",
            Self::Scheduled => "scheduled",
            Self::Preparing => "preparing",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::Cancelled => "cancelled",
        }
    }

    /// Returns true if the change has completed or was cancelled.
    pub const fn is_over(self) -> bool {
        matches!(self, Self::Completed | Self::Cancelled)
    }
}

impl ChangeView {
    pub(crate) fn new(id: ChangeId, row: ChangeRow) -> Self {
        let is_scheduled = row.plan.start_at.is_some()
            && row.stage == ChangeStage::Gathering(None)
            && (row.twins == 0 || row.plan.targets == ChangeTargets::List);
        let state = match row.stage {
            ChangeStage::Completed => ChangeState::Completed,
            ChangeStage::Cancelled => ChangeState::Cancelled,
            _ if row.hold.is_some() => ChangeState::Paused,
            ChangeStage::Listing => ChangeState::Listing,
            ChangeStage::Gathering(_) if is_scheduled => ChangeState::Scheduled,
            ChangeStage::Gathering(_) => ChangeState::Preparing,
            ChangeStage::Prefetching
            | ChangeStage::Changing
            | ChangeStage::Settling
            | ChangeStage::Soaking
            | ChangeStage::Approving => ChangeState::Running,
        };

        let some = |at: WallTime| Some(at).filter(|at| *at != WallTime::default());
        Self {
            id,
            plan: row.plan,
            by: row.by,
            state,
            hold: row.hold,
            twins: row.twins,
            wave: row.wave,
            takes_list: row.stage == ChangeStage::Listing,
            is_prefetching: state == ChangeState::Running && row.stage == ChangeStage::Prefetching,
            is_soaking: state == ChangeState::Running && row.stage == ChangeStage::Soaking,
            made_at: row.made_at,
            begun_at: some(row.begun_at),
            ended_at: some(row.ended_at),
        }
    }
}

/// The progress of a change's twins.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChangeCounts {
    /// The counts of all sites together.
    pub total: ChangeTwinCounts,
    /// The counts of each site.
    pub sites: Vec<(SiteId, SiteChangeShare, ChangeTwinCounts)>,
    /// The first late twins, ordered by site and id. A twin is late if its device has not answered, it counts as
    /// rejected, or its method call failed or has an unknown outcome.
    pub late: Vec<LateTwin>,
}

/// A twin whose device has not applied a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateTwin {
    /// The twin.
    pub twin: TwinId,
    /// Site of the twin.
    pub site: SiteId,
    /// Name of the gateway that serves the device; `None` if no gateway serves it, or the change calls a method.
    pub gateway: Option<String>,
    /// `pending`, `delivered` or `rejected`; for a method call also `failed` or `unknown`.
    pub state: String,
    /// The reason for the state; empty if unknown.
    pub reason: String,
}

/// Why an operation on a change failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ChangeError {
    /// The request was refused, for example because the plan is invalid, or the cell is busy or unavailable.
    #[error(transparent)]
    Refusal(#[from] Refusal),
    /// There is no such change.
    #[error("there is no change {0}; `twinctl change list` lists them")]
    NotFound(ChangeId),
    /// A change with this id exists, and has a different plan.
    #[error("change {0} already exists with a different definition: choose another id")]
    Exists(ChangeId),
    /// A change with this id and plan was cancelled or reverted, or completed too long ago for a retry.
    #[error("change {0} has already ended, so nothing was started: choose another id")]
    Reused(ChangeId),
    /// The change does not accept a list: it has already begun or ended, or it does not select its twins by a list.
    #[error(
        "change {0} does not accept a list: it has already started, or selects its twins by a condition; choose another name"
    )]
    Begun(ChangeId),
    /// The change has ended.
    #[error("change {0} has already ended: start a new change")]
    Over(ChangeId),
    /// The change is not waiting for approval, or is waiting for approval of a different wave.
    #[error("change {0} is not waiting for this approval: check its state with `twinctl change get {0}`")]
    NoApprovalPending(ChangeId),
    /// The change is archived: only its counts are retained.
    #[error("change {0} cannot be reverted: it was archived, and only its counts are retained")]
    PutAway(ChangeId),
    /// The change calls a method, and so cannot be reverted.
    #[error("change {0} calls a method, and method calls cannot be reverted: use `cancel` to stop further calls")]
    Irreversible(ChangeId),
    /// The limit of open changes is reached.
    #[error("the limit of {CHANGES_OPEN_MAX} unfinished changes is reached: wait for one to finish, or cancel one")]
    TooMany,
}
