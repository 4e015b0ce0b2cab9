//! Removes gateways, and optionally marks their twins for deletion.

use twin_consensus::LeaderHandle;
use twin_core::ids::GatewayId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, gateway as gateway_family};

use super::gateways::{CellGateways, not_found, put, unreadable};
use super::rows::GatewayRow;
use crate::refusals::newest;
use crate::rows::decode;

impl CellGateways {
    /// Removes a gateway's credentials.
    pub(crate) async fn remove(&self, gateway: &GatewayId) -> Result<(), Refusal> {
        let writing = self.lock(gateway).await?;
        let row = self.known(&writing, gateway).await?;
        put(&writing, gateway, &without_credentials(row)).await
    }

    /// Removes a gateway, and marks its twins for deletion. Also works for a gateway that was already removed.
    pub(crate) async fn remove_with_twins(&self, lead: &LeaderHandle, gateway: &GatewayId) -> Result<(), Refusal> {
        let writing = self.lock_under(lead, gateway).await?;
        let row = self.row(gateway).and_then(|row| row.ok_or_else(|| not_found(gateway)));
        let row = newest(&writing, row).await?;
        if row.loses_twins {
            return writing.confirm().await;
        }
        put(&writing, gateway, &GatewayRow { loses_twins: true, ..without_credentials(row) }).await
    }

    /// Clears a removed gateway's `loses_twins` flag once its twins are deleted. Idempotent.
    pub(crate) async fn finish_twin_deletion(&self, lead: &LeaderHandle, gateway: &GatewayId) -> Result<(), Refusal> {
        let writing = self.lock_under(lead, gateway).await?;
        match self.row(gateway)? {
            Some(row) if row.loses_twins => put(&writing, gateway, &GatewayRow { loses_twins: false, ..row }).await,
            _ => Ok(()),
        }
    }

    /// Deletes a gateway's row entirely, when its site is deleted. The outbox history is no longer needed, since the
    /// site's twins are deleted too.
    pub(crate) async fn erase(&self, lead: &LeaderHandle, gateway: &GatewayId) -> Result<(), Refusal> {
        let writing = self.lock_under(lead, gateway).await?;
        writing.commit(vec![RowChange::delete(Family::Gateway, gateway_family::key(gateway))]).await
    }

    /// Whether the gateway was removed and its twins are being deleted.
    pub(crate) fn loses_twins(&self, gateway: &GatewayId) -> Result<bool, Refusal> {
        Ok(self.row(gateway)?.is_some_and(|row| row.loses_twins))
    }

    /// Lists the removed gateways whose twins are being deleted. Reads the rows of all gateways.
    pub(crate) fn pending_twin_deletions(&self) -> Result<Vec<GatewayId>, Refusal> {
        let mut found = Vec::new();
        for row in self.cell.reader().rows(Family::Gateway, &[]) {
            let (key, value) = row.map_err(unreadable)?;
            if decode::<GatewayRow>("gateway", &value).map_err(unreadable)?.loses_twins {
                found.push(gateway_family::decode(&key).map_err(unreadable)?);
            }
        }
        Ok(found)
    }
}

/// Returns `row` marked as removed, with its credentials cleared.
fn without_credentials(row: GatewayRow) -> GatewayRow {
    GatewayRow { removed: true, public_key: [0; 32], by_certificate: false, ending: None, ..row }
}
