//! Keeps a change of many twins from overwriting properties that were written after it started.
//!
//! Each change gets an increasing [`ChangeOrder`] when it starts. While any change is open, a twin records each written
//! property with the order of the most recently started change, even if the write did not alter the value. A change's
//! own writes are recorded with that change's order, so that newer changes can still overwrite them. A change then
//! skips the properties that are recorded with its order or a higher order.
//!
//! The order is a counter rather than a time, because a clock that is set back would let an old change's wave overwrite
//! a correction.

use serde::{Deserialize, Serialize};

use crate::limits::LATER_WRITES_BYTES_MAX;
use crate::merge::ops_of_patch_at;
use crate::numbers::ChangeOrder;
use crate::op::Op;
use crate::path::Path;
use crate::section::SectionKind;
use crate::value::Value;

/// The range of `ChangeOrder` values of the cluster's open changes, which have started but not ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenChanges {
    /// The order of the oldest open change.
    pub oldest: Option<ChangeOrder>,
    /// The order of the latest change that has started, open or not.
    pub latest: ChangeOrder,
}

impl OpenChanges {
    /// No change has ever started.
    pub const NONE: Self = Self { oldest: None, latest: ChangeOrder::new(0) };

    /// Returns true if a write recorded with this order can still cause an open change to skip a property. Also true if
    /// the order is above `latest`, which means that the write was recorded by a leader with a newer view of the
    /// changes.
    fn is_affected_by(self, order: ChangeOrder) -> bool {
        order > self.latest || self.oldest.is_some_and(|oldest| oldest <= order)
    }
}

/// The properties of a twin that were written while changes were open.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaterWrites(Vec<LaterWrite>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LaterWrite {
    is_tag: bool,
    path: Path,
    order: ChangeOrder,
}

/// The context that orders a write relative to the changes that have started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteOrder {
    pub(crate) open: OpenChanges,
    /// The order of the change that makes the write; `None` for any other writer.
    pub(crate) change: Option<ChangeOrder>,
}

impl WriteOrder {
    /// Returns the change order to store with this write, or `None` if the write is not newer than any open change.
    fn recorded(self) -> Option<ChangeOrder> {
        let oldest = self.open.oldest?;
        self.change.map_or(Some(self.open.latest), |own| (oldest < own).then_some(own))
    }

    /// The paths that these operations write; empty if the write need not be recorded. A `Replace` counts as writing
    /// each leaf of its value.
    pub(crate) fn paths(self, ops: &[Op]) -> Vec<Path> {
        if self.recorded().is_none() {
            return Vec::new();
        }
        let leaves = ops.iter().flat_map(|op| match op {
            Op::Replace { path, value } => ops_of_patch_at(path, value.clone()),
            op => vec![op.clone()],
        });
        leaves.filter(|op| !matches!(op, Op::Set { value: Value::Object(_), .. })).map(|op| op.path().clone()).collect()
    }
}

impl LaterWrites {
    /// Records written properties, and drops records that no longer affect any change. Returns whether anything
    /// changed.
    pub(crate) fn record(&mut self, kind: SectionKind, paths: Vec<Path>, write: WriteOrder) -> bool {
        if self.0.is_empty() && paths.is_empty() {
            return false;
        }

        let before = self.clone();
        let is_tag = kind == SectionKind::Tags;
        self.0.retain(|record| write.open.is_affected_by(record.order));
        if let Some(order) = write.recorded() {
            self.0.extend(paths.into_iter().map(|path| LaterWrite { is_tag, path, order }));
        }

        let bytes = |record: &LaterWrite| 16 + record.path.keys().iter().map(|key| key.len() + 1).sum::<usize>();
        // If the records exceed the limit, coarsen them to top-level properties, and then to whole sections.
        for depth in [usize::MAX, 1, 0] {
            for record in self.0.iter_mut().filter(|record| record.path.keys().len() > depth) {
                record.path = Path::from_keys(record.path.keys()[..depth].iter().cloned());
            }
            self.0.sort_by(|one, other| {
                (one.is_tag, one.path.keys(), other.order).cmp(&(other.is_tag, other.path.keys(), one.order))
            });
            self.0.dedup_by(|one, other| (one.is_tag, &one.path) == (other.is_tag, &other.path));
            if self.0.iter().map(bytes).sum::<usize>() <= LATER_WRITES_BYTES_MAX {
                break;
            }
        }

        *self != before
    }

    /// Returns true if this property, an ancestor or a descendant was written after the change with this order started.
    pub(crate) fn supersedes(&self, kind: SectionKind, path: &Path, change: ChangeOrder) -> bool {
        let overlaps = |record: &LaterWrite| record.path.covers(path) || path.covers(&record.path);
        self.0
            .iter()
            .any(|record| record.is_tag == (kind == SectionKind::Tags) && record.order >= change && overlaps(record))
    }
}
