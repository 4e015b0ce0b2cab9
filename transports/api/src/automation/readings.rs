//! Devices' messages.

use serde::{Deserialize, Serialize};

/// The outcomes of the messages in one request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct MessagesTaken {
    /// Messages whose values their twins have.
    pub taken: u64,
    /// Messages for no twin that the template feeds.
    pub unknown: u64,
    /// Messages that the map could not read, or not whole.
    pub unreadable: u64,
    /// The first 20 of those that were not taken.
    pub problems: Vec<MessageProblem>,
}

/// A message that was not taken, or not whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct MessageProblem {
    /// When the message arrived.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub at: String,
    /// The id that the message names; null if it names none.
    pub device_id: Option<String>,
    /// The reason.
    pub reason: String,
}

/// The latest messages that were posted to a template and not taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct MessageProblems {
    /// Newest first, and one for each id.
    pub items: Vec<MessageProblem>,
}

/// How a twin's messages are read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct TwinMapping {
    /// The template whose `messages` apply; null if none does.
    pub template: Option<String>,
    /// The number of messages and readings that the map could not read.
    pub unreadable: u64,
    /// The latest of them.
    pub last_problem: Option<MessageProblem>,
}
