//! Alarms.

use serde::{Deserialize, Serialize};

/// When an alarm was acknowledged or cleared, and by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct AlarmStamp {
    /// The time of the action.
    pub at: String,
    /// The person or token; null if the alarm's source cleared it.
    pub by: Option<String>,
}

/// A note on an alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct AlarmNote {
    /// The time of the note.
    pub at: String,
    /// The person or token.
    pub by: String,
    /// The text. In a report it is empty for an acknowledgement without a note.
    pub text: String,
}

/// A period in which nobody is notified of the alarms of a twin, or of a whole site.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Mute {
    /// The twin; null for the site with all its twins.
    pub device_id: Option<String>,
    pub from: String,
    pub until: String,
    /// The person or token.
    pub by: String,
    pub reason: String,
}

/// The mutes that are in force in a site.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Mutes {
    /// The mutes, oldest first.
    pub items: Vec<Mute>,
}
