//! Registering devices that speak MQTT to the node itself.
//!
//! Such a device is a twin like any other, and the node is its gateway: each site that has some has a gateway `mqtt`. Its secret is
//! thrown away as soon as it is made, so nobody has a session in its name but the node.

use twin_consensus::boxed_future;
use twin_core::command::{CommandAnswer, Precondition, TwinCommand};
use twin_core::credentials::DeviceCredentials;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::refusal::Refusal;

use crate::FIRST_CELL;
use crate::cell::CellHandle;
use crate::cell::gateways::CredentialKind;
use crate::node::MemberRequest;
use crate::registry::directory::GateEntryGuard;
use crate::registry::directory::aws_certificates::ThingAccess;

/// A device that is registered.
#[derive(Clone, Copy)]
pub struct MqttDevice {
    /// The key from which the device's key is derived.
    pub master_key: [u8; 32],
    /// The device was not registered before.
    pub is_new: bool,
}

/// The MQTT devices of one cell. Cheap to clone.
#[derive(Clone)]
pub struct MqttDevices {
    pub(crate) cell: CellHandle,
}

impl CellHandle {
    /// The cell's MQTT devices.
    pub fn mqtt_devices(&self) -> MqttDevices {
        MqttDevices { cell: self.clone() }
    }
}

impl MqttDevices {
    /// A device's credentials, as committed and applied here.
    pub fn device_credentials(&self, device: &TwinId) -> Result<DeviceCredentials, Refusal> {
        self.cell.directory.device_credentials(device)
    }

    /// Lets a registered device in with these credentials, and with nothing that it had before.
    pub async fn set_device_credentials(&self, device: &TwinId, credentials: DeviceCredentials) -> Result<(), Refusal> {
        self.cell.call(device, TwinCommand::Register(Box::new(credentials)), 0).await.map(drop)
    }

    /// The site that a device is registered at, as committed and applied here.
    pub fn site_of_device(&self, device: &TwinId) -> Result<Option<SiteId>, Refusal> {
        Ok(self.cell.directory.home(device)?.map(|home| home.site))
    }

    /// [`crate::RegistryHandle::device_master_key`] where this node is the gateway of the site's MQTT devices, of that name and product key; `None`: no device
    /// of the site has a key.
    pub fn master_key_of_site(
        &self,
        site: &SiteId,
        name: &GatewayName,
        product_key: &str,
    ) -> Result<Option<[u8; 32]>, Refusal> {
        let gateway = GatewayId { site: site.clone(), name: name.clone() };
        let row = self.cell.gateways.get(&gateway)?.filter(|row| row.product_key == product_key);
        if row.is_some() { self.cell.registry().device_master_key() } else { Ok(None) }
    }

    /// Makes this node the gateway of a site for its MQTT devices, if it is not, and gives the master key: every device of the site has a key
    /// from then on.
    #[boxed_future]
    pub async fn serve_mqtt_devices(
        &self,
        site: &SiteId,
        name: &GatewayName,
        product_key: &str,
    ) -> Result<[u8; 32], Refusal> {
        self.ensure_mqtt_gateway(site, name, product_key).await?;
        self.cell.registry().ensure_device_master_key().await
    }

    /// The site of a client of AWS's device shadows, by the SHA-256 of its certificate's public key, as committed and applied here; `None`: it
    /// is not registered, or all of its things are gone or locked out.
    pub fn site_of_aws_client(&self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        self.cell.directory.aws_clients().site_of_aws_client(sha256)
    }

    /// May that client read and change this thing, as committed and applied here?
    pub fn may_touch(&self, sha256: &[u8; 32], thing: &TwinId) -> Result<bool, Refusal> {
        self.cell.directory.aws_clients().may_touch(sha256, thing)
    }

    /// Refuses what [`Self::let_touch`] would refuse of a client's certificate, before the thing is registered.
    pub async fn check_touch(&self, site: &SiteId, sha256: &[u8; 32], thing: &TwinId) -> Result<(), Refusal> {
        let directory = &self.cell.directory;
        directory.proven(|| directory.aws_clients().check_touch(site, sha256, thing)).await
    }

    /// Lets a client touch a thing that is registered, or all of a site. Done twice it changes nothing.
    pub async fn let_touch(&self, site: &SiteId, sha256: &[u8; 32], touch: ThingAccess<'_>) -> Result<(), Refusal> {
        // Any node finds the client's cell by the registry, and a certificate has one site in the whole cluster.
        if self.cell.id != FIRST_CELL {
            let node = &self.cell.node;
            let question = MemberRequest::PlaceCertificate(site.clone(), *sha256);
            if self.cell.node().role_in(FIRST_CELL).is_active() {
                node.registry.aws_clients().place_certificate(site, sha256).await?;
            } else {
                self.cell.node().ask_leader::<()>(FIRST_CELL, &question).await?;
            }
        }
        let _inside = self.cell.gates.enter(site)?;
        self.cell.directory.aws_clients().let_touch(site, sha256, touch).await
    }

    /// Lets a client in no longer. `false`: it touched nothing of this site.
    pub async fn revoke_aws_certificate(&self, site: &SiteId, sha256: &[u8; 32]) -> Result<bool, Refusal> {
        let inside = self.enter_site(site)?;
        let revoked = self.cell.directory.aws_clients().revoke_aws_certificate(site, sha256).await?;
        drop(inside);
        if self.cell.id != FIRST_CELL {
            // Done again where an answer was lost.
            let question = MemberRequest::ForgetCertificate(site.clone(), *sha256);
            let forgotten = if self.cell.node().role_in(FIRST_CELL).is_active() {
                self.cell.node.registry.aws_clients().revoke_aws_certificate(site, sha256).await?
            } else {
                self.cell.node().ask_leader::<bool>(FIRST_CELL, &question).await?
            };
            return Ok(revoked || forgotten);
        }
        Ok(revoked)
    }

    /// Registers a device of a site, and gives the master key. One that is registered already stays as it is, with the credentials that it
    /// has. `name` and `product_key` are those of the gateway that the node is for the site's devices.
    pub async fn add_mqtt_device(
        &self,
        site: &SiteId,
        device: &TwinId,
        (name, product_key): (&GatewayName, &str),
        credentials: DeviceCredentials,
    ) -> Result<MqttDevice, Refusal> {
        let master_key = self.serve_mqtt_devices(site, name, product_key).await?;
        let register = TwinCommand::PutBriefly {
            site: Some(site.clone()),
            tags: None,
            desired: None,
            precondition: Precondition::Absent,
            credentials: Some(Box::new(credentials)),
        };
        match self.cell.call(device, register, 0).await {
            Ok(_) => Ok(MqttDevice { master_key, is_new: true }),
            Err(Refusal::PreconditionFailed { .. }) => {
                let CommandAnswer::Document { document, .. } = self.cell.call(device, TwinCommand::Read, 0).await?
                else {
                    return Err(Refusal::Invalid {
                        message: format!("internal error: reading twin {device} returned no data"),
                    });
                };
                if document.site != *site {
                    return Err(Refusal::OtherSite { site: document.site });
                }
                Ok(MqttDevice { master_key, is_new: false })
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Keeps a site from moving away for as long as the result is held. Refused for a moment where the site is in another cell, or on its way.
    pub(crate) fn enter_site(&self, site: &SiteId) -> Result<GateEntryGuard, Refusal> {
        let inside = self.cell.gates.enter(site)?;
        self.cell.directory.site(site).map(|_| inside)
    }

    async fn ensure_mqtt_gateway(&self, site: &SiteId, name: &GatewayName, product_key: &str) -> Result<(), Refusal> {
        let inside = self.cell.gates.enter(site)?;
        self.cell.sites().open_site(site).await?;
        let gateway = GatewayId { site: site.clone(), name: name.clone() };
        let now = self.cell.node.clock.wall();
        let random = &*self.cell.node.options.random;
        let added = self
            .cell
            .gateways
            .add(&gateway, product_key.to_owned(), (CredentialKind::Secret, String::new()), now, random, None)
            .await;
        drop(inside);
        match added {
            Err(Refusal::GatewayExists { .. }) => {
                let known = self.cell.gateways.get(&gateway)?;
                if known.is_some_and(|row| row.product_key == product_key) {
                    return Ok(());
                }
                let message = format!(
                    "site {site} has a gateway {name} with its own credentials, but the node uses that name for the \
                     site's MQTT devices: give that gateway another name, or use another site for the devices"
                );
                Err(Refusal::Invalid { message })
            }
            added => added.map(drop),
        }
    }
}
