//! The index for listing each site's twins in order of their ids.
//!
//! Key: the site as text, NUL, the twin id as text. No name contains a NUL, so each site's keys form one contiguous
//! range that contains no other site's keys. Key format version 1.

use bytes::Bytes;
use twin_core::ids::{SiteId, TwinId};
use twin_core::site::SiteGroup;

use super::{Family, KeyError};
use crate::{GroupReader, ReadError};

/// The key family that this module describes.
pub const FAMILY: Family = Family::SiteTwin;

/// The key of a twin's entry in its site's index.
pub fn key(site: &SiteId, twin: &TwinId) -> Bytes {
    super::joined(site.as_str(), twin.as_str())
}

/// The prefix that all twins of a site share, for scans.
pub fn prefix(site: &SiteId) -> Bytes {
    super::joined(site.as_str(), "")
}

/// The scan prefix for a site's twins whose ids begin with `ids`.
pub fn prefix_of_ids(site: &SiteId, ids: &str) -> Bytes {
    super::joined(site.as_str(), ids)
}

/// A key that sorts after all twins of a site and before those of the next site. No row has this key.
pub fn end(site: &SiteId) -> Bytes {
    let mut end = prefix(site).to_vec();
    end.push(0xff);
    end.into()
}

/// The site and twin that a row belongs to.
pub fn decode(key: &[u8]) -> Result<(SiteId, TwinId), KeyError> {
    let (site, twin) = super::two_names(FAMILY, key)?;
    let site = SiteId::new(site).map_err(|why| KeyError::new(FAMILY, key, why))?;
    let twin = TwinId::new(twin).map_err(|why| KeyError::new(FAMILY, key, why))?;
    Ok((site, twin))
}

/// Reads up to `limit` index keys of the twins in a site group whose ids begin with `id_prefix`, starting after the key
/// `after`. Also returns whether more keys may follow. Does blocking I/O.
pub fn scan_group(
    reader: &GroupReader,
    (group, id_prefix): (&SiteGroup, &str),
    after: Option<&[u8]>,
    limit: usize,
) -> Result<(Vec<Bytes>, bool), ReadError> {
    let mut keys = Vec::new();
    for site in group.iter() {
        let prefix = prefix_of_ids(site, id_prefix);
        if after.is_some_and(|after| after > &prefix[..] && !after.starts_with(&prefix)) {
            continue;
        }
        let page =
            reader.scan(FAMILY, &prefix, after.filter(|after| after.starts_with(&prefix)), limit - keys.len())?;
        keys.extend(page.rows.into_iter().map(|(key, _)| key));
        if page.more || keys.len() == limit {
            return Ok((keys, true));
        }
    }
    Ok((keys, false))
}
