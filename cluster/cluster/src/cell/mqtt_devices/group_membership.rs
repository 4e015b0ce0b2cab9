//! Determines which imported keys and thumbprints depend on a group credential. Such a credential is said to follow the
//! group, and is not valid by itself: the device is admitted only while a group credential admits it.
//!
//! This is needed because an export from an Azure hub lists the keys and certificates of an enrolment group as if they
//! were each device's own.
//!
//! A deleted group key is kept as a retired key, and no device's credentials are rewritten, so a revocation cannot miss
//! a site that is moving. Only thumbprints need a membership row each, since a thumbprint does not reveal its issuer.
//!
//! **Invariant:** a credential that has followed a group never becomes valid by itself again. The record of its
//! membership is stored in the registry, separately from the device's credentials, and is never deleted. So no import
//! revives a revoked credential, and deleting a group credential revokes its devices' keys in all cells with one
//! commit.

use ring::hmac;
use serde::{Deserialize, Serialize};
use twin_core::credentials::{AuthenticationMethod, GroupCredential, GroupProof};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::rows::{HomeRow, RowKind, decode};
use twin_storage::families::{enrolment, home};

use crate::feature::{Devices, FeatureContext};
use crate::limits::GROUP_COUNT_TWINS_PER_PAGE;
use crate::registry::directory::unreadable;

/// A snapshot of the group credentials, against which many devices can be checked.
pub struct GroupMembership {
    pub(super) registry: FeatureContext,
    pub(super) present: Vec<GroupCredential>,
    /// The group keys that were deleted or replaced, each with the ids and sites that it covered.
    pub(super) retired: Vec<GroupCredential>,
}

/// Counts of the twins that a group credential covers, by kind of credential.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct GroupCounts {
    /// Devices with an imported credential that follows a group.
    pub imported: u64,
    /// Twins that have no imported or registered credentials.
    pub without_credentials: u64,
    /// Devices with a credential that follows no group. A device with two credentials may also count as `imported`.
    pub own: u64,
}

impl GroupMembership {
    /// Filters a device's imported keys or thumbprints, and returns the credentials that follow a group. If `site` is
    /// `None`, a key derived from a group's key is returned even if that group does not cover the device.
    pub fn following(
        &self,
        device: &TwinId,
        site: Option<&SiteId>,
        proof: &AuthenticationMethod,
    ) -> Result<Vec<Vec<u8>>, Refusal> {
        let mut following = Vec::new();
        for credential in imported(proof) {
            let follows = if proof.is_certificate() {
                let key = enrolment::group_thumbprint(device, credential);
                self.registry.reader().get(enrolment::FAMILY, &key).map_err(unreadable)?.is_some()
            } else {
                self.present.iter().chain(&self.retired).any(|group| derives(group, device, site, credential))
            };
            following.extend(follows.then(|| credential.clone()));
        }
        Ok(following)
    }

    /// Whether all of a device's imported credentials follow groups, and no current group of the matching kind (key or
    /// CA) covers the device.
    pub fn is_revoked(&self, device: &TwinId, site: &SiteId, proof: &AuthenticationMethod) -> Result<bool, Refusal> {
        let following = self.following(device, Some(site), proof)?.len();
        let is_covered = self.present.iter().any(|group| is_of_kind(group, proof) && group.covers(device, site));
        Ok(following > 0 && following == imported(proof).len() && !is_covered)
    }

    /// Counts the twins that `group` covers in one page of a cell's twins, and adds them to `counts`. Returns the id
    /// after which the next page begins, or `None` after the last page. Does blocking I/O.
    pub(super) fn count_page(
        &self,
        cell: &FeatureContext,
        group: &GroupCredential,
        after: Option<&TwinId>,
        counts: &mut GroupCounts,
    ) -> Result<Option<TwinId>, Refusal> {
        let after = after.map(home::key);
        let page =
            cell.reader().scan(home::FAMILY, &[], after.as_deref(), GROUP_COUNT_TWINS_PER_PAGE).map_err(unreadable)?;

        let mut last = None;
        for (key, row) in &page.rows {
            let device = last.insert(home::decode(key).map_err(unreadable)?);
            let site = decode::<HomeRow>(RowKind::Home, row).map_err(unreadable)?.site;
            if !group.covers(device, &site) {
                continue;
            }
            let proof = Devices(cell).device_credentials(device)?.proof;
            let following = self.following(device, Some(&site), &proof)?.len();
            let is_registered_here = matches!(proof, AuthenticationMethod::Certificate(_));
            counts.imported += u64::from(following > 0 && is_of_kind(group, &proof));
            counts.without_credentials += u64::from(proof == AuthenticationMethod::DerivedKey);
            counts.own += u64::from(is_registered_here || following < imported(&proof).len());
        }
        Ok(last.filter(|_| page.more))
    }
}

/// A device's imported keys or thumbprints.
fn imported(proof: &AuthenticationMethod) -> &[Vec<u8>] {
    match proof {
        AuthenticationMethod::Keys(credentials) | AuthenticationMethod::Thumbprints(credentials) => credentials,
        AuthenticationMethod::DerivedKey | AuthenticationMethod::Certificate(_) => &[],
    }
}

/// Whether the group's kind matches the device's credentials: keys follow group keys, and thumbprints follow CAs.
fn is_of_kind(group: &GroupCredential, proof: &AuthenticationMethod) -> bool {
    matches!(group.proof, GroupProof::Authority(_)) == proof.is_certificate()
}

/// Whether `key` is derived from the group's key for this device. If `site` is given, the group must also cover the
/// device.
fn derives(group: &GroupCredential, device: &TwinId, site: Option<&SiteId>, key: &[u8]) -> bool {
    let GroupProof::Key(group_key) = &group.proof else { return false };
    site.is_none_or(|site| group.covers(device, site))
        && hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, group_key), device.as_str().as_bytes(), key).is_ok()
}
