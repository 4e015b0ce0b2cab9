//! The handle to the registry.

use twin_core::refusal::Refusal;
use twin_storage::FORMAT_VERSION;

use crate::node::NodeHandle;

/// The handle to the registry. Reads use the local replica, unless documented otherwise. Changes must be made on the
/// first cell's leader. Cheap to clone.
#[derive(Clone)]
pub struct RegistryHandle {
    pub(crate) node: NodeHandle,
}

impl RegistryHandle {
    /// The cluster's lineage, which increases with each restore or recovery.
    pub fn lineage(&self) -> u64 {
        self.node.registry.lineage()
    }

    /// The cluster's version. A row, frame or enum variant that version N brings may be written only once this is at
    /// least N.
    pub fn version(&self) -> Result<u32, Refusal> {
        self.node.registry.node_table().version()
    }

    /// Whether the cluster has this release's version.
    pub fn has_newest_version(&self) -> Result<bool, Refusal> {
        Ok(self.version()? >= FORMAT_VERSION)
    }

    /// Whether the node with this name last announced an earlier release.
    pub fn runs_earlier_release(&self, name: &str) -> Result<bool, Refusal> {
        let nodes = self.node.registry.node_table().nodes()?;
        Ok(nodes.iter().any(|(_, node)| node.name == name && node.state_format < FORMAT_VERSION))
    }
}
