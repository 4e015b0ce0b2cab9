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

/// Who would be told of a twin's alarms now.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlarmTest {
    /// The alarms of the twin's watches and rules, and those of its faults.
    pub alarms: Vec<AlarmRoute>,
    /// The mute or closure that holds all notifications back; null if there is none.
    pub mute: Option<Mute>,
    /// The receivers of the test message; empty without `send`.
    pub sent: Vec<TestMessage>,
}

/// The way of one alarm to its recipients.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlarmRoute {
    /// The alarm's name.
    pub name: String,
    /// `warning`, `major` or `critical`.
    pub severity: String,
    /// The steps and the fallback of each policy, and the sinks that page. Empty if nobody would be told.
    pub steps: Vec<RouteStep>,
}

/// One step of an alarm's route.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RouteStep {
    /// The policy; null for a sink that takes the alarm by itself.
    pub policy: Option<String>,
    /// The delay; null for the policy's fallback.
    pub after_seconds: Option<u64>,
    /// `role NAME`, `sink NAME` or `address`.
    pub to: String,
    /// The e-mail addresses in the twin's site.
    pub addresses: Vec<String>,
    /// False while the step is outside its `during`.
    pub in_force: bool,
}

/// The outcome of a test message.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TestMessage {
    /// An e-mail address, or `sink NAME`.
    pub to: String,
    /// Why the receiver has not accepted the message; null if it has.
    pub error: Option<String>,
}
