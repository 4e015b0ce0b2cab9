//! Finds likely mistakes in a definition that is valid by itself.

use twin_automation::{DefinitionKind, Definitions, StoredDefinition};
use twin_automation_engine::{CellStatus, SiteZone};
use twin_core::ids::SiteId;
use twin_notification::Notification;

use crate::RestState;
use crate::request::problem::HttpProblem;

pub(super) async fn warnings(
    rest: &RestState,
    definition: &StoredDefinition,
    cells: &[(String, Option<CellStatus>)],
) -> Result<Vec<String>, HttpProblem> {
    let people = rest.cluster.people()?;
    let mut warnings = match definition.kind {
        DefinitionKind::Role => people.current_directory()?.warnings(&definition.name),
        DefinitionKind::Policy => rest.cluster.cell()?.feature::<Notification>().warnings(definition).await?,
        DefinitionKind::SignIn => {
            let Some(settings) = people.directory()?.sign_in.clone() else { return Ok(Vec::new()) };
            let mut warnings = Vec::new();
            if settings.has_provider()
                && let Err(error) = people.check_provider(&settings).await
            {
                warnings.push(format!("nobody can sign in with the identity provider: {error}"));
            }
            warnings.extend(
                people.link_failure().map(|error| format!("a sign-in link is waiting for the mail server: {error}")),
            );
            let definitions = Definitions::compile(&rest.cluster.automation().of_all_sites()?.stored_definitions()?)?;
            if settings.has_links && definitions.mail_sink().is_none() {
                warnings.push("sign-in links cannot be sent: create a sink of format email".to_owned());
            }
            warnings
        }
        DefinitionKind::Rule if definition.has_schedule() => {
            let directory = people.directory()?;
            let without_zone = directory
                .sites()
                .iter()
                .filter(|(site, profile)| *site != SiteId::default_site() && SiteZone::own(profile).is_none());
            let warn = |(site, _): &(_, _)| {
                format!(
                    "sites without a time zone: {}, such as {site}; a rule with an alarm ignores `during` there",
                    without_zone.clone().count()
                )
            };
            without_zone.clone().next().map(warn).into_iter().collect()
        }
        _ => Vec::new(),
    };
    warnings.extend(idle_warning(definition, cells).map(str::to_owned));
    Ok(warnings)
}

/// Warns of a rule or a policy that the current audits of all cells have found idle.
fn idle_warning(definition: &StoredDefinition, cells: &[(String, Option<CellStatus>)]) -> Option<&'static str> {
    let audits = cells.iter().map(|(_, cell)| {
        let cell = cell.as_ref()?;
        cell.audit.as_ref().filter(|audit| audit.revision >= cell.revision.max(definition.revision))
    });
    let audits = audits.collect::<Option<Vec<_>>>().filter(|audits| audits.iter().any(|audit| audit.has_devices))?;
    match definition.kind {
        DefinitionKind::Rule if audits.iter().all(|audit| audit.idle_rules.contains(&definition.name)) => {
            Some("the rule judges no twin: check its `where` and its properties")
        }
        DefinitionKind::Policy if audits.iter().all(|audit| audit.idle_policies.contains(&definition.name)) => Some(
            "the policy takes no alarm of a rule: unless it is for those of devices or behaviours, check its `alarms`, `severity` and `where`",
        ),
        _ => None,
    }
}
