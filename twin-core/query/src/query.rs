//! A parsed query, and its evaluation on one twin.

use twin_core::value::Members;

use crate::condition::QueryCondition;
use crate::error::{QueryParseError, QueryResultError};
use crate::field::{QueriedCollection, TwinField};
use crate::operand::{FieldCache, FieldIndex};
use crate::parse;
use crate::reach::ScanScope;
use crate::record::FieldSource;
use crate::size::{ByteBudget, map_bytes, name_bytes, value_bytes};
use crate::truth::ThreeValuedBool;

/// A parsed query.
#[derive(Clone, Debug)]
pub struct ParsedQuery {
    pub(crate) collection: QueriedCollection,
    pub(crate) top: Option<usize>,
    pub(crate) selection: SelectClause,
    pub(crate) condition: Option<QueryCondition>,
    pub(crate) group_by: Vec<FieldIndex>,
    pub(crate) order_by: Vec<SortOrder>,
    /// The distinct fields that the query names.
    pub(crate) fields: Vec<TwinField>,
}

/// The select list.
#[derive(Clone, Debug)]
pub(crate) enum SelectClause {
    /// `*`
    Whole,
    Items(Vec<SelectItem>),
}

/// A column of the result.
#[derive(Clone, Debug)]
pub(crate) struct SelectItem {
    pub(crate) name: String,
    pub(crate) source: ColumnSource,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnSource {
    Field(FieldIndex),
    Count,
    Aggregate(AggregateFunction, FieldIndex),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AggregateFunction {
    Sum,
    Avg,
    Min,
    Max,
}

/// One key of `ORDER BY`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SortOrder {
    pub(crate) by: OrderBy,
    pub(crate) is_descending: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OrderBy {
    /// Index into the selected items.
    Item(usize),
    Field(FieldIndex),
}

/// The shape of a query's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultShape {
    /// The whole twins that match the condition.
    Twins,
    /// Selected fields of each twin.
    Fields,
    /// A row for each group: see [`GroupAggregator`](crate::GroupAggregator).
    Groups,
}

impl ParsedQuery {
    /// Parses a query.
    ///
    /// # Errors
    /// Returns the first invalid or unsupported construct, with its position.
    pub fn parse(text: &str) -> Result<Self, QueryParseError> {
        parse::query(text)
    }

    /// Parses a bare condition, as if it followed `SELECT * FROM devices WHERE`.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_condition(text: &str) -> Result<Self, QueryParseError> {
        parse::condition(text)
    }

    /// The collection in the query's `FROM` clause.
    pub fn collection(&self) -> QueriedCollection {
        self.collection
    }

    /// The shape of the result.
    pub fn wants(&self) -> ResultShape {
        match &self.selection {
            SelectClause::Whole => ResultShape::Twins,
            SelectClause::Items(items) => {
                let is_aggregate = |item: &SelectItem| !matches!(item.source, ColumnSource::Field(_));
                if self.group_by.is_empty() && !items.iter().any(is_aggregate) {
                    ResultShape::Fields
                } else {
                    ResultShape::Groups
                }
            }
        }
    }

    /// The `TOP` limit on the result's rows, if any.
    pub fn top(&self) -> Option<usize> {
        self.top
    }

    /// Whether the query has `ORDER BY`, so that all twins must be scanned before its first row is known.
    pub fn is_ordered(&self) -> bool {
        !self.order_by.is_empty()
    }

    /// The names of the result's columns, in the order of the select list; none for `SELECT *`.
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        let items: &[SelectItem] = match &self.selection {
            SelectClause::Whole => &[],
            SelectClause::Items(items) => items,
        };
        items.iter().map(|item| item.name.as_str())
    }

    /// The distinct fields that the query reads.
    pub fn fields(&self) -> &[TwinField] {
        &self.fields
    }

    /// The set of twins that must be scanned to evaluate the query.
    pub fn reach(&self) -> ScanScope {
        self.condition.as_ref().map_or(ScanScope::All, |condition| ScanScope::of(condition, &self.fields))
    }

    /// Whether the condition is true for a twin. Unknown counts as false.
    pub fn holds<R: FieldSource>(&self, record: &R) -> Result<bool, R::Error> {
        Ok(self.truth(record)? == Some(true))
    }

    /// Evaluates the condition for a twin, in three-valued logic.
    pub fn truth<R: FieldSource>(&self, record: &R) -> Result<ThreeValuedBool, R::Error> {
        match &self.condition {
            None => Ok(Some(true)),
            Some(condition) => condition.holds(&mut FieldCache::new(record, &self.fields)),
        }
    }

    /// Builds a twin's row of the selected fields, by column name. Missing fields are left out.
    ///
    /// # Errors
    /// The outer error comes from reading the record. The inner error means that the row is too large.
    pub fn fields_of<R: FieldSource>(&self, record: &R) -> Result<Result<Members, QueryResultError>, R::Error> {
        let mut members = Members::new();
        let SelectClause::Items(items) = &self.selection else { return Ok(Ok(members)) };
        let mut reading = FieldCache::new(record, &self.fields);
        let mut budget = ByteBudget::default();
        let mut uncharged = map_bytes(items.len());
        for item in items {
            if let ColumnSource::Field(slot) = item.source
                && let Some(value) = reading.value(slot)?
            {
                let bytes = std::mem::take(&mut uncharged) + name_bytes(&item.name) + value_bytes(&value);
                if let Err(error) = budget.charge(bytes) {
                    return Ok(Err(error));
                }
                members.insert(item.name.as_str().into(), value);
            }
        }
        Ok(Ok(members))
    }
}
