//! The rows of sites in the directory (the cluster's metadata), with each site's cell, epochs and enrolment policy.
//!
//! Key: the site as text. Key format version 1.

use bytes::Bytes;
use twin_core::ids::SiteId;

use super::{Family, KeyError};

/// The key family that this module describes.
pub const FAMILY: Family = Family::Site;

/// The key of a site's row.
pub fn key(site: &SiteId) -> Bytes {
    Bytes::copy_from_slice(site.as_str().as_bytes())
}

/// The site that a row belongs to.
pub fn decode(key: &[u8]) -> Result<SiteId, KeyError> {
    SiteId::new(super::text(FAMILY, key)?).map_err(|why| KeyError::new(FAMILY, key, why))
}
