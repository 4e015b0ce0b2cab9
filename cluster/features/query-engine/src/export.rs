//! Exports twins by site and id, page by page, from committed rows. No grain is activated.

use std::sync::Arc;

use bytes::Bytes;
use twin_cluster::feature::FeatureContext;
use twin_cluster::limits::PAGE_TWINS_MAX;
use twin_cluster::rows::unreadable;
use twin_cluster::run_blocking;
use twin_core::history::History;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::view::{StoredTwin, TwinView};
use twin_query::ParsedQuery;
use twin_storage::families::{Family, site_twin, twin_head};

use crate::engine::QueryEngine;
use crate::limits::EXPORT_PAGE_SITES_MAX;
use crate::record::{TwinRecord, TwinRecordContext};

/// Selects the twins to export.
#[derive(Clone, Debug, Default)]
pub struct ExportQuery {
    /// Restricts the export to the twins of this site. `None` selects all sites.
    pub site: Option<SiteId>,
    /// Selects the twins whose ids start with this prefix.
    pub prefix: String,
    /// Selects the twins that meet this query's condition.
    pub condition: Option<Arc<ParsedQuery>>,
    /// Selects the twins after this cursor.
    pub after: Option<ExportCursor>,
    /// Maximum number of twins in the page.
    pub limit: usize,
    /// Also read the twins' histories.
    pub with_history: bool,
}

/// A page of an export, ordered by site and id.
#[derive(Clone, Debug, PartialEq)]
pub struct ExportPage {
    /// The twins as the back office sees them. May be empty although more pages follow.
    pub twins: Vec<(TwinId, TwinView)>,
    /// Each twin's history, if [`ExportQuery::with_history`] is set. A history is read after its twin, so it may
    /// contain entries that are newer than the twin.
    pub histories: Vec<History>,
    /// Start of the next page; `None` on the last page.
    pub next: Option<ExportCursor>,
    /// The error for a twin in this page that is permanently unreadable. The export continues, but must end with this
    /// error.
    pub unreadable: Option<Refusal>,
}

/// A position in an export: at or between twins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportCursor(Bytes);

impl ExportCursor {
    /// Creates a cursor at a twin of a site, whether the twin exists or not.
    pub fn at(site: &SiteId, twin: &TwinId) -> Self {
        Self(site_twin::key(site, twin))
    }
}

impl QueryEngine {
    /// Reads the first page of an export, linearizably.
    pub async fn export(&self, query: ExportQuery) -> Result<ExportPage, Refusal> {
        self.cell.confirm_committed().await?;
        self.export_on(query).await
    }

    /// Reads a later page of an export, or any page of a stale export from this node's own copy. No read barrier is
    /// needed, since the applied state is never older than it was for the first page.
    pub async fn export_on(&self, query: ExportQuery) -> Result<ExportPage, Refusal> {
        let cell = self.cell.clone();
        let is_active = self.cell.is_leader();
        let site = query.site.clone().filter(|_| is_active && self.cell.has_further_cells());
        let group = self.group.clone();
        let read = move || {
            page(TwinRecordContext { cell: &cell, group: group.as_ref(), is_active, is_azure_form: false }, &query)
        };
        let page = run_blocking(read).await?;
        // If the site moved to another cell during the read, the page is empty. That must not be mistaken for the end
        // of the export.
        site.map_or(Ok(()), |site| self.cell.check_site(&site))?;
        Ok(page)
    }
}

/// Reads a page of an export. The page reflects at least everything that was committed when the read began.
fn page(beside: TwinRecordContext<'_>, query: &ExportQuery) -> Result<ExportPage, Refusal> {
    let cell = beside.cell;
    let limit = query.limit.clamp(1, PAGE_TWINS_MAX);
    let after = query.after.as_ref().map(|place| place.0.clone());
    let (keys, next) = match (&query.site, beside.group) {
        (Some(site), _) => keys(cell, &site_twin::prefix_of_ids(site, &query.prefix), after.as_deref(), limit)?,
        (None, Some(group)) => {
            let scanned = site_twin::scan_group(cell.reader(), (group, &query.prefix), after.as_deref(), limit);
            let (keys, has_more) = scanned.map_err(|error| unreadable("the twin index", error))?;
            let next = keys.last().filter(|_| has_more).cloned();
            (keys, next)
        }
        (None, None) if query.prefix.is_empty() => keys(cell, &[], after.as_deref(), limit)?,
        (None, None) => keys_across_sites(cell, &query.prefix, after, limit)?,
    };

    let twin_of = |key: &Bytes| match site_twin::decode(key) {
        Ok((_, twin)) => Ok(twin),
        Err(error) => Err(unreadable("the twin index", error)),
    };
    let ids: Vec<TwinId> = keys.iter().map(twin_of).collect::<Result<_, _>>()?;

    let mut twins = Vec::with_capacity(ids.len());
    let keys: Vec<Bytes> = ids.iter().map(twin_head::key).collect();
    let rows = cell.reader().join_keys(&FAMILIES, &keys).map_err(|error| unreadable("twins", error))?;
    let next = next.map(ExportCursor);
    let mut unreadable = None;
    for (id, rows) in ids.iter().zip(&rows) {
        let stored = StoredTwin { head: rows.value(0), hot: rows.value(1), desired: rows.value(2) };
        // Without a head row, the twin was deleted since it was listed.
        if stored.head.is_none() {
            continue;
        }
        let record = TwinRecord::new(id.as_str(), stored, beside);
        // Since the twin was listed, another site may have reused its id.
        if record.is_outside(query.site.as_ref()) == Ok(true) {
            continue;
        }
        let holds = query.condition.as_ref().map_or(Ok(true), |condition| condition.holds(&record));
        match holds.and_then(|holds| if holds { record.readable(stored.view()).map(Some) } else { Ok(None) }) {
            Ok(view) => twins.extend(view.map(|view| (id.clone(), view))),
            Err(refusal) => unreadable = unreadable.or(Some(refusal)),
        }
    }

    let with_history: Vec<TwinId> = twins.iter().filter(|_| query.with_history).map(|(id, _)| id.clone()).collect();
    let histories = cell.histories(&with_history)?;
    Ok(ExportPage { twins, histories, next, unreadable })
}

/// The column families of the rows that make up a twin's view.
const FAMILIES: [Family; 3] = [Family::TwinHead, Family::TwinHot, Family::TwinDesired];

/// Returns up to `limit` index keys that start with `prefix`. Also returns the last key if more keys follow.
fn keys(
    cell: &FeatureContext,
    prefix: &[u8],
    after: Option<&[u8]>,
    limit: usize,
) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
    if after.is_some_and(|after| after > prefix && !after.starts_with(prefix)) {
        return Ok((Vec::new(), None));
    }
    let scan = cell.reader().scan(Family::SiteTwin, prefix, after, limit);
    let scan = scan.map_err(|error| unreadable("the twin index", error))?;
    let keys: Vec<Bytes> = scan.rows.into_iter().map(|(key, _)| key).collect();
    let next = keys.last().filter(|_| scan.more).cloned();
    Ok((keys, next))
}

/// Scans the site index for twin ids that start with `prefix`, across all sites. In each site, seeks to the first such
/// id, reads the matches, and skips to the next site.
fn keys_across_sites(
    cell: &FeatureContext,
    prefix: &str,
    mut after: Option<Bytes>,
    limit: usize,
) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
    let mut found = Vec::new();
    for _ in 0..EXPORT_PAGE_SITES_MAX {
        let (ahead, _) = keys(cell, &[], after.as_deref(), 1)?;
        let Some(ahead) = ahead.first() else { return Ok((found, None)) };
        let (site, _) = site_twin::decode(ahead).map_err(|error| unreadable("the twin index", error))?;
        let wanted = site_twin::prefix_of_ids(&site, prefix);
        let (here, next) = keys(cell, &wanted, after.as_deref(), limit - found.len())?;
        found.extend(here);
        if next.is_some() {
            return Ok((found, next));
        }
        after = Some(site_twin::end(&site));
        if found.len() >= limit {
            break;
        }
    }
    Ok((found, after))
}
