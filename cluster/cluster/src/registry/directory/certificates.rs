//! Stored device credentials, for devices that do not use the key that the cluster derives for them, or that are locked
//! out.
//!
//! As with gateways, only the SHA-256 of a certificate's public key is stored. So a certificate can be renewed for the
//! same key without telling the cluster, and TLS proves that the device holds that key.
//!
//! **Invariant:** only a caller that may register devices changes these credentials. The row is written by a step of
//! the twin (`cell/store/leadership.rs`), and remains after the twin's deletion. Otherwise a token that may delete and
//! create twins could readmit a locked-out device, or restore a stolen key that a certificate had replaced.
//!
//! A device has keys or a certificate, never both, so registering a certificate locks out a leaked key. If the leader's
//! release supports only derived keys, no device can authenticate with stored credentials.

use std::fmt;

use bytes::Bytes;
use twin_core::credentials::{AuthenticationMethod, CredentialRegistration, DeviceCredentials};
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::Incarnation;
use twin_core::record;
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_core::rows::{HomeRow, RowKind, decode as decode_twin};
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family, home};

use super::directory::{CellDirectory, unreadable};
use crate::limits::CERTIFICATES_PER_ENTRY;
use crate::rows::{decode, encode};

record! {
    /// A device's stored credentials.
    #[derive(Clone, PartialEq)]
    pub struct DeviceCertificateRow {
        /// The SHA-256 of the device certificate's SubjectPublicKeyInfo; all zeros if no certificate is registered by
        /// its public key.
        pub sha256: [u8; 32],
        /// The twin's incarnation at registration.
        pub incarnation: Incarnation,
        /// Keys that were imported with the device from another service. Ignored if the row also has a certificate.
        pub keys: Vec<Vec<u8>> = Vec::new(),
        /// Fingerprints of certificates that were imported with the device from another service.
        pub thumbprints: Vec<Vec<u8>> = Vec::new(),
        /// Whether the device is locked out, whatever its credentials.
        pub is_disabled: bool = false,
        /// Site of the twin when it was last deleted. While there is no twin, the id is [reserved](super::reservations)
        /// for that site.
        pub reserved_for: Option<SiteId> = None,
    }
}

impl fmt::Debug for DeviceCertificateRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeviceCertificateRow").field("incarnation", &self.incarnation).finish_non_exhaustive()
    }
}

/// Device ids, each with its stored credentials.
pub(crate) type CredentialRows = Vec<(TwinId, DeviceCertificateRow)>;

const NO_CERTIFICATE: [u8; 32] = [0; 32];

impl From<CredentialRegistration> for DeviceCertificateRow {
    fn from(
        CredentialRegistration { incarnation, credentials: DeviceCredentials { proof, is_disabled }, reserved_for }: CredentialRegistration,
    ) -> Self {
        let (sha256, keys, thumbprints) = match proof {
            AuthenticationMethod::DerivedKey => (NO_CERTIFICATE, Vec::new(), Vec::new()),
            AuthenticationMethod::Keys(keys) => (NO_CERTIFICATE, keys, Vec::new()),
            AuthenticationMethod::Certificate(sha256) => (sha256, Vec::new(), Vec::new()),
            AuthenticationMethod::Thumbprints(thumbprints) => (NO_CERTIFICATE, Vec::new(), thumbprints),
        };
        Self { sha256, incarnation, keys, thumbprints, is_disabled, reserved_for }
    }
}

impl From<DeviceCertificateRow> for DeviceCredentials {
    fn from(row: DeviceCertificateRow) -> Self {
        let proof = if row.sha256 != NO_CERTIFICATE {
            AuthenticationMethod::Certificate(row.sha256)
        } else if !row.thumbprints.is_empty() {
            AuthenticationMethod::Thumbprints(row.thumbprints)
        } else if !row.keys.is_empty() {
            AuthenticationMethod::Keys(row.keys)
        } else {
            AuthenticationMethod::DerivedKey
        };
        Self { proof, is_disabled: row.is_disabled }
    }
}

impl DeviceCertificateRow {
    /// Returns the row for a later lineage, with the incarnation raised.
    pub(crate) fn raised(self, raise: CounterRaise) -> Self {
        Self { incarnation: Incarnation::new(raise.number(self.incarnation.get())), ..self }
    }

    /// The row change that stores these credentials. Deletes the row if the credentials need no stored row.
    pub(crate) fn change(device: &TwinId, registered: CredentialRegistration) -> RowChange {
        let key = cluster_family::device_certificate(device);
        if !registered.needs_row() {
            return RowChange::delete(Family::Cluster, key);
        }
        RowChange::put(Family::Cluster, key, encode(&Self::from(registered)))
    }
}

impl CellDirectory {
    /// A twin's site and incarnation, as committed and applied here.
    pub(crate) fn home(&self, twin: &TwinId) -> Result<Option<HomeRow>, Refusal> {
        let row = self.reader().get(Family::Home, &home::key(twin)).map_err(unreadable)?;
        row.map(|row| decode_twin(RowKind::Home, &row)).transpose().map_err(unreadable)
    }

    /// Returns one page of stored credentials, for devices whose ids `site` has claimed but that have no twin. Also
    /// returns the key after which the next page begins.
    pub(crate) fn credentials_without_twins(
        &self,
        site: &SiteId,
        after: Option<&[u8]>,
    ) -> Result<(CredentialRows, Option<Bytes>), Refusal> {
        let prefix = cluster_family::device_certificates();
        let scan = self.reader().scan(Family::Cluster, &prefix, after, CERTIFICATES_PER_ENTRY).map_err(unreadable)?;
        let mut found = Vec::new();
        for (key, value) in &scan.rows {
            if let cluster_family::ClusterRowKind::DeviceCertificate(device) =
                cluster_family::decode(key).map_err(unreadable)?
                && self.is_claimed_without_twin(site, &device)?
            {
                found.push((device, decode("certificate", value).map_err(unreadable)?));
            }
        }
        Ok((found, scan.rows.into_iter().last().filter(|_| scan.more).map(|(key, _)| key)))
    }

    /// Whether the site has claimed this id, and no twin with the id exists.
    pub(crate) fn is_claimed_without_twin(&self, site: &SiteId, device: &TwinId) -> Result<bool, Refusal> {
        Ok(self.home(device)?.is_none() && self.registry().claim(device)?.is_some_and(|claim| claim.site == *site))
    }

    /// The credentials that authenticate a device, whether or not its twin exists.
    pub(crate) fn device_credentials(&self, device: &TwinId) -> Result<DeviceCredentials, Refusal> {
        let key = cluster_family::device_certificate(device);
        let row = self.get::<DeviceCertificateRow>(Family::Cluster, &key, "certificate")?;
        Ok(row.map_or_default(DeviceCredentials::from))
    }
}
