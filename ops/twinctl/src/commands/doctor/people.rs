//! Checks for broken sign-in, roles that grant nothing, and alarms that would notify nobody.

use serde_json::Value;
use twin_client::{ApiPath, Definition, DefinitionKind};

use super::finding::{DoctorFindings, FindingSeverity};
use super::sinks::{DefinitionList, read};
use crate::client::Client;
use crate::failure::CommandError;

/// The check fails once an alarm's notification step has been undelivered for this long. Matches `alerts.yml`.
const UNDELIVERED_SECONDS_MAX: u64 = 300;

/// Reports undelivered notifications, gaps in coverage, and the cluster's warnings about sign-in, roles, policies,
/// rules and templates. Skips any of these that the token lacks permission to read.
pub(super) fn check(findings: &mut DoctorFindings, client: &Client) -> Result<(), CommandError> {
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

    for (kind, noun) in [
        (DefinitionKind::Role, "role"),
        (DefinitionKind::Policy, "policy"),
        (DefinitionKind::Rule, "rule"),
        (DefinitionKind::Template, "template"),
    ] {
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

    check_coverage(findings, client)
}

/// If a rule or a limit can raise an alarm, warns if no policy or sink notifies a person of alarms, or if there is no
/// heartbeat sink.
fn check_coverage(findings: &mut DoctorFindings, client: &Client) -> Result<(), CommandError> {
    let list = |kind: DefinitionKind| read::<DefinitionList>(client, kind.path()).map(|list| list.items);
    let mut warn = |found: &str, remedy: &str| findings.add(FindingSeverity::Warning, "coverage", found, remedy);

    let has_limit = |template: &Definition| {
        let mut properties = template.body.get("properties").and_then(Value::as_object).into_iter().flatten();
        properties.any(|(_, property)| property.get("max").or(property.get("watch")).is_some())
    };
    let has_alarms = list(DefinitionKind::Rule).iter().flatten().any(|rule| rule.body.contains_key("alarm"))
        || list(DefinitionKind::Template).iter().flatten().any(has_limit);
    let Some((sinks, policies)) = list(DefinitionKind::Sink).zip(list(DefinitionKind::Policy)).filter(|_| has_alarms)
    else {
        return Ok(());
    };
    let has_format = |sink: &Definition, formats: &[&str]| {
        formats.iter().any(|format| sink.body.get("format").is_some_and(|own| own == format))
    };
    let pages = |sink: &Definition| {
        sink.body.get("pages").map_or_else(|| has_format(sink, &["alertmanager", "chat"]), |pages| pages == true)
    };

    if policies.is_empty() && !sinks.iter().any(pages) {
        warn(
            "no policy tells anybody of alarms",
            "add a policy, or set `pages = true` for a sink that a person reads",
        )?;
    }
    if !sinks.iter().any(|sink| has_format(sink, &["heartbeat"])) {
        warn("has no heartbeat, so nobody learns when alarms cannot be sent", "add a sink of format heartbeat")?;
    }
    Ok(())
}
