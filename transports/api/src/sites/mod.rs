//! Sites, with their gateways, placement and devices.

mod devices;
mod gateway;
mod place;
mod settings;
mod site;

pub use devices::*;
pub use gateway::*;
pub use place::*;
pub use settings::*;
pub use site::*;
