//! A gateway's note of the readings that reach no twin, because the node has refused their devices.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::TwinId;
use crate::limits::{KEY_BYTES_MAX, REFUSED_PROPERTIES_MAX};

/// The name of the node's feature that handles [`RefusedReadings`]. The response is empty.
pub const FEATURE_NAME: &str = "ingest";

/// The top-level properties that refused devices have reported, each with one such device.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RefusedReadings(pub BTreeMap<Box<str>, TwinId>);

impl RefusedReadings {
    /// Notes a property, if there is room. The lowest id is kept, so that successive notes name the same device.
    pub fn add(&mut self, device: &TwinId, property: &str) {
        let has_room = self.0.len() < REFUSED_PROPERTIES_MAX && property.len() <= KEY_BYTES_MAX;
        if self.0.get(property).map_or(has_room, |known| device < known) {
            self.0.insert(property.into(), device.clone());
        }
    }
}
