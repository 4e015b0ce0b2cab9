//! The history of templates' limits across edits.
//!
//! **Invariant:** editing a limit does not change how earlier readings are judged. A property's first limit also
//! applies to the readings that precede it.

use std::collections::BTreeMap;

use twin_core::ids::{SiteId, TwinId};
use twin_core::json::compact_len;
use twin_core::numbers::WallTime;
use twin_core::twin::Twin;
use twin_core::value::{Members, Value};

use super::own_limits::number;
use super::{Definitions, LimitTag, OwnLimits, Template, draft};
use crate::definitions::{DefinitionKind, DefinitionSet, StoredDefinition};
use crate::departure::Departure;
use crate::fields::TwinFields;
use crate::limits::FORMER_LIMITS_BYTES_MAX;
use crate::places::Timeline;

/// The limits that apply to one tenure's readings, oldest first, each with the time until which it applies.
pub type LimitHistory = Vec<(WallTime, OwnLimits)>;

/// A template's body, reduced to its selectors and limits; `None` if it has no limit.
fn limits_only(template: &StoredDefinition) -> Option<Value> {
    let only = |value: &Value, names: &[&str]| -> Members {
        names.iter().filter_map(|name| Some(((*name).into(), value.as_object()?.get(*name)?.clone()))).collect()
    };
    let described = template.body.as_object()?.get("properties")?.as_object()?;
    let limits = described
        .iter()
        .map(|(name, description)| (name.clone(), only(description, &["min", "max", "minTag", "maxTag"])));
    let limits: Members =
        limits.filter(|(_, own)| !own.is_empty()).map(|(name, own)| (name, Value::Object(own))).collect();
    let mut body = only(&template.body, &["id", "where"]);
    body.insert("properties".into(), Value::Object(Some(limits).filter(|limits| !limits.is_empty())?));
    Some(Value::Object(body))
}

impl DefinitionSet {
    /// Appends to `former_limits` the limits that an edit has replaced, and drops the oldest entries if they exceed
    /// `FORMER_LIMITS_BYTES_MAX`. Before its creation, a template counts as having no limits.
    pub fn keep_former_limits(&mut self, before: &Self, now: WallTime) {
        let kind = DefinitionKind::Template;
        let created = self.all.iter().filter(|new| before.get(new.kind, &new.name).is_none());
        let ended = before.all.iter().chain(created).filter(|one| one.kind == kind).filter_map(|one| {
            let [old, new] = [before, &*self].map(|set| set.get(kind, &one.name).and_then(limits_only));
            (old != new)
                .then(|| (now, StoredDefinition { body: old.unwrap_or_else(Value::empty_object), ..one.clone() }))
        });
        let ended: Vec<_> = ended.collect();
        self.former_limits.extend(ended);
        let size = |(_, one): &(_, StoredDefinition)| compact_len(&one.body) + size_of_val(one);
        while self.former_limits.iter().map(size).sum::<usize>() > FORMER_LIMITS_BYTES_MAX {
            self.former_limits.remove(0);
        }
    }
}

impl Template {
    /// The limit tags and the fixed limits that this template declares for a twin's property, each as `[min, max]`.
    fn limits(&self, property: &str, twin: &Twin) -> ([Option<&LimitTag>; 2], OwnLimits) {
        let Some(description) = self.properties.get(property).filter(|_| self.selects(twin)) else {
            return Default::default();
        };
        let tag = |is_max| self.limit_tags.iter().find(|tag| tag.property == property && tag.is_max == is_max);
        ([false, true].map(tag), ["min", "max"].map(|side| number(description.as_object()?.get(side)?.into())))
    }
}

/// Merges the results of [`Template::limits`]. As in property descriptions, the first template that names a limit tag
/// wins. If the twin has no number in that tag, the first template with a fixed limit wins.
fn merged_limits<'a>(
    stated: &(impl Iterator<Item = ([Option<&'a LimitTag>; 2], OwnLimits)> + Clone),
    twin: &Twin,
) -> OwnLimits {
    [0, 1].map(|side| {
        let own = stated.clone().find_map(|(tags, _)| tags[side]).and_then(|tag| tag.of(TwinFields::Live(twin)));
        own.or_else(|| stated.clone().find_map(|(_, fixed)| fixed[side]))
    })
}

impl Definitions {
    /// The history of a series' limits during a twin's tenure. The twin's own limits take precedence over its
    /// templates' limits.
    pub fn limit_history(&self, series: u64, site: &SiteId, id: &TwinId, tenure: &Departure) -> LimitHistory {
        self.limits_with_tags_of(series, &draft(id, site, &tenure.tags()))
    }

    /// For each property in an alarm's `details` that is beyond one of the twin's limits, that limit.
    pub(crate) fn broken_limits(&self, twin: &Twin, details: &Value) -> Members {
        let broken = details.as_object().into_iter().flatten().filter_map(|(name, value)| {
            let value = value.as_f64()?;
            let [min, max] = merged_limits(&self.templates.iter().map(|one| one.limits(name, twin)), twin);
            let limit = max.filter(|max| value > *max).or(min.filter(|min| value < *min))?;
            Some((name.clone(), limit.into()))
        });
        broken.collect()
    }

    /// Returns true if the tags of `after` give a series stored in blocks different limits than the tags of `before`,
    /// now or at any earlier time.
    pub(crate) fn changes_limits(&self, before: &Twin, after: &Twin) -> bool {
        self.block_layouts()
            .any(|(series, _)| self.limits_with_tags_of(series, before) != self.limits_with_tags_of(series, after))
    }

    fn limits_with_tags_of(&self, series: u64, twin: &Twin) -> LimitHistory {
        let property = self.property_of(series).unwrap_or_default();
        let mut by_name: BTreeMap<_, _> =
            self.templates.iter().map(|one| (&one.name, one.limits(&property, twin))).collect();
        let mut history = LimitHistory::new();
        let edits = self.former_limits.iter().rev().map(|(until, former)| (*until, Some(former)));
        for (until, former) in [(Timeline::OPEN, None)].into_iter().chain(edits) {
            by_name.extend(former.map(|former| (&former.name, former.limits(&property, twin))));
            history.push((until, merged_limits(&by_name.values().copied(), twin)));
        }
        history.dedup_by_key(|(_, limits)| *limits);
        // Drop the initial period without limits, so that the earliest limits also apply before their template was
        // created.
        history.pop_if(|(until, limits)| *until != Timeline::OPEN && *limits == [None; 2]);
        history.reverse();
        history
    }
}
