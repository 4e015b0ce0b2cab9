//! A question that was understood.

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

/// A question that was understood.
#[derive(Clone, Debug)]
pub struct ParsedQuery {
    pub(crate) collection: QueriedCollection,
    pub(crate) top: Option<usize>,
    pub(crate) selection: SelectClause,
    pub(crate) condition: Option<QueryCondition>,
    pub(crate) group_by: Vec<FieldIndex>,
    pub(crate) order_by: Vec<SortOrder>,
    /// Every field that is named, once.
    pub(crate) fields: Vec<TwinField>,
}

/// The part behind `SELECT`.
#[derive(Clone, Debug)]
pub(crate) enum SelectClause {
    /// `*`
    Whole,
    Items(Vec<SelectItem>),
}

/// A column of the answer's rows.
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

/// Order of an answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SortOrder {
    pub(crate) by: OrderBy,
    pub(crate) is_descending: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OrderBy {
    /// Place among the selected items.
    Item(usize),
    Field(FieldIndex),
}

/// Form of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultShape {
    /// The twins for which the condition holds, whole.
    Twins,
    /// Selected fields of each twin.
    Fields,
    /// A row for each group: see [`GroupAggregator`](crate::GroupAggregator).
    Groups,
}

impl ParsedQuery {
    /// Understands a question.
    ///
    /// # Errors
    /// The first thing that is wrong, or not served, with its position.
    pub fn parse(text: &str) -> Result<Self, QueryParseError> {
        parse::question(text)
    }

    /// Understands what would stand behind `SELECT * FROM devices WHERE`.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_condition(text: &str) -> Result<Self, QueryParseError> {
        parse::condition(text)
    }

    /// Collection that the question is about.
    pub fn collection(&self) -> QueriedCollection {
        self.collection
    }

    /// Form of the answer.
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

    /// Most rows of the answer.
    pub fn top(&self) -> Option<usize> {
        self.top
    }

    /// Has the answer an order of its own, so that all twins have to be looked at before its first row is known?
    pub fn is_ordered(&self) -> bool {
        !self.order_by.is_empty()
    }

    /// Names of the answer's columns, in the order in which they were asked for; none for `SELECT *`.
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        let items: &[SelectItem] = match &self.selection {
            SelectClause::Whole => &[],
            SelectClause::Items(items) => items,
        };
        items.iter().map(|item| item.name.as_str())
    }

    /// Every field that is looked at.
    pub fn fields(&self) -> &[TwinField] {
        &self.fields
    }

    /// Twins that have to be looked at.
    pub fn reach(&self) -> ScanScope {
        self.condition.as_ref().map_or(ScanScope::All, |condition| ScanScope::of(condition, &self.fields))
    }

    /// Is the condition true of a twin?
    pub fn holds<R: FieldSource>(&self, record: &R) -> Result<bool, R::Error> {
        Ok(self.truth(record)? == Some(true))
    }

    /// Truth of the condition for a twin.
    pub fn truth<R: FieldSource>(&self, record: &R) -> Result<ThreeValuedBool, R::Error> {
        match &self.condition {
            None => Ok(Some(true)),
            Some(condition) => condition.holds(&mut FieldCache::new(record, &self.fields)),
        }
    }

    /// The selected fields of a twin, by their names. What is missing is left out.
    ///
    /// # Errors
    /// The outer one is that of the record; the inner one means that the row is too large.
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

/// Does a condition read a site's tags, which an earlier release cannot parse?
pub fn reads_site_tags(condition: &str) -> bool {
    let is_site_tag = |field: &TwinField| matches!(field, TwinField::SiteTag(_));
    ParsedQuery::parse_condition(condition).is_ok_and(|query| query.fields.iter().any(is_site_tag))
}
