//! Convergence: whether each property of `desired` has been delivered to the device, and applied or rejected. The state
//! is derived; only rejections are stored per property.
//!
//! A property here is a leaf of `desired`: a scalar, an array, or an empty object. Its state is the first that applies:
//! 1. `applied` if `reported` has the same value at the same path. A reported value overrides a rejection, and any
//!    object matches an empty object.
//! 2. `rejected` if the device rejected the property or an ancestor, at or after the version that set it. Acknowledging
//!    that version or a later one does not clear the rejection, so a device can accept all of a version except one
//!    property. Changing the property clears it.
//! 3. `applied` if the device acknowledged the version that set the property, or a later one.
//! 4. `delivered` if the device's gateway received that version.
//! 5. `pending` otherwise.
//!
//! A property that is [held](crate::delta::Desired::held_paths) is `pending`, whatever the device has confirmed.
//!
//! A version of a property that has since been overwritten or removed is `superseded`.

use std::collections::BTreeSet;

use crate::limits::{REJECTIONS_BYTES_MAX, REJECTIONS_MAX};
use crate::numbers::Version;
use crate::path::Path;
use crate::section::{Reported, Section, SectionTreeNode, SectionTreeObject, TimestampMetadata, Versioned};
use crate::value::{Members, Value};

crate::record! {
    /// A device's rejection of a desired property.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DesiredRejection {
        /// The path of the rejected property, or of an object that contains several rejected properties.
        pub path: Path,
        /// The version of `desired` that the device evaluated.
        pub version: Version,
        /// A human-readable reason.
        pub reason: String,
    }
}

/// State of one property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Convergence {
    /// The gateway does not have the value yet.
    Pending,
    /// The gateway has the value.
    Delivered,
    /// The device has the value.
    Applied,
    /// The device rejected the value.
    Rejected {
        /// A human-readable reason.
        reason: String,
    },
    /// The property has since been overwritten or removed.
    Superseded,
}

impl Convergence {
    /// The state's name in documents.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Delivered => "delivered",
            Self::Applied => "applied",
            Self::Rejected { .. } => "rejected",
            Self::Superseded => "superseded",
        }
    }
}

/// The inputs from which convergence is derived.
#[derive(Clone, Debug)]
pub struct ConvergenceInputs<'a> {
    /// The `desired` section.
    pub desired: &'a Section<Versioned>,
    /// The `reported` section.
    pub reported: Reported,
    /// The latest version of `desired` that the gateway has received.
    pub delivered: Version,
    /// The latest version of `desired` that the device has acknowledged.
    pub acked: Version,
    /// The device's rejections, oldest first.
    pub rejections: &'a [DesiredRejection],
    /// The held properties.
    pub held: BTreeSet<Path>,
}

impl ConvergenceInputs<'_> {
    /// The convergence state of the value that `version` set at `path`.
    pub fn state_of(&self, path: &Path, version: Version) -> Convergence {
        match self.desired.node(path) {
            Some(SectionTreeNode::Leaf { value, stamp }) if stamp.version == version => {
                let same = self.reported.node(path).is_some_and(|node| node.equals(value));
                self.derive(path, version, same)
            }
            Some(SectionTreeNode::Object(object)) if object.members.is_empty() && object.stamp.version == version => {
                self.derive(path, version, matches!(self.reported.node(path), Some(SectionTreeNode::Object(_))))
            }
            _ => Convergence::Superseded,
        }
    }

    fn derive(&self, path: &Path, version: Version, same_reported: bool) -> Convergence {
        if self.held.contains(path) {
            return Convergence::Pending;
        }
        derive(self.rejections, Some(path), version, same_reported, self.acked, self.delivered)
    }

    /// Renders the state of every property: `{"/price": {"state", "version", "reason"?}}`.
    pub fn to_json(&self) -> Value {
        let mut members = Members::new();
        self.walk(self.desired.root(), Some(self.reported.root()), &Path::root(), &mut members);
        Value::Object(members)
    }

    fn walk(
        &self,
        object: &SectionTreeObject<Versioned>,
        reported: Option<&SectionTreeObject<TimestampMetadata>>,
        path: &Path,
        members: &mut Members,
    ) {
        for (key, node) in object.members() {
            let path = path.child(key);
            let shown = reported.and_then(|object| object.members.get(key));
            let (version, same) = match node {
                SectionTreeNode::Leaf { value, stamp } => (stamp.version, shown.is_some_and(|node| node.equals(value))),
                SectionTreeNode::Object(child) if child.members.is_empty() => {
                    (child.stamp.version, matches!(shown, Some(SectionTreeNode::Object(_))))
                }
                SectionTreeNode::Object(child) => {
                    let reported = match shown {
                        Some(SectionTreeNode::Object(object)) => Some(object),
                        _ => None,
                    };
                    self.walk(child, reported, &path, members);
                    continue;
                }
            };

            let state = self.derive(&path, version, same);
            let mut entry = Members::new();
            entry.insert("state".into(), state.name().into());
            entry.insert("version".into(), i64::try_from(version.get()).unwrap_or(i64::MAX).into());
            if let Convergence::Rejected { reason } = state {
                entry.insert("reason".into(), Value::String(reason.into()));
            }
            members.insert(path.to_string().into(), Value::Object(entry));
        }
    }
}

/// Derives one property's state by the rules in the module documentation. `path` is needed only to match rejections.
pub(crate) fn derive(
    rejections: &[DesiredRejection],
    path: Option<&Path>,
    version: Version,
    same_reported: bool,
    acked: Version,
    delivered: Version,
) -> Convergence {
    if same_reported {
        return Convergence::Applied;
    }
    let rejects = |r: &&DesiredRejection| r.version >= version && path.is_some_and(|path| r.path.covers(path));
    if let Some(rejection) = rejections.iter().rev().find(rejects) {
        return Convergence::Rejected { reason: rejection.reason.clone() };
    }
    if acked >= version {
        Convergence::Applied
    } else if delivered >= version {
        Convergence::Delivered
    } else {
        Convergence::Pending
    }
}

/// Does the rejection still apply? True if any property at or below its path was last set at or before the rejected
/// version.
pub(crate) fn rejection_applies(desired: &Section<Versioned>, rejection: &DesiredRejection) -> bool {
    fn oldest_leaf(object: &SectionTreeObject<Versioned>) -> Option<Version> {
        if object.members.is_empty() {
            return Some(object.stamp.version);
        }
        object
            .members
            .values()
            .filter_map(|node| match node {
                SectionTreeNode::Leaf { stamp, .. } => Some(stamp.version),
                SectionTreeNode::Object(child) => oldest_leaf(child),
            })
            .min()
    }

    let oldest = if rejection.path.is_root() {
        oldest_leaf(desired.root())
    } else {
        match desired.node(&rejection.path) {
            // Use the version of the whole AWS job, not of its oldest member: a new job may repeat the id or the
            // document of a rejected job, and must still clear the rejection.
            Some(job) if crate::aws::is_in_job(&rejection.path) => Some(job.stamp().version),
            Some(SectionTreeNode::Leaf { stamp, .. }) => Some(stamp.version),
            Some(SectionTreeNode::Object(object)) => oldest_leaf(object),
            None => None,
        }
    };

    oldest.is_some_and(|oldest| oldest <= rejection.version)
}

/// Stores a rejection, replacing an earlier one for the same path. Evicts the oldest rejections beyond the limits.
pub(crate) fn store_rejection(rejections: &mut Vec<DesiredRejection>, rejection: DesiredRejection) {
    rejections.retain(|standing| standing.path != rejection.path);
    rejections.push(rejection);
    let bytes = |all: &[DesiredRejection]| -> usize {
        all.iter().map(|r| r.reason.len() + r.path.keys().iter().map(|key| key.len() + 2).sum::<usize>()).sum()
    };
    while rejections.len() > 1 && (rejections.len() > REJECTIONS_MAX || bytes(rejections) > REJECTIONS_BYTES_MAX) {
        rejections.remove(0);
    }
}
