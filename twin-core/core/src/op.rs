//! Path operations, the form in which reports, deltas and events carry changes. Unlike RFC 7396 merge patches they
//! compose: applying two lists in sequence equals applying their concatenation.

use serde::{Deserialize, Serialize};

use crate::path::Path;
use crate::value::Value;

/// An operation that changes one property.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// Sets a leaf to a scalar or an array. With the value `{}`, ensures that the property is an object, and leaves an
    /// existing object unchanged. Non-objects along the path become objects. The value is never null or a non-empty
    /// object.
    Set {
        /// The property to set.
        path: Path,
        /// The new value.
        value: Value,
    },
    /// Removes the property and everything nested in it. Removing a missing property has no effect.
    Remove {
        /// The property to remove.
        path: Path,
    },
    /// Replaces the value at the path with an object. At the root, replaces the whole section.
    Replace {
        /// The property to replace, or the root for the whole section.
        path: Path,
        /// The new object.
        value: Value,
    },
}

impl Op {
    /// The path that the operation acts on.
    pub fn path(&self) -> &Path {
        match self {
            Self::Set { path, .. } | Self::Remove { path } | Self::Replace { path, .. } => path,
        }
    }
}
