//! Delivers contents to a site's gateways, once over its line. [`ContentDelivery`] is the handle, and a cluster
//! [feature](twin_cluster::feature).
//!
//! Gateways poll with their unfinished contents, and `arbiter` tells them where to get each. `permits` decides what a
//! site may read, and `pieces` sends it at the `rates` of the site and the node. `prefetch` serves rollouts, and
//! `status` serves operators.
//!
//! Only a site's rate is stored. After a failover or a site move, the gateways' next polls rebuild the rest.
//!
//! # The path of a content to a device
//!
//! The gateway's side is in `twin-gateway-content`.
//!
//! 1. A twin names the content. Its gateway asks for the content's index, which the cell's leader sends only if the
//!    site may read it (`permits`). The gateway then reserves room in its cache (its `admission`).
//! 2. Gateways poll with their unfinished contents. The `arbiter` lets one gateway fetch over the site's line, and
//!    sends the others to a neighbour.
//! 3. That gateway pulls pieces within a delay-based window (its `window`). Neighbours and devices read the growing
//!    file over HTTP. Each chunk is verified when it is written and when it is read (its `stored`).
//! 4. If an installer applies, the agent reads the twin, verifies the signature and stores the attempt. It then runs
//!    the installer's command, or the agent's launcher (`install` in `twin-agent`).
//!
//! **Invariant:** a gateway gets only the contents that its site's twins name, or that a change prefetches there.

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
