//! The plan for a change that updates many twins.

use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};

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
    pub(super) fn body(&self) -> Value {
        let method = self.method.as_ref().map(|ChangeMethod { name, payload, timeout }| {
            json!({ "name": name, "payload": payload, "timeoutSeconds": timeout.as_secs_f64() })
        });

        let mut body = json!({
            "id": self.id,
            "where": self.condition,
            "list": self.list.then_some(true),
            "desired": self.desired,
            "tags": self.tags,
            "method": method,
            "startAt": self.start_at,
            "waves": (!self.waves.is_empty()).then_some(&self.waves),
            "next": self.next_applied_percent.map(|percent| json!({ "appliedPercent": percent })),
            "halt": self.halt_rejected_percent.map(|percent| json!({ "rejectedPercent": percent })),
            "atLeast": self.at_least,
            "settle": self.settle.map(|settle| format!("PT{}S", settle.as_secs())),
            "soak": self.soak.map(|soak| format!("PT{}S", soak.as_nanos().div_ceil(1_000_000_000))),
            "approve": self.approve.then_some(true),
            "prefetch": self.prefetch.map(|prefetch| format!("PT{}S", prefetch.as_secs())),
            "appliedIf": self.applied_if,
            "failedIf": self.failed_if,
        });

        if let Value::Object(members) = &mut body {
            members.retain(|_, value| !value.is_null());
        }
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_are_sent_only_if_set_and_a_soak_time_is_rounded_up() {
        assert_eq!(ChangePlan::default().body(), json!({"id": ""}));
        let plan = ChangePlan { soak: Some(Duration::from_millis(500)), approve: true, ..ChangePlan::default() };
        assert_eq!(plan.body(), json!({"id": "", "soak": "PT1S", "approve": true}));
    }
}
