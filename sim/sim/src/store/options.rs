//! The options of a simulated store.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use twin_core::clock::Clock;
use twin_gateway::Credentials;

use super::layout::IdPrefix;

/// The options of a simulated store. The caller prepares the site, the gateways and their credentials.
#[derive(Clone)]
pub struct StoreOptions {
    /// The node's address as `host:port`, or a comma-separated list of addresses for a cluster.
    pub node: String,
    /// The credentials of each gateway, all for one site. Each outbox is in a folder named after its gateway.
    pub gateways: Vec<Credentials>,
    /// The zero-based indexes of `gateways` among all of the store's gateways. The remaining gateways may run in other
    /// processes.
    pub place: Range<usize>,
    /// The total number of gateways in the store.
    pub of: usize,
    /// The number of devices in the whole store, spread evenly over its gateways.
    pub devices: usize,
    /// The maximum number of devices that are fridges. A small store may get fewer fridges: see [`super::layout()`].
    pub fridges: usize,
    /// The prefix of the devices' twin ids.
    pub id_prefix: IdPrefix,
    /// Reports per second for the whole store, excluding events and responses to desired changes.
    pub reports_per_s: f64,
    /// The directory that holds the outboxes.
    pub state_dir: PathBuf,
    /// Maximum size of each outbox, in bytes.
    pub outbox_bytes_max: u64,
    /// Whether the gateways form a LAN on loopback, so that one of them can hold the uplink for all.
    pub on_lan: bool,
    /// The seed for all of the devices' randomness.
    pub seed: u64,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}
