//! The placement of twins, for features that read several cells.

use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;

use crate::feature::FeatureContext;

/// The placement of sites and twins, as this node knows it without asking another.
#[derive(Clone, Copy)]
pub struct Placement<'a>(pub &'a FeatureContext);

impl Placement<'_> {
    /// Refuses a stale read of a site of which this replica has no rows.
    pub fn check_site_is_readable(self, site: &SiteId) -> Result<(), Refusal> {
        self.0.cell.directory.check_readable(site)
    }

    /// See [`crate::RegistryHandle::placement`].
    pub fn version(self) -> Result<Option<u64>, Refusal> {
        self.0.cell.registry().placement()
    }

    /// Is it certain that an id without a twin in this cell has none in any other cell either?
    pub fn is_absent_everywhere(self, twin: &TwinId) -> bool {
        self.0.cell.directory.closed_to(twin, None).is_none()
    }
}
