//! The twins for which a condition can hold, as far as that is seen at once.

use std::collections::BTreeSet;

use crate::condition::{Comparison, QueryCondition, StringPredicate};
use crate::field::TwinField;
use crate::operand::Operand;
use twin_core::value::Value;

/// The twins that have to be looked at. The condition may hold for fewer of them, and for no others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanScope {
    /// All twins.
    All,
    /// Twins of a site.
    Site(String),
    /// The twins whose ids begin with this prefix.
    Prefix(String),
    /// These twins, in the order of their ids.
    Twins(BTreeSet<String>),
}

impl ScanScope {
    pub(crate) fn of(condition: &QueryCondition, fields: &[TwinField]) -> Self {
        match condition {
            // Each of them narrows it; the narrowest counts.
            QueryCondition::All(conditions) => conditions
                .iter()
                .map(|condition| Self::of(condition, fields))
                .min_by_key(Self::width)
                .unwrap_or(Self::All),
            QueryCondition::Compare { left, comparison: Comparison::Equal, right } => match (left, right) {
                (Operand::Field(slot), Operand::Literal(value)) | (Operand::Literal(value), Operand::Field(slot)) => {
                    Self::equal(&fields[*slot], value)
                }
                _ => Self::All,
            },
            QueryCondition::In { operand: Operand::Field(slot), list } if fields[*slot] == TwinField::DeviceId => {
                // What is no text is no id.
                list.only_texts().map_or(Self::All, |ids| Self::Twins(ids.map(str::to_owned).collect()))
            }
            QueryCondition::Text { operand: Operand::Field(slot), test: StringPredicate::StartsWith, text }
                if fields[*slot] == TwinField::DeviceId =>
            {
                Self::Prefix(text.clone())
            }
            _ => Self::All,
        }
    }

    fn equal(field: &TwinField, value: &Value) -> Self {
        match (field, value) {
            (TwinField::DeviceId, Value::String(id)) => Self::Twins(BTreeSet::from([id.to_string()])),
            (TwinField::Site, Value::String(site)) => Self::Site(site.to_string()),
            _ => Self::All,
        }
    }

    /// About how much there is to look at: the less, the better.
    fn width(&self) -> (u8, usize) {
        match self {
            Self::Twins(ids) => (0, ids.len()),
            Self::Site(_) => (1, 0),
            // An empty one begins every id.
            Self::Prefix(prefix) => (2, usize::MAX - prefix.len()),
            Self::All => (3, 0),
        }
    }
}
