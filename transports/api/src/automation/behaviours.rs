//! Behaviours and their messages.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A twin's behaviour.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct TwinBehaviour {
    /// The behaviour's name; null if no behaviour selects the twin.
    pub behaviour: Option<String>,
    /// The state that the behaviour's code last returned; null if the behaviour runs on the site's box, which then
    /// keeps the state.
    pub state: Value,
    /// The number of turns (runs of the code) that succeeded.
    pub turns: u64,
    /// The error of the latest failed turn; null if none is recorded.
    pub last_error: Option<String>,
    /// When the latest failed turn occurred.
    pub last_error_at: Option<String>,
}

/// The result of a test run, which commits nothing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct BehaviourTest {
    /// The input that the code was called with.
    pub input: Value,
    /// The output that the code returned; null if it returned none.
    pub output: Value,
    /// Why the turn would fail; null if the output is valid.
    pub error: Option<String>,
    /// The lines that the code logged.
    pub logs: Vec<String>,
}

/// A line that a behaviour logged, or the error that ended a turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct BehaviourLogLine {
    /// When the turn ran.
    pub at: String,
    /// The twin.
    pub device_id: String,
    /// Whether the line is an error.
    pub error: bool,
    /// The text.
    pub text: String,
}

/// A behaviour's latest log lines.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BehaviourLog {
    /// The lines, oldest first.
    pub items: Vec<BehaviourLogLine>,
}

/// A message that is durably queued for a twin's behaviour.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AcceptedMessage {
    /// The message's id, as passed to the behaviour.
    pub id: String,
}

/// A behaviour's answer to a call.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct CallReply {
    /// The `reply` member of the behaviour's output; null if the output has no such member.
    pub reply: Value,
}

/// The process in which a node runs behaviours.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct BehaviourRunner {
    /// Why the process has no system call filter, or fails to start; null if it runs with the filter.
    pub unconfined: Option<String>,
}

/// The body of a message or a call to a twin's behaviour.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(bound = ""))]
pub struct MessageInput<V = Value> {
    /// Any JSON of up to 16 KiB.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub payload: Option<V>,
}
