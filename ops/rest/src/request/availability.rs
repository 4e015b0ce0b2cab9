//! A device's availability as JSON.

use std::collections::BTreeMap;

use serde::Serialize;
use twin_core::availability::{AvailabilityState, StoredAvailability};
use twin_core::time_text::rfc3339;
use utoipa::ToSchema;

/// The device's availability, as last declared by its gateway. It may be out of date while the gateway is offline.
#[derive(Serialize, ToSchema)]
#[schema(as = Availability)]
pub(crate) struct AvailabilityBody<'a> {
    /// `polled`: the device answers polls. `online`: the device is reachable. `offline`: the device is unreachable.
    /// Null if the gateway declares no state.
    #[schema(required)]
    state: Option<&'static str>,
    /// When the device entered this state.
    #[schema(format = DateTime)]
    since: String,
    /// Why the device is offline, has no declared state, or counts as online although it has no connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    /// The shared component whose failure affects the device, such as a bus or a broker. Absent if the fault is in the
    /// device itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'a str>,
    /// The reported properties that have no valid value. Maps each property's JSON pointer to the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    unknown: BTreeMap<String, &'a str>,
}

impl<'a> AvailabilityBody<'a> {
    pub(crate) fn new(stored: &'a StoredAvailability) -> Self {
        let declared = &stored.declared;
        let text = |text: &'a str| Some(text).filter(|text| !text.is_empty());
        Self {
            state: declared.state.map(AvailabilityState::name),
            since: rfc3339(stored.since),
            reason: text(&declared.reason),
            cause: text(&declared.cause),
            unknown: declared.unknown.iter().map(|value| (value.path.to_string(), value.reason.as_str())).collect(),
        }
    }
}
