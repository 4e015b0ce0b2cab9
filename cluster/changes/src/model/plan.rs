//! Plan of a change, as it was asked for.

use serde::{Deserialize, Serialize};
use twin_core::ids::{ChangeId, SiteId};
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::value::Value;

record! {
    /// A change as it was asked for. The same plan under the same id is the same change.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ChangePlan {
        /// Twins to be changed.
        pub targets: ChangeTargets,
        /// RFC 7396 merge patch of their `tags`.
        pub tags: Option<Value>,
        /// RFC 7396 merge patch of the twins' `desired`.
        pub desired: Option<Value>,
        /// Not before this, by the leader's wall clock.
        pub start_at: Option<WallTime>,
        /// In this order. None: all twins at once.
        pub waves: Vec<RolloutWave>,
        /// When it goes on, and when it stops.
        pub rule: WaveAdvanceRule,
        /// Method that is called of each device, in place of the patches.
        pub method: Option<ChangeMethod> = None,
        /// Present where the change was asked for as a scheduled job of Azure IoT Hub.
        pub job: Option<AzureJobFields> = None,
    }
}

record! {
    /// The parts of a scheduled job of Azure IoT Hub that other changes lack.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AzureJobFields {
        /// The job's `queryCondition`, as it was written.
        pub condition: String,
        /// Time after which no more twins have their turn, in milliseconds. A new leader, and a resumed job, count anew. `None`: no limit.
        pub execution_max_ms: Option<u64>,
    }
}

record! {
    /// The method that a change calls of each of its devices.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ChangeMethod {
        /// Name of the method.
        pub name: String,
        /// Payload for the device's handler; `None`: none was given.
        pub payload: Option<Value>,
        /// Time that each device has to answer, in milliseconds.
        pub timeout_ms: u64,
    }
}

/// The twins of a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ChangeTargets {
    /// Twins for which this condition holds when the change begins.
    Where(String),
    /// Twins of a list, each with values of its own.
    List,
    /// Twins that another change has changed: it is set back.
    Revert(ChangeId),
}

/// Sites that are changed together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutWave {
    /// These.
    Sites(Vec<SiteId>),
    /// As many more as bring the twins of all waves so far to this part of all: in hundredths of a percent.
    Percent(u32),
}

record! {
    /// When a change goes on to its next wave, and when it stops. Parts are in hundredths of a percent of the devices that answered.
    #[derive(Clone, Debug, PartialEq)]
    pub struct WaveAdvanceRule {
        /// So many must have applied it before the next wave.
        pub next_applied: Option<u32>,
        /// The change stops where more than this refuse it.
        pub halt_rejected: Option<u32>,
        /// Devices that must have answered before either is decided, or all of a smaller wave.
        pub at_least: u64,
        /// How long a wave's devices may take to answer, in milliseconds.
        pub settle_ms: u64,
    }
}

/// All of something, in hundredths of a percent.
pub(crate) const WHOLE: u32 = 10_000;
