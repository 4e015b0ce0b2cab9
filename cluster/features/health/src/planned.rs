//! The planned changes to twins' tags that accompany a draft configuration.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_core::ids::TwinId;
use twin_core::merge::ops_of_patch;
use twin_core::numbers::WallTime;
use twin_core::rows::{HeadRow, RowKind, decode, encode};
use twin_core::value::Value;

/// The planned changes of twins. A plan that is too large for one request is previewed in ranges of twin ids.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PlannedTwins {
    /// A merge patch of each twin's tags; null if the twin would be deleted.
    pub(crate) tags: BTreeMap<TwinId, Value>,
    /// If set, only twins whose ids sort after this id are audited.
    pub(crate) after: Option<TwinId>,
    /// If set, only twins whose ids sort up to and including this id are audited.
    pub(crate) through: Option<TwinId>,
}

/// Returns the head row with `patch` applied to its tags, or `None` if the row is unreadable or the patch breaks a
/// document rule.
pub(crate) fn patched_head(head: &[u8], patch: &Value) -> Option<Bytes> {
    let mut head: HeadRow = decode(RowKind::Head, head).ok()?;
    head.tags.apply(ops_of_patch(patch.clone()), WallTime::default()).ok()?;
    Some(encode(&head))
}
