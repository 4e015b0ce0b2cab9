//! Lets this node work beside nodes of 0.4.0, which have version 6. Delete this module with version 8.
//!
//! Version 6 has named features. Its nodes announce the names that they support, and the registry has a row for each
//! feature in use. A leader of 0.4.0 skips a feature without a row: it would move a site without its series, for
//! example.
//!
//! **Invariant:** until the cluster has version 7, this node serves no cell before all these rows are committed. The
//! rows also lock out releases before 0.4.0, which announce version 6 too.

use bytes::Bytes;
use twin_consensus::{CommitCallback, LeaderHandle};
use twin_core::refusal::Refusal;
use twin_storage::families::feature;
use twin_storage::{FORMAT_VERSION, RowChange};

use super::handle::NodeHandle;
use super::peer_requests::member_request;
use crate::FIRST_CELL;
use crate::refusals::unreadable;
use crate::registry::directory::{CellDirectory, NodeRow};
use crate::rows::encode;

const NAMES: &str = "automation behaviours box-enrolment calls cell-within chain-exceptions content content-rates \
    coverage group-credentials group-members heartbeat job-payloads limits list-keys mail-oauth \
    managers many-reminders messages node-leaving notification people policy-except record \
    replica-moves rollout-options series-blocks shadow-versions sink-tls site-profiles store-edits \
    stored-readings template-create templates version-comparison wave-gates";

/// The named features that a node announces, because a leader of 0.4.0 checks them.
pub fn announced_features() -> Vec<String> {
    NAMES.split(' ').map(str::to_owned).collect()
}

/// Whether a node that announces these features runs 0.4.0 or a later release.
pub(crate) fn is_recent(features: &[String]) -> bool {
    NAMES.split(' ').all(|name| features.iter().any(|feature| feature == name))
}

impl CellDirectory {
    /// The named features whose rows this node still waits for.
    pub(crate) fn missing_features(&self) -> Result<Vec<&'static str>, Refusal> {
        let registry = self.registry();
        if !registry.is_founded()? || self.node_table().version()? >= FORMAT_VERSION {
            return Ok(Vec::new());
        }

        let scan = registry.reader().scan(feature::FAMILY, &[], None, usize::MAX);
        let rows = scan.map_err(|error| unreadable("the named features", error))?.rows;
        Ok(NAMES.split(' ').filter(|name| rows.iter().all(|(key, _)| key != name.as_bytes())).collect())
    }

    /// Submits the missing rows as the first change of a leadership of the first cell. No later change is applied
    /// without them, so the leader need not wait. The nodes' rows are not checked, since they are outdated after all
    /// nodes were stopped for an upgrade.
    pub(crate) fn submit_missing_features(&self, lead: &LeaderHandle) -> Result<(), Refusal> {
        let row = |name: &'static str| RowChange::put(feature::FAMILY, Bytes::from(name), encode(&[(); 0]));
        let rows: Vec<_> = self.missing_features()?.into_iter().map(row).collect();
        if !rows.is_empty() && std::ptr::eq(self, self.registry()) {
            lead.commit(rows, Vec::new(), CommitCallback::call(drop));
        }
        Ok(())
    }
}

impl NodeHandle {
    /// Asks the first cell's leader for the missing rows. If that fails, returns a node that runs a release before
    /// 0.4.0, according to the local registry.
    pub(super) async fn request_missing_features(&self) -> Result<Option<NodeRow>, Refusal> {
        for name in self.registry.missing_features()? {
            let enabled = self.ask_leader(FIRST_CELL, member_request::EnableFeature(name.to_owned())).await;
            if !matches!(enabled, Ok(Ok(()))) {
                let mut others = self.registry.node_table().nodes()?.into_iter().map(|(_, node)| node);
                return Ok(
                    others.find(|node| node.replica != self.membership.own.replica && !is_recent(&node.features))
                );
            }
        }
        Ok(None)
    }
}
