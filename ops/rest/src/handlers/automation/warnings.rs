//! Finds likely mistakes in a definition that is valid by itself.

use std::collections::BTreeSet;

use twin_automation::{BlockLayout, DefinitionKind, Definitions, StoredDefinition};
use twin_automation_engine::{CellStatus, SiteZone};
use twin_core::duration_text;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::numbers::WallTime;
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
        DefinitionKind::Series => {
            let definitions = Definitions::compile(&rest.cluster.automation().of_all_sites()?.stored_definitions()?)?;
            let profiles = rest.cluster.cell()?.feature_context().site_profiles().all()?;
            let zones = profiles.iter().map(|(_, profile)| profile.time_zone.as_deref().unwrap_or("UTC"));
            let series = definitions.kept_series().find(|(name, ..)| **name == definition.name);
            let zones: BTreeSet<&str> = zones.collect();
            series.and_then(|series| midnight_step_warning(series, zones, rest.clock.wall())).into_iter().collect()
        }
        _ => Vec::new(),
    };

    warnings.extend(idle_warning(definition, cells).map(str::to_owned));
    warnings.extend(limit_warnings(definition, cells));
    Ok(warnings)
}

/// Collects the warnings that the cells' coverage audits have raised about a template's binding limits.
fn limit_warnings(template: &StoredDefinition, cells: &[(String, Option<CellStatus>)]) -> BTreeSet<String> {
    let audits = cells.iter().filter_map(|(_, cell)| {
        cell.as_ref().and_then(|cell| cell.audit.as_ref().filter(|audit| audit.revision >= cell.revision))
    });
    let own = audits
        .flat_map(|audit| &audit.limit_warnings)
        .filter(|(name, _)| template.kind == DefinitionKind::Template && *name == template.name);
    own.map(|(_, warning)| warning.clone()).collect()
}

/// Warns of a rule that applies to no twin, or a policy that matches no rule's alarm, according to the coverage audits
/// of all cells. Returns `None` unless every cell has an up-to-date audit and some cell has devices.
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

/// Returns a warning for each long-term series that would lose readings if the definitions changed from `before` to
/// `after`.
pub(super) fn lost_readings(before: &Definitions, after: &Definitions) -> Vec<String> {
    let losses = before.kept_series().filter_map(|(name, number, layout)| {
        let lost = match after.block_layouts().find(|(own, _)| *own == number) {
            None => "all of its readings".to_owned(),
            Some((_, new)) if new.keep_ms < layout.keep_ms => {
                format!("its readings older than {}", duration_text::write(new.keep_ms))
            }
            Some(_) => return None,
        };
        let kept = duration_text::write(layout.keep_ms);
        Some(format!("series {name} is kept for {kept}: this deletes {lost} from the record of every site, for good"))
    });
    losses.collect()
}

/// Warns if a step of this long-term series spans local midnight in one of `zones`.
pub(super) fn midnight_step_warning<'a>(
    (name, _, layout): (&DefinitionName, u64, BlockLayout),
    zones: impl IntoIterator<Item = &'a str>,
    now: WallTime,
) -> Option<String> {
    let zone = zones.into_iter().filter_map(SiteZone::named).find(|zone| !zone.fits_step(layout.step_s, now))?;
    Some(format!(
        "series {name}: its steps span midnight in time zone {}, so reports count them for both days; 5 or 15 minutes fit every zone",
        zone.name()
    ))
}
