//! Answers a query over several cells: each cell computes its part, and the node that received the query merges them.
//!
//! **Invariant:** the merged answer equals that of a single cell with all twins, with the same cursors. A page ends no
//! later than the lowest position up to which any unfinished cell has scanned.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use twin_core::ids::TwinId;
use twin_core::value::Members;
use twin_query::limits::ANSWER_BYTES_MAX;
use twin_query::{GroupAggregator, OptionalValue, PartialGroup, QueryResultError, ResultShape, TopRows};
use twin_storage::GroupReader;

use crate::answer::{AccumulatedRows, QueryCursor, QueryError, QueryRequest, QueryRow, gather};
use crate::limits::ANSWER_PAGE_BYTES;
use crate::record::TwinRecordContext;

/// A cell's part of an answer.
#[derive(Clone, Debug, Default)]
pub struct PartialAnswer {
    /// The rows, each with its twin's id and its sort key.
    rows: Vec<(TwinId, Vec<OptionalValue>, QueryRow)>,
    groups: Vec<PartialGroup>,
    next: Option<String>,
}

/// The wire format of a cell's partial answer. The cell renders the rows as JSON, since the merging node does not know
/// which devices are connected.
#[derive(Serialize, Deserialize)]
struct EncodedPartialAnswer {
    rows: Vec<(TwinId, Vec<OptionalValue>, String)>,
    groups: Vec<PartialGroup>,
    next: Option<String>,
}

impl PartialAnswer {
    /// Encodes the part for [`MergedAnswer::add`]. Truncates a paginated part once its JSON would fill a merged page.
    ///
    /// # Errors
    /// Errors of `render`, which returns a row's JSON, and [`QueryError::Answer`] if ordered rows are too large as
    /// JSON.
    pub fn encode<E: From<QueryError>>(
        self,
        ask: &QueryRequest,
        mut render: impl FnMut(&QueryRow) -> Result<String, E>,
    ) -> Result<Vec<u8>, E> {
        let mut sent = EncodedPartialAnswer { rows: Vec::new(), groups: self.groups, next: self.next };
        let mut bytes = 0;
        for (twin, ranked, row) in self.rows {
            let last = sent.rows.last().filter(|_| bytes >= ANSWER_PAGE_BYTES);
            if let Some(next) = last.and_then(|(last, ..)| ask.cursor_after(sent.rows.len(), last)) {
                sent.next = Some(next);
                break;
            }
            let json = render(&row)?;
            bytes += json.len();
            if bytes > ANSWER_BYTES_MAX && ask.query.is_ordered() {
                return Err(QueryError::Answer(QueryResultError::Bytes).into());
            }
            sent.rows.push((twin, ranked, json));
        }
        Ok(rmp_serde::to_vec(&sent).expect("plain data always encodes"))
    }
}

/// Computes this cell's part of the answer. Does blocking I/O.
pub(crate) fn partial_answer(
    reader: &GroupReader,
    ask: &QueryRequest,
    beside: TwinRecordContext<'_>,
    cancel: &CancellationToken,
) -> Result<PartialAnswer, QueryError> {
    let (gathered, passed) = gather(reader, ask, beside, cancel)?;
    let next = gathered.next(passed.as_deref());
    Ok(match gathered.rows {
        AccumulatedRows::Plain(rows) => {
            let rows = rows.into_iter().map(|(twin, row)| (twin, Vec::new(), row)).collect();
            PartialAnswer { rows, next, ..PartialAnswer::default() }
        }
        AccumulatedRows::Ordered(ranking) => {
            let rows = ranking.finish_ranked().into_iter().map(|(ranked, (twin, row))| (twin, ranked, row)).collect();
            PartialAnswer { rows, ..PartialAnswer::default() }
        }
        AccumulatedRows::Groups(groups) => PartialAnswer { groups: groups.into_parts(), ..PartialAnswer::default() },
    })
}

/// A row of a merged answer.
#[derive(Clone, Debug, PartialEq)]
pub enum MergedRow {
    /// A twin's row, as its cell has rendered it.
    Json(String),
    /// The fields of a group of twins.
    Fields(Members),
}

/// Merges the cells' partial answers into one answer.
pub struct MergedAnswer<'q> {
    ask: &'q QueryRequest,
    groups: Option<GroupAggregator<'q>>,
    /// The rows, keyed by twin id to remove duplicates: a site that moved during the query may have been scanned in two
    /// cells.
    rows: BTreeMap<TwinId, (Vec<OptionalValue>, String)>,
    /// The lowest position, as a twin id, at which any cell stopped scanning early. `None` if all cells have finished.
    looked_up_to: Option<String>,
}

impl<'q> MergedAnswer<'q> {
    /// Creates an empty answer.
    pub fn new(ask: &'q QueryRequest) -> Self {
        let groups = (ask.query.wants() == ResultShape::Groups).then(|| GroupAggregator::new(&ask.query));
        Self { ask, groups, rows: BTreeMap::new(), looked_up_to: None }
    }

    /// Adds a cell's part, as encoded by [`PartialAnswer::encode`].
    ///
    /// # Errors
    /// The merged answer exceeds a limit or overflows a sum, or the part is malformed or belongs to another query.
    pub fn add(&mut self, part: &[u8]) -> Result<(), QueryError> {
        let part: EncodedPartialAnswer = rmp_serde::from_slice(part).map_err(|_| QueryResultError::Part)?;
        if let Some(groups) = &mut self.groups {
            for group in part.groups {
                groups.add_part(group)?;
            }
        }
        for (twin, ranked, row) in part.rows {
            // If two cells return the same twin, keep the row that arrived first: other rows may already have been
            // dropped because of that row's size.
            self.rows.entry(twin).or_insert((ranked, row));
        }
        if let Some(next) = part.next {
            let next = QueryCursor::read(&next)?.after;
            let is_first = self.looked_up_to.as_ref().is_none_or(|before| next < *before);
            self.looked_up_to = if is_first { Some(next) } else { self.looked_up_to.take() };
        }
        self.drop_surplus()
    }

    /// Drops the rows that cannot be in the answer, so that memory does not grow with the number of cells.
    fn drop_surplus(&mut self) -> Result<(), QueryError> {
        if self.ask.query.is_ordered() {
            let mut ranking = TopRows::new(&self.ask.query);
            for (twin, (ranked, row)) in std::mem::take(&mut self.rows) {
                let bytes = row.len();
                ranking.add_ranked(ranked, (twin, row), bytes)?;
            }
            self.rows =
                ranking.finish_ranked().into_iter().map(|(ranked, (twin, row))| (twin, (ranked, row))).collect();
            return Ok(());
        }
        // Keep one row beyond the page, which tells `finish` that there is a next page.
        let mut rows = 0;
        let mut bytes = 0;
        let mut is_beyond = false;
        let limit = self.ask.limit;
        self.rows.retain(|_, (_, row)| {
            let is_kept = !is_beyond;
            is_beyond = rows >= limit || bytes >= ANSWER_PAGE_BYTES;
            (rows, bytes) = (rows + 1, bytes + row.len());
            is_kept
        });
        Ok(())
    }

    /// Returns the answer, or a page of it and the cursor of the next page.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn finish(self) -> Result<(Vec<MergedRow>, Option<String>), QueryError> {
        let query = &self.ask.query;
        if let Some(groups) = self.groups {
            return Ok((groups.finish()?.into_iter().map(MergedRow::Fields).collect(), None));
        }

        if query.is_ordered() {
            let mut ranking = TopRows::new(query);
            for (ranked, row) in self.rows.into_values() {
                let bytes = row.len();
                ranking.add_ranked(ranked, row, bytes)?;
            }
            return Ok((ranking.finish().into_iter().map(MergedRow::Json).collect(), None));
        }

        let cursor = self.ask.after.as_deref().map(QueryCursor::read).transpose()?;
        let mut given = cursor.map_or(0, |cursor| cursor.given);
        let top = query.top().unwrap_or(usize::MAX);
        let room = self.ask.limit.min(top.saturating_sub(given));

        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        for (twin, (_, row)) in self.rows {
            if self.looked_up_to.as_ref().is_some_and(|end| twin.as_str() > end.as_str()) {
                break;
            }
            if rows.len() >= room || bytes >= ANSWER_PAGE_BYTES {
                // This row is the first of the next page.
                return Ok((rows, next_behind(given, top, last)));
            }
            bytes += row.len();
            given = given.saturating_add(1);
            last = Some(twin.as_str().to_owned());
            rows.push(MergedRow::Json(row));
        }

        Ok((rows, next_behind(given, top, self.looked_up_to)))
    }
}

fn next_behind(given: usize, top: usize, last: Option<String>) -> Option<String> {
    last.filter(|_| given < top).map(|last| QueryCursor::write(given, last.as_bytes()))
}
