//! Checks the age of the latest backup.

use std::time::Duration;

use indicatif::HumanDuration;
use jiff::Timestamp;
use serde_json::Value;
use twin_client::ApiPath;

use super::finding::{DoctorFindings, FindingSeverity};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::BACKUP_AGE_S_MAX;

const REMEDY: &str = "run `twinctl backup DIR --keep 14` daily; the package's timer does once /etc/twinmesh/backup.env names a destination";

/// Checks the age of the latest backup. Reports nothing if the node does not provide its backup status.
pub(super) fn check(findings: &mut DoctorFindings, client: &Client) -> Result<(), CommandError> {
    let Some(last) = super::sinks::read::<Value>(client, ApiPath::new("backup")) else { return Ok(()) };
    let Some(at) = last["lastBackupAt"].as_str().and_then(|at| at.parse().ok()) else {
        return findings.add(FindingSeverity::Warning, "backup", "no backup is known", REMEDY);
    };
    #[allow(clippy::disallowed_methods, reason = "the age is only shown")]
    let age_s = Timestamp::now().duration_since(at).as_secs().max(0);
    let found = format!("the latest is {} old", HumanDuration(Duration::from_secs(age_s.cast_unsigned())));
    if age_s > BACKUP_AGE_S_MAX {
        findings.add(FindingSeverity::Warning, "backup", &found, REMEDY)
    } else {
        findings.fine("backup", &found)
    }
}
