//! The plan of a change, as requested.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use twin_core::content::{ContentId, names_in_value};
use twin_core::ids::{ChangeId, SiteId};
use twin_core::json::JsonText;
use twin_core::numbers::WallTime;
use twin_core::payload::Payload;
use twin_core::record;
use twin_core::value::Value;

record! {
    /// A change as requested. Two requests with the same id and the same plan denote the same change.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ChangePlan {
        /// Twins to be changed.
        pub targets: ChangeTargets,
        /// RFC 7396 merge patch of the twins' `tags`.
        pub tags: Option<Value>,
        /// RFC 7396 merge patch of the twins' `desired`.
        pub desired: Option<Value>,
        /// Earliest start, by the leader's wall clock.
        pub start_at: Option<WallTime>,
        /// The waves, in order. If empty, all twins are changed in a single wave.
        pub waves: Vec<RolloutWave>,
        /// The conditions for advancing to the next wave, and for halting.
        pub rule: WaveAdvanceRule,
        /// Method to call on each device, instead of applying patches.
        pub method: Option<ChangeMethod> = None,
        /// Present if the change was requested as a scheduled job of Azure IoT Hub.
        pub job: Option<AzureJobFields> = None,
        /// Options for rolling out firmware and other content.
        pub options: RolloutOptions = RolloutOptions::default(),
    }
}

record! {
    /// Options for rolling out firmware and other content.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct RolloutOptions {
        /// Longest wait for a wave's gateways to fetch the contents that `desired` names, in milliseconds. `None`: no
        /// prefetch.
        pub prefetch_ms: Option<u64> = None,
        /// A twin counts as applied only while this condition holds.
        pub applied_if: Option<String> = None,
        /// A twin counts as rejected while this condition holds.
        pub failed_if: Option<String> = None,
        /// How long a wave that has passed the rollout rule waits before the rule is evaluated again, in milliseconds.
        pub soak_ms: u64 = 0,
        /// Whether each wave after the first needs a person's approval to start.
        pub needs_approval: bool = false,
        /// Whether a twin is changed even if its new tags weaken a binding limit.
        pub discards_coverage: bool = false,
    }
}

impl RolloutOptions {
    /// Returns true if `prefetch`, `appliedIf` or `failedIf` is set.
    pub fn has_prefetch_or_conditions(&self) -> bool {
        self.prefetch_ms.is_some() || self.applied_if.is_some() || self.failed_if.is_some()
    }

    /// Returns true if `soak` or `approve` is set.
    pub fn has_gates(&self) -> bool {
        self.soak_ms > 0 || self.needs_approval
    }
}

impl ChangePlan {
    /// The payload that each device is called with. If none was given, an Azure job sends an empty message, as an Azure
    /// hub does. Other changes send `null`, because Azure's Node.js device SDK runs no handler for an empty message.
    pub fn call_payload(&self) -> Payload {
        let text = self.payload_text().and_then(|text| JsonText::parse(text.as_bytes(), "payload").ok());
        let value = || self.method.as_ref()?.payload.clone().map(Payload::Value);
        let absent = if self.job.is_some() { Payload::Empty } else { Value::Null.into() };
        text.map(Payload::Text).or_else(value).unwrap_or(absent)
    }

    /// The contents that the patch of `desired` names.
    pub(crate) fn contents(&self) -> BTreeSet<ContentId> {
        self.desired.as_ref().map_or_default(names_in_value)
    }

    /// The plan's conditions, each with the name of its member in the REST API.
    pub fn conditions(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let selector = if let ChangeTargets::Where(condition) = &self.targets { Some(condition) } else { None };
        let RolloutOptions { applied_if, failed_if, .. } = &self.options;
        [("where", selector), ("appliedIf", applied_if.as_ref()), ("failedIf", failed_if.as_ref())]
            .into_iter()
            .filter_map(|(member, condition)| Some((member, condition?.as_str())))
    }

    fn payload_text(&self) -> Option<&str> {
        self.job.as_ref()?.payload_text.as_deref()
    }
}

record! {
    /// The parts of a scheduled job of Azure IoT Hub that other changes lack.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct AzureJobFields {
        /// The job's `queryCondition`, as it was written.
        pub condition: String,
        /// Maximum execution time of the job, in milliseconds, after which no more twins are processed. The timer
        /// restarts under a new leader, and when the job is resumed. `None`: no limit.
        pub execution_max_ms: Option<u64>,
        /// The method's payload as it was written. Set only if [`ChangeMethod::payload`] cannot hold the payload, or
        /// would serialise it differently.
        pub payload_text: Option<String> = None,
        /// How long after the job's start offline devices may still connect, in milliseconds. The timeout restarts
        /// under a new leader, and when the job is resumed. In the plan that is sent to a cell with a task, this field
        /// holds the remaining time.
        pub connect_timeout_ms: u64 = 0,
    }
}

record! {
    /// The method that a change calls on each of its devices.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ChangeMethod {
        /// Name of the method.
        pub name: String,
        /// Payload for the device's handler, if any was given.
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
    /// Twins of a list, each with its own values.
    List,
    /// The twins that the given change has changed. The new change reverts the given change.
    Revert(ChangeId),
}

/// Sites that are changed together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutWave {
    /// The named sites.
    Sites(Vec<SiteId>),
    /// Enough additional sites for all waves so far to cover this share of the twins, in hundredths of a percent.
    Percent(u32),
}

record! {
    /// The conditions for advancing to the next wave, and for halting. Shares are in hundredths of a percent of the
    /// devices that answered. For `next_applied`, that base also includes connected devices that did not answer.
    #[derive(Clone, Debug, PartialEq)]
    pub struct WaveAdvanceRule {
        /// Share that must have applied the change before the next wave starts.
        pub next_applied: Option<u32>,
        /// The change halts if more than this share of the devices reject it.
        pub halt_rejected: Option<u32>,
        /// Minimum number of devices that must have answered before either threshold is evaluated. In a smaller wave,
        /// all devices must have answered.
        pub at_least: u64,
        /// How long a wave's devices may take to answer, in milliseconds.
        pub settle_ms: u64,
    }
}

/// 100 %, in hundredths of a percent.
pub(crate) const WHOLE: u32 = 10_000;

#[cfg(test)]
mod tests {
    use twin_cluster::rows::{decode, encode};

    use super::*;
    use crate::model::{ChangeRow, ChangeStage};

    #[test]
    fn a_stored_plan_keeps_its_payload_and_only_a_job_sends_an_empty_message() {
        let sent = |payload: Option<Value>, job: Option<AzureJobFields>| {
            let method = Some(ChangeMethod { name: "reboot".to_owned(), payload, timeout_ms: 1 });
            let plan = ChangePlan { method, job, ..ChangeRow::for_tests(ChangeStage::Changing).plan };
            let plan: ChangePlan = decode("plan", &encode(&plan)).unwrap();
            let payload = plan.call_payload();
            if payload.is_empty() { String::new() } else { payload.to_text() }
        };
        let job =
            |text: &str| Some(AzureJobFields { payload_text: Some(text.to_owned()), ..AzureJobFields::default() });
        assert_eq!(sent(None, None), "null");
        assert_eq!(sent(None, Some(AzureJobFields::default())), "");
        assert_eq!(sent(None, job("null")), "null");
        assert_eq!(sent(Some(1.5.into()), job("1.50")), "1.50");
        assert_eq!(sent(None, job("89491234567890123456")), "89491234567890123456");
    }
}
