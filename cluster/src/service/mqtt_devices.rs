//! Registering devices that speak MQTT to the node itself.
//!
//! Such a device is a twin like any other, and the node is its gateway: each site that has some has a gateway `mqtt`. Its secret is
//! thrown away as soon as it is made, so nobody has a session in its name but the node.

use std::time::Duration;

use twin_core::command::{CommandAnswer, Precondition, TwinCommand};
use twin_core::credentials::DeviceCredentials;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, cluster as cluster_family};
use twin_storage::{FORMAT_CELLS, RowChange};

use super::cluster::Cluster;
use super::questions::MemberRequest;
use crate::FIRST_CELL;
use crate::directory::aws_certificates::ThingAccess;
use crate::directory::{ClusterRow, FormerDeviceKey, GateEntryGuard};
use crate::gateways::CredentialKind;
use crate::rows::encode;

/// A device that is registered.
#[derive(Clone, Copy)]
pub struct MqttDevice {
    /// The key from which the device's key is derived.
    pub master_key: [u8; 32],
    /// The device was not registered before.
    pub is_new: bool,
}

impl Cluster {
    /// The key that the keys of MQTT devices are derived from, as committed and applied here; `None`: none was registered yet.
    pub fn device_master_key(&self) -> Result<Option<[u8; 32]>, Refusal> {
        Ok(self.inner.node.registry.cluster()?.device_master_key)
    }

    /// The key before [`Self::device_master_key`], while keys that were derived from it still work.
    pub fn former_device_master_key(&self) -> Result<Option<[u8; 32]>, Refusal> {
        let now = self.inner.node.clock.wall();
        let former = self.inner.node.registry.cluster()?.former_device_key;
        Ok(former.filter(|former| now < former.until).map(|former| former.key))
    }

    /// Makes a new [`Self::device_master_key`], beside which the present one works for a while longer. Gives the end of that.
    pub async fn rotate_device_master_key(&self, overlap: Duration) -> Result<WallTime, Refusal> {
        let writing = self.inner.node.registry.writing().await?;
        let (cluster, nodes) = (self.inner.node.registry.cluster()?, self.inner.node.registry.nodes()?);
        if let Some((_, old)) = nodes.iter().find(|(_, node)| nodes.len() > 1 && node.state_format < FORMAT_CELLS) {
            let message =
                format!("node {} has a release that would forget the old key at once: upgrade it first", old.name);
            return Err(Refusal::Invalid { message });
        }
        let until = self.inner.node.clock.wall().plus(overlap);
        let former_device_key = cluster.device_master_key.map(|key| FormerDeviceKey { key, until });
        let row = ClusterRow { device_master_key: Some(self.random_key()?), former_device_key, ..cluster };
        writing.commit(vec![RowChange::put(Family::Cluster, cluster_family::key(), encode(&row))]).await?;
        Ok(until)
    }

    /// A device's credentials, as committed and applied here.
    pub fn device_credentials(&self, device: &TwinId) -> Result<DeviceCredentials, Refusal> {
        self.inner.directory.device_credentials(device)
    }

    /// Lets a registered device in with these credentials, and with nothing that it had before.
    pub async fn set_device_credentials(&self, device: &TwinId, credentials: DeviceCredentials) -> Result<(), Refusal> {
        self.call(device, TwinCommand::Register(Box::new(credentials)), 0).await.map(drop)
    }

    /// The site that a device is registered at, as committed and applied here.
    pub fn site_of_device(&self, device: &TwinId) -> Result<Option<SiteId>, Refusal> {
        Ok(self.inner.directory.home(device)?.map(|home| home.site))
    }

    /// [`Self::device_master_key`] where this node is the gateway of the site's MQTT devices, of that name and product key; `None`: no device
    /// of the site has a key.
    pub fn master_key_of_site(
        &self,
        site: &SiteId,
        name: &GatewayName,
        product_key: &str,
    ) -> Result<Option<[u8; 32]>, Refusal> {
        let gateway = GatewayId { site: site.clone(), name: name.clone() };
        let row = self.inner.gateways.get(&gateway)?.filter(|row| row.product_key == product_key);
        if row.is_some() { self.device_master_key() } else { Ok(None) }
    }

    /// Makes this node the gateway of a site for its MQTT devices, if it is not, and gives the master key: every device of the site has a key
    /// from then on.
    pub async fn serve_mqtt_devices(
        &self,
        site: &SiteId,
        name: &GatewayName,
        product_key: &str,
    ) -> Result<[u8; 32], Refusal> {
        self.ensure_mqtt_gateway(site, name, product_key).await?;
        self.ensure_device_master_key().await
    }

    /// The site of a client of AWS's device shadows, by the SHA-256 of its certificate's public key, as committed and applied here; `None`: it
    /// is not registered, or all of its things are gone or locked out.
    pub fn site_of_aws_client(&self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        self.inner.directory.site_of_aws_client(sha256)
    }

    /// The site that the registry has for a client's certificate, whatever there is of its things.
    pub(super) fn registered_site_of_certificate(&self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        self.inner.node.registry.site_of_certificate(sha256)
    }

    /// May that client read and change this thing, as committed and applied here?
    pub fn may_touch(&self, sha256: &[u8; 32], thing: &TwinId) -> Result<bool, Refusal> {
        self.inner.directory.may_touch(sha256, thing)
    }

    /// Refuses what [`Self::let_touch`] would refuse of a client's certificate, before the thing is registered.
    pub async fn check_touch(&self, site: &SiteId, sha256: &[u8; 32], thing: &TwinId) -> Result<(), Refusal> {
        let directory = &self.inner.directory;
        directory.proven(|| directory.check_touch(site, sha256, thing)).await
    }

    /// Lets a client touch a thing that is registered, or all of a site. Done twice it changes nothing.
    pub async fn let_touch(&self, site: &SiteId, sha256: &[u8; 32], touch: ThingAccess<'_>) -> Result<(), Refusal> {
        // Any node finds the client's cell by the registry, and a certificate has one site in the whole cluster.
        if self.inner.id != FIRST_CELL {
            let (node, question) = (&self.inner.node, MemberRequest::PlaceCertificate(site.clone(), *sha256));
            if self.role_in(FIRST_CELL).is_active() {
                node.registry.place_certificate(site, sha256).await?;
            } else {
                self.ask_leader::<()>(FIRST_CELL, &question).await?;
            }
        }
        let _inside = self.inner.gates.enter(site)?;
        self.inner.directory.let_touch(site, sha256, touch).await
    }

    /// Lets a client in no longer. `false`: it touched nothing of this site.
    pub async fn revoke_aws_certificate(&self, site: &SiteId, sha256: &[u8; 32]) -> Result<bool, Refusal> {
        let inside = self.enter_site(site)?;
        let revoked = self.inner.directory.revoke_aws_certificate(site, sha256).await?;
        drop(inside);
        if self.inner.id != FIRST_CELL {
            // Done again where an answer was lost.
            let question = MemberRequest::ForgetCertificate(site.clone(), *sha256);
            let forgotten = if self.role_in(FIRST_CELL).is_active() {
                self.inner.node.registry.revoke_aws_certificate(site, sha256).await?
            } else {
                self.ask_leader::<bool>(FIRST_CELL, &question).await?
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
        match self.call(device, register, 0).await {
            Ok(_) => Ok(MqttDevice { master_key, is_new: true }),
            Err(Refusal::PreconditionFailed { .. }) => {
                let CommandAnswer::Document { document, .. } = self.call(device, TwinCommand::Read, 0).await? else {
                    return Err(Refusal::Invalid { message: format!("twin {device} has no document") });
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
    pub(super) fn enter_site(&self, site: &SiteId) -> Result<GateEntryGuard, Refusal> {
        let inside = self.inner.gates.enter(site)?;
        self.inner.directory.site(site).map(|_| inside)
    }

    async fn ensure_mqtt_gateway(&self, site: &SiteId, name: &GatewayName, product_key: &str) -> Result<(), Refusal> {
        let inside = self.inner.gates.enter(site)?;
        self.open_site(site).await?;
        let gateway = GatewayId { site: site.clone(), name: name.clone() };
        let (now, random) = (self.inner.node.clock.wall(), &*self.inner.node.options.random);
        let added = self
            .inner
            .gateways
            .add(&gateway, product_key.to_owned(), (CredentialKind::Secret, String::new()), now, random, None)
            .await;
        drop(inside);
        match added {
            Err(Refusal::GatewayExists { .. }) => {
                let known = self.inner.gateways.get(&gateway)?;
                if known.is_some_and(|row| row.product_key == product_key) {
                    return Ok(());
                }
                let message = format!(
                    "site {site} has a gateway {name} with credentials of its own, and that is the name under which the node serves the \
                     site's MQTT devices: give that gateway another name, or the devices another site"
                );
                Err(Refusal::Invalid { message })
            }
            added => added.map(drop),
        }
    }

    async fn ensure_device_master_key(&self) -> Result<[u8; 32], Refusal> {
        if self.role_in(FIRST_CELL).is_active() {
            return self.make_device_master_key().await;
        }
        self.ask_leader(FIRST_CELL, &MemberRequest::DeviceMasterKey).await
    }

    /// Returns the devices' master key, made if there is none; runs on the leader of the first cell.
    pub(super) async fn make_device_master_key(&self) -> Result<[u8; 32], Refusal> {
        let writing = self.inner.node.registry.writing().await?;
        let cluster = self.inner.node.registry.cluster()?;
        if let Some(key) = cluster.device_master_key {
            writing.confirm().await?;
            return Ok(key);
        }
        let key = self.random_key()?;
        let row = ClusterRow { device_master_key: Some(key), ..cluster };
        writing.commit(vec![RowChange::put(Family::Cluster, cluster_family::key(), encode(&row))]).await?;
        Ok(key)
    }

    fn random_key(&self) -> Result<[u8; 32], Refusal> {
        let mut key = [0; 32];
        self.inner.node.options.random.fill(&mut key).map_err(|_| Refusal::Unavailable {
            message: "the system gave no random bytes".to_owned(),
            retry_after_ms: 1000,
        })?;
        Ok(key)
    }
}
