//! Behaviours and their messages.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A twin's behaviour.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct TwinBehaviour {
    /// The behaviour's name; null if none selects the twin.
    pub behaviour: Option<String>,
    /// The state that the code last returned; null if it runs in the store, where the box keeps it.
    pub state: Value,
    /// The number of turns (runs of the code) that succeeded.
    pub turns: u64,
    /// The error of the latest turn that failed.
    pub last_error: Option<String>,
    /// When that turn failed.
    pub last_error_at: Option<String>,
}

/// The result of a test run, which commits nothing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct BehaviourTest {
    /// The input that the code was called with.
    pub input: Value,
    /// The output; null if there is none.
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
    /// The id that the behaviour sees.
    pub id: String,
}

/// A behaviour's answer to a call.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct CallReply {
    /// The output's `reply`; null if it has none.
    pub reply: Value,
}

/// The process in which a node runs behaviours.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct BehaviourRunner {
    /// Why the process has no system call filter, or does not start; null if it is confined.
    pub unconfined: Option<String>,
}
