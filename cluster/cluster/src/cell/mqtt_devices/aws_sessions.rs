//! The persistent sessions of AWS clients. Each is stored in the cell of its certificate's site.

use twin_consensus::refusals::owner_changed;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use super::registration::MqttDevices;
use crate::cell::CellHandle;
use crate::registry::directory::aws_sessions::AwsSession;

impl MqttDevices {
    /// Reads a client's session linearizably. The session is identified by the certificate's site, the SHA-256 of the
    /// certificate's public key, and the client id. Returns `None` if there is no such session, or it has expired.
    pub async fn aws_session(
        &self,
        site: &SiteId,
        sha256: &[u8; 32],
        client_id: &str,
    ) -> Result<Option<AwsSession>, Refusal> {
        let part = self.cell.node().led_cell_of_site(site).ok_or_else(owner_changed)?;
        part.committed_before().await?;
        let _inside = part.mqtt_devices().enter_site(site)?;
        Ok(part.directory.aws_clients().aws_session(sha256, client_id)?.filter(|session| session.site == *site))
    }

    /// Stores a client's session, replacing any previous one. Returns `false`, and changes nothing, if the limit on the
    /// total size of all sessions would be exceeded.
    pub async fn keep_aws_session(
        &self,
        sha256: &[u8; 32],
        client_id: &str,
        session: &AwsSession,
    ) -> Result<bool, Refusal> {
        let part = self.cell.node().led_cell_of_site(&session.site).ok_or_else(owner_changed)?;
        let _inside = part.mqtt_devices().enter_site(&session.site)?;
        part.directory.aws_clients().keep_aws_session(sha256, client_id, session).await
    }

    /// Removes a client's session, if it has one.
    pub async fn forget_aws_session(&self, site: &SiteId, sha256: &[u8; 32], client_id: &str) -> Result<(), Refusal> {
        let part = self.cell.node().led_cell_of_site(site).ok_or_else(owner_changed)?;
        let _inside = part.mqtt_devices().enter_site(site)?;
        part.directory.aws_clients().forget_aws_session(sha256, client_id).await
    }

    /// In each cell that this node leads, removes the sessions that have expired or whose certificate is not
    /// registered.
    pub async fn sweep_aws_sessions(&self) -> Result<(), Refusal> {
        let mut parts: Vec<CellHandle> = self.cell.node.further_cells.lock().values().cloned().collect();
        parts.push(self.cell.node().first_cell());
        for part in parts.iter().filter(|part| part.role().is_active()) {
            part.directory.aws_clients().sweep_aws_sessions().await?;
        }
        Ok(())
    }
}
