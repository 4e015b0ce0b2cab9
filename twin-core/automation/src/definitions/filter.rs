//! Filters, which refuse invalid `tags` and `desired` from any writer.

use twin_core::ids::DefinitionName;
use twin_core::path::Path;
use twin_core::refusal::{Refusal, RuleViolation};
use twin_core::section::{Section, SectionKind};
use twin_core::twin::Twin;
use twin_core::value::Value;

use super::StoredDefinition;
use super::schema::Schema;
use crate::body::Body;
use crate::fields::{Condition, Selector, TwinFields};

/// The prefix of a filter's [`RuleViolation`] code. The filter's name follows it.
pub const FILTER_CODE_PREFIX: &str = "filter:";

#[derive(Clone, Debug)]
pub(crate) struct Filter {
    name: DefinitionName,
    pub(super) selector: Selector,
    tags: Option<Schema>,
    desired: Option<Schema>,
    /// The `require` condition, and its source text for error messages.
    require: Option<(Condition, String)>,
}

impl Filter {
    pub(super) fn parse(stored: &StoredDefinition) -> Result<Self, Refusal> {
        let body = Body::new(&stored.body, Path::root(), "a filter", &["where", "tags", "desired", "require"])?;
        let schema = |member| body.get(member).map(|schema| Schema::parse(schema, body.path(member))).transpose();
        let require = Condition::parse(&body, "require", &[SectionKind::Tags, SectionKind::Desired])?;
        let filter = Self {
            name: stored.name.clone(),
            selector: Selector::parse(&body)?,
            tags: schema("tags")?,
            desired: schema("desired")?,
            require: require.zip(body.text("require")?.map(str::to_owned)),
        };
        if filter.tags.is_none() && filter.desired.is_none() && filter.require.is_none() {
            return Err(
                body.invalid("desired", "a filter needs at least one of the fields `desired`, `tags` and `require`")
            );
        }
        Ok(filter)
    }

    /// Refuses a change to any tag that the filter reads. Used for writers that are limited to particular sites.
    pub(super) fn check_tags_unchanged(&self, before: &Twin, after: &Twin) -> Result<(), Refusal> {
        let conditions = self.selector.0.iter().chain(self.require.iter().map(|(condition, _)| condition));
        let mut tags = conditions.flat_map(Condition::paths).filter(|(kind, _)| *kind == SectionKind::Tags);
        let changed = tags.find(|(kind, path)| value_at(before, *kind, path) != value_at(after, *kind, path));
        let why =
            "a token that is limited to a site cannot set, change or delete a tag that a validation filter depends on";
        changed.map_or(Ok(()), |(kind, path)| Err(self.refusal(kind, path, why)))
    }

    /// Checks the values that a write has changed. If the filter selects the twin only after the write, the twin is
    /// checked in full.
    pub(super) fn check(&self, before: &Twin, after: &Twin) -> Result<(), Refusal> {
        let is_changed =
            |(kind, path): &(SectionKind, &Path)| value_at(before, *kind, path) != value_at(after, *kind, path);
        let required = || self.require.iter().flat_map(|(condition, _)| condition.paths());
        let applied_before = before.exists() && self.selector.selects(TwinFields::Live(before));
        if !after.exists() || !applied_before && !self.selector.selects(TwinFields::Live(after)) {
            return Ok(());
        }

        for (kind, schema) in [(SectionKind::Tags, &self.tags), (SectionKind::Desired, &self.desired)] {
            let Some(schema) = schema else { continue };
            let old = applied_before.then(|| value_at(before, kind, &Path::root())).flatten();
            let new = value_at(after, kind, &Path::root()).unwrap_or_default();
            schema.check(&new, old.as_ref(), &Path::root()).map_err(|(path, why)| self.refusal(kind, &path, &why))?;
        }

        let Some((condition, text)) = &self.require else { return Ok(()) };
        let Some((kind, path)) = required().find(is_changed).or_else(|| required().next().filter(|_| !applied_before))
        else {
            return Ok(());
        };

        match condition.truth(TwinFields::Live(after)) {
            Some(true) => Ok(()),
            Some(false) => Err(self.refusal(kind, path, &format!("the filter requires {text}"))),
            None => Err(self.refusal(
                kind,
                path,
                &format!("the filter requires {text}, but a value is missing or has another type"),
            )),
        }
    }

    /// Checks a change of `desired` against the schema alone, as a box does.
    pub(crate) fn check_desired(&self, before: &Value, after: &Value) -> Result<(), Refusal> {
        let Some(schema) = &self.desired else { return Ok(()) };
        schema
            .check(after, Some(before), &Path::root())
            .map_err(|(path, why)| self.refusal(SectionKind::Desired, &path, &why))
    }

    fn refusal(&self, kind: SectionKind, path: &Path, why: &str) -> Refusal {
        let violation = RuleViolation {
            code: format!("{FILTER_CODE_PREFIX}{}", self.name),
            pointer: format!("/{}{path}", kind.name()),
            message: format!("refused by filter {}: {why}", self.name),
            limit: None,
        };
        violation.into()
    }
}

fn value_at(twin: &Twin, kind: SectionKind, path: &Path) -> Option<Value> {
    match kind {
        SectionKind::Tags => Section::get(twin.tags()?, path),
        SectionKind::Desired => Section::get(twin.desired()?, path),
        SectionKind::Reported => None,
    }
}
