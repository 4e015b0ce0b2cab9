//! The nodes of a section's tree.

use std::collections::BTreeMap;

use super::stamp::PropertyMetadata;
use crate::numbers::{Version, WallTime};
use crate::value::{Members, Value};

/// A node of the tree.
#[derive(Clone, Debug, PartialEq)]
pub enum SectionTreeNode<S: PropertyMetadata> {
    /// A scalar or an array, which is replaced whole.
    Leaf {
        /// The leaf's value.
        value: Value,
        /// The stamp of the change that set the value.
        stamp: S,
    },
    /// An object, maybe empty.
    Object(SectionTreeObject<S>),
}

/// An object of the tree.
#[derive(Clone, Debug, PartialEq)]
pub struct SectionTreeObject<S: PropertyMetadata> {
    pub(crate) members: BTreeMap<Box<str>, SectionTreeNode<S>>,
    pub(crate) stamp: S,
    pub(crate) born: S::Birth,
}

impl<S: PropertyMetadata> SectionTreeObject<S> {
    /// Creates an empty object, stamped as created and changed at this version and time.
    pub(crate) fn new(version: Version, now: WallTime) -> Self {
        Self { members: BTreeMap::new(), stamp: S::new(version, now), born: S::birth(version) }
    }

    /// Builds an object from plain members, all stamped with this version and time. Nulls count as absent.
    pub(crate) fn from_members(members: Members, version: Version, now: WallTime) -> Self {
        let mut object = Self::new(version, now);
        object.members.extend(
            members
                .into_iter()
                .filter(|(_, value)| *value != Value::Null)
                .map(|(key, value)| (key, SectionTreeNode::from_value(value, version, now))),
        );
        object
    }

    /// The members, in key order.
    pub fn members(&self) -> impl Iterator<Item = (&str, &SectionTreeNode<S>)> {
        self.members.iter().map(|(key, node)| (&**key, node))
    }

    /// The stamp of the latest change to the object or to anything below it.
    pub fn stamp(&self) -> S {
        self.stamp
    }

    /// The version in which this path last became an object, if the section's metadata records it.
    pub fn born(&self) -> S::Birth {
        self.born
    }

    pub(crate) fn node(&self, keys: &[Box<str>]) -> Option<&SectionTreeNode<S>> {
        let (first, rest) = keys.split_first()?;
        let child = self.members.get(first)?;
        match (child, rest) {
            (node, []) => Some(node),
            (SectionTreeNode::Object(object), rest) => object.node(rest),
            (SectionTreeNode::Leaf { .. }, _) => None,
        }
    }

    /// Returns the object's value without metadata.
    pub fn to_value(&self) -> Value {
        Value::Object(self.members.iter().map(|(key, node)| (key.clone(), node.to_value())).collect())
    }
}

impl<S: PropertyMetadata> SectionTreeNode<S> {
    pub(crate) fn from_value(value: Value, version: Version, now: WallTime) -> Self {
        match value {
            Value::Object(members) => Self::Object(SectionTreeObject::from_members(members, version, now)),
            value => Self::Leaf { value, stamp: S::new(version, now) },
        }
    }

    /// The stamp of the node's latest change.
    pub fn stamp(&self) -> S {
        match self {
            Self::Leaf { stamp, .. } => *stamp,
            Self::Object(object) => object.stamp,
        }
    }

    /// Returns the node's value without metadata.
    pub fn to_value(&self) -> Value {
        match self {
            Self::Leaf { value, .. } => value.clone(),
            Self::Object(object) => object.to_value(),
        }
    }

    /// Does the node equal a plain value? Numbers are compared by value.
    pub(crate) fn equals(&self, other: &Value) -> bool {
        match (self, other) {
            (Self::Leaf { value, .. }, other) => value == other,
            (Self::Object(object), Value::Object(members)) => {
                object.members.len() == members.len()
                    && object.members.iter().zip(members).all(|((a, node), (b, value))| a == b && node.equals(value))
            }
            (Self::Object(_), _) => false,
        }
    }
}
