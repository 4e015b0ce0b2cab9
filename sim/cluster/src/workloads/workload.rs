//! The kinds of workload.

use clap::ValueEnum;

use super::{backups, changes, contents, counters, messages, mqtt, offline, register, swaps, transfers};
use crate::world::World;

/// A kind of load, with its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// Devices count through the SDK, while rules send alarms to a webhook and an observer follows the reports.
    Counters,
    /// A device counts through MQTT.
    Mqtt,
    /// Writers and readers share a twin, through every node.
    Register,
    /// Transactions move money between twins.
    Transfers,
    /// Behaviours send numbered messages within and between sites.
    Messages,
    /// An agent takes edits, runs a store rule, and watches a device that dies.
    Offline,
    /// Devices are replaced and moved, and one id is created in two sites at once.
    Swaps,
    /// Changes run in waves, halt, and are reverted.
    Changes,
    /// Contents are uploaded, and fetched by an agent.
    Contents,
    /// Backups are taken under load, restored, and checked by the other workloads.
    Backups,
}

impl Workload {
    pub(crate) fn start(self, world: &'static World) {
        match self {
            Self::Counters => counters::start(world),
            Self::Mqtt => mqtt::start(world),
            Self::Register => register::start(world),
            Self::Transfers => transfers::start(world),
            Self::Messages => messages::start(world),
            Self::Offline => offline::start(world),
            Self::Swaps => swaps::start(world),
            Self::Changes => changes::start(world),
            Self::Contents => contents::start(world),
            Self::Backups => backups::start(world),
        }
    }
}
