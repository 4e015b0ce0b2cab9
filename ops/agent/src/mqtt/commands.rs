//! Decides when to send a command for a desired value, and when to reject the value. Does no I/O.
//!
//! A new desired value is sent immediately. After that, only a fresh value from the device, or the recovery of the
//! broker or bridge, triggers a command. So a sleeping device is not flooded and causes no rejection, and cached values
//! trigger neither commands nor rejections.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use crate::limits::{MQTT_COMMAND_GRACE, WRITE_FAILURES_MAX};
use crate::twins::{Object, is_same};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Progress {
    /// The command must be sent without waiting for a message from the device.
    Due,
    Sent,
    Confirmed,
    Rejected,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Command {
    value: Value,
    progress: Progress,
    #[serde(skip)]
    attempts: u8,
    /// When the command was last sent; `None` if it has not been sent since the agent started or the device came back
    /// online.
    #[serde(skip)]
    sent_at: Option<Instant>,
}

#[derive(Debug, PartialEq)]
pub(super) enum CommandStep {
    Send,
    /// The device has the value. A later change made at the device itself is not reverted, unless the property is
    /// enforced.
    Settle,
    Reject(String),
}

/// How recent the device's value is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// The value comes from a retained message, or from before the agent started or the device came back online.
    Cached,
    Live,
    /// The device has just reported the value.
    JustReported,
}

/// The known facts about a desired property.
pub(super) struct Facts<'a> {
    /// The value that the device reported last.
    pub(super) held: Option<&'a Value>,
    pub(super) freshness: Freshness,
    pub(super) is_settled: bool,
    pub(super) is_enforced: bool,
    /// Whether the device has just come back online, so that its bridge may still mix in cached values.
    pub(super) is_refreshing: bool,
}

/// The progress of one device's desired values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Commands {
    by_property: BTreeMap<String, Command>,
    #[serde(skip)]
    pub(super) is_unsaved: bool,
}

impl Commands {
    /// Forgets the properties that are no longer desired.
    pub(super) fn retain(&mut self, desired: &Object) {
        let before = self.by_property.len();
        self.by_property.retain(|property, _| desired.contains_key(property));
        self.is_unsaved |= self.by_property.len() != before;
    }

    /// Resets the attempt count of each command, because the device has come back online.
    pub(super) fn restart(&mut self) {
        for command in self.by_property.values_mut() {
            command.attempts = 0;
            command.sent_at = None;
        }
    }

    /// Marks for retry the unconfirmed commands that were sent before the broker or the bridge recovered. Returns
    /// whether there are any.
    pub(super) fn retry_lost(&mut self, recovered_at: Instant) -> bool {
        let mut has_lost = false;
        for command in self.by_property.values_mut() {
            if command.progress == Progress::Sent && command.sent_at.is_none_or(|at| at < recovered_at) {
                command.progress = Progress::Due;
                has_lost = true;
            }
        }
        has_lost
    }

    /// Decides the next step for a desired value.
    pub(super) fn step(
        &mut self,
        property: &str,
        value: &Value,
        facts: &Facts<'_>,
        now: Instant,
    ) -> Option<CommandStep> {
        let mut is_held = facts.freshness != Freshness::Cached && facts.held.is_some_and(|held| includes(held, value));
        let known = self.by_property.get(property);
        if known.is_none_or(|command| !is_same(&command.value, value)) {
            // If the command for the previous value may still take effect, send the new value even though the device
            // already has it.
            is_held &= known.is_none_or(|command| command.progress != Progress::Sent);
            let progress = if facts.is_settled { Progress::Confirmed } else { Progress::Due };
            self.by_property
                .insert(property.to_owned(), Command { value: value.clone(), progress, attempts: 0, sent_at: None });
            self.is_unsaved = true;
        }

        let command = self.by_property.get_mut(property)?;
        let is_open = match command.progress {
            Progress::Due => true,
            Progress::Sent => command.sent_at.is_none_or(|at| now >= at + MQTT_COMMAND_GRACE),
            Progress::Confirmed => {
                !facts.is_settled || facts.is_enforced || facts.is_refreshing && command.sent_at.is_none()
            }
            Progress::Rejected => !facts.is_settled,
        };
        if command.progress != Progress::Due && facts.freshness != Freshness::JustReported || !is_held && !is_open {
            return None;
        }

        let (progress, step) = if is_held {
            (Progress::Confirmed, CommandStep::Settle)
        } else if command.progress == Progress::Sent && command.attempts >= WRITE_FAILURES_MAX {
            let held = facts.held.unwrap_or(&Value::Null);
            (
                Progress::Rejected,
                CommandStep::Reject(format!("the write had no effect: the device keeps the value {held}")),
            )
        } else {
            command.attempts = if command.progress == Progress::Sent { command.attempts + 1 } else { 1 };
            command.sent_at = Some(now);
            (Progress::Sent, CommandStep::Send)
        };

        self.is_unsaved |= std::mem::replace(&mut command.progress, progress) != progress;
        Some(step)
    }
}

/// Returns whether the device's value includes the desired value. As in a twin's convergence, an object may have
/// additional members.
fn includes(held: &Value, desired: &Value) -> bool {
    match (held, desired) {
        (Value::Object(held), Value::Object(desired)) => {
            desired.iter().all(|(key, desired)| held.get(key).is_some_and(|held| includes(held, desired)))
        }
        _ => is_same(held, desired),
    }
}
