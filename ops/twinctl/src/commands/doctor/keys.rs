//! Checks the node's audit log for recent authentication failures.

use std::collections::BTreeMap;

use serde::Deserialize;
use twin_client::ApiPath;
use twin_client::http::StatusCode;

use super::finding::{DoctorFindings, FindingSeverity};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{KEYS_REFUSED_MIN, KEYS_REFUSED_WITHIN_S};

#[derive(Deserialize)]
struct AuditLogPage {
    entries: Vec<AuditLogEntry>,
}

#[derive(Deserialize)]
struct AuditLogEntry {
    at: String,
    what: String,
    from: Option<String>,
    /// The number of occurrences, if several were merged into one entry.
    count: Option<u64>,
}

/// Checks the newest audit entries. Reports nothing if the token's scope does not allow reading them.
pub(super) fn check(findings: &mut DoctorFindings, client: &Client) -> Result<(), CommandError> {
    let Ok(seen) = client.inspect(ApiPath::new("audit").query("kind", "security").query("limit", "1000")) else {
        return Ok(());
    };
    let page = Some(&seen).filter(|seen| seen.status == StatusCode::OK);
    let page = page.and_then(|seen| serde_json::from_str::<AuditLogPage>(&seen.body).ok());
    let (Some(page), Some(now)) = (page, seen.date) else { return Ok(()) };
    let mut sources: BTreeMap<String, u64> = BTreeMap::new();
    for AuditLogEntry { at, what, from, count } in page.entries {
        let is_recent = at.parse().is_ok_and(|at| now.duration_since(at).as_secs() <= KEYS_REFUSED_WITHIN_S);
        if is_recent && matches!(&*what, "credential-refused" | "token-refused") {
            *sources.entry(from.unwrap_or_default()).or_default() += count.unwrap_or(1);
        }
    }
    let all: u64 = sources.values().sum();
    let Some((most, of_most)) = sources.iter().max_by_key(|(_, count)| **count).filter(|_| all >= KEYS_REFUSED_MIN)
    else {
        return findings.fine("keys", "few or no authentication failures in the last hour");
    };
    let found = format!("{all} invalid keys or tokens in the last hour, {of_most} of them from {most}");
    let remedy = "see `twinctl audit --kind security`: a gateway or program may be using old credentials, or someone may be guessing them";
    findings.add(FindingSeverity::Warning, "keys", &found, remedy)
}
