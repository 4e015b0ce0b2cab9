//! Tracks which cluster features each node supports, and which named features are in use.

use twin_core::refusal::Refusal;
use twin_storage::families::{Family, feature as feature_family};
use twin_storage::{ClusterFeature, RowChange};

use super::directory::unreadable;
use super::rows::NodeRow;
use super::views::NodeTable;
use crate::rows::encode;

impl NodeRow {
    /// Whether the node has announced support for a feature.
    pub(crate) fn supports(&self, feature: ClusterFeature) -> bool {
        feature.is_supported_by(self.state_format, &self.features)
    }
}

impl NodeTable<'_> {
    /// The name of any node, online or not, that does not support `feature`. Always `None` in a one-node cluster, whose
    /// only node is the local node.
    pub(crate) fn node_lacking(self, feature: ClusterFeature) -> Result<Option<String>, Refusal> {
        let nodes = self.directory.registry().node_table().nodes()?;
        let lacking = nodes.iter().find(|(_, node)| nodes.len() > 1 && !node.supports(feature));
        Ok(lacking.map(|(_, node)| node.name.clone()))
    }

    /// Returns the names of all named features that are in use.
    pub(crate) fn features_in_use(self) -> Result<Vec<String>, Refusal> {
        let scan =
            self.directory.registry().reader().scan(Family::Feature, &[], None, usize::MAX).map_err(unreadable)?;
        scan.rows.iter().map(|(key, _)| Ok(feature_family::decode(key).map_err(unreadable)?.to_owned())).collect()
    }

    /// Returns a feature that is in use but is not in `supported`, if there is any.
    pub(crate) fn feature_missing_from(self, supported: &[String]) -> Result<Option<String>, Refusal> {
        Ok(self.features_in_use()?.into_iter().find(|name| !supported.contains(name)))
    }

    /// Whether a named feature is in use.
    pub(crate) fn is_in_use(self, feature: ClusterFeature) -> Result<bool, Refusal> {
        let row = self.directory.registry().reader().get(Family::Feature, &feature_family::key(feature.name()));
        Ok(row.map_err(unreadable)?.is_some())
    }

    /// The row change that records a named feature as in use. The row's value is a record without fields.
    pub(crate) fn feature_change(feature: ClusterFeature) -> RowChange {
        RowChange::put(Family::Feature, feature_family::key(feature.name()), encode(&[(); 0]))
    }
}
