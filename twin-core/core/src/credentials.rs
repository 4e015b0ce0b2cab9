//! Credentials of devices that connect to a node directly, without a gateway.
//!
//! A twin does not keep it: a step that registers credentials hands them to the owner, which commits them together with the step. So no
//! twin is made without the credentials that its device was to have. They outlive it: whoever may delete and make twins cannot let a
//! device in that was locked out.

use std::fmt;

use crate::ids::SiteId;
use crate::numbers::Incarnation;

/// The means by which a device authenticates. A device has exactly one.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum AuthenticationMethod {
    /// The key that the cluster derives for it.
    #[default]
    DerivedKey,
    /// Any of the keys that the device had elsewhere.
    Keys(Vec<Vec<u8>>),
    /// A certificate with this SHA-256 of its public key.
    Certificate([u8; 32]),
    /// Any certificate with one of these fingerprints (SHA-1 or SHA-256 of the whole), as another service registered them.
    Thumbprints(Vec<Vec<u8>>),
}

/// Shows no secret.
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
    /// Kind of the credentials, as Azure names it. `has_keys`: the cluster has one for each device of its site.
    pub fn kind(&self, has_keys: bool) -> &'static str {
        match self {
            _ if self.is_certificate() => "selfSigned",
            _ if has_keys => "sas",
            _ => "none",
        }
    }

    /// Is the method a certificate, known in whichever way?
    pub fn is_certificate(&self) -> bool {
        matches!(self, Self::Certificate(_) | Self::Thumbprints(_))
    }
}

/// A device's credentials, and whether it is disabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceCredentials {
    /// The means by which the device authenticates.
    pub proof: AuthenticationMethod,
    /// Nothing lets it in until it is enabled again.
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
    /// The life of the device in which they hold.
    pub incarnation: Incarnation,
    /// The credentials that replace all of the device's earlier ones.
    pub credentials: DeviceCredentials,
    /// Set when the twin is deleted: the site for which its id stays [reserved](crate::reservation).
    pub reserved_for: Option<SiteId>,
}

impl CredentialRegistration {
    /// Is there anything to store? A twin whose device has the default credentials needs no row.
    pub fn needs_row(&self) -> bool {
        self.reserved_for.is_some() || self.credentials != DeviceCredentials::default()
    }
}
