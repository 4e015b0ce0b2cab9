//! The twin ids that a site's devices may have, if its enrolment is `list`. Stored in the site's cell, like its twins,
//! so that the size of the directory (the cluster's metadata) depends on the number of sites, not of devices.
//!
//! Key: the site as text, NUL, the twin id as text. No name contains a NUL, so each site's keys form one contiguous
//! range that contains no other site's keys. Key format version 1.

use bytes::Bytes;
use twin_core::ids::{SiteId, TwinId};

use super::{Family, KeyError};

/// The key family that this module describes.
pub const FAMILY: Family = Family::SiteDevice;

/// The key of a twin id on a site's enrolment list.
pub fn key(site: &SiteId, twin: &TwinId) -> Bytes {
    super::joined(site.as_str(), twin.as_str())
}

/// The prefix that all ids of a site share, for scans.
pub fn prefix(site: &SiteId) -> Bytes {
    super::joined(site.as_str(), "")
}

/// The site and id that a row belongs to.
pub fn decode(key: &[u8]) -> Result<(SiteId, TwinId), KeyError> {
    let (site, twin) = super::two_names(FAMILY, key)?;
    let site = SiteId::new(site).map_err(|why| KeyError::new(FAMILY, key, why))?;
    let twin = TwinId::new(twin).map_err(|why| KeyError::new(FAMILY, key, why))?;
    Ok((site, twin))
}
