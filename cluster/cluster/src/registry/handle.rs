//! The handle to the registry.

use crate::node::NodeHandle;

/// The handle to the registry. Reads use this node's copy, unless they say otherwise; changes need the node that leads the first cell.
/// Cheap to clone.
#[derive(Clone)]
pub struct RegistryHandle {
    pub(crate) node: NodeHandle,
}

impl RegistryHandle {
    /// The life of the cell's data: one more with each restore.
    pub fn lineage(&self) -> u64 {
        self.node.registry.lineage()
    }
}
