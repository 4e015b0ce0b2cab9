//! Devices' messages.

use serde::{Deserialize, Serialize};

/// The outcomes of the messages in one request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct MessagesTaken {
    /// Number of messages whose values were written to their twins.
    pub taken: u64,
    /// Number of messages whose twin does not exist, or does not receive messages through this template.
    pub unknown: u64,
    /// Number of messages that the template's `messages` mapping could not read, in whole or in part.
    pub unreadable: u64,
    /// The first 20 messages that were not fully accepted, each with the reason.
    pub problems: Vec<MessageProblem>,
}

/// A message that was not accepted, or was accepted only in part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct MessageProblem {
    /// When the message arrived.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub at: String,
    /// The device id in the message; null if the message contains none.
    pub device_id: Option<String>,
    /// Why the message was not fully accepted.
    pub reason: String,
}

/// The latest messages that were posted to a template and not accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct MessageProblems {
    /// The problems, newest first, at most one per device id.
    pub items: Vec<MessageProblem>,
}

/// The template that maps a twin's messages to values, and the errors of that mapping.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct TwinMapping {
    /// The template whose `messages` mapping applies to the twin; null if there is none.
    pub template: Option<String>,
    /// The number of messages and readings that the mapping could not read.
    pub unreadable: u64,
    /// The latest message or reading that the mapping could not read.
    pub last_problem: Option<MessageProblem>,
}
