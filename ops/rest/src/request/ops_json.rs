//! The JSON form of path operations, used in deltas and events.

use serde::Serialize;
use twin_core::op::Op;
use twin_core::value::Value;
use utoipa::ToSchema;

/// An operation that changes one property.
#[derive(Serialize, ToSchema)]
#[schema(as = Op)]
pub(crate) struct OpBody<'a> {
    op: OpKind,
    /// JSON pointer to the property, relative to the section's root.
    path: String,
    /// The new value; absent for `remove`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<serde_json::Value>)]
    value: Option<&'a Value>,
}

/// The kind of operation.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OpKind {
    /// Sets a scalar or an array, or ensures that an object exists at the path (value `{}`).
    Set,
    /// Removes the property and everything nested in it.
    Remove,
    /// Replaces the value at the path with an object; at the root, replaces the whole section.
    Replace,
}

pub(crate) fn bodies(ops: &[Op]) -> Vec<OpBody<'_>> {
    ops.iter()
        .map(|op| {
            let (kind, value) = match op {
                Op::Set { value, .. } => (OpKind::Set, Some(value)),
                Op::Remove { .. } => (OpKind::Remove, None),
                Op::Replace { value, .. } => (OpKind::Replace, Some(value)),
            };
            OpBody { op: kind, path: op.path().to_string(), value }
        })
        .collect()
}
