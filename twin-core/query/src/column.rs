//! Value fingerprints, which let an in-memory column exclude twins from a query without reading them.
//!
//! **Invariant:** a filter may have false positives, but no false negatives. Equal values have equal fingerprints, and
//! a larger number never has a smaller fingerprint.

use std::ops::RangeInclusive;

use twin_core::view::Scalar;

use crate::condition::{Comparison, QueryCondition};
use crate::field::{SectionPart, TwinField};
use crate::operand::Operand;
use crate::query::ParsedQuery;

/// Fingerprints from this value upwards belong to numbers.
const FIRST_NUMBER: u32 = 1 << 31;

/// The fingerprint of a field's value. `value` is `None` for a missing field.
pub fn fingerprint(value: Option<Scalar<'_>>) -> u32 {
    match value {
        Some(Scalar::Integer(number)) => of_number(number as f64),
        Some(Scalar::Float(number)) => of_number(number),
        // FNV-1a. A hash collision only makes the query read one twin that does not match.
        Some(Scalar::Text(text)) => {
            text.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)) >> 1
        }
        Some(Scalar::Bool(value)) => 1 + u32::from(value),
        Some(Scalar::Time(_) | Scalar::Other) | None => 0,
    }
}

fn of_number(number: f64) -> u32 {
    // The addition turns -0 into 0.
    let bits = (number as f32 + 0.0).to_bits();
    let ordered = if bits & FIRST_NUMBER == 0 { bits | FIRST_NUMBER } else { !bits };
    FIRST_NUMBER | ordered >> 1
}

/// A filter on one field's fingerprints. Admits every fingerprint for which the query's condition can hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnFilter<'q> {
    /// The filtered field. Its value depends only on the twin's head, hot and desired rows.
    pub field: &'q TwinField,
    /// The admitted fingerprints, as sorted ranges that are either disjoint or identical.
    ranges: Vec<RangeInclusive<u32>>,
}

impl ColumnFilter<'_> {
    /// Whether the condition can hold for a twin whose field has this fingerprint.
    pub fn admits(&self, fingerprint: u32) -> bool {
        let at = self.ranges.partition_point(|range| *range.end() < fingerprint);
        self.ranges.get(at).is_some_and(|range| *range.start() <= fingerprint)
    }
}

impl ParsedQuery {
    /// The filters for the `AND`ed conditions that compare a field with literals.
    pub fn column_filters(&self) -> Vec<ColumnFilter<'_>> {
        let mut filters = Vec::new();
        let mut conditions: Vec<&QueryCondition> = self.condition.iter().collect();
        while let Some(condition) = conditions.pop() {
            if let QueryCondition::All(parts) = condition {
                conditions.extend(parts);
            } else if let Some((at, ranges)) = admitted(condition)
                && has_column(&self.fields[at])
            {
                filters.push(ColumnFilter { field: &self.fields[at], ranges });
            }
        }
        filters
    }
}

fn has_column(field: &TwinField) -> bool {
    matches!(field, TwinField::Section(_, SectionPart::Value(_)) | TwinField::Convergence(_) | TwinField::Gateway)
}

/// If the condition compares a field with literals, returns the field's index and the fingerprints for which the
/// condition can hold.
fn admitted(condition: &QueryCondition) -> Option<(usize, Vec<RangeInclusive<u32>>)> {
    match condition {
        QueryCondition::In { operand: Operand::Field(at), list } => {
            let mut listed: Vec<u32> = list.scalars().map(|value| fingerprint(Some(value))).collect();
            listed.sort_unstable();
            Some((*at, listed.into_iter().map(|one| one..=one).collect()))
        }
        QueryCondition::Compare { left, comparison, right } => {
            let (at, literal, is_field_left) = match (left, right) {
                (Operand::Field(at), Operand::Literal(literal)) => (at, literal, true),
                (Operand::Literal(literal), Operand::Field(at)) => (at, literal, false),
                _ => return None,
            };

            let bound = fingerprint(Some(Scalar::from(literal)));
            let is_less = matches!(comparison, Comparison::Less | Comparison::LessOrEqual);
            // Bounds are inclusive, since different numbers may share a fingerprint.
            let range = match comparison {
                Comparison::Equal => bound..=bound,
                Comparison::NotEqual => return None,
                _ if bound < FIRST_NUMBER => return None,
                _ if is_less == is_field_left => FIRST_NUMBER..=bound,
                _ => bound..=u32::MAX,
            };
            Some((*at, vec![range]))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use twin_core::value::Value;

    use super::*;
    use crate::record::FieldSource;

    /// A twin in which all fields have the same value.
    struct Uniform(Value);

    impl FieldSource for Uniform {
        type Error = ();

        fn scalar(&self, _: &TwinField) -> Result<Option<Scalar<'_>>, ()> {
            Ok(Some(Scalar::from(&self.0)))
        }

        fn value(&self, _: &TwinField) -> Result<Option<Value>, ()> {
            Ok(Some(self.0.clone()))
        }
    }

    fn is_admitted(query: &ParsedQuery, value: &Value) -> bool {
        query.column_filters().iter().all(|filter| filter.admits(fingerprint(Some(Scalar::from(value)))))
    }

    /// Generates JSON literals, many of which are equal or nearly equal.
    fn literal() -> impl Strategy<Value = &'static str> {
        let numbers = ["0", "-0.0", "1", "1.0", "1.00000001", "-1", "-1.00000001", "16777216", "16777217", "-2.5"];
        prop::sample::select([&numbers[..], &["true", "false", "\"a\"", "\"b\"", "\"\""]].concat())
    }

    fn condition() -> impl Strategy<Value = String> {
        let comparison = || prop::sample::select(vec!["=", "!=", "<", "<=", ">", ">="]);
        let simple = prop_oneof![
            (comparison(), literal()).prop_map(|(is, literal)| format!("tags.x {is} {literal}")),
            (comparison(), literal()).prop_map(|(is, literal)| format!("{literal} {is} tags.x")),
            (literal(), literal()).prop_map(|(a, b)| format!("tags.x IN [{a}, {b}]")),
            (literal(), literal()).prop_map(|(a, b)| format!("tags.x NIN [{a}, {b}]")),
        ];
        simple.prop_recursive(2, 4, 2, |inner| {
            let joint = prop::sample::select(vec!["AND", "OR", "AND NOT"]);
            (inner.clone(), joint, inner).prop_map(|(a, joint, b)| format!("({a}) {joint} ({b})"))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]
        #[test]
        fn column_filters_admit_values_that_match_the_condition(condition in condition(), value in literal()) {
            // Skip a condition if the parser refuses it.
            if let Ok(query) = ParsedQuery::parse_condition(&condition.replace('"', "'")) {
                let value = twin_core::json::parse(value.as_bytes(), "test").unwrap();
                let holds = query.holds(&Uniform(value.clone())).unwrap();
                prop_assert!(!holds || is_admitted(&query, &value));
            }
        }
    }

    #[test]
    fn column_filters_rule_out_a_value_that_does_not_match() {
        for condition in ["tags.x < 10", "30 <= tags.x", "tags.x IN ['a', 19]", "tags.x > 1 AND tags.x = 'a'"] {
            let query = ParsedQuery::parse_condition(condition).unwrap();
            assert!(!is_admitted(&query, &Value::from(20)), "{condition}");
        }
    }
}
