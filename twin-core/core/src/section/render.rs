//! Renders a section with `$version` and `$metadata`, in Azure IoT Hub's format.

use super::Section;
use super::node::{SectionTreeNode, SectionTreeObject};
use super::stamp::PropertyMetadata;
use crate::time_text::rfc3339;
use crate::value::{Members, Value};

/// The member that holds a section's version.
pub const VERSION_KEY: &str = "$version";
/// The member that holds a section's metadata.
pub const METADATA_KEY: &str = "$metadata";

impl<S: PropertyMetadata> Section<S> {
    /// Returns the section as JSON, with `$version` and, except for `tags`, `$metadata`. The metadata has
    /// `$lastUpdated` at every level, and in `desired` also `$lastUpdatedVersion`.
    pub fn to_json(&self) -> Value {
        let mut members: Members = self.root.members.iter().map(|(key, node)| (key.clone(), node.to_value())).collect();
        members.insert(VERSION_KEY.into(), number(self.version.get()));
        if self.root.stamp.changed_at().is_some() {
            members.insert(METADATA_KEY.into(), object_metadata(&self.root));
        }
        Value::Object(members)
    }
}

fn number(raw: u64) -> Value {
    Value::from(i64::try_from(raw).unwrap_or(i64::MAX))
}

fn stamp_members<S: PropertyMetadata>(stamp: S) -> Members {
    let mut members = Members::new();
    if let Some(at) = stamp.changed_at() {
        members.insert("$lastUpdated".into(), Value::String(rfc3339(at).into()));
    }
    if let Some(version) = stamp.changed_by() {
        members.insert("$lastUpdatedVersion".into(), number(version.get()));
    }
    members
}

fn object_metadata<S: PropertyMetadata>(object: &SectionTreeObject<S>) -> Value {
    let mut members = stamp_members(object.stamp);
    members.extend(object.members.iter().map(|(key, node)| {
        let metadata = match node {
            SectionTreeNode::Leaf { stamp, .. } => Value::Object(stamp_members(*stamp)),
            SectionTreeNode::Object(object) => object_metadata(object),
        };
        (key.clone(), metadata)
    }));
    Value::Object(members)
}
