//! Reads the rows of changes as applied on this node, and serialises their writes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use twin_cluster::rows::{decode, unreadable};
use twin_cluster::security::SecurityEvent;
use twin_consensus::limits::{ENTRY_FILL_BYTES, ENTRY_ROWS_MAX};
use twin_consensus::{LeaderHandle, WriteGuard};
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, cluster as cluster_family};
use twin_storage::{RowChange, ScanPage};

use crate::call_slots::CallSlots;
use crate::feature::Changes;
use crate::model::{ChangeProgressTimeline, ChangeRow, ChangeTwinRow, SiteChangeShare, UnconfirmedHistory};
use crate::prefetch::SitePrefetch;
use crate::view::ChangeCounts;

/// The in-memory state of changes in one cell.
#[derive(Default)]
pub struct ChangesState {
    /// Held while rows of changes are read, changed and written.
    pub(crate) writing: tokio::sync::Mutex<()>,
    /// Held while the rows of changes' twins are read, changed and written.
    pub(crate) writing_twins: tokio::sync::Mutex<()>,
    /// Method calls in flight in this cell.
    pub(crate) calls: CallSlots,
    /// Notified when a change may need a driver.
    pub(crate) woken: Notify,
    /// Changes whose lists are being uploaded.
    pub(crate) listed: Mutex<BTreeSet<ChangeId>>,
    /// Latest counts of each change.
    pub(crate) counted: Mutex<HashMap<ChangeId, CachedChangeCounts>>,
    /// Number of times that any change was resumed or approved on this node. Distinguishes one pause from the next.
    pub(crate) resumes: AtomicU64,
    /// Held while the counts for the listing of all changes are refreshed.
    pub(crate) recounting: tokio::sync::Mutex<()>,
    /// Each change's progress samples, keyed by change number.
    pub(crate) timelines: Mutex<BTreeMap<u64, ChangeProgressTimeline>>,
    /// For each open change, keyed by its number: the count history of each site that has pending or unconfirmed twins.
    pub(crate) unconfirmed: Mutex<HashMap<u64, HashMap<SiteId, UnconfirmedHistory>>>,
    /// The latest progress of each site that a change has asked to prefetch.
    pub(crate) prefetched: Mutex<HashMap<ChangeId, BTreeMap<SiteId, SitePrefetch>>>,
    /// Changes with a prefetch that the cells have not yet been asked to end.
    pub(crate) prefetching: Mutex<BTreeSet<ChangeId>>,
}

/// A change's cached counts, and how long counting took.
#[derive(Clone)]
pub(crate) struct CachedChangeCounts {
    /// When the count finished, by the node's monotonic clock.
    pub(crate) at: Duration,
    pub(crate) took: Duration,
    /// Number of the change.
    pub(crate) number: u64,
    /// Whether the change had ended before the count.
    pub(crate) is_over: bool,
    /// If the change was paused before the count: its wave, and [`ChangesState::resumes`].
    pub(crate) paused_in: Option<(u32, u64)>,
    pub(crate) counts: Arc<ChangeCounts>,
}

impl Changes {
    /// Reads a change, as applied on this node.
    pub(crate) fn change_row(&self, id: &ChangeId) -> Result<Option<ChangeRow>, Refusal> {
        let row = self
            .cell
            .reader()
            .get(Family::Cluster, &cluster_family::change(id))
            .map_err(|error| unreadable("changes", error))?;
        row.map(|row| decode("change", &row))
            .transpose()
            .map_err(|error| unreadable(format_args!("change {id}"), error))
    }

    /// Reads all changes, as applied on this node.
    pub(crate) fn change_rows(&self) -> Result<Vec<(ChangeId, ChangeRow)>, Refusal> {
        let mut changes = Vec::new();
        self.each_change_row(&cluster_family::changes(), |about, value| {
            if let cluster_family::ClusterRowKind::Change(id) = about {
                let row = decode("change", value).map_err(|error| unreadable(format_args!("change {id}"), error))?;
                changes.push((id, row));
            }
            Ok(())
        })?;
        Ok(changes)
    }

    /// The sites of a change, in the order of their names. Does blocking I/O.
    pub(crate) fn change_shares(&self, number: u64) -> Result<Vec<(SiteId, SiteChangeShare)>, Refusal> {
        let mut shares = Vec::new();
        self.each_change_row(&cluster_family::change_sites(number), |about, value| {
            if let cluster_family::ClusterRowKind::ChangeSite(_, site) = about {
                let share = decode("change's site", value).map_err(|error| unreadable("a change's site", error))?;
                shares.push((site, share));
            }
            Ok(())
        })?;
        Ok(shares)
    }

    /// Visits all rows with a key prefix, page by page. Does blocking I/O.
    pub(crate) fn each_change_row(
        &self,
        prefix: &[u8],
        mut each: impl FnMut(cluster_family::ClusterRowKind, &[u8]) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.cell.reader().rows(Family::Cluster, prefix).try_for_each(|row| {
            let (key, value) = row.map_err(|error| unreadable("changes", error))?;
            each(about(&key)?, &value)
        })
    }

    /// Reads a page of the rows with a key prefix. Does blocking I/O.
    pub(crate) fn scan_change_rows(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<ScanPage, Refusal> {
        let scan = self.cell.reader().scan(Family::Cluster, prefix, after, limit);
        scan.map_err(|error| unreadable("changes", error))
    }

    /// Updates a change's row, after committing `rows`. Returns `None` if the change no longer exists, or `update`
    /// returned `false`.
    pub(crate) async fn update_change(
        &self,
        lead: &LeaderHandle,
        id: &ChangeId,
        rows: Vec<RowChange>,
        update: impl FnOnce(&mut ChangeRow) -> bool,
    ) -> Result<Option<ChangeRow>, Refusal> {
        let writing = WriteGuard::new(lead.clone(), self.state.writing.lock().await)?;
        let Some(mut row) = self.change_row(id)? else { return Ok(None) };
        let was_over = row.is_over();
        if !update(&mut row) {
            return Ok(None);
        }
        self.start_if_due(&mut row)?;
        commit_in_parts(writing.lead(), rows).await?;
        self.commit_change_rows(writing.lead(), &[(id, &row)]).await?;
        drop(writing);
        if row.is_over() && !was_over {
            let how = if row.stage == crate::model::ChangeStage::Cancelled { "cancelled" } else { "completed" };
            self.audit(id, &row, how);
        }
        Ok(Some(row))
    }

    /// Records an event of a change in the audit log.
    pub(crate) fn audit(&self, id: &ChangeId, row: &ChangeRow, how: &str) {
        let how = format!("{how}, {} twins", row.twins);
        self.cell.audit(SecurityEvent::Change { change: id.clone(), by: row.by.clone(), how });
    }
}

/// Commits rows in order, split into log entries of a normal size. So if the last row is present, all other rows are
/// too.
pub(crate) async fn commit_in_parts(
    lead: &LeaderHandle,
    rows: impl IntoIterator<Item = RowChange>,
) -> Result<(), Refusal> {
    let mut part = Vec::new();
    let mut bytes = 0;
    for row in rows {
        if part.len() >= ENTRY_ROWS_MAX || bytes + row.size_bytes() > ENTRY_FILL_BYTES && !part.is_empty() {
            lead.commit_rows(std::mem::take(&mut part)).await?;
            bytes = 0;
        }
        bytes += row.size_bytes();
        part.push(row);
    }
    if part.is_empty() { Ok(()) } else { lead.commit_rows(part).await }
}

/// Decodes a row's key.
pub(crate) fn about(key: &[u8]) -> Result<cluster_family::ClusterRowKind, Refusal> {
    cluster_family::decode(key).map_err(|error| unreadable("a change", error))
}

/// Decodes the row of a change's twin.
pub(crate) fn twin_row(twin: &TwinId, value: &[u8]) -> Result<ChangeTwinRow, Refusal> {
    decode("change's twin", value).map_err(|error| unreadable(twin, error))
}

/// Returns a number that no change has ever had. This relies on the row with the highest number never being deleted.
pub(crate) fn next_number(rows: &[(ChangeId, ChangeRow)]) -> u64 {
    rows.iter().map(|(_, row)| row.number).max().unwrap_or(0) + 1
}
