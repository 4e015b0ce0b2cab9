//! Versions such as `1.10.0`, and conditions that compare them.

use std::cmp::Ordering;
use std::iter::repeat;

use crate::condition::{Comparison, QueryCondition};
use crate::field::{SectionPart, TwinField};
use crate::operand::Operand;
use crate::query::ParsedQuery;

/// A software version: dot-separated numbers, with an optional `v` prefix, and optional `-prerelease` and `+build`
/// suffixes.
#[derive(Clone, Copy)]
pub(crate) struct SoftwareVersion<'a> {
    numbers: &'a str,
    prerelease: Option<&'a str>,
}

impl<'a> SoftwareVersion<'a> {
    /// Parses a version. Returns `None` if the text is not a valid version.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let text = text.trim_prefix(['v', 'V']);
        let text = text.split_once('+').map_or(text, |(version, _build)| version);
        let (numbers, prerelease) = text.split_once('-').map_or((text, None), |(numbers, rest)| (numbers, Some(rest)));
        let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        (numbers.split('.').all(is_number) && prerelease != Some("")).then_some(Self { numbers, prerelease })
    }

    /// Compares two versions by Semantic Versioning's rules, except that missing numbers count as 0, and `rc10` sorts
    /// after `rc9`.
    pub(crate) fn compare(self, other: Self) -> Ordering {
        let count = self.numbers.split('.').count().max(other.numbers.split('.').count());
        let numbers = |version: Self| version.numbers.split('.').chain(repeat("0")).take(count).map(sort_key);
        numbers(self).cmp(numbers(other)).then_with(|| match (self.prerelease, other.prerelease) {
            (Some(own), Some(other)) => own.split('.').map(sort_key).cmp(other.split('.').map(sort_key)),
            (own, other) => own.is_none().cmp(&other.is_none()),
        })
    }
}

/// The sort key of a version component: its text without trailing digits, then the numeric value of those digits. The
/// digits are compared by length and then as text, so that the number cannot overflow.
fn sort_key(part: &str) -> (&str, usize, &str) {
    let text = part.trim_end_matches(|character: char| character.is_ascii_digit());
    let digits = part[text.len()..].trim_start_matches('0');
    (text, digits.len(), digits)
}

/// Returns a warning if a condition seems to compare versions as plain strings. `name` is the JSON member or option
/// that holds the condition.
pub fn text_order_warning(name: &str, condition: &str) -> Option<String> {
    any_comparison(condition, orders_versions_as_text).then(|| {
        format!(
            "`{name}` seems to compare versions as text, where '1.10.0' is less than '1.9.0'. To compare versions, write \
             VERSION(properties.reported.version) < '1.9.0'"
        )
    })
}

fn any_comparison(condition: &str, test: fn(&QueryCondition, &[TwinField]) -> bool) -> bool {
    let Ok(ParsedQuery { condition: Some(condition), fields, .. }) = ParsedQuery::parse_condition(condition) else {
        return false;
    };
    let mut unvisited = vec![&condition];
    while let Some(condition) = unvisited.pop() {
        match condition {
            QueryCondition::All(parts) | QueryCondition::Any(parts) => unvisited.extend(parts),
            QueryCondition::Not(part) => unvisited.push(part),
            comparison if test(comparison, &fields) => return true,
            _ => {}
        }
    }
    false
}

/// Whether the condition is an ordering comparison of strings that look like versions: one side is either a dotted
/// version constant, or a property whose path suggests a version.
fn orders_versions_as_text(condition: &QueryCondition, fields: &[TwinField]) -> bool {
    let QueryCondition::Compare { left, comparison, right } = condition else { return false };
    let suggests_version = |operand: &Operand| match operand {
        Operand::Literal(value) => {
            value.as_str().and_then(SoftwareVersion::parse).is_some_and(|version| version.numbers.contains('.'))
        }
        Operand::Field(slot) => {
            let TwinField::Section(_, SectionPart::Value(path)) = &fields[*slot] else { return false };
            let path = path.to_string().to_lowercase();
            ["version", "firmware", "/fw"].iter().any(|word| path.contains(word))
        }
        Operand::Time(_) | Operand::Arithmetic(..) => false,
    };
    let can_be_text = |operand: &Operand| match operand {
        Operand::Literal(value) => value.as_str().is_some(),
        operand => matches!(operand, Operand::Field(_)),
    };
    !matches!(comparison, Comparison::Equal | Comparison::NotEqual)
        && [left, right].into_iter().all(can_be_text)
        && [left, right].into_iter().any(suggests_version)
}

/// Compares two versions as `VERSION()` does. Returns `None` if either text is not a version.
pub fn order_versions(one: &str, other: &str) -> Option<Ordering> {
    Some(SoftwareVersion::parse(one)?.compare(SoftwareVersion::parse(other)?))
}
