//! Conditions of the `WHERE` clause.

use std::cmp::Ordering;

use twin_core::time_text::rfc3339;
use twin_core::view::Scalar;

use crate::list::ValueList;
use crate::operand::{FieldCache, FieldIndex, Operand};
use crate::record::FieldSource;
use crate::truth::{ThreeValuedBool, all, any, compare, not};
use crate::version::SoftwareVersion;

/// A condition. Its depth is bounded by the parser.
#[derive(Clone, Debug)]
pub(crate) enum QueryCondition {
    All(Vec<QueryCondition>),
    Any(Vec<QueryCondition>),
    Not(Box<QueryCondition>),
    Compare { left: Operand, comparison: Comparison, right: Operand },
    CompareVersions { left: Operand, comparison: Comparison, right: Operand },
    In { operand: Operand, list: ValueList },
    IsDefined(FieldIndex),
    Text { operand: Operand, test: StringPredicate, text: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StringPredicate {
    StartsWith,
    EndsWith,
    Contains,
}

impl Comparison {
    fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

impl StringPredicate {
    pub(crate) fn holds(self, text: &str, part: &str) -> bool {
        match self {
            Self::StartsWith => text.starts_with(part),
            Self::EndsWith => text.ends_with(part),
            Self::Contains => text.contains(part),
        }
    }
}

impl QueryCondition {
    pub(crate) fn holds<'a, R: FieldSource>(
        &'a self,
        reading: &mut FieldCache<'a, R>,
    ) -> Result<ThreeValuedBool, R::Error> {
        match self {
            Self::All(conditions) => all(conditions.iter().map(|condition| condition.holds(reading))),
            Self::Any(conditions) => any(conditions.iter().map(|condition| condition.holds(reading))),
            Self::Not(condition) => Ok(not(condition.holds(reading)?)),
            Self::Compare { left, comparison, right } => {
                let (Some(left), Some(right)) = (reading.operand(left)?, reading.operand(right)?) else {
                    return Ok(None);
                };
                Ok(compare(left, right).map(|order| comparison.holds(order)))
            }
            Self::CompareVersions { left, comparison, right } => {
                let (Some(Scalar::Text(left)), Some(Scalar::Text(right))) =
                    (reading.operand(left)?, reading.operand(right)?)
                else {
                    return Ok(None);
                };
                let versions = SoftwareVersion::parse(left).zip(SoftwareVersion::parse(right));
                Ok(versions.map(|(left, right)| comparison.holds(left.compare(right))))
            }
            Self::In { operand, list } => Ok(reading.operand(operand)?.and_then(|value| list.contains(value))),
            Self::IsDefined(slot) => Ok(Some(reading.field(*slot)?.is_some())),
            Self::Text { operand, test, text } => Ok(match reading.operand(operand)? {
                Some(Scalar::Text(value)) => Some(test.holds(value, text)),
                Some(Scalar::Time(at)) => Some(test.holds(&rfc3339(at), text)),
                _ => None,
            }),
        }
    }
}
