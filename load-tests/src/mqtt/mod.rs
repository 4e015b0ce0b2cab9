//! Devices that speak MQTT to a node, and how many it carries.

pub(crate) mod args;
pub(crate) mod crowd;
pub(crate) mod device;
pub(crate) mod node;
