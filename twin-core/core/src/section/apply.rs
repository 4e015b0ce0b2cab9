//! Applies path operations to a section. A list of operations is atomic, and if it has any effect creates exactly one
//! version.

use super::node::{SectionTreeNode, SectionTreeObject};
use super::overlap::any_overlap;
use super::stamp::PropertyMetadata;
use super::{Section, node_count};
use crate::json::{compact_len_at_most, hub_len, quoted_len};
use crate::limits::{NODES_MAX, OPS_MAX};
use crate::merge::{apply_op, ops_of_patch_at};
use crate::numbers::{Version, WallTime};
use crate::op::Op;
use crate::path::Path;
use crate::refusal::{Refusal, RuleViolation};
use crate::value::{Members, Value};

impl<S: PropertyMetadata> Section<S> {
    /// Applies operations that have passed [`check_ops`](crate::rules::check_ops), and returns the effective ones.
    /// Returns `None` if nothing changed, leaving the version and timestamps as they were. Only the net result counts:
    /// operations that cancel out are no change. The whole list is refused if the section would exceed its limits.
    pub fn apply(&mut self, ops: Vec<Op>, now: WallTime) -> Result<Option<Vec<Op>>, Refusal> {
        let ops = if any_overlap(&ops) { vec![self.outcome(ops)] } else { ops };
        if self.certainly_fits(&ops) {
            return Ok(self.apply_disjoint(ops, now));
        }
        let mut next = self.clone();
        let effective = next.apply_disjoint(ops, now);
        next.check_bounds()?;
        *self = next;
        Ok(effective)
    }

    /// Raises the version without changing a property.
    pub(crate) fn skip_to(&mut self, version: crate::numbers::Version) {
        self.version = version;
    }

    /// Like [`Section::apply`], but setting a property to its current value counts as a change.
    pub fn apply_again(&mut self, ops: Vec<Op>, now: WallTime) -> Result<Option<Vec<Op>>, Refusal> {
        let set_leaves = ops.iter().flat_map(|op| match op {
            Op::Replace { path, value: value @ Value::Object(_) } => ops_of_patch_at(path, value.clone()),
            op => vec![op.clone()],
        });
        // Exclude the AWS job, since a new version would make the device run the job again.
        let mut again: Vec<Op> = set_leaves.filter(|op| sets_leaf(op) && !crate::aws::is_in_job(op.path())).collect();

        let version = self.version.next();
        let mut effective = self.apply(ops, now)?.unwrap_or_default();

        // Skip the properties that have just changed, which are already in `effective`, and the properties that a later
        // operation overwrote or removed.
        again.retain(|op| !self.is_effective(op) && !effective.iter().any(|done| done.path().covers(op.path())));
        let mut change = VersionBuilder { version, now, size_bytes: self.size_bytes, nodes: self.nodes };
        for op in &again {
            self.carry_out(op, &mut change);
        }
        effective.extend(again);
        if effective.is_empty() {
            return Ok(None);
        }

        (self.version, self.updated) = (version, now);
        if effective.len() > OPS_MAX {
            effective.retain(|op| matches!(op, Op::Remove { .. }));
            effective.push(Op::Replace { path: Path::root(), value: self.to_value() });
        }

        Ok(Some(effective))
    }

    /// Folds overlapping operations into one equivalent replacement of the root.
    fn outcome(&self, ops: Vec<Op>) -> Op {
        let mut value = self.to_value();
        for op in ops {
            apply_op(&mut value, op);
        }
        Op::Replace { path: Path::root(), value }
    }

    /// Returns true if the section stays within its limits even if the operations only add to it. They can then be
    /// applied in place, without copying the section for a possible rollback.
    fn certainly_fits(&self, ops: &[Op]) -> bool {
        let mut size_bytes = self.size_bytes;
        let mut nodes = self.nodes;
        for op in ops {
            if let Op::Set { path, value } | Op::Replace { path, value } = op {
                // Overhead per key: quotes and escapes, a colon, a comma, and the braces of an object that may have to
                // be created.
                size_bytes +=
                    path.keys().iter().map(|key| quoted_len(key) + 4).sum::<usize>() + compact_len_at_most(value);
                nodes += path.keys().len() + node_count(value);
            }
        }
        size_bytes <= S::KIND.size_bytes_max() && nodes <= NODES_MAX
    }

    fn check_bounds(&self) -> Result<(), Refusal> {
        let name = S::KIND.name();
        let limit = S::KIND.size_bytes_max();
        if self.size_bytes > limit && hub_len(&self.to_value()) > limit {
            return Err(Refusal::TooLarge {
                what: name.to_owned(),
                pointer: format!("/{name}"),
                size_bytes: self.size_bytes as u64,
                limit_bytes: limit as u64,
            });
        }
        if self.nodes > NODES_MAX {
            return Err(Refusal::Rule(RuleViolation {
                code: "nodes".to_owned(),
                pointer: format!("/{name}"),
                message: format!(
                    "{name} would have {} nodes (object members and array elements), which exceeds the limit of {NODES_MAX}",
                    self.nodes
                ),
                limit: Some(NODES_MAX as u64),
            }));
        }
        Ok(())
    }

    fn apply_disjoint(&mut self, ops: Vec<Op>, now: WallTime) -> Option<Vec<Op>> {
        let mut change =
            VersionBuilder { version: self.version.next(), now, size_bytes: self.size_bytes, nodes: self.nodes };
        let mut effective = Vec::with_capacity(ops.len());
        for op in ops {
            match op {
                Op::Replace { path, value: Value::Object(members) } => {
                    self.replace(path, members, &mut change, &mut effective);
                }
                op => {
                    if self.is_effective(&op) {
                        self.carry_out(&op, &mut change);
                        effective.push(op);
                    }
                }
            }
        }
        if effective.is_empty() {
            return None;
        }
        (self.version, self.updated) = (change.version, now);
        (self.size_bytes, self.nodes) = (change.size_bytes, change.nodes);
        Some(effective)
    }

    /// Replaces an object by applying only its differences from the current object, so that unchanged members keep
    /// their version, time and convergence state.
    fn replace(&mut self, path: Path, members: Members, change: &mut VersionBuilder, effective: &mut Vec<Op>) {
        let standing = if path.is_root() {
            Some(&self.root)
        } else {
            match self.node(&path) {
                Some(SectionTreeNode::Object(object)) => Some(object),
                _ => None,
            }
        };

        let Some(object) = standing else {
            let op = Op::Replace { path, value: Value::Object(members) };
            self.carry_out(&op, change);
            effective.push(op);
            return;
        };

        let mut ops = Vec::new();
        difference(object, members, &path, &mut ops);
        for op in &ops {
            self.carry_out(op, change);
        }

        if ops.len() > OPS_MAX {
            // The diff has more operations than the limit allows, so emit one `Replace` instead. The `Remove`
            // operations precede it, for receivers that merge the replacement into their copy.
            let value = self.get(&path).unwrap_or_else(Value::empty_object);
            effective.extend(ops.into_iter().filter(|op| matches!(op, Op::Remove { .. })));
            effective.push(Op::Replace { path, value });
        } else {
            effective.extend(ops);
        }
    }

    fn is_effective(&self, op: &Op) -> bool {
        match op {
            Op::Set { path, .. } if path.is_root() => false,
            Op::Set { path, value } | Op::Replace { path, value } => match (self.node(path), value) {
                (Some(SectionTreeNode::Object(_)), Value::Object(members)) if members.is_empty() => false,
                (Some(node), value) => !node.equals(value),
                (None, _) => true,
            },
            Op::Remove { path } => self.node(path).is_some(),
        }
    }

    fn carry_out(&mut self, op: &Op, change: &mut VersionBuilder) {
        match op {
            Op::Set { path, value } | Op::Replace { path, value } => {
                let node = SectionTreeNode::from_value(value.clone(), change.version, change.now);
                change.put(&mut self.root, path.keys(), node);
            }
            Op::Remove { path } => change.take(&mut self.root, path.keys()),
        }
    }
}

/// Does the operation set a value that is not an object?
fn sets_leaf(op: &Op) -> bool {
    matches!(op, Op::Set { value, .. } if !matches!(value, Value::Object(_)))
}

/// A version under construction: its number and time, and the section's running size and node count.
struct VersionBuilder {
    version: Version,
    now: WallTime,
    size_bytes: usize,
    nodes: usize,
}

impl VersionBuilder {
    fn put<S: PropertyMetadata>(
        &mut self,
        object: &mut SectionTreeObject<S>,
        keys: &[Box<str>],
        node: SectionTreeNode<S>,
    ) {
        object.stamp = S::new(self.version, self.now);
        let Some((key, below)) = keys.split_first() else { return };
        if below.is_empty() {
            self.set_member(object, key, node);
            return;
        }
        if !matches!(object.members.get(key), Some(SectionTreeNode::Object(_))) {
            self.set_member(object, key, SectionTreeNode::Object(SectionTreeObject::new(self.version, self.now)));
        }
        if let Some(SectionTreeNode::Object(child)) = object.members.get_mut(key) {
            self.put(child, below, node);
        }
    }

    fn set_member<S: PropertyMetadata>(
        &mut self,
        object: &mut SectionTreeObject<S>,
        key: &str,
        node: SectionTreeNode<S>,
    ) {
        self.size_bytes += node.compact_len();
        self.nodes += node.node_count();
        if let Some(standing) = object.members.get_mut(key) {
            self.size_bytes -= standing.compact_len();
            self.nodes -= standing.node_count();
            *standing = node;
        } else {
            self.size_bytes += member_overhead(key, object.members.len());
            self.nodes += 1;
            object.members.insert(key.into(), node);
        }
    }

    fn take<S: PropertyMetadata>(&mut self, object: &mut SectionTreeObject<S>, keys: &[Box<str>]) {
        object.stamp = S::new(self.version, self.now);
        match keys {
            [] => {}
            [key] => {
                if let Some(node) = object.members.remove(key) {
                    self.size_bytes -= node.compact_len() + member_overhead(key, object.members.len());
                    self.nodes -= node.node_count() + 1;
                }
            }
            [key, below @ ..] => {
                if let Some(SectionTreeNode::Object(child)) = object.members.get_mut(key) {
                    self.take(child, below);
                }
            }
        }
    }
}

/// Bytes of a member besides its value: the key, a colon, and a comma if the object has other members.
fn member_overhead(key: &str, neighbours: usize) -> usize {
    quoted_len(key) + 1 + usize::from(neighbours > 0)
}

/// Computes the operations that turn `object` into `members`, and appends them to `ops`. Nulls count as absent.
fn difference<S: PropertyMetadata>(object: &SectionTreeObject<S>, members: Members, path: &Path, ops: &mut Vec<Op>) {
    for key in object.members.keys() {
        if matches!(members.get(key), None | Some(Value::Null)) {
            ops.push(Op::Remove { path: path.child(key) });
        }
    }
    for (key, value) in members {
        match (object.members.get(&key), value) {
            (_, Value::Null) => {}
            (Some(SectionTreeNode::Object(standing)), Value::Object(members)) => {
                difference(standing, members, &path.child(&key), ops);
            }
            (Some(node), value) if node.equals(&value) => {}
            (_, value @ Value::Object(_)) => ops.push(Op::Replace { path: path.child(&key), value }),
            (_, value) => ops.push(Op::Set { path: path.child(&key), value }),
        }
    }
}
