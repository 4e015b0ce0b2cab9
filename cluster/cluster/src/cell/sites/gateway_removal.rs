//! Removes a gateway together with the twins that it was the last to serve.
//!
//! The credentials are removed first, so that the gateway can register no new devices. The same log entry sets the
//! deletion mark in the gateway's row: see [`super::deletions`]. Then the site's twins are read in pages, and the
//! gateway's twins are deleted by their grains. Each grain rechecks which gateway last served its twin, so a device
//! that has roamed keeps its twin.
//!
//! **Invariant:** a new gateway with the same name is a different gateway, and its devices keep their twins. The new
//! gateway can neither be created nor open a session while a page is being deleted, and the deletion stops once the new
//! gateway exists.

use bytes::Bytes;
use twin_consensus::LeaderHandle;
use twin_consensus::refusals::owner_changed;
use twin_core::command::Precondition;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, site_twin};

use super::deletions::{DeletionHandle, RemovalTarget};
use super::sites::Sites;
use crate::cell::grains::load_many;
use crate::limits::REMOVAL_TWINS_AT_ONCE_MAX;
use crate::refusals::unreadable;

/// One page of a scan of a site's twins: the twins that the gateway last served, and the cursor of the next page.
type GatewayTwinPage = (Vec<TwinId>, Option<Bytes>);

impl Sites {
    /// Removes a gateway as [`Self::remove_gateway`] does, and starts deleting the twins that it was the last to serve.
    /// Also accepts a gateway that was already removed. A repeated request joins the running deletion.
    pub async fn remove_gateway_with_twins(
        &self,
        site: &SiteId,
        name: &GatewayName,
    ) -> Result<DeletionHandle, Refusal> {
        let this = self.clone();
        let gateway = self.gateway_of(site, name).await?;
        self.run_to_completion(async move {
            let lead = this.cell.directory.lead()?;
            let removed = this.cell.gateways.remove_with_twins(&lead, &gateway).await;
            if matches!(removed, Err(Refusal::Unavailable { .. })) {
                this.settle_mark(None);
            }
            removed?;
            this.end_session(&gateway);
            let removal = this.delete_marked(&lead, RemovalTarget::TwinsOf(gateway.clone()));
            this.cell.gateway_backend().free_uplink(&gateway).await?;
            Ok(removal)
        })
        .await
    }

    /// Deletes a marked gateway's remaining twins, and clears the mark.
    pub(crate) async fn delete_twins_of(&self, lead: &LeaderHandle, gateway: &GatewayId) -> Result<(), Refusal> {
        let _turn = self.cell.removals.gateway_turn.lock().await;
        // After this barrier, the commands that were in flight when the session ended are applied, or never will be.
        lead.confirmed().await?;
        let precondition = Precondition::LastServedBy(gateway.clone());
        let mut after = None;
        loop {
            let (twins, next) = self.page_served_by(gateway, after).await?;
            while !twins.is_empty() {
                let _unchanged = self.cell.gateways.lock_under(lead, gateway).await?;
                if !self.cell.gateways.loses_twins(gateway)? {
                    return Ok(());
                }
                let Err(refusal) = self.delete_twins(lead, twins.clone(), &precondition).await else { break };
                let Some(pause) = refusal.retry_after() else { return Err(refusal) };
                self.cell.pause(pause).await;
            }
            if next.is_none() {
                return self.cell.gateways.finish_twin_deletion(lead, gateway).await;
            }
            after = next;
        }
    }

    pub(crate) async fn page_served_by(
        &self,
        gateway: &GatewayId,
        after: Option<Bytes>,
    ) -> Result<GatewayTwinPage, Refusal> {
        let cell = self.cell.store.clone();
        let gateway = gateway.clone();

        let page = tokio::task::spawn_blocking(move || {
            let prefix = site_twin::prefix(&gateway.site);
            let scan = cell.reader().scan(Family::SiteTwin, &prefix, after.as_deref(), REMOVAL_TWINS_AT_ONCE_MAX);
            let scan = scan.map_err(|error| unreadable("a site's twins", error))?;
            let twin = |key: &[u8]| site_twin::decode(key).map_err(|error| unreadable("a site's twin", error));
            let listed: Result<Vec<TwinId>, Refusal> = scan.rows.iter().map(|(key, _)| Ok(twin(key)?.1)).collect();

            let mut served = Vec::new();
            for twin in load_many(cell.reader(), &listed?)? {
                let twin = twin?;
                if twin.last_gateway() == Some(&gateway) {
                    served.push(twin.id().clone());
                }
            }

            let next = scan.rows.last().filter(|_| scan.more).map(|(key, _)| key.clone());
            Ok((served, next))
        });

        page.await.unwrap_or_else(|_| Err(owner_changed()))
    }
}
