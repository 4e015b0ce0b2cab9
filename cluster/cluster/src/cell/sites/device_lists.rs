//! The device lists of sites whose enrolment is `list`. The ids are listed in advance, so that a gateway cannot create
//! twins with other ids.
//!
//! The lists are rows of the site's cell. A listed device is registered by its first attach, as with open enrolment.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use twin_consensus::boxed_future;
use twin_consensus::{LeaderHandle, WriteGuard};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, site_device};
use twin_storage::{RowChange, ScanPage};

use super::sites::Sites;
use crate::limits::{RETRY_BUSY_MS, SITE_DEVICES_BUDGET_TIMEOUT, SITE_DEVICES_MAX, SITE_DEVICES_PER_ENTRY};
use crate::refusals::unreadable;
use crate::run_blocking;

/// The result of changing a site's device list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DevicesChanged {
    /// The number of ids added to the list.
    pub added: usize,
    /// The number of ids removed from the list.
    pub removed: usize,
    /// The number of ids on the list after the change.
    pub total: usize,
}

/// The additions and removals that actually change a device list.
struct DeviceListDiff {
    /// The number of ids on the list before the change.
    total: usize,
    /// Ids to add that are not on the list.
    new: Vec<TwinId>,
    /// Ids to remove that are on the list.
    old: Vec<TwinId>,
}

impl Sites {
    /// Whether the id is on the site's device list.
    pub(crate) fn is_listed(&self, site: &SiteId, twin: &TwinId) -> Result<bool, Refusal> {
        let row = self.cell.store.reader().get(Family::SiteDevice, &site_device::key(site, twin));
        Ok(row.map_err(|error| unreadable("a site's list", error))?.is_some())
    }

    /// Adds ids to a site's device list and removes others. Idempotent, so a change with an unknown outcome can be
    /// retried. Removing an id does not affect an existing twin.
    ///
    /// The whole change is validated before its first log entry is committed, and it continues if the caller is
    /// cancelled.
    ///
    /// # Errors
    /// [`Refusal::OutcomeUnknown`] if a log entry after the first fails, for example because the leadership was lost or
    /// the disk became full. The change may then be partly applied, as it may after `Refusal::Unavailable`. After any
    /// other refusal, the list is unchanged.
    #[boxed_future]
    pub async fn change_devices(
        &self,
        site: &SiteId,
        add: &[TwinId],
        remove: &[TwinId],
    ) -> Result<DevicesChanged, Refusal> {
        let this = self.clone();
        let site = site.clone();
        let add = add.to_vec();
        let remove = remove.to_vec();
        let change = tokio::spawn(async move { this.change_list(site, add, remove).await });
        change.await.unwrap_or(Err(Refusal::OutcomeUnknown))
    }

    async fn change_list(
        &self,
        site: SiteId,
        add: Vec<TwinId>,
        remove: Vec<TwinId>,
    ) -> Result<DevicesChanged, Refusal> {
        // Enter the site's gate, so that no ids are added to a site that is being deleted.
        let _inside = self.cell.gates.enter(&site)?;
        self.open_site(&site).await?;
        let writing = WriteGuard::new(self.cell.store.lead()?, self.cell.listing_devices.lock().await)?;

        let this = self.clone();
        let of = site.clone();
        let DeviceListDiff { total, new, old } = run_blocking(move || this.compare_with_list(&of, add, remove)).await?;

        if total + new.len() > SITE_DEVICES_MAX + old.len() {
            let more = new.len();
            let message = format!(
                "cannot add {more} ids to the site's device list: it has {total}, and the limit is {SITE_DEVICES_MAX}"
            );
            writing.confirm().await?;
            return Err(Refusal::Invalid { message });
        }

        let listed = Some(Bytes::from_static(&[1]));
        let row =
            |twin: &TwinId, value| RowChange { family: Family::SiteDevice, key: site_device::key(&site, twin), value };
        let removals = old.len();
        let additions = new.len();
        for from in (0..removals + additions).step_by(SITE_DEVICES_PER_ENTRY) {
            let row_at = |at: usize| match at.checked_sub(removals) {
                None => row(&old[at], None),
                Some(at) => row(&new[at], listed.clone()),
            };
            let rows: Vec<_> = (from..(from + SITE_DEVICES_PER_ENTRY).min(removals + additions)).map(row_at).collect();
            if from == 0 {
                writing.commit(rows).await?;
            } else {
                self.commit_with_retry(writing.lead(), rows).await.map_err(|_| Refusal::OutcomeUnknown)?;
            }
        }

        Ok(DevicesChanged { added: additions, removed: removals, total: total + additions - removals })
    }

    /// Determines which of the additions and removals actually change the site's list, in a single scan. Does blocking
    /// I/O.
    fn compare_with_list(
        &self,
        site: &SiteId,
        mut add: Vec<TwinId>,
        mut remove: Vec<TwinId>,
    ) -> Result<DeviceListDiff, Refusal> {
        for ids in [&mut add, &mut remove] {
            ids.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
            ids.dedup();
        }

        let find = |ids: &[TwinId], id: &[u8]| ids.binary_search_by(|other| other.as_str().as_bytes().cmp(id)).ok();
        if let Some(both) = add.iter().find(|twin| find(&remove, twin.as_str().as_bytes()).is_some()) {
            return Err(Refusal::Invalid { message: format!("device {both} cannot be both added and removed") });
        }

        let prefix = site_device::prefix(site);
        let mut total = 0;
        let mut is_new = vec![true; add.len()];
        let mut old = Vec::new();

        for row in self.cell.store.reader().rows(Family::SiteDevice, &prefix) {
            let (key, _) = row.map_err(|error| unreadable("a site's list", error))?;
            let id = &key[prefix.len()..];
            total += 1;
            old.extend(find(&remove, id).map(|at| remove[at].clone()));
            if let Some(at) = find(&add, id) {
                is_new[at] = false;
            }
        }

        let new = add.into_iter().zip(is_new).filter_map(|(twin, is_new)| is_new.then_some(twin)).collect();
        Ok(DeviceListDiff { total, new, old })
    }

    /// Commits rows, retrying for up to `SITE_DEVICES_BUDGET_TIMEOUT` while the commit is refused as busy because a
    /// storage budget is exhausted. A long device list fills these budgets faster than checkpoints free them.
    pub(super) async fn commit_with_retry(&self, lead: &LeaderHandle, rows: Vec<RowChange>) -> Result<(), Refusal> {
        let give_up_at = Instant::now() + SITE_DEVICES_BUDGET_TIMEOUT;
        loop {
            match lead.commit_rows(rows.clone()).await {
                Err(Refusal::Busy { .. })
                    if Instant::now() < give_up_at && self.cell.pause(Duration::from_millis(RETRY_BUSY_MS)).await => {}
                committed => return committed,
            }
        }
    }

    /// Returns a page of a site's device list, and the cursor of the next page.
    pub async fn devices(
        &self,
        site: &SiteId,
        after: Option<&TwinId>,
        limit: usize,
    ) -> Result<(Vec<TwinId>, Option<TwinId>), Refusal> {
        self.cell.store.confirm_committed().await?;
        self.devices_stale(site, after, limit)
    }

    /// Returns a page of a site's device list from the local replica, which may be stale.
    pub fn devices_stale(
        &self,
        site: &SiteId,
        after: Option<&TwinId>,
        limit: usize,
    ) -> Result<(Vec<TwinId>, Option<TwinId>), Refusal> {
        if self.cell.directory.site(site)?.is_none() {
            return Err(Refusal::SiteNotFound { site: site.clone() });
        }
        let after = after.map(|twin| site_device::key(site, twin));
        let scan = self.scan_devices(site, after.as_deref(), limit)?;
        let devices: Vec<TwinId> = scan
            .rows
            .iter()
            .map(|(key, _)| Ok(site_device::decode(key).map_err(|error| unreadable("a site's list", error))?.1))
            .collect::<Result<_, Refusal>>()?;
        let next = devices.last().filter(|_| scan.more).cloned();
        Ok((devices, next))
    }

    fn scan_devices(&self, site: &SiteId, after: Option<&[u8]>, limit: usize) -> Result<ScanPage, Refusal> {
        let scan = self.cell.store.reader().scan(Family::SiteDevice, &site_device::prefix(site), after, limit);
        scan.map_err(|error| unreadable("a site's list", error))
    }
}
