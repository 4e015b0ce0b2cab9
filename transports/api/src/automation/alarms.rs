//! Alarms.

use serde::{Deserialize, Serialize};

/// When an alarm was acknowledged or cleared, and by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct AlarmStamp {
    /// The time of the action.
    pub at: String,
    /// The person or token that acted; null if the alarm was cleared by its source.
    pub by: Option<String>,
}

/// A note on an alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct AlarmNote {
    /// The time of the note.
    pub at: String,
    /// The person or token that wrote the note.
    pub by: String,
    /// The note's text. In a site report, it is empty for an acknowledgement without a note.
    pub text: String,
}

/// A period in which nobody is notified of the alarms of a twin, or of a whole site.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Mute {
    /// The muted twin; null if the whole site is muted, including all its twins.
    pub device_id: Option<String>,
    pub from: String,
    pub until: String,
    /// The person or token that created the mute.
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

/// The recipients that would currently be notified of a twin's alarms.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlarmTest {
    /// The alarms that the twin's watches and rules can open, and its sensor-fault and offline alarms.
    pub alarms: Vec<AlarmRoute>,
    /// The mute or site closure that suppresses all notifications for the twin; null if there is none.
    pub mute: Option<Mute>,
    /// The outcome of the test message for each recipient; empty unless the request sets `send`.
    pub sent: Vec<TestMessage>,
}

/// The route by which one alarm reaches its recipients.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlarmRoute {
    /// The alarm's name.
    pub name: String,
    /// `warning`, `major` or `critical`.
    pub severity: String,
    /// The steps and the fallback of each matching notification policy, and the matching sinks that have `pages` set.
    /// Empty if nobody would be notified.
    pub steps: Vec<RouteStep>,
}

/// One step of an alarm's route.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RouteStep {
    /// The notification policy's name; null for a sink that receives the alarm directly, without a policy.
    pub policy: Option<String>,
    /// The delay before this step notifies its recipient, in seconds; null for the policy's fallback.
    pub after_seconds: Option<u64>,
    /// The step's recipient: `role NAME`, `sink NAME` or `address`.
    pub to: String,
    /// The recipient's e-mail addresses for the twin's site.
    pub addresses: Vec<String>,
    /// Whether the step currently applies; false outside the periods in its `during`.
    pub in_force: bool,
}

/// The outcome of a test message.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TestMessage {
    /// The recipient: an e-mail address, or `sink NAME`.
    pub to: String,
    /// Why the receiver has not accepted the message; null if it has.
    pub error: Option<String>,
}

/// A note on an alarm.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NoteInput {
    #[cfg_attr(feature = "openapi", schema(max_length = 500, example = "stock moved"))]
    pub note: Option<String>,
}
