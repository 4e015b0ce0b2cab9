//! The rows that changes have of a site's twins lie in the site's cell, and move with the site.
//!
//! **Invariant:** a move neither loses nor doubles a twin's step. Rows are written under one lock, and only for sites that were open in this cell
//! when the lock was held. A seal closes the site first and then waits for that lock, so the copy has every row as it was last written. The new cell
//! refuses tasks for the site until all of the copy is in place.

use bytes::Bytes;
use twin_consensus::{LeaderHandle, WriteGuard};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, cluster as cluster_family};
use twin_storage::{GroupReader, ScanPage};

use super::super::cluster::Cluster;
use super::stored::about;
use crate::FIRST_CELL;
use crate::directory::in_another_cell;
use crate::refusals::unreadable;

impl Cluster {
    /// Takes the right to read and write the rows of changes' twins, once all that was written before is applied.
    pub(super) async fn write_twin_rows(&self, lead: &LeaderHandle) -> Result<WriteGuard<'_>, Refusal> {
        let writing = WriteGuard::new(lead.clone(), self.inner.changes.writing_twins.lock().await)?;
        writing.confirm().await?;
        Ok(writing)
    }

    /// Resolves once nothing is written any more for the sites that are sealed now.
    pub(in crate::service) async fn changes_settled(&self) {
        drop(self.inner.changes.writing_twins.lock().await);
    }

    /// Refuses for a moment unless all rows of the site are in this cell, and stay there. Gives the site's epoch; `None`: it was deleted.
    pub(super) fn check_site_rows(&self, site: &SiteId) -> Result<Option<u64>, Refusal> {
        self.inner.directory.sealed.check(site)?;
        let row = self.inner.directory.site(site)?;
        if row.is_none() && self.inner.id != FIRST_CELL && self.cell_of_site(site)? != Some(self.inner.id) {
            // This node's copy of the registry has not heard of the site yet.
            return Err(in_another_cell(format_args!("site {site}")));
        }
        Ok(row.map(|row| row.epoch))
    }

    /// Is the site one of this cell's? Refused for a moment while it comes or goes.
    pub(super) fn holds_site(&self, site: &SiteId) -> Result<bool, Refusal> {
        if self.inner.directory.placed(site)?.is_none_or(|row| row.cell != self.inner.id) {
            return Ok(false);
        }
        self.check_site_rows(site).map(|epoch| epoch.is_some())
    }
}

/// The lowest number, from `from` on, of a change that has rows of twins in a cell. Blocks.
pub(super) fn next_change_number(reader: &GroupReader, from: u64) -> Result<Option<u64>, Refusal> {
    let after = cluster_family::change_twins(from);
    // The first byte of a key says which kind of row it is.
    let scan = reader.scan(Family::Cluster, &after[..1], Some(&after), 1);
    let scan = scan.map_err(|error| unreadable("changes", error))?;
    scan.rows.first().map(|(key, _)| number_of(key)).transpose()
}

/// A page of the rows that any change has of a site's twins, behind a key. Only an empty page is the last. Blocks.
pub(in crate::service) fn change_rows_of_site(
    reader: &GroupReader,
    site: &SiteId,
    after: Option<&Bytes>,
    limit: usize,
) -> Result<ScanPage, Refusal> {
    let mut from = after.map(|key| number_of(key)).transpose()?.unwrap_or(0);
    while let Some(number) = next_change_number(reader, from)? {
        let prefix = cluster_family::change_twins_of(number, site);
        let after = after.filter(|key| key.starts_with(&prefix)).map(|key| &key[..]);
        let scan = reader.scan(Family::Cluster, &prefix, after, limit).map_err(|error| unreadable("changes", error))?;
        if !scan.rows.is_empty() {
            return Ok(ScanPage { more: true, ..scan });
        }
        from = number + 1;
    }
    Ok(ScanPage { rows: Vec::new(), more: false })
}

fn number_of(key: &[u8]) -> Result<u64, Refusal> {
    match about(key)? {
        cluster_family::ClusterRowKind::ChangeTwin(number, ..) => Ok(number),
        _ => Err(unreadable("a change's twin", "its key is of another kind of row")),
    }
}
