//! The two kinds of a rule's conditions: a query, or the comparison of a watched property with its limit.

use std::sync::Arc;

use twin_core::path::Path;
use twin_core::section::SectionKind;

use crate::definitions::{LimitedProperty, Side, TwinLimit};
use crate::fields::{Condition, TwinFields, section_name};

/// A rule's `when` or `until`.
#[derive(Clone, Debug)]
pub(crate) enum RuleCondition {
    Query(Box<Condition>),
    Threshold(Threshold),
}

/// Compares a reading with the limit that the twin's templates and tags give it.
#[derive(Clone, Debug)]
pub(crate) struct Threshold {
    pub(crate) property: Arc<LimitedProperty>,
    /// The index of the watch's template among the templates that describe the property.
    pub(crate) template: usize,
    pub(crate) side: Side,
    /// The distance of the threshold beyond the limit.
    pub(crate) margin: f64,
    /// Inverts the condition, so that it holds for a reading that is not beyond the threshold.
    pub(crate) is_within: bool,
}

impl Threshold {
    /// The twin's limit, if the twin's watch comes from this template and its templates declare a limit for `side`.
    pub(crate) fn limit(&self, twin: TwinFields<'_>) -> Option<TwinLimit<'_>> {
        self.property.watched_by(self.template, twin).filter(|limit| limit.has(self.side))
    }

    fn value(&self, limit: TwinLimit<'_>, twin: TwinFields<'_>) -> Option<f64> {
        Some(self.side.widen(limit.bound(self.side, twin)?, self.margin))
    }

    /// Evaluates the comparison. If `assumed` is set, it replaces the twin's reading.
    fn truth(&self, twin: TwinFields<'_>, assumed: Option<f64>) -> Option<bool> {
        let limit = self.property.of(twin)?;
        let reading = assumed.or_else(|| limit.reading(twin).ok())?;
        Some(self.side.is_beyond(reading, self.value(limit, twin)?) != self.is_within)
    }

    /// The condition for one twin, in the query language.
    pub(crate) fn text(&self, twin: TwinFields<'_>) -> Option<String> {
        let value = self.value(self.property.of(twin)?, twin)?;
        let operator = if self.side == Side::Max { '>' } else { '<' };
        Some(format!("{}.{} {operator} {value}", section_name(SectionKind::Reported), self.property.name))
    }
}

impl RuleCondition {
    /// Evaluates the condition. Returns `None` (unknown) if a value is missing, implausible or of the wrong type.
    pub(crate) fn truth(&self, twin: TwinFields<'_>) -> Option<bool> {
        match self {
            Self::Query(condition) => condition.truth(twin),
            Self::Threshold(threshold) => threshold.truth(twin, None),
        }
    }

    /// Evaluates the condition as if `value` at `path` were the twin's only reported value.
    pub(crate) fn truth_with(&self, twin: TwinFields<'_>, path: &Path, value: f64) -> Option<bool> {
        match self {
            Self::Query(condition) => condition.truth_with(twin, path, value),
            Self::Threshold(threshold) if threshold.property.path == *path => threshold.truth(twin, Some(value)),
            Self::Threshold(_) => None,
        }
    }

    pub(crate) fn holds(&self, twin: TwinFields<'_>) -> bool {
        self.truth(twin) == Some(true)
    }

    /// The properties that the condition names.
    pub(crate) fn paths(&self) -> impl Iterator<Item = (SectionKind, &Path)> {
        let (query, watched) = match self {
            Self::Query(condition) => (Some(&**condition), None),
            Self::Threshold(threshold) => (None, Some((SectionKind::Reported, &threshold.property.path))),
        };
        query.into_iter().flat_map(Condition::paths).chain(watched)
    }
}
