//! Administration of the sites of a cell, with their gateways and enrolment lists. [`Sites`] is the handle to it.

mod deletions;
mod device_lists;
mod gateway_keys;
mod gateway_removal;
mod site_release;
mod site_removal;
mod sites;

pub use deletions::DeletionHandle;
pub(crate) use deletions::RunningDeletions;
pub use device_lists::DevicesChanged;
pub(crate) use site_release::SiteRelease;
pub use sites::{GatewayView, NewGateway, PlacementView, SitePage, SiteView, Sites};
