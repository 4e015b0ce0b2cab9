//! Turns twins into the rows of a query's answer.

use std::sync::Arc;
use std::thread::Scope;

use tokio_util::sync::CancellationToken;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::value::Members;
use twin_core::view::{StoredTwin, TwinView};
use twin_query::{GroupAggregator, ParsedQuery, QueryResultError, ResultShape, ScanScope, TopRows, row_bytes};
use twin_storage::GroupReader;

use crate::columns::ColumnCache;
use crate::limits::{ANSWER_PAGE_BYTES, COLUMNS_AFTER_TWINS, COLUMNS_SELECTIVITY, READ_AHEAD_AFTER_TWINS};
use crate::record::{TwinRecord, TwinRecordContext};
use crate::scan::twins_of_group;
use crate::scan::{NeededRows, TwinScan, is_wide};

/// A query with its pagination parameters and site filter.
#[derive(Clone, Debug)]
pub struct QueryRequest {
    /// The parsed query.
    pub query: Arc<ParsedQuery>,
    /// Restricts the query to the twins of this site. `None` selects all sites.
    pub site: Option<SiteId>,
    /// Cursor from the previous page.
    pub after: Option<String>,
    /// Whether fields are formatted as on the Azure-compatible port: short versions, and placeholders for missing
    /// values.
    pub is_azure_form: bool,
    /// Maximum number of rows in the page. Grouped and ordered results ignore it, and are returned in one page.
    pub limit: usize,
}

impl QueryRequest {
    /// Returns the cursor for a page that is cut short after `rows` rows, the last of which belongs to `twin`. Returns
    /// `None` if the result is not paginated.
    pub fn cursor_after(&self, rows: usize, twin: &TwinId) -> Option<String> {
        if self.query.wants() == ResultShape::Groups || self.query.is_ordered() {
            return None;
        }
        let before = self.after.as_deref().and_then(|cursor| QueryCursor::read(cursor).ok());
        let given = before.map_or(0, |cursor| cursor.given).saturating_add(rows);
        Some(QueryCursor::write(given, twin.as_str().as_bytes()))
    }
}

/// A page of an answer.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryPage {
    /// Rows of the page.
    pub rows: Vec<QueryRow>,
    /// Cursor of the next page, or `None` if this is the last page. The next page may be empty.
    pub next: Option<String>,
}

/// A row of an answer.
#[derive(Clone, Debug, PartialEq)]
pub enum QueryRow {
    /// A whole twin.
    Twin {
        /// Id of the twin.
        id: TwinId,
        /// The twin as the back office sees it.
        view: TwinView,
        /// When the device was last heard from, or zero if it never was.
        last_activity: WallTime,
        /// The model id that the device has declared, or empty if it has declared none.
        model_id: String,
        /// The back office's stated reason for enabling or disabling the device.
        status_reason: String,
    },
    /// The selected fields, by name.
    Fields(Members),
}

/// Why a query failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum QueryError {
    /// The twins cannot be read.
    #[error(transparent)]
    Refusal(#[from] Refusal),
    /// The result exceeds a limit or overflows a sum, or a cell's partial result does not match the query.
    #[error(transparent)]
    Answer(#[from] QueryResultError),
}

/// A position in a paginated result: `given` rows have been returned so far, and the next page starts after the twin
/// `after`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueryCursor {
    pub(crate) given: usize,
    pub(crate) after: String,
}

impl QueryCursor {
    pub(crate) fn read(text: &str) -> Result<Self, Refusal> {
        let (given, after) = text.split_once('/').unwrap_or_default();
        match (given.parse(), TwinId::new(after)) {
            (Ok(given), Ok(_)) => Ok(Self { given, after: after.to_owned() }),
            _ => Err(Refusal::Invalid {
                message: format!("invalid cursor {text:?}: use the `next` value of the previous page"),
            }),
        }
    }

    pub(crate) fn write(given: usize, after: &[u8]) -> String {
        format!("{given}/{}", String::from_utf8_lossy(after))
    }
}

/// The refusal for a scan that its caller has cancelled.
fn cancelled() -> Refusal {
    Refusal::Unavailable { message: "the query was cancelled".to_owned(), retry_after_ms: 1000 }
}

/// Computes a query's answer, or a page of it. Does blocking I/O.
pub(crate) fn answer(
    reader: &GroupReader,
    ask: &QueryRequest,
    beside: TwinRecordContext<'_>,
    cancel: &CancellationToken,
) -> Result<QueryPage, QueryError> {
    let (gathered, passed) = gather(reader, ask, beside, cancel)?;
    gathered.finish(passed.as_deref())
}

/// Gathers all rows of the answer, or of a page of it. Also returns the id of the last scanned twin, if more twins may
/// follow. Does blocking I/O.
pub(crate) fn gather<'q>(
    reader: &GroupReader,
    ask: &'q QueryRequest,
    beside: TwinRecordContext<'_>,
    cancel: &CancellationToken,
) -> Result<(QueryAccumulator<'q>, Option<Vec<u8>>), QueryError> {
    std::thread::scope(|scope| gather_within(scope, reader, ask, beside, cancel))
}

fn gather_within<'q, 'scope>(
    scope: &'scope Scope<'scope, '_>,
    reader: &'scope GroupReader,
    ask: &'q QueryRequest,
    beside: TwinRecordContext<'_>,
    cancel: &CancellationToken,
) -> Result<(QueryAccumulator<'q>, Option<Vec<u8>>), QueryError> {
    let QueryRequest { query, site, after, limit, .. } = ask;
    let cursor = after.as_deref().map(QueryCursor::read).transpose()?;
    let comes_whole = query.wants() == ResultShape::Groups || query.is_ordered();
    if comes_whole && cursor.is_some() {
        let message = "a query with aggregates or ORDER BY returns a single page: omit the cursor".to_owned();
        return Err(Refusal::Invalid { message }.into());
    }

    let needs = NeededRows::of(query);
    let mut gathered = QueryAccumulator::new(query, cursor.as_ref().map_or(0, |cursor| cursor.given), *limit);
    let mut scan = TwinScan::new(reader, query, site.as_ref(), cursor.as_ref().map(|cursor| cursor.after.as_str()));
    let is_of_one_twin = matches!(query.reach(), ScanScope::Twins(ids) if ids.len() == 1);
    let mut filters = if is_wide(&query.reach(), site.as_ref()) { query.column_filters() } else { Vec::new() };
    if let Some(group) = beside.group.filter(|_| is_wide(&query.reach(), site.as_ref()))
        && let Some(ids) = twins_of_group(reader, group)?
    {
        filters.clear();
        scan.narrow(ids);
    }

    let mut twins_read = 0;
    while !scan.is_over() && !gathered.is_all() {
        let is_selective = twins_read >= COLUMNS_AFTER_TWINS && gathered.matches * COLUMNS_SELECTIVITY < twins_read;
        if !filters.is_empty() && (twins_read == 0 || is_selective) {
            if is_selective {
                ColumnCache::build(beside.cell, &filters, cancel);
            }
            let candidates = ColumnCache::candidates(beside.cell, &filters);
            if is_selective || candidates.is_some() {
                filters.clear();
            }
            if let Some(ids) = candidates {
                scan.narrow(ids);
            }
        }

        if twins_read >= READ_AHEAD_AFTER_TWINS {
            scan.read_ahead(scope);
        }

        if cancel.is_cancelled() {
            return Err(cancelled().into());
        }

        for rows in &scan.next_page()? {
            twins_read += 1;
            let id = String::from_utf8_lossy(&rows.key);
            let stored = needs.stored(rows);
            let record = TwinRecord::new(&id, stored, beside);
            match gathered.offer(&record, stored, site.as_ref()) {
                Ok(true) => {}
                Ok(false) => {
                    // This twin is the first of the next page.
                    let last = gathered.last();
                    return Ok((gathered, Some(last)));
                }
                // A damaged twin is skipped: it was logged, and is reported as a problem of its site.
                Err(_) if record.is_damaged() && !is_of_one_twin => {}
                Err(error) => return Err(error),
            }
        }

        if gathered.is_full() && !scan.is_over() {
            let passed = scan.passed().map_or_default(|passed| passed.to_vec());
            return Ok((gathered, Some(passed)));
        }
    }
    Ok((gathered, None))
}

/// The part of an answer that was gathered so far.
pub(crate) struct QueryAccumulator<'q> {
    query: &'q ParsedQuery,
    pub(crate) rows: AccumulatedRows<'q>,
    /// Number of rows in this page and in the previous pages.
    given: usize,
    /// Maximum number of rows in this page.
    room: usize,
    bytes: usize,
    /// Number of twins that matched the condition.
    matches: usize,
}

pub(crate) enum AccumulatedRows<'q> {
    /// Rows of a paginated result, without ordering or grouping.
    Plain(Vec<(TwinId, QueryRow)>),
    Ordered(TopRows<(TwinId, QueryRow)>),
    Groups(GroupAggregator<'q>),
}

impl<'q> QueryAccumulator<'q> {
    fn new(query: &'q ParsedQuery, given: usize, limit: usize) -> Self {
        let rows = match query.wants() {
            ResultShape::Groups => AccumulatedRows::Groups(GroupAggregator::new(query)),
            _ if query.is_ordered() => AccumulatedRows::Ordered(TopRows::new(query)),
            _ => AccumulatedRows::Plain(Vec::new()),
        };
        let left = query.top().map_or(usize::MAX, |top| top.saturating_sub(given));
        Self { query, rows, given, room: limit.min(left), bytes: 0, matches: 0 }
    }

    /// Returns the id of the last twin with a row in this page.
    fn last(&self) -> Vec<u8> {
        match &self.rows {
            AccumulatedRows::Plain(rows) => rows.last().map_or_default(|(twin, _)| twin.as_str().as_bytes().to_vec()),
            AccumulatedRows::Ordered(_) | AccumulatedRows::Groups(_) => Vec::new(),
        }
    }

    /// Returns true if the page has reached its row or byte limit.
    fn is_full(&self) -> bool {
        match &self.rows {
            AccumulatedRows::Plain(rows) => rows.len() >= self.room || self.bytes >= ANSWER_PAGE_BYTES,
            AccumulatedRows::Ordered(_) | AccumulatedRows::Groups(_) => false,
        }
    }

    /// Returns true if the answer has reached the row limit set by `TOP`.
    fn is_all(&self) -> bool {
        matches!(self.rows, AccumulatedRows::Plain(_)) && self.query.top().is_some_and(|top| self.given >= top)
    }

    /// Adds a twin if the query selects it. Returns `false` if the page has no room for it.
    fn offer(
        &mut self,
        record: &TwinRecord<'_>,
        stored: StoredTwin<'_>,
        site: Option<&SiteId>,
    ) -> Result<bool, QueryError> {
        if record.is_outside(site)? || !self.query.holds(record)? {
            return Ok(true);
        }
        self.matches += 1;
        if self.is_full() {
            return Ok(false);
        }
        self.add(record, || {
            let view = record.readable(stored.view())?;
            let last_activity = record.readable(stored.heard_at())?.unwrap_or_default();
            let (model_id, status_reason) = record.readable(stored.notes())?;
            let model_id = model_id.to_owned();
            let status_reason = status_reason.to_owned();
            Ok(QueryRow::Twin { id: record.twin()?, view, last_activity, model_id, status_reason })
        })?;
        Ok(true)
    }

    fn add(
        &mut self,
        record: &TwinRecord<'_>,
        whole: impl FnOnce() -> Result<QueryRow, Refusal>,
    ) -> Result<(), QueryError> {
        let query = self.query;
        let row = || {
            let row = if query.wants() == ResultShape::Twins {
                whole()?
            } else {
                QueryRow::Fields(query.fields_of(record)??)
            };
            let bytes = row.size_bytes();
            Ok::<_, QueryError>(((record.twin()?, row), bytes))
        };

        match &mut self.rows {
            AccumulatedRows::Groups(groups) => groups.add(record)??,
            AccumulatedRows::Ordered(ranking) => ranking.add(query, record, row)??,
            AccumulatedRows::Plain(rows) => {
                let (row, bytes) = row()?;
                rows.push(row);
                self.bytes += bytes;
                self.given = self.given.saturating_add(1);
            }
        }
        Ok(())
    }

    /// Returns the cursor of the page that starts after the twin id `passed`, if there is a next page.
    pub(crate) fn next(&self, passed: Option<&[u8]>) -> Option<String> {
        passed.filter(|_| !self.is_all()).map(|passed| QueryCursor::write(self.given, passed))
    }

    /// Builds the page. `passed` is the id of the last scanned twin, if more twins may follow.
    fn finish(self, passed: Option<&[u8]>) -> Result<QueryPage, QueryError> {
        let next = self.next(passed);
        let only_row = |(_, row)| row;
        let rows = match self.rows {
            AccumulatedRows::Plain(rows) => rows.into_iter().map(only_row).collect(),
            AccumulatedRows::Ordered(ranking) => ranking.finish().into_iter().map(only_row).collect(),
            AccumulatedRows::Groups(groups) => groups.finish()?.into_iter().map(QueryRow::Fields).collect(),
        };
        Ok(QueryPage { rows, next })
    }
}

impl QueryRow {
    /// Approximate size in memory.
    fn size_bytes(&self) -> usize {
        match self {
            Self::Twin { id, view, model_id, status_reason, .. } => {
                id.as_str().len() + view.packed().len() + model_id.len() + status_reason.len()
            }
            Self::Fields(members) => row_bytes(members),
        }
    }
}
