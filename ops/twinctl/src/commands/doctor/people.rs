//! Sign-in that does not work, roles that give nothing, and alarms of which nobody would be told.

use twin_api::automation::Coverage;
use twin_client::{ApiPath, Definition, DefinitionKind};

use super::finding::{DoctorFindings, FindingSeverity};
use super::sinks::{DefinitionList, read};
use crate::client::Client;
use crate::failure::CommandError;

/// The age of an undelivered step from which the check fails, as in `alerts.yml`.
const UNDELIVERED_SECONDS_MAX: u64 = 300;

/// Prints the cluster's warnings about these definitions. Says nothing if the token may not read them.
pub(super) fn look(findings: &mut DoctorFindings, client: &Client) -> Result<(), CommandError> {
    if let Some(settings) = read::<Definition>(client, ApiPath::new("sign-in")) {
        if settings.warnings.is_empty() {
            findings.fine(
                "sign-in",
                if settings.endpoint.is_some() { "the identity provider responds" } else { "set up" },
            )?;
        }
        for warning in &settings.warnings {
            findings.add(
                FindingSeverity::Wrong,
                "sign-in",
                warning,
                "see `twinctl sign-in get`; open sessions and admin tokens still work",
            )?;
        }
    }
    for (kind, noun) in
        [(DefinitionKind::Role, "role"), (DefinitionKind::Policy, "policy"), (DefinitionKind::Rule, "rule")]
    {
        for Definition { name, warnings, cells, .. } in
            read::<DefinitionList>(client, kind.path()).into_iter().flat_map(|list| list.items)
        {
            for undelivered in cells.values().filter_map(|cell| cell.as_ref()?.undelivered.as_ref()) {
                if undelivered.oldest_seconds >= UNDELIVERED_SECONDS_MAX {
                    let found = format!(
                        "{name}: {} has reached nobody for {} minutes; undelivered steps: {}",
                        undelivered.oldest,
                        undelivered.oldest_seconds / 60,
                        undelivered.steps
                    );
                    let remedy = "tell the store yourself, then see `twinctl sink list` and the policy's roles; retries continue while the alarm is open";
                    findings.add(FindingSeverity::Wrong, noun, &found, remedy)?;
                }
            }
            for warning in warnings {
                findings.add(
                    FindingSeverity::Warning,
                    noun,
                    &format!("{name}: {warning}"),
                    &format!("see `twinctl {noun} get {name}`"),
                )?;
            }
        }
    }
    let has_rule = || {
        let rules = read::<DefinitionList>(client, DefinitionKind::Rule.path());
        rules.is_some_and(|rules| !rules.items.is_empty())
    };
    if read::<Coverage>(client, ApiPath::new("coverage")).is_some_and(|coverage| !coverage.enabled) && has_rule() {
        findings.add(
            FindingSeverity::Warning,
            "coverage",
            "is off: values do not expire, and lapses, late readings and directly connected devices raise no alarms",
            "run `twinctl coverage enable` once all nodes are upgraded",
        )?;
    }
    Ok(())
}
