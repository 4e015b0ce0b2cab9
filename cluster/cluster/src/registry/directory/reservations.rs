//! Ids without a twin that belong to a site: those of its deleted MQTT devices (see [`twin_core::reservation`]), and those on its list.
//!
//! **Invariant:** a reservation is in the cell that holds the id, and in no other. It is a device's row of credentials, committed with the
//! twin's deletion, and it is deleted before the id passes to another cell.

use twin_core::credentials::{CredentialRegistration, DeviceCredentials};
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, cluster as cluster_family, gateway, site_device};

use super::certificates::DeviceCertificateRow;
use super::directory::{Directory, unreadable};

pub(crate) use twin_core::ids::MQTT_GATEWAY;

impl Directory {
    /// A device's row of credentials. `latest`: what its grain has committed last, which may not be applied yet.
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

    /// Is an id that has no twin reserved for another site than this one?
    pub(crate) fn is_reserved_against(
        &self,
        device: &TwinId,
        site: &SiteId,
        latest: Option<&CredentialRegistration>,
    ) -> Result<bool, Refusal> {
        let Some(row) = self.credential_row(device, latest)? else { return Ok(false) };
        // An earlier release stored no site. Without a claim either, the id is reserved against all.
        let holder = match row.reserved_for {
            Some(holder) => Some(holder),
            None => self.registry().claim(device)?.map(|claim| claim.site),
        };
        Ok(holder.as_ref() != Some(site))
    }

    /// The credentials to store when a twin is deleted; `None`: it is no MQTT device, and its id becomes free.
    ///
    /// `own`: its row of credentials, unless that goes with the twin. A device with a derived key has none, and is known by its last gateway.
    /// A twin that was never attached counts where its site's devices have keys.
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
        // A site that is being deleted loses its gateways before its twins.
        Ok(self.placed(site)?.is_some_and(|row| row.deleting) && self.registry().cluster()?.device_master_key.is_some())
    }

    /// Is the id on the list of another of this cell's sites? Takes two reads for each site that has a list. Blocks.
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
            // No id contains this byte, so the next row is of the next site.
            after = Some([&site_device::prefix(&other)[..], &[0xff]].concat());
        }
    }
}

#[cfg(test)]
mod tests;
