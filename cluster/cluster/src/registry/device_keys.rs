//! Manages the master key from which the keys of MQTT devices are derived, and looks up the site of an AWS certificate.

use std::time::Duration;

use twin_core::ids::SiteId;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family};

use super::handle::RegistryHandle;
use crate::FIRST_CELL;
use crate::node::member_request;
use crate::refusals::no_entropy;
use crate::registry::directory::{ClusterRow, FormerDeviceKey};
use crate::rows::encode;

impl RegistryHandle {
    /// The master key from which MQTT device keys are derived, as applied locally; `None` until the first such device
    /// is registered.
    pub fn device_master_key(&self) -> Result<Option<[u8; 32]>, Refusal> {
        Ok(self.node.registry.cluster()?.device_master_key)
    }

    /// The previous [`Self::device_master_key`], while the keys derived from it are still valid.
    pub fn former_device_master_key(&self) -> Result<Option<[u8; 32]>, Refusal> {
        let now = self.node.clock.wall();
        let former = self.node.registry.cluster()?.former_device_key;
        Ok(former.filter(|former| now < former.until).map(|former| former.key))
    }

    /// Generates a new [`Self::device_master_key`]. The old key keeps working for `overlap`. Returns the time at which
    /// the old key expires.
    pub async fn rotate_device_master_key(&self, overlap: Duration) -> Result<WallTime, Refusal> {
        let writing = self.node.registry.writing().await?;
        let cluster = self.node.registry.cluster()?;
        let until = self.node.clock.wall().plus(overlap);
        let former_device_key = cluster.device_master_key.map(|key| FormerDeviceKey { key, until });
        let row = ClusterRow { device_master_key: Some(self.random_key()?), former_device_key, ..cluster };
        writing.commit(vec![RowChange::put(Family::Cluster, cluster_family::key(), encode(&row))]).await?;
        Ok(until)
    }

    /// The site for which an AWS client's certificate is registered, regardless of whether the certificate's things
    /// exist.
    pub(crate) fn registered_site_of_certificate(&self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        self.node.registry.aws_clients().site_of_certificate(sha256)
    }

    pub(crate) async fn ensure_device_master_key(&self) -> Result<[u8; 32], Refusal> {
        if self.node.role_in(FIRST_CELL).is_active() {
            return self.make_device_master_key().await;
        }
        self.node.ask_leader(FIRST_CELL, member_request::DeviceMasterKey).await
    }

    /// Returns the devices' master key, and creates it if there is none. Runs on the first cell's leader.
    pub(crate) async fn make_device_master_key(&self) -> Result<[u8; 32], Refusal> {
        let writing = self.node.registry.writing().await?;
        let cluster = self.node.registry.cluster()?;
        if let Some(key) = cluster.device_master_key {
            writing.confirm().await?;
            return Ok(key);
        }
        let key = self.random_key()?;
        let row = ClusterRow { device_master_key: Some(key), ..cluster };
        writing.commit(vec![RowChange::put(Family::Cluster, cluster_family::key(), encode(&row))]).await?;
        Ok(key)
    }

    pub(crate) fn random_key(&self) -> Result<[u8; 32], Refusal> {
        let mut key = [0; 32];
        self.node.options.random.fill(&mut key).map_err(no_entropy)?;
        Ok(key)
    }
}
