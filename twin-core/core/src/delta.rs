//! `desired`, with the bookkeeping needed to send a gateway exactly the changes that it missed.
//!
//! Each leaf records the version that set it, and each object the version that created it. A removed key leaves a
//! tombstone (`graves` in the code). For a gateway at version V, a leaf newer than V becomes a `Set`, an object created
//! after V a `Replace`, and a tombstone newer than V a `Remove`. The number and size of tombstones are bounded.
//! Evicting the oldest tombstone raises the *delta floor*, the version below which a gateway gets a snapshot.
//!
//! A receiver of merge patches must also know where one object has replaced another, since a patch would merge the two.
//! So the paths of removed objects are stored too, within the same bounds, even if those paths now hold other values.
//!
//! **Invariant:** for every V at or above the floor, every property that existed at V and no longer exists is covered
//! by a tombstone newer than V, or by a node newer than V at or above its path.

mod restored;

use serde::{Deserialize, Serialize};

use self::restored::Restored;
use crate::command::DesiredDelta;
use crate::limits::{OPS_MAX, TOMBSTONES_BYTES_MAX, TOMBSTONES_MAX};
use crate::numbers::{Version, WallTime};
use crate::op::Op;
use crate::path::Path;
use crate::refusal::Refusal;
use crate::section::{Section, SectionTreeNode, SectionTreeObject, Versioned};

/// A removed property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The path of the removed property.
    pub path: Path,
    /// The version that removed the property.
    pub version: Version,
}

crate::record! {
    /// The `desired` section.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Desired {
        /// The section's tree, with a version for each node.
        section: Section<Versioned>,
        /// The delta floor: a gateway with a lower version gets a snapshot.
        floor: Version,
        /// Tombstones of removed properties, oldest first. None of their paths currently exists.
        graves: Vec<Tombstone> = Vec::new(),
        /// The paths of removed objects, oldest first, each path once. A path may hold another value by now.
        objects_gone: Vec<Tombstone> = Vec::new(),
        /// The state that is kept after the latest restore. Set from the restore until the first attach or, if the
        /// device is held, until its hold ends.
        restored: Option<Box<Restored>> = None,
    }
}

impl Desired {
    /// An empty section at its first version.
    pub fn new(version: Version, now: WallTime) -> Self {
        Self::with_first(Section::new(version, now))
    }

    /// Wraps a section whose first version already has values.
    pub(crate) fn with_first(section: Section<Versioned>) -> Self {
        Self { floor: section.version(), section, graves: Vec::new(), objects_gone: Vec::new(), restored: None }
    }

    /// The versioned tree.
    pub fn section(&self) -> &Section<Versioned> {
        &self.section
    }

    /// The delta floor: a gateway with a lower version gets a snapshot.
    pub fn floor(&self) -> Version {
        self.floor
    }

    /// Discards all tombstones and raises the floor, so that all versions below the current one get a snapshot.
    fn reset_delta_floor(&mut self) {
        self.floor = self.section.version();
        self.graves.clear();
        self.objects_gone.clear();
    }

    /// Like [`Section::apply`], and also records tombstones.
    pub fn apply(&mut self, ops: Vec<Op>, now: WallTime) -> Result<Option<Vec<Op>>, Refusal> {
        self.apply_by(Section::apply, ops, now)
    }

    /// Like [`Section::apply_again`], and also records tombstones.
    pub fn apply_again(&mut self, ops: Vec<Op>, now: WallTime) -> Result<Option<Vec<Op>>, Refusal> {
        self.apply_by(Section::apply_again, ops, now)
    }

    fn apply_by(
        &mut self,
        apply: impl FnOnce(&mut Section<Versioned>, Vec<Op>, WallTime) -> Result<Option<Vec<Op>>, Refusal>,
        ops: Vec<Op>,
        now: WallTime,
    ) -> Result<Option<Vec<Op>>, Refusal> {
        let previous = ops.iter().any(|op| self.may_remove_objects(op)).then(|| self.section.clone());
        let effective = apply(&mut self.section, ops, now)?;
        for op in effective.iter().flatten() {
            self.update_tombstones(op);
            let ended =
                |previous: &Section<Versioned>| matches!(previous.node(op.path()), Some(SectionTreeNode::Object(_)));
            if !matches!(op, Op::Replace { .. }) && previous.as_ref().is_some_and(ended) {
                self.objects_gone.retain(|gone| gone.path != *op.path());
                self.objects_gone.push(Tombstone { path: op.path().clone(), version: self.section.version() });
            }
        }
        self.evict_tombstones();
        Ok(effective)
    }

    /// Returns true if the operation may remove or overwrite an object. Always true for a `Replace`, since it is
    /// applied as a diff that can touch anything below its path.
    fn may_remove_objects(&self, op: &Op) -> bool {
        matches!(op, Op::Replace { .. }) || matches!(self.section.node(op.path()), Some(SectionTreeNode::Object(_)))
    }

    fn update_tombstones(&mut self, op: &Op) {
        let version = self.section.version();
        match op {
            Op::Remove { path } => {
                self.graves.retain(|tombstone| !path.covers(&tombstone.path));
                self.graves.push(Tombstone { path: path.clone(), version });
            }
            Op::Set { path, .. } => self.drop_tombstones_at(path),
            Op::Replace { path, .. } => {
                let born = match self.section.node(path) {
                    Some(SectionTreeNode::Object(object)) => object.born(),
                    _ => Version::default(),
                };
                if born == version {
                    self.drop_tombstones_at(path);
                } else {
                    // `Section::apply` returns a `Replace` of an existing object only if the diff exceeds the maximum
                    // number of operations. The diff's removals may then exceed the tombstone limit too, so gateways at
                    // older versions get a snapshot.
                    self.reset_delta_floor();
                }
            }
        }
    }

    /// Removes the tombstones at, above and below a path that has just been set.
    fn drop_tombstones_at(&mut self, path: &Path) {
        self.graves.retain(|tombstone| !path.covers(&tombstone.path) && !tombstone.path.covers(path));
    }

    fn evict_tombstones(&mut self) {
        let bytes = |graves: &[Tombstone]| -> usize {
            graves.iter().flat_map(|tombstone| tombstone.path.keys()).map(|key| key.len() + 2).sum()
        };
        for graves in [&mut self.graves, &mut self.objects_gone] {
            while graves.len() > TOMBSTONES_MAX || bytes(graves) > TOMBSTONES_BYTES_MAX {
                self.floor = self.floor.max(graves.remove(0).version);
            }
        }
    }

    /// The changes since version `since`. Returns a snapshot if `since` is below the floor or above the current
    /// version, or if the delta would exceed the maximum number of operations. A held device instead gets only the
    /// properties written since the restore, or a snapshot without its held prices.
    pub fn delta(&self, since: Version) -> DesiredDelta {
        if let Some(delta) = self.held_delta(since) {
            return delta;
        }
        let to = self.section.version();
        if since < self.floor || since > to {
            return self.snapshot(since);
        }
        let mut ops: Vec<Op> = self
            .graves
            .iter()
            .filter(|tombstone| tombstone.version > since)
            .map(|tombstone| Op::Remove { path: tombstone.path.clone() })
            .collect();
        collect_newer_ops(self.section.root(), &Path::root(), since, &mut ops);
        if ops.len() > OPS_MAX {
            return self.snapshot(since);
        }
        let is_renewed = |path: &Path| self.objects_gone.iter().any(|gone| gone.version > since && gone.path == *path);
        let replaced = ops.iter().filter(|op| matches!(op, Op::Replace { .. })).map(Op::path);
        let renewed = replaced.filter(|path| is_renewed(path)).cloned().collect();
        DesiredDelta { from: since, to, snapshot: false, ops, renewed }
    }

    fn snapshot(&self, since: Version) -> DesiredDelta {
        let ops = vec![Op::Replace { path: Path::root(), value: self.for_device().to_value() }];
        DesiredDelta { from: since, to: self.section.version(), snapshot: true, ops, renewed: Vec::new() }
    }
}

fn collect_newer_ops(object: &SectionTreeObject<Versioned>, path: &Path, since: Version, ops: &mut Vec<Op>) {
    // A change updates the version of every ancestor of the changed node, so an object that is not newer than `since`
    // contains nothing newer.
    if object.stamp().version <= since {
        return;
    }
    for (key, node) in object.members() {
        match node {
            SectionTreeNode::Leaf { value, stamp } if stamp.version > since => {
                ops.push(Op::Set { path: path.child(key), value: value.clone() });
            }
            SectionTreeNode::Leaf { .. } => {}
            SectionTreeNode::Object(child) if child.born() > since => {
                ops.push(Op::Replace { path: path.child(key), value: child.to_value() });
            }
            SectionTreeNode::Object(child) => collect_newer_ops(child, &path.child(key), since, ops),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Value;

    fn path(pointer: &str) -> Path {
        Path::from_pointer(pointer).unwrap()
    }

    fn set(pointer: &str, value: impl Into<Value>) -> Op {
        Op::Set { path: path(pointer), value: value.into() }
    }

    fn desired() -> Desired {
        Desired::new(Version::new(1), WallTime::new(0))
    }

    #[test]
    fn a_delta_has_only_the_changes_since_the_given_version() {
        let mut desired = desired();
        desired.apply(vec![set("/a", 1), set("/b/c", 2)], WallTime::new(1)).unwrap();
        desired.apply(vec![set("/b/d", 3)], WallTime::new(2)).unwrap();
        desired.apply(vec![Op::Remove { path: path("/a") }], WallTime::new(3)).unwrap();
        let delta = desired.delta(Version::new(2));
        assert!(!delta.snapshot);
        assert_eq!(delta.ops, [Op::Remove { path: path("/a") }, set("/b/d", 3)]);
        assert_eq!(desired.delta(Version::new(4)).ops, []);
    }

    #[test]
    fn apply_again_resends_unchanged_values_and_apply_does_not() {
        let mut desired = desired();
        desired.apply(vec![set("/a", 1), set("/b/c", 2), set("/d", 4)], WallTime::new(1)).unwrap();
        let ops = || vec![set("/a", 1), set("/b/c", 3), Op::Remove { path: path("/d") }];
        assert_eq!(desired.apply(vec![set("/a", 1)], WallTime::new(2)), Ok(None));
        let known = desired.section().version();
        let effective = desired.apply_again(ops(), WallTime::new(2)).unwrap().unwrap();
        assert_eq!(effective, [set("/b/c", 3), Op::Remove { path: path("/d") }, set("/a", 1)]);
        assert_eq!(desired.section().version(), known.next(), "one change");
        let known = known.next();
        let whole = Op::Replace { path: Path::root(), value: desired.section().to_value() };
        assert_eq!(desired.apply_again(vec![whole], WallTime::new(3)).unwrap().unwrap().len(), 2);
        assert_eq!(desired.delta(known).ops, [set("/a", 1), set("/b/c", 3)]);
        assert_eq!(desired.apply_again(Vec::new(), WallTime::new(4)), Ok(None));
    }

    #[test]
    fn a_version_from_the_future_or_below_the_floor_gets_a_snapshot() {
        let mut desired = desired();
        desired.apply(vec![set("/a", 1)], WallTime::new(1)).unwrap();
        assert!(desired.delta(Version::new(3)).snapshot);
        assert!(desired.delta(Version::new(0)).snapshot);
        assert!(!desired.delta(Version::new(1)).snapshot);
    }

    #[test]
    fn evicting_the_oldest_tombstone_raises_the_floor() {
        let mut desired = desired();
        for i in 0..=TOMBSTONES_MAX {
            desired.apply(vec![set(&format!("/k{i}"), 1)], WallTime::new(1)).unwrap();
        }
        let before = desired.section().version();
        for i in 0..=TOMBSTONES_MAX {
            desired.apply(vec![Op::Remove { path: path(&format!("/k{i}")) }], WallTime::new(1)).unwrap();
        }
        assert_eq!(desired.graves.len(), TOMBSTONES_MAX);
        assert_eq!(desired.floor(), before.next());
        assert!(desired.delta(before).snapshot);
        assert!(!desired.delta(before.next()).snapshot);
    }

    #[test]
    fn setting_a_removed_property_drops_its_tombstone() {
        let mut desired = desired();
        for pointer in ["/a", "/b/c", "/d/e"] {
            desired.apply(vec![set(pointer, 1)], WallTime::new(1)).unwrap();
        }
        for pointer in ["/a", "/b", "/d/e"] {
            desired.apply(vec![Op::Remove { path: path(pointer) }], WallTime::new(1)).unwrap();
        }
        assert_eq!(desired.graves.len(), 3);
        for pointer in ["/a", "/b/other", "/d"] {
            desired.apply(vec![set(pointer, 1)], WallTime::new(1)).unwrap();
        }
        assert_eq!(desired.graves, []);
    }

    #[test]
    fn a_delta_distinguishes_replaced_objects_from_new_ones() {
        let mut desired = desired();
        let remove = |pointer| Op::Remove { path: path(pointer) };
        for ops in [vec![set("/a/b", 1), set("/c/d", 1)], vec![remove("/a")], vec![set("/c", 5)]] {
            desired.apply(ops, WallTime::new(1)).unwrap();
        }
        for ops in [vec![set("/a/x", 1)], vec![set("/c/x", 1)], vec![set("/new/x", 1)]] {
            desired.apply(ops, WallTime::new(1)).unwrap();
        }
        let renewed = |since| desired.delta(Version::new(since)).renewed;
        assert_eq!(renewed(2), [path("/a"), path("/c")]);
        assert_eq!(renewed(3), [path("/c")], "nothing stood at /a");
        assert_eq!(renewed(4), []);
        // Replace the whole section at once, as PUT does.
        let all =
            |text: &str| Op::Replace { path: Path::root(), value: crate::json::parse(text.as_bytes(), "x").unwrap() };
        desired.apply(vec![all(r#"{"new": 1}"#)], WallTime::new(1)).unwrap();
        desired.apply(vec![all(r#"{"new": {"y": 1}}"#)], WallTime::new(1)).unwrap();
        assert_eq!(desired.delta(Version::new(7)).renewed, [path("/new")]);
    }

    #[test]
    fn tombstones_of_long_paths_are_bounded_in_bytes() {
        let mut desired = desired();
        for i in 0..20 {
            let pointer = format!("/{}{i}", "k".repeat(1000));
            desired.apply(vec![set(&pointer, 1)], WallTime::new(1)).unwrap();
            desired.apply(vec![Op::Remove { path: path(&pointer) }], WallTime::new(1)).unwrap();
        }
        assert!(desired.graves.len() <= TOMBSTONES_BYTES_MAX / 1000);
    }
}
