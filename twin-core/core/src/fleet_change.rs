//! A single twin's part in a fleet change, which changes many twins.
//!
//! The twin executes its step and hands a record of the step to the owning cell, which commits the step and the record
//! in one log entry. So the change takes effect once per twin, even if a node fails partway through.

use serde::{Deserialize, Serialize};

use crate::convergence::Convergence;
use crate::ids::SiteId;
use crate::numbers::ChangeOrder;
use crate::numbers::Version;
use crate::op::Op;
use crate::path::Path;
use crate::recovery::CounterRaise;
use crate::section::{PropertyMetadata, Section, SectionKind, Versioned};
use crate::value::Value;
use crate::view::{StoredTwin, ViewError};

/// A single twin's step in a change of many twins.
#[derive(Clone, Debug, PartialEq)]
pub struct FleetChangeStep {
    /// Number of the change.
    pub change: u64,
    /// The change's position among all changes, in order of their start; `None` if the change was stored without one.
    pub order: Option<ChangeOrder>,
    /// The site in which the change found the twin. A twin that is now in another site is not changed.
    pub site: SiteId,
    /// The action to apply to the twin.
    pub work: FleetChangeAction,
}

/// The action that a change of many twins applies to one twin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum FleetChangeAction {
    /// RFC 7396 merge patches.
    Merge {
        /// Merge patch of `tags`.
        tags: Option<Value>,
        /// Merge patch of `desired`.
        desired: Option<Value>,
    },
    /// Reverts the properties that an earlier change set, except those that have been overwritten since.
    Undo(Vec<FleetChangedProperty>),
    /// A merge patch for a twin that a price list selected by its tags. The patch is skipped if those tags have changed
    /// since.
    MergeIfTagged {
        /// The tags that selected the twin, with their expected values.
        tags: Vec<(Path, Value)>,
        /// Merge patch of `desired`.
        desired: Option<Value>,
    },
}

/// Record of a step that was carried out, to be committed together with it.
#[derive(Clone, Debug, PartialEq)]
pub struct FleetStepDone {
    /// Number of the change.
    pub change: u64,
    /// Site of the twin.
    pub site: SiteId,
    /// The properties that the step addressed, including those that it skipped.
    pub touched: Vec<FleetChangedProperty>,
}

crate::record! {
    /// A property that a step of a fleet change addressed.
    #[derive(Clone, Debug, PartialEq)]
    pub struct FleetChangedProperty {
        /// The property's path in its section.
        pub path: Path,
        /// State in which the change left the property.
        pub left: PropertyAfterChange,
        /// The previous value, for a revert; `None` if the step did not change the property.
        pub before: Option<ValueBeforeChange> = None,
    }
}

/// State in which a change left a property.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PropertyAfterChange {
    /// The property is set in `desired`, and this is the version that set it. Version 0 is a sentinel for a property
    /// that the change skipped.
    Desired(Version),
    /// The property is absent from `desired` as of this version.
    Undesired(Version),
    /// The property has this value in `tags`, which have no per-property versions; `None` if it is absent.
    Tag(Option<Value>),
}

crate::record! {
    /// The value that a change overwrote.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ValueBeforeChange {
        /// The number of leading keys of the property's path that locate `value`. Less than the path's length if the
        /// change had to create parent objects.
        pub keys: usize,
        /// The value; `None` if the path did not exist.
        pub value: Option<Value>,
    }
}

impl FleetChangedProperty {
    /// Creates the record of a property that the change has skipped, with version 0 as a sentinel. No stored property
    /// has that version, so every release treats the skipped property as superseded.
    pub(crate) fn skipped(path: Path) -> Self {
        Self { path, left: PropertyAfterChange::Desired(Version::new(0)), before: None }
    }

    /// Returns the record for `new`, a copy of the twin `old`. A property that was overwritten in `old`, or was not
    /// copied, counts as skipped.
    pub fn for_copy(&self, old: &StoredTwin<'_>, new: &StoredTwin<'_>) -> Result<Self, ViewError> {
        let is_copied = old.value(SectionKind::Desired, &self.path)? == new.value(SectionKind::Desired, &self.path)?;
        let mut before = self.before.clone();
        let left = match self.left {
            PropertyAfterChange::Tag(_) => self.left.clone(),
            _ if old.follows(self)? == Convergence::Superseded || !is_copied => {
                return Ok(Self::skipped(self.path.clone()));
            }
            PropertyAfterChange::Undesired(_) => PropertyAfterChange::Undesired(new.version(SectionKind::Desired)?),
            PropertyAfterChange::Desired(version) => {
                // The copy's versions do not show that others have written into an object that the change created.
                if let Some(before) = &mut before {
                    let created = Path::from_keys(self.path.keys().iter().take(before.keys).cloned());
                    if old.changed_by(SectionKind::Desired, &created)? != Some(version) {
                        *before = ValueBeforeChange { keys: self.path.keys().len(), value: None };
                    }
                }
                PropertyAfterChange::Desired(new.changed_by(SectionKind::Desired, &self.path)?.unwrap_or_default())
            }
        };
        Ok(Self { path: self.path.clone(), left, before })
    }

    /// Raises the recorded version into the version range of a later lineage.
    pub fn raise(&mut self, raise: CounterRaise) {
        if let PropertyAfterChange::Desired(version) | PropertyAfterChange::Undesired(version) = &mut self.left {
            *version = Version::new(raise.number(version.get()));
        }
    }
}

impl FleetChangeAction {
    /// Approximate size of the action in bytes, as charged to the admission budget.
    pub fn size_bytes(&self) -> usize {
        let value = |value: &Option<Value>| value.as_ref().map_or(0, crate::json::compact_len);
        match self {
            Self::Merge { tags, desired } => value(tags) + value(desired),
            Self::MergeIfTagged { tags, desired } => 64 * tags.len() + value(desired),
            Self::Undo(touched) => touched
                .iter()
                .map(|touched| 32 + touched.before.as_ref().map_or(0, |before| value(&before.value)))
                .sum(),
        }
    }
}

/// The value that an operation is about to overwrite: the value at its path, or at the first prefix of the path that is
/// missing or not an object.
pub(crate) fn value_before<S: PropertyMetadata>(section: &Section<S>, op: &Op) -> ValueBeforeChange {
    let path = op.path();
    for keys in 1..=path.keys().len() {
        let place = Path::from_keys(path.keys()[..keys].iter().cloned());
        match section.node(&place) {
            Some(crate::section::SectionTreeNode::Object(_)) if keys < path.keys().len() => {}
            node => return ValueBeforeChange { keys, value: node.map(crate::section::SectionTreeNode::to_value) },
        }
    }
    ValueBeforeChange { keys: path.keys().len(), value: None }
}

/// Builds the merge patch that reverts each property that is unmodified since the change; `None` if there is no such
/// property. `is_left` returns whether the node at a path (the property itself or one of its ancestors) is unmodified
/// since the change.
pub(crate) fn undo_patch<S: PropertyMetadata>(
    section: &Section<S>,
    touched: &[FleetChangedProperty],
    is_left: impl Fn(&Section<S>, &FleetChangedProperty, &Path) -> bool,
) -> Option<Value> {
    let mut patch = None;
    for property in touched {
        let Some(before) = &property.before else { continue };
        if !is_left(section, property, &property.path) {
            continue;
        }
        let whole = Path::from_keys(property.path.keys().iter().take(before.keys).cloned());
        // If the change created a parent object and other writers have modified that object since, remove only this
        // property.
        let (at, value) =
            if is_left(section, property, &whole) { (&whole, before.value.clone()) } else { (&property.path, None) };
        let nested = at.keys().iter().rev().fold(value.unwrap_or_default(), |value, key| {
            Value::Object(std::iter::once((key.clone(), value)).collect())
        });
        combine(patch.get_or_insert_with(Value::empty_object), nested);
    }
    patch
}

/// Removes from a merge patch the leaves for which `is_skipped` holds, and appends their paths to `skipped`. Returns
/// the rest of the patch, or `None` if nothing is left.
pub(crate) fn without_skipped(
    patch: Value,
    at: &Path,
    is_skipped: &impl Fn(&Path) -> bool,
    skipped: &mut Vec<Path>,
) -> Option<Value> {
    match patch {
        Value::Object(members) if !members.is_empty() => {
            let kept = members.into_iter().filter_map(|(key, value)| {
                let value = without_skipped(value, &at.child(&key), is_skipped, skipped)?;
                Some((key, value))
            });
            Some(Value::Object(kept.collect())).filter(|kept| *kept != Value::empty_object())
        }
        _ if !at.is_root() && is_skipped(at) => {
            skipped.push(at.clone());
            None
        }
        leaf => Some(leaf),
    }
}

/// Merges the patch `other` into `patch`. Nulls stay in the result, and `other` wins conflicts.
pub(crate) fn combine(patch: &mut Value, other: Value) {
    match (patch, other) {
        (Value::Object(members), Value::Object(others)) => {
            for (key, value) in others {
                match members.get_mut(&key) {
                    Some(member) => combine(member, value),
                    None => {
                        members.insert(key, value);
                    }
                }
            }
        }
        (patch, other) => *patch = other,
    }
}

/// Returns true if the node of `desired` at `at` (the property or one of its ancestors) is unmodified since the change.
pub(crate) fn is_left_in_desired(section: &Section<Versioned>, touched: &FleetChangedProperty, at: &Path) -> bool {
    match (&touched.left, section.node(at)) {
        (PropertyAfterChange::Desired(version), Some(node)) => node.stamp().version == *version,
        (PropertyAfterChange::Undesired(_), None) => true,
        _ => false,
    }
}

/// Returns true if the value of `tags` at `at` (the property or one of its ancestors) still equals the value that the
/// change wrote.
pub(crate) fn is_left_in_tags<S: PropertyMetadata>(
    section: &Section<S>,
    touched: &FleetChangedProperty,
    at: &Path,
) -> bool {
    let PropertyAfterChange::Tag(left) = &touched.left else { return false };
    let below = touched.path.keys().iter().skip(at.keys().len()).rev();
    let left = left.as_ref().map(|left| {
        below.fold(left.clone(), |value, key| Value::Object(std::iter::once((key.clone(), value)).collect()))
    });
    section.get(at) == left
}
