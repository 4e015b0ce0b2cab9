//! Decides whether a change of a twin, or of the definitions, weakens one of the twin's binding limits.
//!
//! **Invariant:** writes of tags, swaps and previews of definitions all use [`LimitChange::loss`].

use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_core::twin::Twin;
use twin_core::value::Members;

use super::own_limits::number;
use super::{APPLIED_TAG, Definitions, InitialValues, Side, TwinLimit, draft};
use crate::fields::TwinFields;

/// A twin under a set of definitions.
#[derive(Clone, Copy)]
pub struct TwinUnder<'a>(pub &'a Definitions, pub TwinFields<'a>);

/// A twin before and after a change of its tags, id, site or definitions.
pub struct LimitChange<'a> {
    /// The twin as it is.
    pub before: TwinUnder<'a>,
    /// The twin as it would be.
    pub after: TwinUnder<'a>,
    /// Whether a new number in a limit's tag was chosen for this twin. It was not if many twins get the same tags.
    pub names_own_limits: bool,
    /// Whether the property counts as watched although the twin has no reading of it.
    pub is_marked: &'a dyn Fn(&Path) -> bool,
}

/// A binding limit that a twin loses, or that gets looser.
#[derive(Debug, PartialEq, Eq)]
pub struct LimitLoss {
    /// The template of the limit.
    pub template: DefinitionName,
    /// What happens to the twin.
    pub reason: String,
}

impl LimitChange<'_> {
    /// The first loss that the change does not name.
    pub fn loss(&self) -> Option<LimitLoss> {
        let TwinUnder(definitions, twin) = self.before;
        definitions.binding_limits(twin).into_iter().find_map(|limit| {
            let reason = self.effect_on(limit)?;
            let path = &limit.property.path;
            let is_watched = twin.section(SectionKind::Reported, path).is_some() || (self.is_marked)(path);
            (is_watched && !twin.is_retired()).then(|| LimitLoss { template: limit.template().clone(), reason })
        })
    }

    fn effect_on(&self, old: TwinLimit<'_>) -> Option<String> {
        let (TwinUnder(_, before), TwinUnder(definitions, after)) = (self.before, self.after);
        let name = &old.property.name;
        let limits = definitions.binding_limits(after);
        let Some(new) = limits.into_iter().find(|new| new.property.name == *name) else {
            return Some(format!("{name} would have no binding limit"));
        };
        if old.watch().is_some() && new.watch().is_none() {
            return Some(format!("{name} would have no watch"));
        } else if after.is_retired() {
            return Some("without its row, nobody would be told when it stops reporting".to_owned());
        }

        let offset = Path::from_keys([APPLIED_TAG, "offset", old.property.path.keys().last()?]);
        let [had_offset, has_offset] = [before, after].map(|twin| twin.section(SectionKind::Tags, &offset).is_some());
        if had_offset && !has_offset && !before.is_taking_over() {
            return Some(format!("{name} would lose its calibration offset"));
        }

        Side::ALL.into_iter().find_map(|side| {
            let from = old.bound(side, before)?;
            let Some(to) = new.bound(side, after) else { return Some(format!("{name} would have no {}", side.name())) };
            let is_loss = side.is_beyond(to, from) && !self.is_named(side, old, new);
            is_loss.then(|| format!("the {} of {name} would go from {from} to {to}", side.name()))
        })
    }

    /// Whether the change sets the new limit: in the twin's own tag, or in the template that already gave the limit.
    fn is_named(&self, side: Side, old: TwinLimit<'_>, new: TwinLimit<'_>) -> bool {
        let (TwinUnder(_, before), TwinUnder(_, after)) = (self.before, self.after);
        let own = |limit: TwinLimit<'_>, twin| number(limit.own(side, twin)?.1);
        match own(new, after) {
            Some(value) => self.names_own_limits && own(new, before) != Some(value),
            None => own(old, before).is_none() && old.fixed_by(side) == new.fixed_by(side),
        }
    }

    /// Describes an own limit that the change sets to an implausible value.
    pub fn stray_limit(&self) -> Option<String> {
        let known = self.before.stray_limits();
        let (tag, fault) = self.after.stray_limits().into_iter().find(|stray| !known.contains(stray))?;
        Some(format!("tags.{tag}: {fault}"))
    }
}

impl TwinUnder<'_> {
    /// The tags of the twin's implausible own limits, each with its fault.
    fn stray_limits(self) -> Vec<(String, String)> {
        let limits = self.0.binding_limits(self.1);
        let sides = limits.into_iter().flat_map(|limit| Side::ALL.map(|side| (limit, side)));
        sides
            .filter_map(|(limit, side)| Some((limit.tag(side)?.to_owned(), limit.range_fault(side, self.1)?)))
            .collect()
    }
}

impl Definitions {
    /// Describes why `tag` is an implausible own limit for a twin with these `tags`.
    pub fn stray_limit(&self, id: &TwinId, site: &SiteId, tags: &Members, tag: &str) -> Option<String> {
        let strays = TwinUnder(self, TwinFields::Live(&draft(id, site, tags))).stray_limits();
        strays.into_iter().find(|(own, _)| own == tag).map(|(_, fault)| fault)
    }

    /// Describes the first limit of `old` that `new` would not have in its place.
    pub fn loss_of_swap(&self, old: SwappedTwin<'_>, new: SwappedTwin<'_>) -> Option<String> {
        let (old, new) = (draft(old.0, old.1, old.2), self.completed(new));
        let [before, after] = [&old, &new].map(|twin| TwinUnder(self, TwinFields::Live(twin)));
        let change = LimitChange { before, after, names_own_limits: false, is_marked: &|_| true };
        change.loss().map(|loss| loss.reason).or_else(|| change.stray_limit())
    }

    /// Names a property that has a binding limit for `twin`, but not for `other`.
    pub fn limit_only_of(&self, twin: SwappedTwin<'_>, other: SwappedTwin<'_>) -> Option<&str> {
        let [own, others] = [twin, other].map(|(id, site, tags)| {
            let limits = self.binding_limits(TwinFields::Live(&draft(id, site, tags)));
            limits.into_iter().map(|limit| limit.property.name.as_str()).collect::<Vec<_>>()
        });
        own.into_iter().find(|name| !others.contains(name))
    }

    /// Drafts a new twin, with the tags that its templates add.
    fn completed(&self, (id, site, tags): SwappedTwin<'_>) -> Twin {
        let mut all = tags.clone();
        InitialValues::fill(&mut all, &self.initial_values(id, site, tags).tags);
        draft(id, site, &all)
    }
}

/// The id, site and tags of a twin in a replacement or a move.
pub type SwappedTwin<'a> = (&'a TwinId, &'a SiteId, &'a Members);
