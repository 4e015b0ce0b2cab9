//! A site's edit policy, and the list of its latest edits.
//!
//! The list is stored as two ring buffers of rows, so that accepted edits never evict overruled edits. A row of
//! counters numbers their entries.

use twin_automation::store::{EditPolicy, EditRecord, PolicyChange};
use twin_cluster::rows::encode;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::RowType;

use crate::batch::Batch;
use crate::feature::Automation;
use crate::jobs::Leader;
use crate::keys::{self, FAMILY};
use crate::limits::LISTED_EDITS_MAX;

impl Automation {
    /// Reads a site's edit policy.
    pub async fn edit_policy(&self, site: &SiteId) -> Result<EditPolicy, Refusal> {
        Ok(self.stored_edit_policy(site).await?.unwrap_or_default())
    }

    /// Changes a site's edit policy, and returns it.
    pub async fn change_edit_policy(&self, site: &SiteId, change: PolicyChange) -> Result<EditPolicy, Refusal> {
        // Check the site first, so that a request for an unknown site does not activate automation.
        self.stored_edit_policy(site).await?;
        self.activate().await?;
        let runtime = self.leader()?.runtime;
        let key = keys::of_site(&RowType::EDIT_POLICY, site);
        let write = |batch: &mut Batch<'_>| {
            self.cell.check_site_is_open(site)?;
            let policy = change.apply(batch.get(&key).unwrap_or_default());
            batch.set(key, Some(encode(&policy)));
            Ok::<_, Refusal>(policy)
        };
        let policy = runtime.write(write).await?;
        // A refused change commits nothing, so confirm the leadership before answering, as a read does.
        runtime.lead.confirmed().await?;
        policy
    }

    /// Lists a site's latest edits, or only the overruled ones, the newest first.
    pub async fn edits(&self, site: &SiteId, only_overruled: bool) -> Result<Vec<EditRecord>, Refusal> {
        let own = site.clone();
        let mut found = self
            .read_site(site, move |leader| {
                let mut found: Vec<(u64, EditRecord)> = Vec::new();
                for is_overruled in [true, false].into_iter().filter(|ring| *ring || !only_overruled) {
                    keys::each(leader.cell.reader(), (FAMILY, &keys::edit(&own, is_overruled, None)[..]), |_, row| {
                        found.push(keys::parse(row)?);
                        Ok(())
                    })?;
                }
                Ok(found)
            })
            .await?;
        found.sort_by_key(|(number, _)| std::cmp::Reverse(*number));
        Ok(found.into_iter().map(|(_, record)| record).collect())
    }

    pub(crate) async fn stored_edit_policy(&self, site: &SiteId) -> Result<Option<EditPolicy>, Refusal> {
        let key = keys::of_site(&RowType::EDIT_POLICY, site);
        self.read_site(site, move |leader| keys::read(leader.cell.reader(), &key)).await
    }

    /// Reads committed rows of a site that is in this cell.
    async fn read_site<T: Send + 'static>(
        &self,
        site: &SiteId,
        read: impl FnOnce(&Leader) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        self.cell.confirm_committed().await?;
        self.cell.check_site(site)?;
        let found = self.leader()?.blocking(read).await?;
        // The site and its rows may have moved to another cell during the read.
        self.cell.check_site(site)?;
        Ok(found)
    }
}

impl Batch<'_> {
    /// Adds an edit to its site's list. If the ring buffer for the edit's outcome is full, the edit overwrites the
    /// oldest entry.
    pub(crate) fn record_edit(&mut self, site: &SiteId, record: &EditRecord) {
        let key = keys::of_site(&RowType::SITE_EDIT, site);
        let is_overruled = record.outcome.overruling().is_some();
        let mut counts: [u64; 2] = self.get(&key).unwrap_or_default();
        counts[usize::from(is_overruled)] += 1;
        let slot = counts[usize::from(is_overruled)] % LISTED_EDITS_MAX;
        let row = encode(&(counts[0] + counts[1], record));
        self.rows.push(RowChange::put(FAMILY, keys::edit(site, is_overruled, Some(slot)), row));
        self.set(key, Some(encode(&counts)));
    }
}
