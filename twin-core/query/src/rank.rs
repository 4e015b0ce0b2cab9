//! Sorting for `ORDER BY`, and selection of the first rows for `TOP`.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use twin_core::value::Value;
use twin_core::view::Scalar;

use crate::error::QueryResultError;
use crate::operand::FieldCache;
use crate::parts::OptionalValue;
use crate::query::{ColumnSource, OrderBy, ParsedQuery, SelectClause, SortOrder};
use crate::record::FieldSource;
use crate::size::{ByteBudget, value_bytes};
use crate::truth::compare;

/// Compares two values for sorting. Missing values come last in both directions. In ascending order, booleans come
/// first, then numbers, then texts and times, then all other values.
pub(crate) fn sort_order(left: Option<Scalar<'_>>, right: Option<Scalar<'_>>, is_descending: bool) -> Ordering {
    let (left, right) = match (left, right) {
        (None, None) => return Ordering::Equal,
        (None, Some(_)) => return Ordering::Greater,
        (Some(_), None) => return Ordering::Less,
        (Some(left), Some(right)) => (left, right),
    };
    let order = compare(left, right).unwrap_or_else(|| kind(left).cmp(&kind(right)));
    if is_descending { order.reverse() } else { order }
}

fn kind(scalar: Scalar<'_>) -> u8 {
    match scalar {
        Scalar::Bool(_) => 0,
        Scalar::Integer(_) | Scalar::Float(_) => 1,
        Scalar::Text(_) | Scalar::Time(_) => 2,
        Scalar::Other => 3,
    }
}

/// Keeps the first `TOP` rows of a sorted result, for any type of row.
#[derive(Debug)]
pub struct TopRows<T> {
    orders: Vec<SortOrder>,
    limit: usize,
    /// The rows kept so far. The row that sorts last is at the top of the heap.
    kept: BinaryHeap<RankedRow<T>>,
    seen: u64,
    budget: ByteBudget,
}

#[derive(Debug)]
struct RankedRow<T> {
    keys: Vec<SortKey>,
    /// The row's insertion order, which breaks ties between equal rows.
    number: u64,
    bytes: usize,
    row: T,
}

#[derive(Debug)]
struct SortKey {
    value: Option<Value>,
    is_descending: bool,
}

impl<T> Ord for RankedRow<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        let keys = self.keys.iter().zip(&other.keys);
        let compare_keys = |(a, b): (&SortKey, &SortKey)| {
            sort_order(a.value.as_ref().map(Scalar::from), b.value.as_ref().map(Scalar::from), a.is_descending)
        };
        keys.map(compare_keys).find(|order| order.is_ne()).unwrap_or_else(|| self.number.cmp(&other.number))
    }
}

impl<T> PartialOrd for RankedRow<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for RankedRow<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T> Eq for RankedRow<T> {}

impl<T> TopRows<T> {
    /// Creates the ranking for a query with `ORDER BY` and `TOP`.
    pub fn new(query: &ParsedQuery) -> Self {
        let limit = query.top.unwrap_or(usize::MAX);
        Self { orders: query.order_by.clone(), limit, kept: BinaryHeap::new(), seen: 0, budget: ByteBudget::default() }
    }

    /// Adds a twin. `row` builds its row and returns the row's size in bytes, and is called only if the row is kept.
    ///
    /// # Errors
    /// The outer error comes from reading the record, or from `row`. The inner error means that the result is too
    /// large.
    pub fn add<R: FieldSource, E: From<R::Error>>(
        &mut self,
        query: &ParsedQuery,
        record: &R,
        row: impl FnOnce() -> Result<(T, usize), E>,
    ) -> Result<Result<(), QueryResultError>, E> {
        let mut reading = FieldCache::new(record, &query.fields);
        let mut keys = Vec::with_capacity(self.orders.len());
        for order in &self.orders {
            let slot = match (order.by, &query.selection) {
                (OrderBy::Field(slot), _) => slot,
                (OrderBy::Item(item), SelectClause::Items(items)) => match items[item].source {
                    ColumnSource::Field(slot) => slot,
                    ColumnSource::Count | ColumnSource::Aggregate(..) => continue,
                },
                (OrderBy::Item(_), SelectClause::Whole) => continue,
            };
            let value = reading.field(slot)?.and_then(twin_core::view::Scalar::to_value);
            keys.push(SortKey { value, is_descending: order.is_descending });
        }
        self.add_keyed(keys, row)
    }

    /// Adds a row whose sort keys are known.
    fn add_keyed<E>(
        &mut self,
        keys: Vec<SortKey>,
        row: impl FnOnce() -> Result<(T, usize), E>,
    ) -> Result<Result<(), QueryResultError>, E> {
        self.seen += 1;
        let is_full = self.kept.len() >= self.limit;
        if is_full && self.kept.peek().is_some_and(|last| !comes_before(&keys, last)) {
            return Ok(Ok(()));
        }
        if is_full && let Some(last) = self.kept.pop() {
            self.budget.refund(last.bytes);
        }
        let (row, row_bytes) = row()?;
        let key_bytes = |key: &SortKey| size_of::<SortKey>() + key.value.as_ref().map_or(0, value_bytes);
        let bytes = size_of::<RankedRow<T>>() + row_bytes + keys.iter().map(key_bytes).sum::<usize>();
        Ok(self.budget.charge(bytes).map(|()| self.kept.push(RankedRow { keys, number: self.seen, bytes, row })))
    }

    /// Returns the rows, sorted.
    pub fn finish(self) -> Vec<T> {
        self.kept.into_sorted_vec().into_iter().map(|ranked| ranked.row).collect()
    }

    /// Returns the sorted rows with their sort keys, which [`Self::add_ranked`] needs to merge the rankings of several
    /// cells.
    pub fn finish_ranked(self) -> Vec<(Vec<OptionalValue>, T)> {
        let ranked = self.kept.into_sorted_vec().into_iter();
        ranked
            .map(|RankedRow { keys, row, .. }| (keys.into_iter().map(|key| key.value.into()).collect(), row))
            .collect()
    }

    /// Adds a row from another ranking of the same query, with its sort keys and its size in bytes. Rows with equal
    /// keys stay in the order in which they were added.
    ///
    /// # Errors
    /// The result is too large, or `values` do not match the query's sort keys.
    pub fn add_ranked(&mut self, values: Vec<OptionalValue>, row: T, bytes: usize) -> Result<(), QueryResultError> {
        if values.len() != self.orders.len() {
            return Err(QueryResultError::Part);
        }
        let key = |(value, order): (OptionalValue, &SortOrder)| SortKey {
            value: value.into(),
            is_descending: order.is_descending,
        };
        let keys = values.into_iter().zip(&self.orders).map(key).collect();
        let added: Result<_, !> = self.add_keyed(keys, || Ok((row, bytes)));
        added.unwrap_or_else(|never| match never {})
    }
}

/// Whether a new row with these keys ranks strictly before `last`. On a tie the earlier row wins.
fn comes_before<T>(keys: &[SortKey], last: &RankedRow<T>) -> bool {
    let order = keys.iter().zip(&last.keys).map(|(a, b)| {
        sort_order(a.value.as_ref().map(Scalar::from), b.value.as_ref().map(Scalar::from), a.is_descending)
    });
    order.into_iter().find(|order| order.is_ne()).is_some_and(Ordering::is_lt)
}
