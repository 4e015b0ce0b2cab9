//! The version of each of a thing's shadows.
//!
//! **Invariant:** no shadow's version exceeds the twin's [state version](crate::view::TwinView::state_version). A twin
//! that stores no shadow versions uses its state version for all shadows. So no version decreases when a twin begins to
//! store shadow versions, or loses them in a restore.

use std::collections::{BTreeMap, BTreeSet};

use super::{SHADOWS, is_reserved};
use crate::op::Op;
use crate::path::Path;
use crate::record;
use crate::section::{PropertyMetadata, Section, SectionTreeNode};

/// Names of shadows.
pub(crate) type ShadowNames = BTreeSet<Box<str>>;

record! {
    /// The versions of a thing's shadows. The classic shadow's version is derived from the state version, so writes to
    /// the classic shadow need not update this record.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ShadowVersions {
        /// The number of increments of the state version that did not advance the classic shadow's version.
        skipped: u64,
        /// The version of each named shadow that exists.
        named: BTreeMap<Box<str>, u64>,
        /// The version of every named shadow that does not exist. A newly created shadow counts up from this value.
        floor: u64,
    }
}

/// The shadows that a change of one section has written.
#[derive(Debug, Default)]
pub(crate) struct WrittenShadows {
    classic: bool,
    named: ShadowNames,
}

impl WrittenShadows {
    /// Finds the shadows that a change's effective operations write.
    pub(crate) fn of<S: PropertyMetadata>(ops: &[Op], before: &Section<S>, after: &Section<S>) -> Self {
        let mut written = Self::default();
        for op in ops {
            let keys = op.path().keys();
            written.classic |= keys.first().is_none_or(|key| !is_reserved(key));
            match keys {
                [first, ..] if **first != *SHADOWS => {}
                [_, name, ..] => written.named.extend([name.clone()]),
                _ => written.named.extend(shadow_names(before).chain(shadow_names(after))),
            }
        }
        written
    }

    /// Was the classic shadow written, and no other?
    pub(crate) fn is_only_classic(&self) -> bool {
        self.classic && self.named.is_empty()
    }
}

/// The names of the named shadows that have an entry in this section.
pub(crate) fn shadow_names<S: PropertyMetadata>(section: &Section<S>) -> impl Iterator<Item = Box<str>> {
    let shadows = match section.node(&Path::from_keys([SHADOWS])) {
        Some(SectionTreeNode::Object(shadows)) => Some(shadows.members()),
        _ => None,
    };
    shadows.into_iter().flatten().map(|(name, _)| name.into())
}

impl ShadowVersions {
    /// Starts tracking versions: every shadow begins at the twin's state version.
    pub(crate) fn begin(state_version: u64, existing: ShadowNames) -> Self {
        let named = existing.into_iter().map(|name| (name, state_version)).collect();
        Self { skipped: 0, named, floor: state_version }
    }

    /// The version of the named shadow, or of the classic shadow if `name` is `None`.
    pub fn of(&self, name: Option<&str>, state_version: u64) -> u64 {
        match name {
            Some(name) => self.named.get(name).copied().unwrap_or(self.floor),
            None => state_version.saturating_sub(self.skipped),
        }
    }

    /// Accounts for one increment of the state version. `existing` are the named shadows that exist afterwards.
    pub(crate) fn count(&mut self, written: &WrittenShadows, existing: &ShadowNames) {
        self.skipped += u64::from(!written.classic);

        let floor = self.floor;
        for name in &written.named {
            let version = self.named.remove(name).unwrap_or(floor) + 1;
            if existing.contains(name) {
                self.named.insert(name.clone(), version);
            } else {
                self.floor = self.floor.max(version);
            }
        }
    }

    /// Undoes one of the two version increments of an update that wrote both `desired` and `reported` of these shadows,
    /// so that the update counts once.
    pub(crate) fn merge_steps(&mut self, written: &WrittenShadows) {
        self.skipped += u64::from(written.classic);
        for name in &written.named {
            if let Some(version) = self.named.get_mut(name) {
                *version -= 1;
            }
        }
    }
}
