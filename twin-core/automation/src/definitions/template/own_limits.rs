//! A device's own limit: the tag that a property's description names as `minTag` or `maxTag`.
//!
//! **Invariant:** a caller without the scope `operate` can set a limit only within its `limitRange`. Otherwise a typo
//! such as 18 for -18 would silence an alarm permanently.

use std::ops::RangeInclusive;

use twin_core::ids::{SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::twin::Twin;
use twin_core::value::{Members, Value};
use twin_core::view::Scalar;

use super::{Definitions, draft};
use crate::body::{Body, invalid};
use crate::fields::TwinFields;

/// The tag in which `twinctl config apply` keeps its state. A twin's former ids and its offsets are also stored inside
/// this tag, so that only one tag name is reserved.
pub const APPLIED_TAG: &str = "lastApplied";

/// A twin's own minimum and maximum of a property.
pub type OwnLimits = [Option<f64>; 2];

/// A tag that holds a limit of a property.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct LimitTag {
    /// The reported property.
    pub property: String,
    /// The tag's name.
    pub tag: String,
    /// Whether the limit is a maximum rather than a minimum.
    pub is_max: bool,
    /// The values that may be set without the scope `operate`.
    pub range: Option<RangeInclusive<f64>>,
}

pub(super) const fn number(value: Scalar<'_>) -> Option<f64> {
    match value {
        Scalar::Integer(number) => Some(number as f64),
        Scalar::Float(number) => Some(number),
        _ => None,
    }
}

/// Reads `[LOW, HIGH]`.
pub(super) fn range(value: &Value) -> Option<RangeInclusive<f64>> {
    let Value::Array(bounds) = value else { return None };
    let [low, high] = &bounds[..] else { return None };
    Some(number(low.into())?..=number(high.into())?).filter(|range| !range.is_empty())
}

impl LimitTag {
    pub(super) fn parse(property: &str, description: &Body<'_>) -> Result<Vec<Self>, Refusal> {
        let range = description.read("limitRange", "the lowest and the highest limit, such as [-25, -12]", range)?;

        let mut limits = Vec::new();
        for (member, is_max) in [("minTag", false), ("maxTag", true)] {
            let tag = description.read(member, "a tag's name without `tags.`, such as limit", |value| {
                value.as_str().filter(|name| !name.is_empty() && !name.contains(['.', '$', ' ']))
            })?;
            limits.extend(tag.map(|tag| Self {
                property: property.to_owned(),
                tag: tag.to_owned(),
                is_max,
                range: range.clone(),
            }));
        }
        if range.is_some() && limits.is_empty() {
            return Err(description.invalid("limitRange", "limitRange needs minTag or maxTag"));
        }
        Ok(limits)
    }

    /// The twin's own limit, or `None` if the tag is missing or is not a number.
    pub(crate) fn of(&self, twin: TwinFields<'_>) -> Option<f64> {
        number(twin.section(SectionKind::Tags, &Path::root().child(&self.tag))?)
    }

    fn allows(&self, value: Option<f64>) -> bool {
        value.zip(self.range.as_ref()).is_some_and(|(value, range)| range.contains(&value))
    }

    fn refusal(&self) -> Refusal {
        let rule = match &self.range {
            Some(range) => format!("it must be a number from {} to {}", range.start(), range.end()),
            None => "it cannot be changed, because its template has no limitRange".to_owned(),
        };
        let message = format!("tags.{} is the limit of {}: without the scope operate, {rule}", self.tag, self.property);
        invalid(format!("/tags/{}", self.tag), message)
    }
}

impl Definitions {
    pub(crate) fn limit_tags(&self, id: &TwinId, twin: TwinFields<'_>) -> Vec<&LimitTag> {
        let mut limits: Vec<&LimitTag> = Vec::new();
        let templates = self
            .templates
            .iter()
            .filter(|template| !template.limit_tags.is_empty() && template.selects_fields(id, twin));
        for limit in templates.flat_map(|template| &template.limit_tags) {
            // As in property descriptions, the first template wins.
            if !limits.iter().any(|first| first.property == limit.property && first.is_max == limit.is_max) {
                limits.push(limit);
            }
        }
        limits
    }

    /// The limit tags declared by the templates that select a twin with this id, site and `tags`.
    pub fn limits_of(&self, id: &TwinId, site: &SiteId, tags: &Members) -> Vec<&LimitTag> {
        self.limit_tags(id, TwinFields::Live(&draft(id, site, tags)))
    }

    /// Refuses a device replacement if the new twin's templates would turn a tag copied from the old twin into a new
    /// limit, and the tag's value is outside that limit's `limitRange`.
    pub fn check_copied_limits(&self, [old, new]: [&TwinId; 2], site: &SiteId, tags: &Members) -> Result<(), Refusal> {
        let former = self.limits_of(old, site, tags);
        let initial = self.initial_values(new, site, tags).tags;
        let is_allowed = |limit: &&LimitTag| {
            let value = tags.get(&*limit.tag).filter(|value| Some(*value) != initial.get(&*limit.tag));
            former.contains(limit) || value.is_none_or(|value| limit.allows(number(value.into())))
        };
        self.limits_of(new, site, tags)
            .into_iter()
            .find(|limit| !is_allowed(limit))
            .map_or(Ok(()), |limit| Err(limit.refusal()))
    }

    /// Refuses any tag change that requires the scope `operate`.
    pub(crate) fn check_operator_tags(&self, before: &Twin, after: &Twin) -> Result<(), Refusal> {
        let Some((site, tags)) = after.site().zip(after.tags()) else { return Ok(()) };
        let applied = |twin: &Twin| twin.tags()?.get(&Path::root().child(APPLIED_TAG));
        if matches!(applied(after), Some(Value::Object(_))) && applied(after) != applied(before) {
            let message = format!("tags.{APPLIED_TAG} belongs to `twinctl config apply`, and needs the scope operate");
            return Err(invalid(format!("/tags/{APPLIED_TAG}"), message));
        }
        let id = after.id();
        let former = self.limit_tags(id, TwinFields::Live(before));
        for limit in self.limit_tags(id, TwinFields::Live(after)) {
            let value = limit.of(TwinFields::Live(after));
            // If a template has just begun to select the twin, allow the limit tag to be missing or to have its initial
            // value.
            let is_initial = || {
                let own = tags.to_value().as_object().cloned().unwrap_or_default();
                value.is_none() || self.initial_values(id, site, &own).tags.get(&*limit.tag) == own.get(&*limit.tag)
            };
            let is_unchanged =
                if former.contains(&limit) { value == limit.of(TwinFields::Live(before)) } else { is_initial() };
            if !limit.allows(value) && !is_unchanged {
                return Err(limit.refusal());
            }
        }
        Ok(())
    }
}
