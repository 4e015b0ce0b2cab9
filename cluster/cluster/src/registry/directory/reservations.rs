//! Twin ids that are reserved for a site although no such twin exists: the ids of the site's deleted MQTT devices (see
//! [`twin_core::reservation`]), and the ids on its enrolment list.
//!
//! **Invariant:** a reservation exists only in the cell that holds the id. The reservation is the device's credentials
//! row, which is committed with the twin's deletion, and deleted before the id passes to another cell.

use twin_core::credentials::{CredentialRegistration, DeviceCredentials};
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, cluster as cluster_family, gateway, site_device};

use super::certificates::DeviceCertificateRow;
use super::directory::{CellDirectory, unreadable};

pub(crate) use twin_core::ids::MQTT_GATEWAY;

impl CellDirectory {
    /// A device's credentials row. `latest` is the grain's most recent registration, which takes precedence because it
    /// may not be applied yet.
    pub(crate) fn credential_row(
        &self,
        device: &TwinId,
        latest: Option<&CredentialRegistration>,
    ) -> Result<Option<DeviceCertificateRow>, Refusal> {
        match latest {
            Some(latest) => Ok(latest.needs_row().then(|| latest.clone().into())),
            None => self.get(Family::Cluster, &cluster_family::device_certificate(device), "certificate"),
        }
    }

    /// Whether a twin id that currently has no twin is reserved for a site other than `site`.
    pub(crate) fn is_reserved_against(
        &self,
        device: &TwinId,
        site: &SiteId,
        latest: Option<&CredentialRegistration>,
    ) -> Result<bool, Refusal> {
        let Some(row) = self.credential_row(device, latest)? else { return Ok(false) };
        // A stored row may lack `reserved_for`, so fall back to the id's claim. If there is no claim either,
        // no site may use the id.
        let holder = match row.reserved_for {
            Some(holder) => Some(holder),
            None => self.registry().claim(device)?.map(|claim| claim.site),
        };
        Ok(holder.as_ref() != Some(site))
    }

    /// The credentials to store when a twin is deleted; `None` if the twin is not an MQTT device, in which case its id
    /// becomes free.
    ///
    /// `own` is the twin's credentials row, unless that row is deleted with the twin. A device with a derived key has
    /// no row, and is recognised by its last gateway. A twin that was never attached counts as an MQTT device if its
    /// site may have device keys.
    pub(crate) fn credentials_to_reserve(
        &self,
        site: &SiteId,
        last_gateway: Option<&GatewayId>,
        own: Option<DeviceCertificateRow>,
    ) -> Result<Option<DeviceCredentials>, Refusal> {
        if let Some(row) = own {
            return Ok(Some(row.into()));
        }
        let has_key = match last_gateway {
            Some(gateway) => gateway.name.as_str() == MQTT_GATEWAY,
            None => self.may_have_device_keys(site)?,
        };
        Ok(has_key.then(DeviceCredentials::default))
    }

    fn may_have_device_keys(&self, site: &SiteId) -> Result<bool, Refusal> {
        let mqtt = GatewayId { site: site.clone(), name: GatewayName::new(MQTT_GATEWAY).map_err(unreadable)? };
        if self.reader().get(Family::Gateway, &gateway::key(&mqtt)).map_err(unreadable)?.is_some() {
            return Ok(true);
        }
        // A site's deletion removes its gateways before its twins, so the MQTT gateway's row may already be gone.
        Ok(self.placed(site)?.is_some_and(|row| row.deleting) && self.registry().cluster()?.device_master_key.is_some())
    }

    /// Whether the id is on the enrolment list of another site in this cell. Does two blocking reads for each site that
    /// has a list.
    pub(crate) fn is_listed_elsewhere(&self, twin: &TwinId, site: &SiteId) -> Result<bool, Refusal> {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let scan = self.reader().scan(Family::SiteDevice, &[], after.as_deref(), 1).map_err(unreadable)?;
            let Some((key, _)) = scan.rows.first() else { return Ok(false) };
            let (other, _) = site_device::decode(key).map_err(unreadable)?;
            if other != *site
                && self.reader().get(Family::SiteDevice, &site_device::key(&other, twin)).map_err(unreadable)?.is_some()
            {
                return Ok(true);
            }
            // No id contains the byte 0xff, so this skips the rest of this site's rows.
            after = Some([&site_device::prefix(&other)[..], &[0xff]].concat());
        }
    }
}

#[cfg(test)]
mod tests;
