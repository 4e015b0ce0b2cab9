//! Delivers contents to a site's gateways, once over its line. [`ContentDelivery`] is the handle, and a cluster
//! [feature](twin_cluster::feature).
//!
//! Gateways poll with their unfinished contents, and `arbiter` tells them where to get each. `permits` decides what a site may read, and
//! `pieces` sends it at the `rates` of the site and the node. `prefetch` serves rollouts, and `status` serves operators.
//!
//! Only a site's rate is stored. After a failover or a site move, the gateways' next polls rebuild the rest.

mod arbiter;
mod feature;
pub mod limits;
mod permits;
mod pieces;
mod prefetch;
mod rates;
mod status;

pub use feature::ContentDelivery;
pub use prefetch::PrefetchProgress;
pub use rates::DeliverySettings;
pub use status::{SiteTransfers, Transfer};
