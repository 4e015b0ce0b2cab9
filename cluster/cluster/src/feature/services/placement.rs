//! The placement of twins, for features that read several cells.

use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;

use crate::feature::FeatureContext;

/// The placement of sites and twins.
#[derive(Clone, Copy)]
pub struct Placement<'a>(pub &'a FeatureContext);

impl Placement<'_> {
    /// Checks that this replica can serve a stale read of the site. Refused if the site is unknown or in another cell.
    pub fn check_site_is_readable(self, site: &SiteId) -> Result<(), Refusal> {
        self.0.cell.directory.check_readable(site)
    }

    /// See [`crate::RegistryHandle::hold_sites`].
    pub async fn hold_sites(self) -> Result<crate::SiteHold, Refusal> {
        self.0.cell.registry().hold_sites().await
    }

    /// See [`crate::RegistryHandle::read_all_cells`].
    pub async fn read_all_cells<T, F: Future<Output = Result<T, Refusal>>>(
        self,
        read: impl Fn() -> F,
        is_partial: impl Fn(&T) -> bool,
    ) -> Result<T, Refusal> {
        self.0.cell.registry().read_all_cells(read, is_partial).await
    }

    /// For an id that has no twin in this cell, returns `true` if no other cell can have a twin with that id either.
    pub fn is_absent_everywhere(self, twin: &TwinId) -> bool {
        self.0.cell.directory.closed_to(twin, None).is_none()
    }
}
