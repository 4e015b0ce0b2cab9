//! Human-readable descriptions of devices.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A description of a twin's properties and alarm conditions, taken from templates and rules.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct TwinDescription {
    /// The description of each property, keyed by property: `title`, `unit`, `decimals`, `min`, `max`, `labels` and
    /// `list`, each optional.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub properties: Value,
    /// The `when` condition of each rule that opens an alarm, keyed by the rule's name.
    pub alarm_conditions: std::collections::BTreeMap<String, String>,
}

/// The kinds of a site's devices.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct DeviceKinds {
    /// The templates that have a title, ordered by name.
    pub items: Vec<DeviceKind>,
}

/// A kind of device, described by a template that has a title.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct DeviceKind {
    /// The template's name.
    pub name: String,
    /// The template's title.
    pub title: String,
    /// A query condition that selects the site's twins of this kind.
    pub condition: String,
    /// The descriptions of the properties, in the same format as in a twin's description.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub properties: Value,
}

/// The devices that have no twin and that a site's gateways have tried to serve in the last minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct UnknownDevices {
    /// Up to 64 devices, ordered by id.
    pub items: Vec<UnknownDevice>,
}

/// A device that has no twin. To admit the device, create its twin in the site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct UnknownDevice {
    /// The device's id.
    pub device_id: String,
    /// The name of the gateway that tried to serve the device.
    pub gateway: String,
    /// Why the device was not admitted.
    pub reason: String,
}
