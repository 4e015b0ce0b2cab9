//! Registers devices that connect directly to a node over MQTT.
//!
//! Such a device has an ordinary twin, and the node acts as its gateway: each site with MQTT devices has a gateway
//! named `mqtt`. That gateway's secret is discarded as soon as it is generated, so only the node can open a session in
//! its name.

use twin_consensus::boxed_future;
use twin_core::command::{CommandAnswer, Precondition, TwinCommand};
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::refusal::Refusal;

use crate::FIRST_CELL;
use crate::cell::CellHandle;
use crate::cell::gateways::CredentialKind;
use crate::cell::id_checks::is_in_use;
use crate::node::member_request;
use crate::registry::directory::GateEntryGuard;
use crate::registry::directory::aws_certificates::ThingAccess;

/// The result of registering an MQTT device.
#[derive(Clone, Copy)]
pub struct MqttDevice {
    /// The key from which the device's key is derived.
    pub master_key: [u8; 32],
    /// Whether the device was newly registered.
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
    /// Reads a device's credentials from the local replica's applied state.
    pub fn device_credentials(&self, device: &TwinId) -> Result<DeviceCredentials, Refusal> {
        self.cell.directory.device_credentials(device)
    }

    /// Replaces a registered device's credentials. The previous ones stop working.
    pub async fn set_device_credentials(&self, device: &TwinId, credentials: DeviceCredentials) -> Result<(), Refusal> {
        self.cell.call(device, TwinCommand::Register(Box::new(credentials)), 0).await.map(drop)
    }

    /// Returns the site in which a device is registered, according to the local replica's applied state.
    pub fn site_of_device(&self, device: &TwinId) -> Result<Option<SiteId>, Refusal> {
        Ok(self.cell.directory.home(device)?.map(|home| home.site))
    }

    /// Returns [`crate::RegistryHandle::device_master_key`] if the site has the node's built-in MQTT gateway,
    /// identified by this name and product key. Otherwise returns `None`, since no device of the site then has a
    /// derived key.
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

    /// Creates the site's MQTT gateway if it is missing, and returns the master key. From then on, every device of the
    /// site has a derived key.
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

    /// The site of an AWS shadow client, by the SHA-256 of its certificate's public key, from the local replica. `None`
    /// if the certificate is not registered, or all of its things are deleted or disabled.
    pub fn site_of_aws_client(&self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        self.cell.directory.aws_clients().site_of_aws_client(sha256)
    }

    /// Whether the AWS client with this certificate may read and change the thing, according to the local replica.
    pub fn may_access_thing(&self, sha256: &[u8; 32], thing: &TwinId) -> Result<bool, Refusal> {
        self.cell.directory.aws_clients().may_access_thing(sha256, thing)
    }

    /// Checks whether [`Self::grant_thing_access`] would refuse this certificate, so that the caller can fail before it
    /// registers the thing.
    pub async fn check_thing_access(&self, site: &SiteId, sha256: &[u8; 32], thing: &TwinId) -> Result<(), Refusal> {
        let directory = &self.cell.directory;
        directory.proven(|| directory.aws_clients().check_thing_access(site, sha256, thing)).await
    }

    /// Grants an AWS client access to one registered thing, or to all things of a site. Idempotent.
    pub async fn grant_thing_access(
        &self,
        site: &SiteId,
        sha256: &[u8; 32],
        touch: ThingAccess<'_>,
    ) -> Result<(), Refusal> {
        // Record the certificate in the registry first, because nodes use the registry to find the client's cell, and
        // because a certificate may belong to only one site in the whole cluster.
        if self.cell.id != FIRST_CELL {
            let node = &self.cell.node;
            if self.cell.node().role_in(FIRST_CELL).is_active() {
                node.registry.aws_clients().place_certificate(site, sha256).await?;
            } else {
                self.cell
                    .node()
                    .ask_leader(FIRST_CELL, member_request::PlaceCertificate { site: site.clone(), sha256: *sha256 })
                    .await?;
            }
        }
        let _inside = self.cell.gates.enter(site)?;
        self.cell.directory.aws_clients().grant_thing_access(site, sha256, touch).await
    }

    /// Revokes an AWS client's certificate. Returns `false` if it had no access to anything in this site.
    pub async fn revoke_aws_certificate(&self, site: &SiteId, sha256: &[u8; 32]) -> Result<bool, Refusal> {
        let inside = self.enter_site(site)?;
        let revoked = self.cell.directory.aws_clients().revoke_aws_certificate(site, sha256).await?;
        drop(inside);
        if self.cell.id != FIRST_CELL {
            // Remove the certificate from the registry even if the cell had nothing to revoke, so that a retry
            // completes an interrupted revocation.
            let forgotten = if self.cell.node().role_in(FIRST_CELL).is_active() {
                self.cell.node.registry.aws_clients().revoke_aws_certificate(site, sha256).await?
            } else {
                self.cell
                    .node()
                    .ask_leader(FIRST_CELL, member_request::ForgetCertificate { site: site.clone(), sha256: *sha256 })
                    .await?
            };
            return Ok(revoked || forgotten);
        }
        Ok(revoked)
    }

    /// The authentication of a new device whose registration names none: the derived key, or a random key if an earlier
    /// device had the id and may still hold the derived key. A twin that exists counts as an earlier device too, since
    /// it may be deleted before the registration runs.
    #[boxed_future]
    pub async fn first_proof(&self, site: &SiteId, device: &TwinId) -> Result<AuthenticationMethod, Refusal> {
        if !is_in_use(&self.cell, device, site).await? {
            return Ok(AuthenticationMethod::DerivedKey);
        }
        Ok(AuthenticationMethod::Keys(vec![self.cell.registry().random_key()?.into()]))
    }

    /// Registers a device in a site, and returns the master key. A device that is already registered stays unchanged,
    /// including its credentials. `name` and `product_key` identify the node's MQTT gateway for the site.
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

    /// Keeps a site from moving while the guard is held. Returns a retryable refusal if the site is in another cell, or
    /// is moving.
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
