//! The tags and time zones of sites, read from a registry replica.

use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_core::site::SiteProfile;
use twin_storage::GroupReader;
use twin_storage::families::{Family, RowType, site};

use crate::registry::directory::unreadable;
use crate::rows::decode;

/// Reads the profiles of the sites of all cells from the registry. Reads do blocking I/O.
#[derive(Clone, Copy)]
pub struct SiteProfiles<'a>(pub &'a GroupReader);

impl SiteProfiles<'_> {
    /// A site's profile, which is empty if it was never set.
    pub fn of(self, site: &SiteId) -> Result<SiteProfile, Refusal> {
        let row = self.0.get(Family::Automation, &RowType::SITE_PROFILE.site_prefix(None, site)).map_err(unreadable)?;
        row.map_or_else(|| Ok(SiteProfile::default()), |row| decode("site profile", &row).map_err(unreadable))
    }

    /// Returns all sites with their profiles, ordered by site id.
    pub fn all(self) -> Result<Vec<(SiteId, SiteProfile)>, Refusal> {
        let mut sites = Vec::new();
        for row in self.0.rows(Family::Site, &[]) {
            let id = site::decode(&row.map_err(unreadable)?.0).map_err(unreadable)?;
            sites.push((id.clone(), self.of(&id)?));
        }
        Ok(sites)
    }
}
