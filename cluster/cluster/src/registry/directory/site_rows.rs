//! Reading the rows of sites page by page, and counting them.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use twin_consensus::{LeaderEpoch, LeaderHandle};
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, site as site_family};

use super::directory::{CellDirectory, unreadable};
use super::rows::SiteRow;
use crate::limits::SITES_MAX;
use crate::rows::decode;

/// A page of sites, ordered by id.
pub(crate) struct SiteRowPage {
    pub(crate) rows: Vec<(SiteId, SiteRow)>,
    /// Whether more sites follow the last row.
    pub(crate) more: bool,
}

/// Caches the number of sites, so that creating a site needs no scan. Accessed only under the write lock.
///
/// **Invariant:** the count is valid only for the leadership that computed it, and is cleared while a change is in
/// flight. This is because another leader, or a change whose outcome is unknown, may have created or deleted sites.
#[derive(Default)]
pub(super) struct SiteCount(Mutex<Option<(LeaderEpoch, usize)>>);

impl SiteCount {
    /// The count, if it is cached for this leadership.
    fn known(&self, lead: &LeaderHandle) -> Option<usize> {
        self.0.lock().filter(|(epoch, _)| *epoch == lead.epoch).map(|(_, sites)| sites)
    }

    /// Removes and returns the count. The caller stores the new count once its change is committed.
    pub(super) fn take(&self, lead: &LeaderHandle) -> Option<usize> {
        let known = self.known(lead);
        *self.0.lock() = None;
        known
    }

    /// Caches the count for this leadership.
    pub(super) fn keep(&self, lead: &LeaderHandle, sites: usize) {
        *self.0.lock() = Some((lead.epoch, sites));
    }
}

impl CellDirectory {
    /// Returns at most `limit` sites after `after`, as applied locally.
    pub(crate) fn site_page(&self, after: Option<&SiteId>, limit: usize) -> Result<SiteRowPage, Refusal> {
        let after = after.map(site_family::key);
        let scan = self.reader().scan(Family::Site, &[], after.as_deref(), limit).map_err(unreadable)?;
        let rows = scan.rows.iter().map(|(key, value)| {
            Ok((site_family::decode(key).map_err(unreadable)?, decode("site", value).map_err(unreadable)?))
        });
        Ok(SiteRowPage { rows: rows.collect::<Result<_, Refusal>>()?, more: scan.more })
    }

    /// The [incarnation](SiteRow::incarnation) of a site in any cell; 0 if there is no such site. The cell's own row
    /// takes precedence, since the local registry may be stale.
    pub(crate) fn site_incarnation(&self, site: &SiteId) -> Result<u64, Refusal> {
        let row = match self.placed(site)? {
            None => self.registry().placed(site)?,
            own => own,
        };
        Ok(row.map_or(0, |row| row.incarnation))
    }

    /// All sites that are being deleted.
    pub(crate) fn sites_being_deleted(&self) -> Result<Vec<SiteId>, Refusal> {
        let mut found = Vec::new();
        self.each_site(|site, row| found.extend(row.deleting.then_some(site)))?;
        Ok(found)
    }

    /// Counts the sites of each cell, according to this group's rows.
    pub(crate) fn sites_by_cell(&self) -> Result<BTreeMap<CellId, usize>, Refusal> {
        let mut sites = BTreeMap::new();
        self.each_site(|_, row| *sites.entry(row.cell).or_default() += 1)?;
        Ok(sites)
    }

    /// The sites of a cell, according to this group's rows.
    pub(crate) fn sites_in(&self, cell: CellId) -> Result<BTreeMap<SiteId, SiteRow>, Refusal> {
        let mut sites = BTreeMap::new();
        self.each_site(|site, row| sites.extend((row.cell == cell).then_some((site, row))))?;
        Ok(sites)
    }

    fn each_site(&self, mut visit: impl FnMut(SiteId, SiteRow)) -> Result<(), Refusal> {
        let mut after = None;
        loop {
            let page = self.site_page(after.as_ref(), usize::MAX)?;
            after = page.rows.last().map(|(site, _)| site.clone());
            page.rows.into_iter().for_each(|(site, row)| visit(site, row));
            if !page.more {
                return Ok(());
            }
        }
    }

    /// Fails if the maximum number of sites is reached.
    pub(super) fn check_site_limit(&self, lead: &LeaderHandle) -> Result<(), Refusal> {
        if self.number_of_sites(lead)? >= SITES_MAX {
            return Err(Refusal::Invalid { message: format!("a cluster can have at most {SITES_MAX} sites") });
        }
        Ok(())
    }

    /// Returns the number of sites. Scans the site rows only if no count is cached for this leadership.
    fn number_of_sites(&self, lead: &LeaderHandle) -> Result<usize, Refusal> {
        if let Some(sites) = self.site_count.known(lead) {
            return Ok(sites);
        }
        let mut sites = 0;
        for row in self.reader().rows(Family::Site, &[]) {
            row.map_err(unreadable)?;
            sites += 1;
        }
        self.site_count.keep(lead, sites);
        Ok(sites)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use twin_core::clock::SystemClock;
    use twin_storage::{RowChange, Storage, StorageOptions};

    use super::*;
    use crate::registry::directory::EnrolmentPolicy;
    use crate::rows::encode;
    use crate::{CellHandle, ClusterOptions, NodeHandle};

    async fn start(directory: &Path) -> CellHandle {
        let storage = Storage::open(StorageOptions::in_directory(directory)).unwrap();
        NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new())).await.unwrap().first_cell()
    }

    /// Creates sites with these numbers, a thousand per log entry.
    async fn make(cluster: &CellHandle, numbers: std::ops::Range<usize>) {
        let numbers: Vec<usize> = numbers.collect();
        for numbers in numbers.chunks(1000) {
            let row = encode(&SiteRow::new(EnrolmentPolicy::Open, 0));
            let put = |number: &usize| RowChange::put(Family::Site, site_family::key(&site(*number)), row.clone());
            cluster.directory.commit(numbers.iter().map(put).collect()).await.unwrap();
        }
    }

    fn site(number: usize) -> SiteId {
        SiteId::new(&format!("s-{number:06}")).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn deletion_of_the_last_of_20_000_sites_resumes_after_a_restart() {
        let data = tempfile::tempdir().unwrap();
        let cluster = start(data.path()).await;
        make(&cluster, 0..20_000).await;
        let row = SiteRow { deleting: true, ..SiteRow::new(EnrolmentPolicy::Open, 0) };
        let key = site_family::key(&site(19_999));
        cluster.directory.commit(vec![RowChange::put(Family::Site, key, encode(&row))]).await.unwrap();
        cluster.node().shutdown().await;
        drop(cluster);

        let cluster = start(data.path()).await;
        let deleted = async {
            while cluster.directory.site(&site(19_999)).unwrap().is_some() {
                cluster.feature_context().pause(std::time::Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(300), deleted).await.expect("the site is deleted");

        let (mut listed, mut after) = (0, None);
        loop {
            let page = cluster.sites().sites(after, 1000).await.unwrap();
            listed += page.sites.len();
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(listed, 20_000, "those that are left, and `default`");
        cluster.node().shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn site_limit_tracks_creations_and_deletions() {
        let data = tempfile::tempdir().unwrap();
        let cluster = start(data.path()).await;
        // Together with the site `default`, this leaves room for exactly one more site.
        make(&cluster, 0..SITES_MAX - 2).await;
        assert!(cluster.sites().put_site(&site(SITES_MAX), EnrolmentPolicy::Open).await.unwrap());
        let refused = cluster.sites().put_site(&site(SITES_MAX + 1), EnrolmentPolicy::Open).await.unwrap_err();
        assert!(matches!(refused, Refusal::Invalid { .. }), "{refused}");
        assert!(
            !cluster.sites().put_site(&site(SITES_MAX), EnrolmentPolicy::Registered).await.unwrap(),
            "changed, not made"
        );
        cluster.sites().remove_site(&site(0), false).await.unwrap().done().await.unwrap();
        assert!(cluster.sites().put_site(&site(SITES_MAX + 1), EnrolmentPolicy::Open).await.unwrap());
        cluster.sites().put_site(&site(SITES_MAX + 2), EnrolmentPolicy::Open).await.unwrap_err();
        cluster.node().shutdown().await;
    }
}
