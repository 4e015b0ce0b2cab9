//! A twin's history: the latest changes of `tags` and `desired`, and who made them.
//!
//! A step hands the entry for its change to the owning cell, which appends it to the twin's [`History`] row in the same
//! commit. The row is not part of the in-memory twin, so activating a twin for a report does not read it.
//!
//! The whole history is one dedicated row: if it shared a row with other state, queries would scan it too, and a row
//! per entry would need an index.

mod row;
mod shorten;

use std::sync::Arc;

use bytes::Bytes;

pub use row::{History, HistoryError};

use crate::command::TwinCommand;
use crate::fleet_change::combine;
use crate::ids::{SiteId, TwinId};
use crate::loss::Consent;
use crate::numbers::{Incarnation, Version, WallTime};
use crate::op::Op;
use crate::section::{PropertyMetadata, Section, SectionTreeNode, SectionTreeObject};
use crate::value::Value;

crate::record! {
    /// Author of a change. Empty if the command named no author.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Author {
        /// Name of the admin token.
        pub token: Option<Box<str>>,
        /// Id of the multi-twin change that made the write, if any. `token` or `policy` then identifies who started
        /// that change.
        pub change: Option<Box<str>> = None,
        /// If `token` is a console token: the name of the admin token that it was derived from.
        pub parent: Option<Box<str>> = None,
        /// Name of the Azure access policy whose key signed the request to Azure's service REST API.
        pub policy: Option<Box<str>> = None,
        /// MQTT client id, if an AWS device shadow client made the change.
        pub client: Option<Box<str>> = None,
        /// SHA-256 of the public key in the AWS client's certificate.
        pub certificate: Option<Bytes> = None,
        /// Name of the rule that made the change.
        pub rule: Option<Box<str>> = None,
        /// Name of the gateway on whose box the change was made as a local edit.
        pub gateway: Option<Box<str>> = None,
        /// Name of the behaviour that made the change.
        pub behaviour: Option<Box<str>> = None,
        /// Name of the signed-in person who made the change.
        pub person: Option<Box<str>> = None,
        /// Names of the templates that supplied a new twin's initial values.
        pub template: Option<Box<str>> = None,
        /// Whether the write may set the tags that templates reserve for operators. True if the author has the scope
        /// `operate`, or if the write only copies another twin's values.
        pub may_operate: bool = false,
    }
}

/// The caller of a write. Only the author is stored.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Writer {
    /// The author to record in the twin's history.
    pub author: Arc<Author>,
    /// The losses that the caller accepts.
    pub consent: Consent,
    /// For a write of a replacement or a move, the twin whose place the written twin takes.
    pub predecessor: Option<Arc<FormerTwin>>,
}

/// A twin that is being replaced or moved.
#[derive(Debug, PartialEq)]
pub struct FormerTwin {
    /// The twin's id.
    pub id: TwinId,
    /// The twin's site.
    pub site: SiteId,
    /// The limits that the twin remembers, even if it has lost them.
    pub marked: Vec<MarkedLimit>,
    /// The history that the successor continues. Empty unless the device moves.
    pub history: Vec<HistoryEntry>,
}

/// A property that has been under a binding limit, and the template of that limit.
pub type MarkedLimit = (crate::path::Path, crate::ids::DefinitionName);

impl From<Arc<Author>> for Writer {
    fn from(author: Arc<Author>) -> Self {
        Self { author, consent: Consent::default(), predecessor: None }
    }
}

/// A command together with its caller.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthoredCommand {
    /// The caller.
    pub writer: Writer,
    /// A deletion, or a command that may change `tags` or `desired`, with or without an idempotency key.
    pub command: TwinCommand,
}

crate::record! {
    /// A change of a twin's `tags`, `desired` or both.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct HistoryEntry {
        /// Version of the whole twin after the change.
        pub version: u64,
        /// Time of the change, by the active node's clock.
        pub at: WallTime,
        /// Author of the change.
        pub by: Author,
        /// Change of `tags`; `None` if they did not change.
        pub tags: Option<SectionDiff>,
        /// Change of `desired`; `None` if it did not change.
        pub desired: Option<SectionDiff>,
    }
}

crate::record! {
    /// The effective change of one section.
    #[derive(Clone, Debug, PartialEq)]
    pub struct SectionDiff {
        /// Version of the section after the change.
        pub version: Version,
        /// RFC 7396 merge patch that leads from the old section to the new one.
        pub patch: Value,
        /// The inverse merge patch: the old values, with null for properties that did not exist.
        pub before: Value,
        /// Set if top-level properties were omitted from both patches to save space. Lists the names of the omitted
        /// properties, as many as fit.
        pub omitted: Option<Vec<Box<str>>>,
    }
}

/// An entry that a step has produced, to be appended to the twin's history.
#[derive(Clone, Debug, PartialEq)]
pub struct NewHistoryEntry {
    /// The twin incarnation that the entry belongs to.
    pub incarnation: Incarnation,
    /// Whether this step created the twin, in which case there is no stored history to read.
    pub is_first: bool,
    /// The change.
    pub entry: HistoryEntry,
    /// The entries of a moved device's former twin, which replace the stored entries.
    pub inherited: Vec<HistoryEntry>,
}

impl SectionDiff {
    /// Describes the effective operations that took a section from `old` to `version`.
    pub(crate) fn of_ops<S: PropertyMetadata>(old: &Section<S>, ops: &[Op], version: Version) -> Self {
        let mut patch = Value::empty_object();
        for op in ops {
            let value = match op {
                Op::Set { value, .. } | Op::Replace { value, .. } => value.clone(),
                Op::Remove { .. } => Value::Null,
            };
            let nest = |value, key: &str| Value::Object(std::iter::once((key.into(), value)).collect());
            combine(&mut patch, op.path().keys().iter().rev().fold(value, |value, key| nest(value, key)));
        }
        Self { version, before: values_under(&patch, Some(old.root())), patch, omitted: None }
    }

    /// Describes the first version of a new twin's section.
    pub(crate) fn of_first<S: PropertyMetadata>(section: &Section<S>) -> Self {
        let patch = section.to_value();
        Self { version: section.version(), before: values_under::<S>(&patch, None), patch, omitted: None }
    }
}

/// Builds the inverse of a merge patch: the values that `old` has at the paths that `patch` touches.
fn values_under<S: PropertyMetadata>(patch: &Value, old: Option<&SectionTreeObject<S>>) -> Value {
    let members = patch.as_object().into_iter().flatten().map(|(key, new)| {
        let value = match (old.and_then(|old| old.node(std::slice::from_ref(key))), new) {
            (Some(SectionTreeNode::Object(object)), Value::Object(_)) => values_under(new, Some(object)),
            (node, _) => node.map_or(Value::Null, SectionTreeNode::to_value),
        };
        (key.clone(), value)
    });
    Value::Object(members.collect())
}
