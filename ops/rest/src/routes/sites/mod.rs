//! Sites, with their gateways and devices.

pub(crate) mod aws_things;
pub(crate) mod bodies;
pub(crate) mod device_keys;
pub(crate) mod device_lines;
pub(crate) mod devices;
pub(crate) mod gateways;
pub(crate) mod list;
pub(crate) mod mqtt_devices;
pub(crate) mod place;
pub(crate) mod settings;
pub(crate) mod summary;
