//! Two clusters that take one address for their own: a node lost its disk, and was started as at its first start.

use twin_api::monitoring::{AddressConflict, Health};

use super::finding::{DoctorFindings, FindingSeverity};
use crate::failure::CommandError;

/// Looks at the answer of a node that is ready. Members that another node stands in for are found among the nodes.
pub(super) fn look(findings: &mut DoctorFindings, ready: &str) -> Result<(), CommandError> {
    match serde_json::from_str(ready) {
        Ok(Health { address_conflict: Some(AddressConflict { nodes, detail, remedy }), .. }) if nodes.is_empty() => {
            findings.add(FindingSeverity::Warning, "cluster", &detail, &remedy)
        }
        _ => Ok(()),
    }
}

/// A node that is away while one of another cluster answers at its address, and what to do.
pub(super) fn displaced(name: &str) -> (String, String) {
    let found = format!("node {name} is not responding: a node of another cluster is at its address");
    let remedy = format!(
        "the node lost its disk and was started without --join: stop it, then start it on an empty directory with --join and a token from \
         `twinctl node invite --replace {name}`"
    );
    (found, remedy)
}
