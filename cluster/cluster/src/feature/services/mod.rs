//! Core services that only a few features need. Each wraps a [`FeatureContext`](super::FeatureContext), as in
//! `Nodes(&cell).this_node()`.

mod devices;
mod dry_run;
mod nodes;
mod open_changes;
mod placement;
mod site_profiles;
mod tokens;

pub use devices::Devices;
pub use dry_run::DryRun;
pub use nodes::Nodes;
pub use open_changes::OpenChangeRange;
pub use placement::Placement;
pub use site_profiles::SiteProfiles;
pub use tokens::Tokens;
