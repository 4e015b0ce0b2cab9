//! The plan of a change of many twins.

use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};

/// The plan of a change of many twins. `None` leaves the node's default.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChangePlan {
    /// The change's name, of 1 to 64 letters, digits, `.`, `_` and `-`. The same plan under the same id takes effect once.
    pub id: String,
    /// The condition that chooses the twins: `tags.sku = '4711'`.
    pub condition: Option<String>,
    /// The twins and their values follow by [`Client::put_change_list`](crate::Client::put_change_list), in place of a condition.
    pub list: bool,
    /// A merge patch of `desired`.
    pub desired: Option<Value>,
    /// A merge patch of `tags`.
    pub tags: Option<Value>,
    /// A method to call, in place of patches.
    pub method: Option<ChangeMethod>,
    /// The time at which it begins, in RFC 3339.
    pub start_at: Option<String>,
    /// The waves in their order. Empty: one wave has all.
    pub waves: Vec<Wave>,
    /// Percent of a wave's answers and silent connected devices that must be `applied` for the next wave to begin.
    pub next_applied_percent: Option<f64>,
    /// Percent of a wave's answers that may be `rejected` before the change pauses.
    pub halt_rejected_percent: Option<f64>,
    /// Answers that both rules need.
    pub at_least: Option<u64>,
    /// Longest wait for a wave's answers, in whole seconds.
    pub settle: Option<Duration>,
}

/// The method that a change calls on each device.
#[derive(Clone, Debug, PartialEq)]
pub struct ChangeMethod {
    /// The method's name.
    pub name: String,
    /// The payload of each call.
    pub payload: Value,
    /// Longest wait for each device, 1 to 300 seconds.
    pub timeout: Duration,
}

/// A wave of a change, which takes whole sites.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Wave {
    /// The sites of these ids.
    Sites(Vec<String>),
    /// As many more sites as bring the twins of all waves so far to this percentage.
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
        });
        if let Value::Object(members) = &mut body {
            members.retain(|_, value| !value.is_null());
        }
        body
    }
}
