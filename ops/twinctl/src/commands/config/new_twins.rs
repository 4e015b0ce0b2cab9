//! Predicts the templates' effect on twins that do not exist yet: each site's boxes, and an example device for each id
//! pattern. Also checks the effect on messages posted by HTTP.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize as _;
use serde_json::{Value, json};
use twin_automation::{DefinitionKind, DefinitionSet, Definitions, SiteLookup};
use twin_client::ApiPath;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::site::SiteProfile;
use twin_core::value::Members;

use super::folder::{Folder, Problems};
use super::sites::Chain;
use super::steps::Plan;
use super::{editable, overrides};
use crate::client::Client;
use crate::commands::change::counted;
use crate::failure::CommandError;

/// The definition kinds that affect a new twin, each with its REST collection.
const KINDS: [(DefinitionKind, &str); 4] = [
    (DefinitionKind::Series, "series"),
    (DefinitionKind::Template, "templates"),
    (DefinitionKind::Filter, "filters"),
    (DefinitionKind::Rule, "rules"),
];

/// Definitions by kind and name.
pub(super) type Bodies = BTreeMap<(DefinitionKind, String), Value>;

/// Adds to a plan the steps that set editable properties. Reports ineffective definitions, and sites that lack a tag
/// which their templates read, as problems.
pub(super) fn check(
    client: &Client,
    folder: &Folder,
    chain: &Chain,
    prunes: bool,
    plan: &mut Plan,
    problems: &mut Problems,
) -> Result<(), CommandError> {
    let stored = stored_bodies(client)?;
    let future = future_bodies(&stored, folder, prunes);
    plan.warnings.extend(cut_off_senders(&stored, &future));
    // Skip the check if a definition cannot be compiled: it may be from a later release, and the node validates it.
    let Some((before, after)) = compile(stored, chain).zip(compile(future.clone(), chain)) else { return Ok(()) };

    let templates = || folder.definitions.iter().filter(|one| one.kind.0 == "template");
    let patterns = patterns(templates().map(|one| &one.body));
    let rows = || folder.rows.iter().filter(|row| !chain.archived.contains(&row.site));
    for row in rows() {
        let Ok(site) = SiteId::new(&row.site) else { continue };
        let ids = patterns.iter().map(|pattern| example_id(pattern, &row.site));
        let mut ids = ids.chain(row.listed_box.iter().map(|(_, name)| format!("{name}@{site}")));
        let missing =
            ids.find_map(|id| after.initial_values(&id.parse().ok()?, &site, &Members::new()).missing_site_tag);
        problems.extend(
            missing.map(|tag| (row.place.clone(), format!("site {site} lacks tags.{tag}, which a template needs"))),
        );
    }

    let trading = chain.trading_sites(folder);
    let boxes = rows().filter_map(|row| Some((row.site.as_str(), Some(row.listed_box.as_ref()?.1.as_str()))));
    let sites: Vec<_> = trading.iter().map(|site| (*site, None)).chain(boxes).collect();
    for (template, warning) in try_in_sites(&patterns, &sites, &before, &after) {
        match templates().find(|one| template.as_ref().is_some_and(|name| one.name == name.as_str())) {
            Some(template) => problems.push((template.place(""), warning)),
            None => plan.warnings.push(warning),
        }
    }

    problems.extend(overrides::check(folder, &future, &after, &trading));
    problems.extend(editable::plan(client, folder, chain, &after, plan)?);
    Ok(())
}

/// Returns the definitions that the cluster will have once the folder is applied.
pub(super) fn future_bodies(stored: &Bodies, folder: &Folder, prunes: bool) -> Bodies {
    let mut future = if prunes { Bodies::new() } else { stored.clone() };
    for (kind, collection) in KINDS {
        let own = folder.definitions.iter().filter(|one| one.kind.1 == collection);
        future.extend(own.map(|one| ((kind, one.name.clone()), one.body.clone())));
    }
    future
}

/// Returns the templates' id patterns for devices.
fn patterns<'a>(templates: impl Iterator<Item = &'a Value>) -> Vec<&'a str> {
    let has_values = |body: &Value| body.get("tags").or(body.get("desired")).is_some();
    templates
        .filter_map(|body| body["id"].as_str().or(has_values(body).then_some("{site}-*")))
        .filter(|id| !id.ends_with("@{site}"))
        .collect()
}

pub(super) fn example_id(pattern: &str, site: &str) -> String {
    pattern.replace("{site}", site).replace('*', "1")
}

/// Returns a warning for each template whose posted HTTP messages would be refused, or would go to different twin ids.
fn cut_off_senders(stored: &Bodies, future: &Bodies) -> Vec<String> {
    let ids = |body: &Value| ["twin", "preset"].into_iter().find_map(|member| body["messages"].get(member).cloned());
    let warning = |(key, body): (&(DefinitionKind, String), &Value)| {
        let before = ids(body)?;
        let effect = match future.get(key).and_then(ids) {
            Some(after) if after == before => return None,
            Some(_) => "would go to other twin ids",
            None => "would be refused",
        };
        Some(format!("messages that are posted to template {} {effect}", key.1))
    };
    stored.iter().filter_map(warning).collect()
}

/// The alarm rules that would select a new twin.
fn alarm_rules(definitions: &Definitions, id: &TwinId, site: &SiteId) -> Vec<DefinitionName> {
    let tags = definitions.initial_values(id, site, &Members::new()).tags;
    definitions.describe(id, site, &tags).rules.into_iter().map(|(name, _)| name).collect()
}

/// Tests the templates on example twins in `sites`. An entry with a box name tests that box; an entry without one tests
/// new devices. Returns the warnings. If a warning means that a template would have no effect, it is paired with that
/// template's name.
fn try_in_sites(
    patterns: &[&str],
    sites: &[(&str, Option<&str>)],
    before: &Definitions,
    after: &Definitions,
) -> Vec<(Option<DefinitionName>, String)> {
    let mut sites_by_warning: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();

    for &(site_name, listed_box) in sites {
        let Ok(site) = SiteId::new(site_name) else { continue };
        let mut warn =
            |template, warning| _ = sites_by_warning.entry((template, warning)).or_default().insert(site_name);

        if let Some(Ok(id)) = listed_box.map(|name| TwinId::new(&format!("{name}@{site}"))) {
            let values = after.initial_values(&id, &site, &Members::new());
            let Some(template) = values.templates.first().cloned() else { continue };
            if let Err(refusal) = after.check_initial_values(&id, &site, &values) {
                warn(Some(template), format!("a new box would get no maps from its templates: {refusal}"));
            } else if let Err(why) = twin_agent::check_maps(&super::maps::maps_in(&json!(values.desired))) {
                warn(Some(template), format!("a box would reject the maps of its templates: {why}"));
            }
            continue;
        }

        for pattern in patterns {
            let Ok(id) = TwinId::new(&example_id(pattern, site_name)) else { continue };
            let values = after.initial_values(&id, &site, &Members::new());
            if let (Some(template), Err(refusal)) =
                (values.templates.first(), after.check_initial_values(&id, &site, &values))
            {
                warn(
                    Some(template.clone()),
                    format!("a new device {pattern} would get no values from its templates: {refusal}"),
                );
            }

            let known = before.limit_warnings(&id, &site);
            for (template, warning) in after.limit_warnings(&id, &site).into_iter().filter(|new| !known.contains(new)) {
                warn(None, format!("for a device {pattern} of template {template}, {warning}"));
            }

            let kept = alarm_rules(after, &id, &site);
            let is_lost =
                |name: &DefinitionName| !kept.contains(name) && after.rules.iter().any(|rule| rule.name == *name);
            for rule in alarm_rules(before, &id, &site).into_iter().filter(is_lost) {
                warn(None, format!("a new device {pattern} would no longer get rule {rule}"));
            }
        }
    }

    let line = |((template, warning), sites): ((_, String), BTreeSet<&str>)| {
        Some((template, format!("in {}, such as {}, {warning}", counted(sites.len() as u64, "site"), sites.first()?)))
    };
    sites_by_warning.into_iter().filter_map(line).collect()
}

pub(super) fn stored_bodies(client: &Client) -> Result<Bodies, CommandError> {
    let of_kinds = KINDS.into_iter().map(|kind| stored_bodies_of(client, kind)).collect::<Result<Vec<_>, _>>()?;
    Ok(of_kinds.into_iter().flatten().collect())
}

/// Fetches the stored definitions of one kind from its REST collection.
fn stored_bodies_of(
    client: &Client,
    (kind, collection): (DefinitionKind, &'static str),
) -> Result<Bodies, CommandError> {
    let stored: Value = client.get(ApiPath::new(collection))?.read()?;
    let body = |item: &Value| {
        let mut members = item.as_object().cloned().unwrap_or_default();
        members.retain(|member, _| !["name", "revision", "cells", "warnings"].contains(&member.as_str()));
        ((kind, item["name"].as_str().unwrap_or_default().to_owned()), members.into())
    };
    Ok(stored["items"].as_array().into_iter().flatten().map(body).collect())
}

pub(super) fn compile(bodies: Bodies, chain: &Chain) -> Option<Definitions> {
    let mut set = DefinitionSet::first();
    for ((kind, name), body) in bodies {
        set.put(kind, name.parse().ok()?, twin_core::value::Value::deserialize(body).ok()?, None).ok()?;
    }
    let tags = chain.future_tags();
    let profile = move |site: &str| SiteProfile {
        tags: tags.get(site).and_then(|tags| Members::deserialize(tags).ok()).unwrap_or_default(),
        ..SiteProfile::default()
    };
    Some(Definitions::compile(&set).ok()?.with_sites(&SiteLookup(Arc::new(profile))))
}
