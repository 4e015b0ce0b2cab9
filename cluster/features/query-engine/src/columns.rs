//! Columns: an in-memory cache of fingerprints of the fields that recent queries filtered by. The cache narrows a scan
//! to a few candidate twins.
//!
//! **Invariant:** the watch of changed keys starts before the twins are read, and a query drains that watch after its
//! read barrier. So the candidates include every twin that matched when the query arrived. If the watch is lost, the
//! columns are dropped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use indexmap::IndexSet;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use twin_cluster::feature::FeatureContext;
use twin_cluster::limits::QUERY_PAGE_TWINS;
use twin_core::grain::MemoryCharge;
use twin_query::{ColumnFilter, FieldSource as _, TwinField, fingerprint};
use twin_storage::{KeyWatch, SameKeyRows};

use crate::limits::{
    CANDIDATES_MAX, CANDIDATES_PART, COLUMN_ID_BYTES, COLUMNS_IDLE_MAX, COLUMNS_MAX, COLUMNS_REFRESH_INTERVAL,
    COLUMNS_WATCHED_KEYS_MAX,
};
use crate::record::{TwinRecord, TwinRecordContext};
use crate::scan::NeededRows;

/// A cell's columns on this node.
#[derive(Default)]
pub(crate) struct ColumnCache {
    columns: Mutex<Option<Columns>>,
    /// Locked while columns are built. Stores the last time at which they exceeded their memory limit.
    building: Mutex<Option<Duration>>,
}

struct Columns {
    /// Each field with its column of fingerprints. The most recently used field is last.
    fields: Vec<(TwinField, Vec<u32>)>,
    ids: IndexSet<Box<[u8]>>,
    id_bytes: usize,
    needs: NeededRows,
    watch: KeyWatch,
    used_at: Duration,
    charge: MemoryCharge,
}

impl ColumnCache {
    /// Returns the ids of the twins that may match the filters, or `None` if the filters have no columns or too many
    /// twins may match. Does blocking I/O.
    pub(crate) fn candidates(cell: &FeatureContext, filters: &[ColumnFilter<'_>]) -> Option<BTreeSet<String>> {
        let cache = cell.cache::<Self>();
        let mut columns = cache.columns.lock();
        columns.take_if(|columns| columns.refresh(cell).is_none());
        let columns = columns.as_mut()?;
        let now = cell.clock().monotonic();
        columns.candidates(filters, now)
    }

    /// Builds the missing columns for `filters`, and rebuilds the existing columns with them. Does nothing while
    /// another query is building columns. Does blocking I/O.
    pub(crate) fn build(cell: &FeatureContext, filters: &[ColumnFilter<'_>], cancel: &CancellationToken) {
        let cache = cell.cache::<Self>();
        let Some(mut too_large_at) = cache.building.try_lock() else { return };
        let now = cell.clock().monotonic();
        let present = cache.columns.lock().as_ref().map_or_default(Columns::field_names);
        let is_built = filters.iter().take(COLUMNS_MAX).all(|filter| present.contains(filter.field));
        if is_built || too_large_at.is_some_and(|at| now.saturating_sub(at) < COLUMNS_IDLE_MAX) {
            return;
        }
        let mut fields = Vec::new();
        for field in filters.iter().map(|filter| filter.field).chain(present.iter().rev()) {
            if fields.len() < COLUMNS_MAX && !fields.contains(field) {
                fields.insert(0, field.clone());
            }
        }
        let mut columns = Columns::new(cell, fields, now);
        if columns.fill(cell, cancel).is_none() {
            *too_large_at = columns.is_too_large(cell).then_some(now);
        } else if cache.columns.lock().replace(columns).is_none() {
            drop(cell.spawn(Self::keep_fresh(cache.clone(), cell.clone())));
        }
    }

    /// Drains the watch periodically so that it does not overflow, until the columns are dropped.
    async fn keep_fresh(self: Arc<Self>, cell: FeatureContext) {
        while cell.pause(COLUMNS_REFRESH_INTERVAL).await {
            let cache = self.clone();
            let cell = cell.clone();
            let are_gone = tokio::task::spawn_blocking(move || {
                let mut columns = cache.columns.lock();
                let now = cell.clock().monotonic();
                columns.take_if(|columns| {
                    now.saturating_sub(columns.used_at) > COLUMNS_IDLE_MAX || columns.refresh(&cell).is_none()
                });
                columns.is_none()
            });
            if are_gone.await.unwrap_or(true) {
                return;
            }
        }
    }
}

impl Columns {
    fn new(cell: &FeatureContext, fields: Vec<TwinField>, now: Duration) -> Self {
        let needs = NeededRows::of_fields(&fields);
        Self {
            fields: fields.into_iter().map(|field| (field, Vec::new())).collect(),
            ids: IndexSet::new(),
            id_bytes: 0,
            needs,
            watch: cell.reader().watch(needs.families(), Bytes::new(), COLUMNS_WATCHED_KEYS_MAX),
            used_at: now,
            charge: MemoryCharge::new(cell.grain_memory()),
        }
    }

    fn field_names(&self) -> Vec<TwinField> {
        self.fields.iter().map(|(field, _)| field.clone()).collect()
    }

    /// Fills the columns from all twins. Returns `None` if the query is cancelled, a read fails, the watch is lost, or
    /// the columns exceed their memory limit.
    fn fill(&mut self, cell: &FeatureContext, cancel: &CancellationToken) -> Option<()> {
        let mut after = None;
        while !cancel.is_cancelled() {
            let page = cell.reader().join(&self.needs.families(), &[], after.as_deref(), QUERY_PAGE_TWINS).ok()?;
            self.update(cell, &page.rows)?;
            self.refresh(cell)?;
            after = page.next;
            if after.is_none() {
                return Some(());
            }
        }
        None
    }

    /// Updates the columns from the twins that have changed. Returns `None` if the columns are no longer usable.
    fn refresh(&mut self, cell: &FeatureContext) -> Option<()> {
        for keys in self.watch.drain()?.chunks(QUERY_PAGE_TWINS) {
            self.update(cell, &cell.reader().join_keys(&self.needs.families(), keys).ok()?)?;
        }
        Some(())
    }

    /// Updates the columns from the rows of `twins`. Returns `None` if the columns exceed their memory limit.
    fn update(&mut self, cell: &FeatureContext, twins: &[SameKeyRows]) -> Option<()> {
        let context = TwinRecordContext { cell, group: None, is_active: false, is_azure_form: false };
        for rows in twins {
            if rows.value(0).is_none() {
                self.remove(&rows.key);
                continue;
            }
            let at = self.ids.get_index_of(&*rows.key).unwrap_or_else(|| {
                self.id_bytes += rows.key.len() + COLUMN_ID_BYTES;
                self.ids.insert_full((*rows.key).into()).0
            });
            let id = String::from_utf8_lossy(&rows.key);
            let record = TwinRecord::new(&id, self.needs.stored(rows), context);
            for (field, column) in &mut self.fields {
                column.resize(self.ids.len(), 0);
                // An unreadable field counts as missing. That loses no match, since a scan also skips damaged twins.
                column[at] = fingerprint(record.scalar(field).ok().flatten());
            }
        }
        self.charge.set(self.bytes());
        (!self.is_too_large(cell)).then_some(())
    }

    fn remove(&mut self, id: &[u8]) {
        let Some((at, _)) = self.ids.swap_remove_full(id) else { return };
        self.id_bytes -= id.len() + COLUMN_ID_BYTES;
        for (_, column) in &mut self.fields {
            column.swap_remove(at);
        }
    }

    fn bytes(&self) -> usize {
        self.id_bytes + self.ids.len() * self.fields.len() * size_of::<u32>()
    }

    /// Returns whether the columns exceed their limit: half of the grains' memory budget.
    fn is_too_large(&self, cell: &FeatureContext) -> bool {
        self.bytes() as u64 > cell.grain_memory().bytes_max() / 2
    }

    fn candidates(&mut self, filters: &[ColumnFilter<'_>], now: Duration) -> Option<BTreeSet<String>> {
        self.fields.sort_by_key(|(field, _)| filters.iter().any(|filter| filter.field == field));
        let column = |field: &TwinField| self.fields.iter().find(|(own, _)| own == field).map(|(_, column)| column);
        let mut places: Option<Vec<usize>> = None;
        for (filter, column) in filters.iter().filter_map(|filter| Some((filter, column(filter.field)?))) {
            match &mut places {
                Some(places) => places.retain(|at| filter.admits(column[*at])),
                None => places = Some((0..column.len()).filter(|at| filter.admits(column[*at])).collect()),
            }
        }
        let places = places?;
        self.used_at = now;
        let id = |at: &usize| String::from_utf8_lossy(&self.ids[*at]).into_owned();
        (places.len() <= CANDIDATES_MAX.min(self.ids.len() / CANDIDATES_PART)).then(|| places.iter().map(id).collect())
    }
}
