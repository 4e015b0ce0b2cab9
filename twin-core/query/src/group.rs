//! Grouping and aggregation of twins.

use std::cmp::Ordering;
use std::collections::HashMap;

use foldhash::quality::RandomState;
use twin_core::time_text::rfc3339;
use twin_core::value::{Members, Value};
use twin_core::view::Scalar;

use crate::error::QueryResultError;
use crate::limits::GROUPS_MAX;
use crate::operand::{FieldCache, FieldIndex};
use crate::query::{AggregateFunction, ColumnSource, OrderBy, ParsedQuery, SelectClause, SelectItem};
use crate::rank::sort_order;
use crate::record::FieldSource;
use crate::size::{ByteBudget, map_bytes, name_bytes, value_bytes};

/// Approximate memory of a group in bytes, excluding its values.
const GROUP_BYTES: usize = 160;

/// Aggregates twins by group. Without `GROUP BY` there is exactly one group, even if no twin matches.
#[derive(Debug)]
pub struct GroupAggregator<'q> {
    pub(crate) query: &'q ParsedQuery,
    pub(crate) items: &'q [SelectItem],
    /// The groups, keyed by their `GROUP BY` values. The keys are encoded so that equal values have equal bytes.
    pub(crate) by_key: HashMap<Box<[u8]>, AggregateGroup, RandomState>,
    pub(crate) budget: ByteBudget,
    key: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct AggregateGroup {
    /// The group's value for each field of `GROUP BY`.
    pub(crate) common: Vec<Option<Value>>,
    /// The running aggregate of each selected item.
    pub(crate) tallies: Vec<AggregateState>,
}

/// The running aggregate of one selected item in a group.
#[derive(Clone, Debug)]
pub(crate) enum AggregateState {
    /// The item is a `GROUP BY` field, which needs no aggregate.
    Common,
    Count(i64),
    /// A sum of numbers; other values are skipped. Integers are added exactly.
    Sum {
        whole: i128,
        rest: f64,
        has_rest: bool,
        count: u64,
    },
    Extreme(Option<Value>),
}

impl<'q> GroupAggregator<'q> {
    /// Creates the aggregator for a query whose result is [`ResultShape::Groups`](crate::ResultShape::Groups).
    pub fn new(query: &'q ParsedQuery) -> Self {
        let items = match &query.selection {
            SelectClause::Whole => &[][..],
            SelectClause::Items(items) => items,
        };
        let mut groups =
            Self { query, items, by_key: HashMap::default(), budget: ByteBudget::default(), key: Vec::new() };
        if query.group_by.is_empty() {
            let tallies = groups.tallies();
            groups.by_key.insert(Box::default(), AggregateGroup { common: Vec::new(), tallies });
        }
        groups
    }

    /// Charges the budget for a new group with a key of this length, excluding the heap data of its `GROUP BY` values.
    pub(crate) fn charge_group(&mut self, key_bytes: usize) -> Result<(), QueryResultError> {
        if self.by_key.len() >= GROUPS_MAX {
            return Err(QueryResultError::Groups);
        }
        let common_bytes = self.query.group_by.len() * size_of::<Option<Value>>();
        self.budget.charge(GROUP_BYTES + key_bytes + common_bytes + self.items.len() * size_of::<AggregateState>())
    }

    pub(crate) fn tallies(&self) -> Vec<AggregateState> {
        let tally = |item: &SelectItem| match item.source {
            ColumnSource::Field(_) => AggregateState::Common,
            ColumnSource::Count => AggregateState::Count(0),
            ColumnSource::Aggregate(AggregateFunction::Sum | AggregateFunction::Avg, _) => {
                AggregateState::Sum { whole: 0, rest: 0.0, has_rest: false, count: 0 }
            }
            ColumnSource::Aggregate(AggregateFunction::Min | AggregateFunction::Max, _) => {
                AggregateState::Extreme(None)
            }
        };
        self.items.iter().map(tally).collect()
    }

    /// Adds a twin to its group.
    ///
    /// # Errors
    /// The outer error comes from reading the record. The inner error means that there are too many groups, or that
    /// they are too large.
    pub fn add<R: FieldSource>(&mut self, record: &R) -> Result<Result<(), QueryResultError>, R::Error> {
        let mut reading = FieldCache::new(record, &self.query.fields);
        self.key.clear();
        for slot in &self.query.group_by {
            match reading.field(*slot)? {
                None => self.key.push(0),
                Some(Scalar::Other) => put(&mut self.key, reading.value(*slot)?.as_ref().unwrap_or(&Value::Null)),
                Some(scalar) => put_scalar(&mut self.key, scalar),
            }
        }

        if !self.by_key.contains_key(self.key.as_slice()) {
            if let Err(error) = self.charge_group(self.key.len()) {
                return Ok(Err(error));
            }
            let mut common = Vec::with_capacity(self.query.group_by.len());
            for slot in &self.query.group_by {
                let value = reading.value(*slot)?;
                if let Err(error) = self.budget.charge(value.as_ref().map_or(0, value_bytes)) {
                    return Ok(Err(error));
                }
                common.push(value);
            }
            let tallies = self.tallies();
            self.by_key.insert(self.key.as_slice().into(), AggregateGroup { common, tallies });
        }

        let Some(group) = self.by_key.get_mut(self.key.as_slice()) else { return Ok(Ok(())) };
        for (item, tally) in self.items.iter().zip(&mut group.tallies) {
            match item.source {
                ColumnSource::Field(_) => {}
                ColumnSource::Count => tally.count(),
                ColumnSource::Aggregate(function, slot) => {
                    if let Some(scalar) = reading.field(slot)?
                        && let Err(error) = self.budget.charge(tally.add(function, scalar))
                    {
                        return Ok(Err(error));
                    }
                }
            }
        }

        Ok(Ok(()))
    }

    /// Returns the result rows, sorted by `ORDER BY` and then by their `GROUP BY` values.
    ///
    /// # Errors
    /// [`QueryResultError::Sum`] if a sum overflows. [`QueryResultError::Bytes`] if the result is too large, which is
    /// checked before any row is built.
    pub fn finish(self) -> Result<Vec<Members>, QueryResultError> {
        let Self { query, items, by_key, .. } = self;
        let mut rows = Vec::with_capacity(by_key.len());
        for AggregateGroup { common, tallies } in by_key.into_values() {
            let aggregates = items.iter().zip(tallies).map(|(item, tally)| match item.source {
                ColumnSource::Field(_) | ColumnSource::Count => tally.finish(None, &item.name),
                ColumnSource::Aggregate(function, _) => tally.finish(Some(function), &item.name),
            });
            rows.push(FinishedGroup { common, aggregates: aggregates.collect::<Result<_, _>>()? });
        }
        rows.sort_by(|a, b| a.compare(b, query, items));
        rows.truncate(query.top.unwrap_or(usize::MAX));
        let mut budget = ByteBudget::default();
        for row in &rows {
            budget.charge(map_bytes(row.columns(query, items).count()))?;
            for (name, value) in row.columns(query, items) {
                budget.charge(name_bytes(name) + value_bytes(value))?;
            }
        }
        let members = |row: FinishedGroup| -> Members {
            row.columns(query, items).map(|(name, value)| (name.into(), value.clone())).collect()
        };
        Ok(rows.into_iter().map(members).collect())
    }
}

/// A group whose aggregates are final. It holds the value of each `GROUP BY` field once, even if several columns select
/// that field.
struct FinishedGroup {
    common: Vec<Option<Value>>,
    /// The aggregate of each selected item; `None` for a plain field, and for an aggregate over no values.
    aggregates: Vec<Option<Value>>,
}

impl FinishedGroup {
    fn field(&self, query: &ParsedQuery, slot: FieldIndex) -> Option<&Value> {
        self.common[query.group_by.iter().position(|of| *of == slot)?].as_ref()
    }

    fn item(&self, query: &ParsedQuery, items: &[SelectItem], at: usize) -> Option<&Value> {
        match items[at].source {
            ColumnSource::Field(slot) => self.field(query, slot),
            ColumnSource::Count | ColumnSource::Aggregate(..) => self.aggregates[at].as_ref(),
        }
    }

    /// The columns that have a value, each with its name.
    fn columns<'a>(
        &'a self,
        query: &'a ParsedQuery,
        items: &'a [SelectItem],
    ) -> impl Iterator<Item = (&'a str, &'a Value)> {
        (0..items.len()).filter_map(move |at| Some((items[at].name.as_str(), self.item(query, items, at)?)))
    }

    fn compare(&self, other: &Self, query: &ParsedQuery, items: &[SelectItem]) -> Ordering {
        let compare = |a: Option<&Value>, b: Option<&Value>, is_descending| {
            sort_order(a.map(Scalar::from), b.map(Scalar::from), is_descending)
        };
        let asked = query.order_by.iter().map(|order| {
            let [a, b] = [self, other].map(|group| match order.by {
                OrderBy::Item(at) => group.item(query, items, at),
                OrderBy::Field(slot) => group.field(query, slot),
            });
            compare(a, b, order.is_descending)
        });
        let common = self.common.iter().zip(&other.common).map(|(a, b)| compare(a.as_ref(), b.as_ref(), false));
        asked.chain(common).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl AggregateState {
    fn count(&mut self) {
        if let Self::Count(count) = self {
            *count += 1;
        }
    }

    /// Adds a value to the aggregate, and returns the additional memory used, in bytes.
    pub(crate) fn add(&mut self, function: AggregateFunction, scalar: Scalar<'_>) -> usize {
        if let Scalar::Time(at) = scalar {
            // Times are stored as RFC 3339 text, which sorts in the same order.
            return self.add(function, Scalar::Text(&rfc3339(at)));
        }

        match (self, scalar) {
            (Self::Sum { whole, count, .. }, Scalar::Integer(value)) => {
                *whole += i128::from(value);
                *count += 1;
            }
            (Self::Sum { rest, has_rest, count, .. }, Scalar::Float(value)) => {
                *rest += value;
                (*has_rest, *count) = (true, *count + 1);
            }
            (Self::Extreme(extreme), scalar) => {
                let is_descending = function == AggregateFunction::Max;
                let is_beyond = sort_order(Some(scalar), extreme.as_ref().map(Scalar::from), is_descending).is_lt();
                if is_beyond && let Some(value) = scalar.to_value() {
                    let before = extreme.replace(value);
                    let bytes = |value: &Option<Value>| value.as_ref().map_or(0, value_bytes);
                    return bytes(extreme).saturating_sub(bytes(&before));
                }
            }
            _ => {}
        }
        0
    }

    fn finish(self, function: Option<AggregateFunction>, name: &str) -> Result<Option<Value>, QueryResultError> {
        Ok(match self {
            Self::Common | Self::Sum { count: 0, .. } => None,
            Self::Count(count) => Some(count.into()),
            Self::Extreme(extreme) => extreme,
            Self::Sum { whole, has_rest: false, .. }
                if function == Some(AggregateFunction::Sum) && i64::try_from(whole).is_ok() =>
            {
                Some((whole as i64).into())
            }
            Self::Sum { whole, rest, count, .. } => {
                let sum = whole as f64 + rest;
                if !sum.is_finite() {
                    return Err(QueryResultError::Sum { name: name.to_owned() });
                }
                Some(if function == Some(AggregateFunction::Avg) { sum / count as f64 } else { sum }.into())
            }
        })
    }
}

fn put_scalar(key: &mut Vec<u8>, scalar: Scalar<'_>) {
    match scalar {
        Scalar::Bool(value) => key.extend_from_slice(&[1, u8::from(value)]),
        // Integers in documents are exact as doubles, so encode them as doubles: 3 and 3.0 form one group. (Adding 0.0
        // below turns -0 into 0.)
        Scalar::Integer(value) if value.unsigned_abs() <= 1 << 53 => put_number(key, value as f64),
        Scalar::Integer(value) => {
            key.push(7);
            key.extend_from_slice(&value.to_be_bytes());
        }
        Scalar::Float(value) => put_number(key, value + 0.0),
        Scalar::Text(text) => put_text(key, text),
        Scalar::Time(at) => {
            key.push(8);
            key.extend_from_slice(&at.get().to_be_bytes());
        }
        Scalar::Other => key.push(4),
    }
}

fn put_number(key: &mut Vec<u8>, number: f64) {
    key.push(2);
    key.extend_from_slice(&number.to_bits().to_be_bytes());
}

fn put_text(key: &mut Vec<u8>, text: &str) {
    key.push(3);
    key.extend_from_slice(&(text.len() as u32).to_be_bytes());
    key.extend_from_slice(text.as_bytes());
}

pub(crate) fn put(key: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Array(items) => {
            key.push(5);
            key.extend_from_slice(&(items.len() as u32).to_be_bytes());
            for item in items {
                put(key, item);
            }
        }
        Value::Object(members) => {
            key.push(6);
            key.extend_from_slice(&(members.len() as u32).to_be_bytes());
            for (name, member) in members {
                put_text(key, name);
                put(key, member);
            }
        }
        value => put_scalar(key, Scalar::from(value)),
    }
}
