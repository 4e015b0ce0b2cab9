//! Alarms.

use serde::{Deserialize, Serialize};

/// When an alarm was acknowledged or cleared, and by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct AlarmStamp {
    /// The time of the action.
    pub at: String,
    /// The operator's token; null if the alarm's source cleared it.
    pub by: Option<String>,
}
