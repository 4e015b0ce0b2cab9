//! Reading twins' histories from committed rows.

use twin_core::history::{History, HistoryEntry};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::rows::{HomeRow, RowKind, decode};
use twin_storage::GroupReader;
use twin_storage::families::{Family, cluster as cluster_family, home};

use super::handle::CellHandle;
use crate::refusals::unreadable;
use crate::run_blocking;

impl CellHandle {
    /// The latest changes of a twin's `tags` and `desired`, oldest first. The read is linearizable and activates no
    /// grain. If `limit` names a site, twins of other sites are treated as missing.
    ///
    /// # Errors
    /// [`Refusal::NotFound`] if the twin does not exist, or `Refusal::SiteNotFound` if `limit` names an unknown site. A
    /// retryable refusal if another node leads, the twin's site is moving between cells, or the rows cannot be read.
    pub async fn history(&self, twin: &TwinId, limit: Option<&SiteId>) -> Result<Vec<HistoryEntry>, Refusal> {
        self.store.confirm_committed().await?;
        // For a missing twin, check only the site that the caller is limited to, if any. Such a caller must not learn
        // about twin ids in other cells.
        let closed = |site: Option<&SiteId>| self.directory.closed_to(twin, site.or(limit)).map_or(Ok(()), Err);
        // Check both before and after the read that the site accepts commands. A check afterwards is not enough: the
        // read may miss a twin whose site is still moving in, and the move may finish before that check.
        let closed_before = closed(None);
        let found = self.stored_history(twin, limit).await?;
        closed(found.as_ref().map(|(site, _)| site))?;
        if found.is_none() {
            closed_before?;
            if limit.is_none() {
                self.confirm_missing(twin).await?;
            }
        }
        entries(twin, found)
    }

    /// Like [`CellHandle::history`], but reads the local replica, which may be stale. Works on any node.
    pub async fn history_stale(&self, twin: &TwinId, limit: Option<&SiteId>) -> Result<Vec<HistoryEntry>, Refusal> {
        entries(twin, self.stored_history(twin, limit).await?)
    }

    async fn stored_history(&self, twin: &TwinId, limit: Option<&SiteId>) -> Result<FoundHistory, Refusal> {
        self.check_site(limit)?;
        let reader = self.store.reader().clone();
        let twin = twin.clone();
        let found = run_blocking(move || read_histories(&reader, std::iter::once(&twin))).await?.pop().flatten();
        Ok(found.filter(|(site, _)| limit.is_none_or(|own| own == site)))
    }
}

/// A twin's site and history; `None` if the twin does not exist.
type FoundHistory = Option<(SiteId, History)>;

fn entries(twin: &TwinId, found: FoundHistory) -> Result<Vec<HistoryEntry>, Refusal> {
    let (_, history) = found.ok_or_else(|| Refusal::NotFound { twin: twin.to_string() })?;
    history.entries().map_err(|error| unreadable(twin, error))
}

/// Reads the histories of several twins from one snapshot. Does blocking I/O.
pub(crate) fn read_histories<'a>(
    reader: &GroupReader,
    twins: impl Iterator<Item = &'a TwinId> + Clone,
) -> Result<Vec<FoundHistory>, Refusal> {
    let keys_of = |twin| [(Family::Home, home::key(twin)), (Family::Cluster, cluster_family::history(twin))];
    let keys: Vec<_> = twins.clone().flat_map(keys_of).collect();
    let rows = reader.get_many(&keys).map_err(|error| unreadable("twin histories", error))?;
    let found = twins.zip(rows.chunks(2)).map(|(twin, rows)| {
        let [Some(home), history] = rows else { return Ok(None) };
        let home: HomeRow = decode(RowKind::Home, home).map_err(|error| unreadable(twin, error))?;
        let history = History::of_incarnation(home.incarnation, history.as_deref());
        Ok(Some((home.site, history.map_err(|error| unreadable(twin, error))?)))
    });
    found.collect()
}
