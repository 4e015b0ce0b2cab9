//! Partial aggregates of groups, which each cell computes and one node merges into the final result.
//!
//! **Invariant:** the merged result is the same as if a single cell held all twins. Averages are sent as sums and
//! counts, and divided only at the end. Only the rounding of float sums can differ, since the order of additions
//! differs.

use serde::{Deserialize, Serialize};
use twin_core::value::Value;
use twin_core::view::Scalar;

use crate::error::QueryResultError;
use crate::group::{AggregateGroup, AggregateState, GroupAggregator, put};
use crate::query::{AggregateFunction, ColumnSource};
use crate::size::value_bytes;

/// A value that may be missing. A missing value is distinct from null.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OptionalValue(Vec<Value>);

impl From<Option<Value>> for OptionalValue {
    fn from(value: Option<Value>) -> Self {
        Self(value.into_iter().collect())
    }
}

impl From<OptionalValue> for Option<Value> {
    fn from(OptionalValue(value): OptionalValue) -> Self {
        value.into_iter().next()
    }
}

/// A group with the partial aggregates of one cell.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartialGroup {
    common: Vec<OptionalValue>,
    tallies: Vec<PartialAggregate>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum PartialAggregate {
    Common,
    Count(i64),
    Sum { whole: i128, rest: f64, has_rest: bool, count: u64 },
    Extreme(OptionalValue),
}

impl From<AggregateState> for PartialAggregate {
    fn from(tally: AggregateState) -> Self {
        match tally {
            AggregateState::Common => Self::Common,
            AggregateState::Count(count) => Self::Count(count),
            AggregateState::Sum { whole, rest, has_rest, count } => Self::Sum { whole, rest, has_rest, count },
            AggregateState::Extreme(extreme) => Self::Extreme(extreme.into()),
        }
    }
}

impl GroupAggregator<'_> {
    /// Returns the unfinished groups, for [`Self::add_part`] on the node that merges them.
    pub fn into_parts(self) -> Vec<PartialGroup> {
        let part = |AggregateGroup { common, tallies }| PartialGroup {
            common: common.into_iter().map(Into::into).collect(),
            tallies: tallies.into_iter().map(Into::into).collect(),
        };
        self.by_key.into_values().map(part).collect()
    }

    /// Merges a group that a cell has aggregated for the same query. An aggregator that merges parts must not also add
    /// twins.
    ///
    /// # Errors
    /// There are too many groups, they are too large, or the part belongs to another query.
    pub fn add_part(&mut self, part: PartialGroup) -> Result<(), QueryResultError> {
        if part.common.len() != self.query.group_by.len() {
            return Err(QueryResultError::Part);
        }

        let common: Vec<Option<Value>> = part.common.into_iter().map(Into::into).collect();
        let mut key = Vec::new();
        for value in &common {
            match value {
                None => key.push(0),
                Some(value) => put(&mut key, value),
            }
        }

        if !self.by_key.contains_key(key.as_slice()) {
            self.charge_group(key.len())?;
            self.budget.charge(common.iter().flatten().map(value_bytes).sum())?;
            let tallies = self.tallies();
            self.by_key.insert(key.as_slice().into(), AggregateGroup { common, tallies });
        }

        let Some(group) = self.by_key.get_mut(key.as_slice()) else { return Ok(()) };
        if part.tallies.len() != group.tallies.len() {
            return Err(QueryResultError::Part);
        }
        for ((item, tally), part) in self.items.iter().zip(&mut group.tallies).zip(part.tallies) {
            let function = match item.source {
                ColumnSource::Aggregate(function, _) => Some(function),
                ColumnSource::Field(_) | ColumnSource::Count => None,
            };
            self.budget.charge(tally.add_part(function, part)?)?;
        }

        Ok(())
    }
}

impl AggregateState {
    /// Merges another node's partial aggregate, and returns the additional memory used, in bytes.
    fn add_part(
        &mut self,
        function: Option<AggregateFunction>,
        part: PartialAggregate,
    ) -> Result<usize, QueryResultError> {
        match (self, part) {
            (Self::Common, PartialAggregate::Common) => {}
            (Self::Count(count), PartialAggregate::Count(more)) => *count += more,
            (
                Self::Sum { whole, rest, has_rest, count },
                PartialAggregate::Sum { whole: more, rest: more_rest, has_rest: has_more, count: more_count },
            ) => {
                *whole += more;
                *rest += more_rest;
                *has_rest |= has_more;
                *count += more_count;
            }
            (tally @ Self::Extreme(_), PartialAggregate::Extreme(extreme)) => {
                let extreme: Option<Value> = extreme.into();
                if let (Some(function), Some(value)) = (function, &extreme) {
                    return Ok(tally.add(function, Scalar::from(value)));
                }
            }
            _ => return Err(QueryResultError::Part),
        }
        Ok(0)
    }
}
