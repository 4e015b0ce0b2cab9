//! A cell as the backend of gateway sessions, and as the arbiter of their shared uplinks.

mod backend;
mod uplinks;

pub use backend::GatewayBackend;
pub use uplinks::{UnmetUplinkRequirement, UplinkView};
