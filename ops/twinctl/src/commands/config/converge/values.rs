//! Compares a twin's values with the last applied values and with the values that the folder specifies. No I/O.
//!
//! Hashes of the last applied values are stored in a twin only once they cannot be derived from its templates, so
//! millions of untouched shelf labels need no write.
//!
//! **Invariant:** a value and its hash are written in one patch, so an applied value never looks as if it was set by
//! hand.

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{Context, Digest, SHA256};
use serde::{Deserialize, Serialize};
use serde_json::json;
use twin_automation::APPLIED_TAG;
use twin_core::ids::TwinId;
use twin_core::json::to_compact;
use twin_core::section::SectionKind;
use twin_core::value::{Members, Number, Value};

/// The stages of writes, in order. Sites and definitions are stored after `Replacements`, so no rule reads a tag that
/// twins lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::commands::config) enum Stage {
    Tags,
    Replacements,
    Creations,
    Desired,
    TagRemovals,
    Deletions,
    MoveEnds,
}

/// The stages whose writes are patches to an existing twin.
pub(super) const PATCH_STAGES: [Stage; 3] = [Stage::Tags, Stage::Desired, Stage::TagRemovals];

/// The hashes of top-level values, by name. An absent value has an empty hash.
type Hashes = BTreeMap<Box<str>, String>;

/// The `lastApplied` tag. The node reads all members except the hashes, for record keeping and coverage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Applied {
    pub(super) tags: Hashes,
    pub(super) desired: Hashes,
    /// The id under which a table lists the device. A replacement inherits it.
    pub(super) row: Option<TwinId>,
    /// The device's former id.
    pub(super) was: Option<TwinId>,
    /// Set while the old twin, whose id is `was`, has yet to be deleted.
    pub(super) is_moving: Option<bool>,
    /// The new twin's id. Set on the old twin before a move.
    pub(super) moved_to: Option<TwinId>,
    pub(super) offset: Option<Members>,
    /// Set to the twin's own id when its row is removed. Nobody is then told that the device has stopped reporting. A
    /// replacement twin has a different id, so it is not affected.
    pub(super) removed: Option<TwinId>,
}

/// A twin's tags and converging desired properties.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Values {
    /// The tags, excluding `lastApplied`.
    pub(super) tags: Members,
    pub(super) desired: Members,
    pub(super) applied: Applied,
}

/// A twin's value that differs from the folder's.
#[derive(Debug, PartialEq)]
pub(super) struct Difference {
    pub(super) kind: SectionKind,
    pub(super) name: Box<str>,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Written,
    /// The twin's value was set by hand, and the folder's value has not changed.
    Kept,
    /// The value was set by hand, and the folder's value has changed too.
    Contested,
}

/// Computes a 48-bit hash of a value. Equal numbers, such as 3 and 3.0, have the same hash.
fn hash(value: Option<&Value>) -> String {
    fn feed(context: &mut Context, value: &Value) {
        match value {
            Value::Object(members) => {
                for (name, member) in members {
                    context.update(format!("{{{name} ").as_bytes());
                    feed(context, member);
                }
            }
            Value::Array(items) => {
                context.update(b"[");
                for item in items {
                    feed(context, item);
                }
            }
            Value::Number(Number::Integer(number)) => context.update(&(*number as f64).to_be_bytes()),
            Value::Number(Number::Float(number)) => context.update(&(number + 0.0).to_be_bytes()),
            other => context.update(to_compact(other).as_bytes()),
        }
        context.update(b";");
    }

    let Some(value) = value else { return String::new() };
    let mut context = Context::new(&SHA256);
    feed(&mut context, value);
    short(context.finish())
}

pub(super) fn short(hash: Digest) -> String {
    format!("{:012x}", hash.as_ref()[..6].iter().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte)))
}

/// Returns the merge patch that turns `old` into `new`.
pub(super) fn patch(old: &Members, new: &Members) -> Members {
    let removed = old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), Value::Null));
    let changed = new.iter().filter(|(name, value)| old.get(*name) != Some(*value)).map(|(name, value)| {
        match (old.get(name), value) {
            (Some(Value::Object(old)), Value::Object(new)) => (name.clone(), Value::Object(patch(old, new))),
            _ => (name.clone(), value.clone()),
        }
    });
    removed.chain(changed).collect()
}

impl Values {
    pub(super) fn section(&self, kind: SectionKind) -> &Members {
        if kind == SectionKind::Tags { &self.tags } else { &self.desired }
    }

    fn section_mut(&mut self, kind: SectionKind) -> (&mut Members, &mut Hashes) {
        if kind == SectionKind::Tags {
            (&mut self.tags, &mut self.applied.tags)
        } else {
            (&mut self.desired, &mut self.applied.desired)
        }
    }

    /// Records the hash of each value of the `stored` templates as last applied, unless a hash is already recorded.
    /// Must be called before the templates change.
    pub(super) fn pin(&mut self, stored: &Self) {
        for kind in [SectionKind::Tags, SectionKind::Desired] {
            for (name, value) in stored.section(kind) {
                self.section_mut(kind).1.entry(name.clone()).or_insert_with(|| hash(Some(value)));
            }
        }
    }

    /// Returns the twin's values after each of the [`PATCH_STAGES`], and their differences from `wanted`. Only the
    /// `listed` desired properties are compared.
    pub(super) fn converge(
        mut self,
        wanted: &Self,
        listed: &[String],
        overwrites: bool,
    ) -> ([Self; 3], Vec<Difference>) {
        let mut differences = Vec::new();
        for kind in [SectionKind::Tags, SectionKind::Desired] {
            let (present, hashes) = self.section_mut(kind);
            let names: BTreeSet<_> = hashes.keys().chain(wanted.section(kind).keys()).cloned().collect();
            for name in
                names.into_iter().filter(|name| kind == SectionKind::Tags || listed.iter().any(|one| **one == **name))
            {
                let new = wanted.section(kind).get(&name);
                let new_hash = hash(new);
                let last = hashes.entry(name.clone()).or_default();
                let is_unmanaged = last.is_empty() && new.is_none();
                if present.get(&name) == new || is_unmanaged {
                    *last = new_hash;
                } else if overwrites || hash(present.get(&name)) == *last {
                    differences.push(Difference { kind, name, outcome: Outcome::Written });
                } else {
                    let outcome = if *last == new_hash { Outcome::Kept } else { Outcome::Contested };
                    *last = new_hash;
                    differences.push(Difference { kind, name, outcome });
                }
            }
        }

        let stages = PATCH_STAGES.map(|stage| {
            for Difference { kind, name, .. } in differences.iter().filter(|one| one.outcome == Outcome::Written) {
                let new = wanted.section(*kind).get(name);
                let due = match (kind, new) {
                    (SectionKind::Tags, Some(_)) => Stage::Tags,
                    (SectionKind::Tags, None) => Stage::TagRemovals,
                    _ => Stage::Desired,
                };
                if due == stage {
                    let (values, hashes) = self.section_mut(*kind);
                    hashes.insert(name.clone(), hash(new));
                    values.remove(name);
                    values.extend(new.map(|new| (name.clone(), new.clone())));
                }
            }
            self.clone()
        });
        (stages, differences)
    }

    /// Returns whether a desired property still has its last applied value.
    pub(super) fn is_as_applied(&self, name: &str) -> bool {
        self.applied.desired.get(name) == Some(&hash(self.desired.get(name)))
    }

    /// Returns the tags as the twin stores them, including `lastApplied`.
    pub(super) fn all_tags(&self) -> Members {
        let mut applied = Members::deserialize(json!(self.applied)).unwrap_or_default();
        applied.retain(|_, value| *value != Value::Null && *value != Value::empty_object());
        let mut tags = self.tags.clone();
        tags.extend((!applied.is_empty()).then(|| (APPLIED_TAG.into(), Value::Object(applied))));
        tags
    }

    /// Returns the tags that bear on coverage, which leaves out the hashes.
    pub(super) fn audited_tags(&self) -> Members {
        let Applied { offset, removed, .. } = self.applied.clone();
        let applied = Members::deserialize(json!({"offset": offset, "removed": removed})).unwrap_or_default();
        self.tags.clone().into_iter().chain([(APPLIED_TAG.into(), Value::Object(applied))]).collect()
    }

    /// Returns the request body that patches these values to `new`.
    pub(super) fn patch_to(&self, new: &Self) -> serde_json::Value {
        let sections =
            [("tags", patch(&self.all_tags(), &new.all_tags())), ("desired", patch(&self.desired, &new.desired))];
        sections.into_iter().filter(|(_, patch)| !patch.is_empty()).map(|(name, patch)| (name, json!(patch))).collect()
    }
}
