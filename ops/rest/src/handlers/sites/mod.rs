//! Sites, with their gateways and devices.

pub(crate) mod aws_things;
pub(crate) mod bodies;
pub(crate) mod device_keys;
pub(crate) mod device_lines;
pub(crate) mod devices;
pub(crate) mod gateways;
pub(crate) mod group_credentials;
pub(crate) mod list;
pub(crate) mod mqtt_devices;
pub(crate) mod place;
pub(crate) mod settings;
pub(crate) mod summary;

use crate::declaration::Route;

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [
        aws_things::routes(),
        device_keys::routes(),
        devices::routes(),
        gateways::routes(),
        group_credentials::routes(),
        list::routes(),
        mqtt_devices::routes(),
        place::routes(),
        settings::routes(),
        summary::routes(),
    ]
    .concat()
}
