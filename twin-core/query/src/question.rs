//! A question that was understood.

use twin_core::value::Members;

use crate::condition::Condition;
use crate::error::QuestionError;
use crate::field::{Collection, Field};
use crate::operand::{Reading, Slot};
use crate::parse;
use crate::reach::Reach;
use crate::record::Record;
use crate::truth::Truth;

/// A question that was understood.
#[derive(Clone, Debug)]
pub struct Question {
    pub(crate) collection: Collection,
    pub(crate) top: Option<usize>,
    pub(crate) selection: Selection,
    pub(crate) condition: Option<Condition>,
    pub(crate) group_by: Vec<Slot>,
    pub(crate) order_by: Vec<Order>,
    /// Every field that is named, once.
    pub(crate) fields: Vec<Field>,
}

/// The part behind `SELECT`.
#[derive(Clone, Debug)]
pub(crate) enum Selection {
    /// `*`
    Whole,
    Items(Vec<Item>),
}

/// A column of the answer's rows.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) name: String,
    pub(crate) source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Field(Slot),
    Count,
    Aggregate(Function, Slot),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Function {
    Sum,
    Avg,
    Min,
    Max,
}

/// Order of an answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Order {
    pub(crate) by: OrderBy,
    pub(crate) is_descending: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OrderBy {
    /// Place among the selected items.
    Item(usize),
    Field(Slot),
}

/// Form of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wants {
    /// The twins for which the condition holds, whole.
    Twins,
    /// Some fields of each.
    Fields,
    /// A row for each group: see [`Groups`](crate::Groups).
    Groups,
}

impl Question {
    /// Understands a question.
    ///
    /// # Errors
    /// The first thing that is wrong, or not served, with its position.
    pub fn parse(text: &str) -> Result<Self, QuestionError> {
        parse::question(text)
    }

    /// Understands what would stand behind `SELECT * FROM devices WHERE`.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_condition(text: &str) -> Result<Self, QuestionError> {
        parse::condition(text)
    }

    /// Collection that the question is about.
    pub fn collection(&self) -> Collection {
        self.collection
    }

    /// Form of the answer.
    pub fn wants(&self) -> Wants {
        match &self.selection {
            Selection::Whole => Wants::Twins,
            Selection::Items(items) => {
                let is_aggregate = |item: &Item| !matches!(item.source, Source::Field(_));
                if self.group_by.is_empty() && !items.iter().any(is_aggregate) { Wants::Fields } else { Wants::Groups }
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
        let items: &[Item] = match &self.selection {
            Selection::Whole => &[],
            Selection::Items(items) => items,
        };
        items.iter().map(|item| item.name.as_str())
    }

    /// Every field that is looked at.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Twins that have to be looked at.
    pub fn reach(&self) -> Reach {
        self.condition.as_ref().map_or(Reach::All, |condition| Reach::of(condition, &self.fields))
    }

    /// Is the condition true of a twin?
    pub fn holds<R: Record>(&self, record: &R) -> Result<bool, R::Error> {
        Ok(self.truth(record)? == Some(true))
    }

    /// Truth of the condition for a twin.
    pub fn truth<R: Record>(&self, record: &R) -> Result<Truth, R::Error> {
        match &self.condition {
            None => Ok(Some(true)),
            Some(condition) => condition.holds(&mut Reading::new(record, &self.fields)),
        }
    }

    /// The selected fields of a twin, by their names. What is missing is left out.
    pub fn fields_of<R: Record>(&self, record: &R) -> Result<Members, R::Error> {
        let mut members = Members::new();
        let Selection::Items(items) = &self.selection else { return Ok(members) };
        let mut reading = Reading::new(record, &self.fields);
        for item in items {
            if let Source::Field(slot) = item.source
                && let Some(value) = reading.value(slot)?
            {
                members.insert(item.name.as_str().into(), value);
            }
        }
        Ok(members)
    }
}
