//! The mark by which a twin remembers its binding limits. Coverage reports a marked twin without its limit, whatever
//! selects the twin now.
//!
//! **Invariant:** only the twin's deletion, or a caller's consent to a loss of coverage, removes a mark.

use twin_core::command::TwinCommand;
use twin_core::history::{MarkedLimit, Writer};
use twin_core::ids::DefinitionName;
use twin_core::loss::LossKind;
use twin_core::path::Path;
use twin_core::record;
use twin_core::section::SectionKind;
use twin_core::twin::Twin;
use twin_core::value::Value;

use super::tracked::Tracked;
use super::turn::Turn;
use super::write_checks::{may_write_tags, writer_of};
use crate::definitions::{Definitions, SelectedLimit, draft};
use crate::fields::TwinFields;
use crate::points::{Point, step_of};
use crate::time::SiteTime;

record! {
    /// The properties of a twin that have been under a binding limit.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct Mark {
        pub(crate) properties: Vec<MarkedProperty>,
        /// The revision of the definitions when the mark was set or renewed.
        revision: u64,
    }
}

record! {
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct MarkedProperty {
        pub(crate) path: Path,
        /// The template of the limit.
        pub(crate) template: DefinitionName,
        /// The start of the series' current step, and when its first reading arrived. The site's clock shows the
        /// value's age even if the wall clock was set back.
        pub(crate) step: Option<(i64, SiteTime)>,
    }
}

impl Mark {
    pub(crate) fn of(&self, path: &Path) -> Option<&MarkedProperty> {
        self.properties.iter().find(|marked| marked.path == *path)
    }

    /// Whether an edit of the definitions has had consent to a loss of coverage since the mark was set.
    pub(crate) const fn is_outdated(&self, definitions: &Definitions) -> bool {
        self.revision < definitions.consent_revision
    }
}

/// The effect of a write of tags on the mark.
#[derive(Default)]
pub(super) struct MarkingWrite {
    /// The limits that the twin, or its predecessor, had before the write.
    pub(super) former: Vec<SelectedLimit>,
    has_predecessor: bool,
    has_consent: bool,
}

impl MarkingWrite {
    /// Must be called before the command runs.
    pub(super) fn of(command: &TwinCommand, twin: &Twin, definitions: &Definitions) -> Self {
        if !definitions.may_have_marks() || !may_write_tags(command) || twin.id().is_move_placeholder() {
            return Self::default();
        }
        let writer = writer_of(command);
        let predecessor = writer.and_then(|Writer { predecessor, .. }| predecessor.as_ref());

        let mut former = definitions.selected_limits(TwinFields::Live(twin));
        former.retain(|limit| has_reading(twin, limit));
        if let (Some(old), TwinCommand::PutBriefly { tags: Some(Value::Object(tags)), .. }) =
            (predecessor, command.bare())
        {
            let inherited = definitions.selected_limits(TwinFields::Live(&draft(&old.id, &old.site, tags)));
            former.extend(inherited.into_iter().filter(|limit| limit.is_required));
            let unselected = |(path, template)| SelectedLimit { path, template, is_required: true, series: None };
            former.extend(old.marked.iter().cloned().map(unselected));
        }

        let has_consent = writer.is_some_and(|writer| writer.consent.allows(LossKind::Coverage));
        Self { former, has_predecessor: predecessor.is_some(), has_consent }
    }
}

fn has_reading(twin: &Twin, limit: &SelectedLimit) -> bool {
    twin.scalar(SectionKind::Reported, &limit.path).is_some()
}

/// Sets and renews a twin's mark.
pub(super) struct Marks<'t> {
    pub(super) mark: Tracked<'t, Option<Box<Mark>>>,
    pub(super) write: MarkingWrite,
}

impl Marks<'_> {
    pub(super) fn limits(&self, definitions: &Definitions) -> Vec<MarkedLimit> {
        let marked = self.mark.iter().filter(|mark| !mark.is_outdated(definitions)).flat_map(|mark| &mark.properties);
        marked.map(|marked| (marked.path.clone(), marked.template.clone())).collect()
    }

    /// Marks each property that has a binding limit, once the twin has a reading of it or has taken another's place.
    pub(super) fn follow(&mut self, turn: &mut Turn<'_, '_>, steps: &[(u64, Point)]) {
        let limits = &turn.selection.limits;
        let twin = turn.hooked.twin();
        let known = |limit: &SelectedLimit| self.mark.as_ref()?.of(&limit.path);
        let start_s = |limit: &SelectedLimit| Some(step_of(steps, limit.series?)?.start_s);
        let is_successor = || self.write.has_predecessor || TwinFields::Live(twin).is_successor();
        let is_due = |limit: &&SelectedLimit| match known(limit) {
            Some(marked) => marked.template != limit.template || marked.step.map(|(at, _)| at) != start_s(limit),
            None => has_reading(twin, limit) || limit.is_required && is_successor(),
        };

        let renews =
            self.write.has_consent || self.mark.as_ref().is_some_and(|mark| mark.is_outdated(turn.definitions));
        let is_settled = !renews && self.write.former.is_empty() && !limits.iter().any(|limit| is_due(&limit));
        if is_settled || !turn.environment.keeps_marks() {
            return;
        }

        let mut mark = self.mark.as_deref().cloned().unwrap_or_default();
        for limit in self.write.former.iter().filter(|limit| known(limit).is_none()).chain(limits.iter().filter(is_due))
        {
            let kept = known(limit).and_then(|marked| marked.step).filter(|(at, _)| Some(*at) == start_s(limit));
            let step = kept.or_else(|| Some((start_s(limit)?, turn.now())));
            mark.properties.retain(|marked| marked.path != limit.path);
            mark.properties.push(MarkedProperty { path: limit.path.clone(), template: limit.template.clone(), step });
        }
        if renews {
            mark.properties.retain(|marked| limits.iter().any(|limit| limit.path == marked.path));
        }
        mark.revision = turn.definitions.revision;

        let mark = (!mark.properties.is_empty()).then(|| Box::new(mark));
        if mark != *self.mark {
            *self.mark.edit(turn) = mark;
        }
    }
}
