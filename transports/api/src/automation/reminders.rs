//! A twin's reminders.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A scheduled reminder.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct Reminder {
    /// The reminder's name.
    pub name: String,
    /// When the reminder fires next, by the node's clock. An outage delays the firing.
    pub due_at: String,
    /// The repeat interval, as an ISO 8601 duration; null if the reminder fires once.
    pub every: Option<String>,
    /// The payload.
    pub payload: Value,
}

/// A twin's reminders.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Reminders {
    /// The reminders; at most 256.
    pub items: Vec<Reminder>,
}
