//! Admits devices by a group key or a group's CA.
//!
//! A login has two steps. First the device proves that it holds a key or certificate of any group. Then its twin is
//! read, because membership of the group also depends on the twin's site.

use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use twin_core::credentials::{GroupCredential, GroupProof, IssuedCertificate};
use twin_core::ids::{SiteId, TwinId};
use twin_core::limits::TWIN_ID_BYTES_MAX;
use twin_core::numbers::WallTime;
use twin_core::view::Office;
use twin_transports::auth::verify_issued;

use crate::keys::DeviceKey;
use crate::limits::REASON_CHARS_MAX;
use crate::site::GATEWAY_NAME;

/// A device's evidence that it belongs to a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GroupEvidence {
    /// The device holds this key.
    Key(DeviceKey),
    /// The hashes of the group CAs that issued the device's certificate.
    Authorities(Vec<[u8; 32]>),
}

impl GroupEvidence {
    /// Returns whether any of these group credentials admits the device in this site.
    pub(crate) fn is_admitted(&self, groups: &[GroupCredential], device: &TwinId, site: &SiteId) -> bool {
        let is_proven = |group: &GroupCredential| match (self, &group.proof) {
            (Self::Key(key), GroupProof::Key(group_key)) => *key == DeviceKey::of_group(group_key, device),
            (Self::Authorities(hashes), GroupProof::Authority(authority)) => hashes.contains(&sha256(authority)),
            _ => false,
        };
        groups.iter().any(|group| group.covers(device, site) && is_proven(group))
    }

    /// Checks at login that a group credential covers the device in its twin's site, and that no gateway other than the
    /// node's MQTT gateway serves the device. A leaked group key must not allow a takeover of devices that other
    /// gateways serve.
    pub(crate) fn check(&self, groups: &[GroupCredential], device: &TwinId, twin: &Office) -> Result<(), String> {
        if !self.is_admitted(groups, device, &twin.site) {
            let site = &twin.site;
            return Err(format!(
                "no group credential admits this device in site {site}: it was deleted, or its id pattern or sites do not match"
            ));
        }
        match twin.gateway.as_ref().filter(|gateway| gateway.name.as_str() != GATEWAY_NAME) {
            Some(gateway) => Err(format!("gateway {gateway} serves the device, so a group credential cannot admit it")),
            None => Ok(()),
        }
    }
}

/// Derives a key for the device from each group key.
pub(crate) fn keys_of(groups: &[GroupCredential], device: &TwinId) -> Vec<DeviceKey> {
    let key = |group: &GroupCredential| match &group.proof {
        GroupProof::Key(key) => Some(DeviceKey::of_group(key, device)),
        GroupProof::Authority(_) => None,
    };
    groups.iter().filter_map(key).collect()
}

/// Verifies a client's certificate chain against each group CA. Returns `None` if no group credential has a CA.
///
/// Called on the node that terminates TLS. That node then forwards only the result, whose size is bounded, rather than
/// the chain.
pub(crate) fn verify_chain(
    groups: &[GroupCredential],
    chain: &[CertificateDer<'_>],
    now: WallTime,
) -> Option<IssuedCertificate> {
    let mut name = "";
    let mut issuers = Vec::new();
    let mut problem = None;

    for group in groups {
        let GroupProof::Authority(authority) = &group.proof else { continue };
        match verify_issued(chain, authority, now) {
            Ok(Some(common_name)) if common_name.len() <= TWIN_ID_BYTES_MAX => {
                name = common_name;
                issuers.push(sha256(authority));
            }
            Ok(Some(_)) => problem = Some("the certificate's common name is longer than any device id".to_owned()),
            Ok(None) => {
                problem.get_or_insert_with(|| {
                    "no group CA has issued the certificate, or the device did not send the intermediate certificates".to_owned()
                });
            }
            Err(reason) => problem = Some(reason.chars().take(REASON_CHARS_MAX).collect()),
        }
    }

    if issuers.is_empty() { problem.map(Err) } else { Some(Ok((name.to_owned(), issuers))) }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}
