//! The last step in deleting a site of a further cell. Such a site has one row in its cell and another in the registry.
//!
//! The cell deletes everything in the site, just as the first cell would. Then it releases the site: the first cell
//! takes over the state that outlives twins, and the site's registry row is deleted. The site's row in the cell carries
//! the deletion mark and is deleted last, so that any new leader of the cell finishes the deletion.
//!
//! **Invariant:** the twin ids of a deleted site pass to the first cell, which receives their version floors and
//! credentials before the registry row is deleted. So versions never decrease, and a disabled device stays disabled.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::home_slot::HomeSlot;
use twin_storage::families::{Family, cluster as cluster_family};

use super::sites::Sites;
use crate::FIRST_CELL;
use crate::cell::store::HomeSlotRow;
use crate::node::member_request;
use crate::registry::directory::certificates::{CredentialRows, DeviceCertificateRow};
use crate::rows::encode;
use crate::run_blocking;

/// A further cell's request to the first cell to take over a deleted site's remaining state.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SiteRelease {
    site: SiteId,
    cell: CellId,
    /// The site's epoch, which distinguishes it from a later site with the same id.
    epoch: u64,
    legacy: SiteLeftovers,
}

/// State that outlives the twins of a site.
#[derive(Clone, Serialize, Deserialize)]
enum SiteLeftovers {
    /// One page of the credentials of the site's devices.
    Credentials(CredentialRows),
    /// The rows of the cell's home slots, with their slot numbers. Sent last, since the registry deletes the site when
    /// it receives them.
    Slots(Vec<(u16, HomeSlotRow)>),
}

impl Sites {
    /// Releases an emptied site of a further cell, and deletes its rows in the registry and in the cell. Idempotent.
    pub(crate) async fn release_site(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        let directory = &self.cell.directory;
        let Some(row) = directory.placed(site)? else { return Ok(()) };
        let release = |legacy| SiteRelease { site: site.clone(), cell: self.cell.id, epoch: row.epoch, legacy };

        directory.aws_clients().revoke_aws_certificates(lead, site).await?;

        let mut after = None;
        let mut devices = Vec::new();
        loop {
            let (credentials, next) = self.credentials_without_twins(site, after).await?;
            if !credentials.is_empty() {
                devices.push(credentials.iter().map(|(device, _)| device.clone()).collect::<Vec<_>>());
                self.send_release(release(SiteLeftovers::Credentials(credentials))).await?;
            }
            if next.is_none() {
                break;
            }
            after = next;
        }

        let slots = self.cell.store.home_slots().into_iter().map(|(slot, row)| (slot.get(), row)).collect();
        self.send_release(release(SiteLeftovers::Slots(slots))).await?;

        for devices in devices {
            self.forget_credentials(lead, &devices).await?;
        }
        directory.erase_released_site(lead, site).await
    }

    /// Returns a page of device credentials, and the cursor of the next page. The page covers the ids that the site has
    /// claimed and that have no twin.
    pub(crate) async fn credentials_without_twins(
        &self,
        site: &SiteId,
        after: Option<Bytes>,
    ) -> Result<(CredentialRows, Option<Bytes>), Refusal> {
        let directory = self.cell.directory.clone();
        let site = site.clone();
        let read = move || directory.credentials_without_twins(&site, after.as_deref());
        run_blocking(read).await
    }

    /// Deletes the credential rows of `devices`, whose ids have passed to another cell. Skips devices that have a twin
    /// in this cell.
    pub(crate) async fn forget_credentials(&self, lead: &LeaderHandle, devices: &[TwinId]) -> Result<(), Refusal> {
        let mut rows = Vec::new();
        for device in devices {
            if self.cell.directory.home(device)?.is_none() {
                rows.push(RowChange::delete(Family::Cluster, cluster_family::device_certificate(device)));
            }
        }
        if !rows.is_empty() {
            lead.commit_rows(rows).await?;
        }
        self.cell.store.passivate(lead, devices).await
    }

    #[boxed_future]
    async fn send_release(&self, release: SiteRelease) -> Result<(), Refusal> {
        match self.cell.node().cell(FIRST_CELL).filter(|first| first.role().is_active()) {
            Some(first) => first.sites().take_release(release).await,
            None => self.cell.node().ask_leader(FIRST_CELL, member_request::Release(release)).await,
        }
    }

    /// Takes over the state that a further cell releases. Runs on the first cell's leader. A request that arrives after
    /// the site was deleted changes nothing.
    pub(crate) async fn take_release(
        &self,
        SiteRelease { site, cell, epoch, legacy }: SiteRelease,
    ) -> Result<(), Refusal> {
        let registry = &self.cell.directory;
        let _one_at_a_time = self.cell.moving_sites.lock(&site).await;
        let lead = registry.lead()?;
        lead.confirmed().await?;

        registry.check_not_recovering(cell)?;
        if !registry.placed(&site)?.is_some_and(|row| row.cell == cell && row.epoch <= epoch) {
            return Ok(());
        }

        match legacy {
            SiteLeftovers::Credentials(credentials) => {
                let put = |(device, row): &(TwinId, DeviceCertificateRow)| {
                    RowChange::put(Family::Cluster, cluster_family::device_certificate(device), encode(row))
                };
                lead.commit_rows(credentials.iter().map(put).collect()).await?;
                let devices: Vec<TwinId> = credentials.into_iter().map(|(device, _)| device).collect();
                self.cell.store.passivate(&lead, &devices).await
            }
            SiteLeftovers::Slots(slots) => {
                let slots = slots.into_iter().filter_map(|(slot, row)| Some((HomeSlot::new(slot)?, row)));
                let slots: Vec<(HomeSlot, HomeSlotRow)> = slots.collect();
                if !slots.is_empty() {
                    self.cell.store.raise_slots(&lead, &slots).await?;
                }
                registry.erase_site(&lead, &site).await
            }
        }
    }
}
