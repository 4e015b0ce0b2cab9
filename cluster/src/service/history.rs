//! Reading twins' histories from committed rows, and naming the authors of changes.

use twin_consensus::refusals::owner_changed;
use twin_core::history::{Author, History, HistoryEntry};
use twin_core::ids::{SiteId, TokenName, TwinId};
use twin_core::refusal::Refusal;
use twin_core::rows::{HomeRow, RowKind, decode};
use twin_storage::GroupReader;
use twin_storage::families::{Family, cluster as cluster_family, home};

use super::cluster::Cluster;
use crate::refusals::unreadable;

impl Cluster {
    /// The author that histories name for the admin token or policy of this name.
    pub fn author(&self, name: &str) -> Author {
        let row = TokenName::new(name).ok().and_then(|name| self.inner.node.registry.token(&name).ok().flatten());
        if row.as_ref().is_some_and(|row| row.policy.is_some()) {
            return Author { policy: Some(name.into()), ..Author::default() };
        }
        let parent = row.and_then(|row| row.parent).map(|parent| parent.name.as_str().into());
        Author { token: Some(name.into()), parent, ..Author::default() }
    }

    /// The latest changes of a twin's `tags` and `desired`, oldest first. A linearizable reading that activates no grain.
    ///
    /// # Errors
    /// [`Refusal::NotFound`]; one with a retry time where another node leads or the twin's site is between two cells.
    pub async fn history(&self, twin: &TwinId) -> Result<Vec<HistoryEntry>, Refusal> {
        self.inner.cell.confirm_committed().await?;
        // A caller who is limited to a site learns nothing of other cells' ids.
        let closed = |site: Option<&SiteId>| {
            self.inner.directory.closed_to(twin, site.or(self.site_limit())).map_or(Ok(()), Err)
        };
        // Asked before the reading as well: a site that is still arriving may be open by the time its twin was not found.
        let closed_before = closed(None);
        let found = self.stored_history(twin).await?;
        closed(found.as_ref().map(|(site, _)| site))?;
        if found.is_none() {
            closed_before?;
        }
        entries(twin, found)
    }

    /// Reads a history like [`Cluster::history`], but from the rows that are applied on this node, whichever leads.
    pub async fn history_of_copy(&self, twin: &TwinId) -> Result<Vec<HistoryEntry>, Refusal> {
        entries(twin, self.stored_history(twin).await?)
    }

    async fn stored_history(&self, twin: &TwinId) -> Result<FoundHistory, Refusal> {
        self.has_site(self.site_limit())?;
        let (reader, twin) = (self.inner.cell.reader().clone(), twin.clone());
        let read = tokio::task::spawn_blocking(move || read_histories(&reader, std::iter::once(&twin))).await;
        let found = read.unwrap_or_else(|_| Err(owner_changed()))?.pop().flatten();
        Ok(found.filter(|(site, _)| self.site_limit().is_none_or(|own| own == site)))
    }
}

/// Site and history of a twin; `None`: there is no such twin.
type FoundHistory = Option<(SiteId, History)>;

fn entries(twin: &TwinId, found: FoundHistory) -> Result<Vec<HistoryEntry>, Refusal> {
    let (_, history) = found.ok_or_else(|| Refusal::NotFound { twin: twin.to_string() })?;
    history.entries().map_err(|error| unreadable(twin, error))
}

/// Reads twins' histories, all of one snapshot. Blocks.
pub(super) fn read_histories<'a>(
    reader: &GroupReader,
    twins: impl Iterator<Item = &'a TwinId> + Clone,
) -> Result<Vec<FoundHistory>, Refusal> {
    let keys_of = |twin| [(Family::Home, home::key(twin)), (Family::Cluster, cluster_family::history(twin))];
    let keys: Vec<_> = twins.clone().flat_map(keys_of).collect();
    let rows = reader.get_many(&keys).map_err(|error| unreadable("histories on the disk", error))?;
    let found = twins.zip(rows.chunks(2)).map(|(twin, rows)| {
        let [Some(home), history] = rows else { return Ok(None) };
        let home: HomeRow = decode(RowKind::Home, home).map_err(|error| unreadable(twin, error))?;
        let history = History::of_life(home.incarnation, history.as_deref());
        Ok(Some((home.site, history.map_err(|error| unreadable(twin, error))?)))
    });
    found.collect()
}
