//! Detects two clusters that claim one address: a node lost its disk, and was restarted as a new cluster.

use twin_api::monitoring::{AddressConflict, Health};

use super::finding::{DoctorFindings, FindingSeverity};
use crate::failure::CommandError;

/// Checks a ready node's `/readyz` response for an address conflict. If another cluster has taken a member's address,
/// the check of the cluster's nodes reports that instead.
pub(super) fn check(findings: &mut DoctorFindings, ready: &str) -> Result<(), CommandError> {
    match serde_json::from_str(ready) {
        Ok(Health { address_conflict: Some(AddressConflict { nodes, detail, remedy }), .. }) if nodes.is_empty() => {
            findings.add(FindingSeverity::Warning, "cluster", &detail, &remedy)
        }
        _ => Ok(()),
    }
}

/// The finding and remedy for an offline node whose address is now used by a node of another cluster.
pub(super) fn displaced(name: &str) -> (String, String) {
    let found = format!("node {name} is not responding: a node of another cluster is at its address");
    let remedy = format!(
        "the node lost its disk and was started without --join: stop it, then start it on an empty directory with --join and a token from \
         `twinctl node invite --replace {name} --out FILE`"
    );
    (found, remedy)
}
