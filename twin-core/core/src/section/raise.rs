//! Raises all versions of a section: see [`crate::recovery`].

use super::Section;
use super::node::{SectionTreeNode, SectionTreeObject};
use super::stamp::{MetadataBase, PropertyMetadata};
use crate::numbers::Version;
use crate::recovery::CounterRaise;

impl<S: PropertyMetadata> Section<S> {
    /// Raises the section's version, and all of its nodes' versions by the same amount. Stamps are stored relative to
    /// the section's version, so their stored form does not change.
    pub(crate) fn raise(&mut self, by: CounterRaise) {
        let from = MetadataBase { version: self.version, updated: self.updated };
        let to = MetadataBase { version: Version::new(by.number(self.version.get())), ..from };
        raise(&mut self.root, from, to);
        self.version = to.version;
    }
}

fn raise<S: PropertyMetadata>(object: &mut SectionTreeObject<S>, from: MetadataBase, to: MetadataBase) {
    (object.stamp, object.born) = S::object_from_wire(object.stamp.object_to_wire(object.born, from), to);
    for node in object.members.values_mut() {
        match node {
            SectionTreeNode::Leaf { stamp, .. } => *stamp = S::leaf_from_wire(stamp.leaf_to_wire(from), to),
            SectionTreeNode::Object(child) => raise(child, from, to),
        }
    }
}
