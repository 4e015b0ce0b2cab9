//! Counts of a change's twins by state.

use serde::{Deserialize, Serialize};
use twin_core::convergence::Convergence;
use twin_core::record;

record! {
    /// Counts of a change's twins by state. Each twin is in exactly one state. `away`, `unfit` and the fields after
    /// `unfit` count subsets of those states.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct ChangeTwinCounts {
        /// Twins that are not changed yet, because their wave has not reached them.
        pub waiting: u64 = 0,
        /// Changed, but not yet delivered to the device's gateway.
        pub pending: u64 = 0,
        /// Delivered to the gateway.
        pub delivered: u64 = 0,
        /// The device has applied the change.
        pub applied: u64 = 0,
        /// The device has rejected the change, or the twin has refused the patch.
        pub rejected: u64 = 0,
        /// Later writes have overwritten all changed properties.
        pub superseded: u64 = 0,
        /// Deleted, or at another site.
        pub gone: u64 = 0,
        /// The pending and delivered twins whose device is offline: no gateway with a session serves it.
        pub away: u64 = 0,
        /// The method call reached no handler: the device is offline, or has no such method.
        pub failed: u64 = 0,
        /// The method call may have been executed, but no answer is known.
        pub unknown: u64 = 0,
        /// The rejected twins that refused the patch themselves, so that the patch never reached the device.
        pub unfit: u64 = 0,
        /// The delivered twins that only a device's report can confirm, and whose device has not sent that report yet.
        pub unconfirmed: u64 = 0,
        /// The unconfirmed twins whose device is offline.
        pub unconfirmed_away: u64 = 0,
        /// The twins that count as rejected because no report confirmed the change in time.
        pub overdue: u64 = 0,
        /// The twins in which the change set content where there was no value, so a revert has no value to restore.
        pub without_previous: u64 = 0,
    }
}

/// State of a twin of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TwinRolloutState {
    Waiting,
    Pending,
    Delivered,
    Applied,
    Rejected,
    Superseded,
    Gone,
    Failed,
    Unknown,
}

impl TwinRolloutState {
    /// The state's name in JSON documents.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Pending => "pending",
            Self::Delivered => "delivered",
            Self::Applied => "applied",
            Self::Rejected => "rejected",
            Self::Superseded => "superseded",
            Self::Gone => "gone",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }

    /// Derives a twin's state from its properties. Superseded properties are ignored, unless all are superseded.
    pub(crate) fn of(properties: &[Convergence]) -> Self {
        let has = |state: &str| properties.iter().any(|property| property.name() == state);
        if has("rejected") {
            Self::Rejected
        } else if has("pending") {
            Self::Pending
        } else if has("delivered") {
            Self::Delivered
        } else if has("applied") || properties.is_empty() {
            Self::Applied
        } else {
            Self::Superseded
        }
    }

    /// Whether the change is still waiting for the device.
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Pending | Self::Delivered)
    }
}

impl ChangeTwinCounts {
    /// Counts a twin.
    pub(crate) fn add(&mut self, state: TwinRolloutState, is_away: bool) {
        *match state {
            TwinRolloutState::Waiting => &mut self.waiting,
            TwinRolloutState::Pending => &mut self.pending,
            TwinRolloutState::Delivered => &mut self.delivered,
            TwinRolloutState::Applied => &mut self.applied,
            TwinRolloutState::Rejected => &mut self.rejected,
            TwinRolloutState::Superseded => &mut self.superseded,
            TwinRolloutState::Gone => &mut self.gone,
            TwinRolloutState::Failed => &mut self.failed,
            TwinRolloutState::Unknown => &mut self.unknown,
        } += 1;
        self.away += u64::from(is_away && state.is_open());
    }

    /// Adds the counts of `other` to these counts.
    pub(crate) fn add_all(&mut self, other: &Self) {
        self.waiting += other.waiting;
        self.pending += other.pending;
        self.delivered += other.delivered;
        self.applied += other.applied;
        self.rejected += other.rejected;
        self.superseded += other.superseded;
        self.gone += other.gone;
        self.away += other.away;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.unfit += other.unfit;
        self.unconfirmed += other.unconfirmed;
        self.unconfirmed_away += other.unconfirmed_away;
        self.overdue += other.overdue;
        self.without_previous += other.without_previous;
    }

    /// Counts up to `overdue` unconfirmed twins as rejected. Offline twins are chosen first, since a bricked device
    /// appears offline.
    pub(crate) fn reject_unconfirmed(&mut self, overdue: u64) {
        let away = overdue.min(self.unconfirmed_away);
        let overdue = overdue.min(self.unconfirmed);
        self.unconfirmed -= overdue;
        self.delivered -= overdue;
        self.unconfirmed_away -= away;
        self.away -= away;
        self.rejected += overdue;
        self.overdue += overdue;
    }

    /// Number of all twins that were counted.
    pub(crate) fn twins(&self) -> u64 {
        self.concerned() + self.superseded + self.gone
    }

    /// Twins that are neither superseded nor gone.
    pub(crate) fn concerned(&self) -> u64 {
        self.waiting + self.open() + self.answered() + self.failed + self.unknown
    }

    /// Number of patched twins whose devices have not answered yet.
    pub(crate) fn open(&self) -> u64 {
        self.pending + self.delivered
    }

    /// Twins whose devices have answered.
    pub(crate) fn answered(&self) -> u64 {
        self.applied + self.rejected
    }
}
