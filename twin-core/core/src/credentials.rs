//! Credentials of devices that connect to a node directly, without a gateway.
//!
//! Credentials are not part of the twin. A step that registers credentials hands them to the owning cell, which commits
//! them together with the step, so a twin is never created without its device's intended credentials. Credentials
//! outlive the twin, so a caller cannot readmit a locked-out device by deleting and recreating its twin.

use std::fmt;

use crate::id_pattern::{IdPattern, selects};
use crate::ids::{DefinitionName, SiteId, TwinId};
use crate::numbers::Incarnation;

/// The method by which a device authenticates. Each device has exactly one method.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum AuthenticationMethod {
    /// The key that the cluster derives for the device.
    #[default]
    DerivedKey,
    /// Any of these keys, imported from another service.
    Keys(Vec<Vec<u8>>),
    /// A certificate whose public key has this SHA-256.
    Certificate([u8; 32]),
    /// Any certificate with one of these fingerprints (SHA-1 or SHA-256 of the whole certificate), imported from
    /// another service.
    Thumbprints(Vec<Vec<u8>>),
}

/// Prints only the variant, so that no secret is logged.
impl fmt::Debug for AuthenticationMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DerivedKey => "DerivedKey",
            Self::Keys(_) => "Keys(..)",
            Self::Certificate(_) => "Certificate(..)",
            Self::Thumbprints(_) => "Thumbprints(..)",
        })
    }
}

impl AuthenticationMethod {
    /// Azure's name for this kind of credentials. `has_keys` is true if the cluster has per-device keys for the
    /// device's site.
    pub fn kind(&self, has_keys: bool) -> &'static str {
        match self {
            _ if self.is_certificate() => "selfSigned",
            _ if has_keys => "sas",
            _ => "none",
        }
    }

    /// Does the device authenticate by certificate, whether identified by public key or by fingerprint?
    pub fn is_certificate(&self) -> bool {
        matches!(self, Self::Certificate(_) | Self::Thumbprints(_))
    }
}

/// A device's credentials, and whether it is disabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceCredentials {
    /// The means by which the device authenticates.
    pub proof: AuthenticationMethod,
    /// The device may not connect until it is enabled again.
    pub is_disabled: bool,
}

impl From<AuthenticationMethod> for DeviceCredentials {
    fn from(proof: AuthenticationMethod) -> Self {
        Self { proof, is_disabled: false }
    }
}

/// Credentials of a device, to be committed with the step that registered them.
#[derive(Clone, Debug, PartialEq)]
pub struct CredentialRegistration {
    /// The twin incarnation for which the credentials are registered.
    pub incarnation: Incarnation,
    /// The credentials that replace all of the device's earlier ones.
    pub credentials: DeviceCredentials,
    /// Set when the twin is deleted: the site for which its id stays [reserved](crate::reservation).
    pub reserved_for: Option<SiteId>,
}

impl CredentialRegistration {
    /// Must this registration be stored? No row is needed if the credentials are the default and the id is not
    /// reserved.
    pub fn needs_row(&self) -> bool {
        self.reserved_for.is_some() || self.credentials != DeviceCredentials::default()
    }
}

/// The secret or trust anchor of a [`GroupCredential`].
#[derive(Clone, PartialEq, Eq)]
pub enum GroupProof {
    /// A key. A device's key is the HMAC-SHA256 of its id under this key.
    Key(Vec<u8>),
    /// A CA's certificate in DER. A device's certificate has the device's id as its common name.
    Authority(Vec<u8>),
}

/// Prints only the variant, so that no secret is logged.
impl fmt::Debug for GroupProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Key(_)) { "Key(..)" } else { "Authority(..)" })
    }
}

/// A credential that admits many registered devices, like an enrolment group of Azure's Device Provisioning Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupCredential {
    /// The credential's name.
    pub name: DefinitionName,
    /// The group key or CA.
    pub proof: GroupProof,
    /// The pattern of the device ids that the credential admits.
    pub ids: IdPattern,
    /// The sites whose devices the credential admits. An empty list means all sites.
    pub sites: Vec<SiteId>,
}

impl GroupCredential {
    /// Returns true if the device belongs to the group. A box's own twin never belongs to a group.
    pub fn covers(&self, device: &TwinId, site: &SiteId) -> bool {
        !device.is_of_box_in(site)
            && selects(Some(&self.ids), device, site)
            && (self.sites.is_empty() || self.sites.contains(site))
    }
}

/// The result of verifying a client certificate against the CAs of the group credentials. `Ok` has the certificate's
/// common name and the SHA-256 of each CA that issued it. `Err` has the reason why no CA was accepted as its issuer.
pub type IssuedCertificate = Result<(String, Vec<[u8; 32]>), String>;
