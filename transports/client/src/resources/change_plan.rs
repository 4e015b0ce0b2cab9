//! The plan for a change that updates many twins.

use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use twin_api::changes as api;

/// The plan for a change of many twins. Start from `ChangePlan::default()`, and set fields. Fields that are `None` use
/// the node's default.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct ChangePlan {
    /// The change's id: 1 to 64 letters, digits, `.`, `_` and `-`. Repeating a plan with the same id starts it only
    /// once.
    pub id: String,
    /// The condition that selects the twins, such as `tags.sku = '4711'`.
    pub condition: Option<String>,
    /// Whether the twins and their values are sent with [`Client::put_change_list`](crate::Client::put_change_list),
    /// instead of selected by a condition.
    pub list: bool,
    /// A merge patch of `desired`.
    pub desired: Option<Value>,
    /// A merge patch of `tags`.
    pub tags: Option<Value>,
    /// A method to call instead of applying patches.
    pub method: Option<ChangeMethod>,
    /// The start time, in RFC 3339.
    pub start_at: Option<String>,
    /// The waves, in order. If empty, all twins are in one wave.
    pub waves: Vec<Wave>,
    /// The percentage of a wave's devices that must be `applied` before the next wave starts. Only devices that
    /// responded or are connected count towards the total.
    pub next_applied_percent: Option<f64>,
    /// The percentage of a wave's responses that may be `rejected` before the change pauses.
    pub halt_rejected_percent: Option<f64>,
    /// The number of responses that a wave needs before `next_applied_percent` and `halt_rejected_percent` are
    /// evaluated. A smaller wave needs a response from every device.
    pub at_least: Option<u64>,
    /// How long to wait for a wave's responses, in whole seconds.
    pub settle: Option<Duration>,
    /// If set, each wave's gateways first fetch the content that `desired` references. The value is the maximum time to
    /// wait for the gateways, in whole seconds.
    pub prefetch: Option<Duration>,
    /// A twin counts as applied only while it matches this condition.
    pub applied_if: Option<String>,
    /// A twin counts as rejected while it matches this condition.
    pub failed_if: Option<String>,
    /// The soak time: the wait after a wave has met its thresholds. The thresholds are then checked again, and the next
    /// wave may start. Rounded up to whole seconds.
    pub soak: Option<Duration>,
    /// Whether each wave after the first waits for [`Client::approve_change`](crate::Client::approve_change).
    pub approve: bool,
}

/// The method that a change calls on each device.
#[derive(Clone, Debug, PartialEq)]
pub struct ChangeMethod {
    /// The method's name.
    pub name: String,
    /// The payload of each call.
    pub payload: Value,
    /// The timeout for each device, 1 to 300 seconds.
    pub timeout: Duration,
}

/// A wave of a change. A wave consists of whole sites.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Wave {
    /// The sites with these ids.
    Sites(Vec<String>),
    /// Enough additional sites for the waves so far to cover this percentage of the twins.
    Percent(f64),
}

impl ChangePlan {
    /// The body of `POST /changes`.
    pub(super) fn body(&self) -> api::ChangeInput {
        let plan = self.clone();
        let wave = |wave| match wave {
            Wave::Sites(sites) => api::ChangeWave::of_sites(sites),
            Wave::Percent(percent) => api::ChangeWave::of_percent(percent),
        };

        api::ChangeInput {
            id: plan.id,
            r#where: plan.condition,
            list: plan.list.then_some(true),
            desired: plan.desired,
            tags: plan.tags,
            method: plan.method.map(|ChangeMethod { name, payload, timeout }| api::ChangeMethod {
                name,
                payload: Some(payload),
                timeout_seconds: Some(timeout.as_secs_f64()),
            }),
            start_at: plan.start_at,
            waves: (!plan.waves.is_empty()).then(|| plan.waves.into_iter().map(wave).collect()),
            next: plan.next_applied_percent.map(|applied_percent| api::ChangeNext { applied_percent }),
            halt: plan.halt_rejected_percent.map(|rejected_percent| api::ChangeHalt { rejected_percent }),
            at_least: plan.at_least,
            settle: plan.settle.map(|settle| format!("PT{}S", settle.as_secs())),
            soak: plan.soak.map(|soak| format!("PT{}S", soak.as_nanos().div_ceil(1_000_000_000))),
            approve: plan.approve.then_some(true),
            prefetch: plan.prefetch.map(|prefetch| format!("PT{}S", prefetch.as_secs())),
            applied_if: plan.applied_if,
            failed_if: plan.failed_if,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_are_sent_only_if_set_and_a_soak_time_is_rounded_up() {
        let gates = |plan: &ChangePlan| (plan.body().soak, plan.body().approve);
        assert_eq!(gates(&ChangePlan::default()), (None, None));
        let plan = ChangePlan { soak: Some(Duration::from_millis(500)), approve: true, ..ChangePlan::default() };
        assert_eq!(gates(&plan), (Some("PT1S".to_owned()), Some(true)));
    }
}
