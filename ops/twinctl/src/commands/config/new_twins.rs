//! Tries the templates on the twins that each site would get: its boxes, and a device for each pattern.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize as _;
use serde_json::{Value, json};
use twin_automation::{DefinitionKind, DefinitionSet, Definitions, SiteLookup};
use twin_client::ApiPath;
use twin_core::ids::{SiteId, TwinId};
use twin_core::site::SiteProfile;
use twin_core::value::Members;

use super::folder::{Folder, Problems};
use super::sites::Chain;
use super::toml_file::FolderDefinition;
use crate::client::Client;
use crate::commands::change::counted;
use crate::failure::CommandError;

/// Returns warnings. A box that the cluster would refuse to accept is a problem.
pub(super) fn check(
    client: &Client,
    folder: &Folder,
    chain: &Chain,
    prunes: bool,
    problems: &mut Problems,
) -> Result<Vec<String>, CommandError> {
    // A definition of a later release is for the node to judge.
    let Some(definitions) = compile(bodies(client, &folder.definitions, prunes)?, chain) else { return Ok(Vec::new()) };
    let templates = folder.definitions.iter().filter(|one| one.kind.0 == "template");
    let patterns: Vec<&str> =
        templates.filter_map(|one| one.body["id"].as_str()).filter(|id| !id.ends_with("@{site}")).collect();
    let mut sites_by_warning: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for row in &folder.rows {
        let Ok(site) = SiteId::new(&row.site) else { continue };
        let create = |id: String| {
            let id = TwinId::new(&id).ok()?;
            let values = definitions.initial_values(&id, &site, &Members::new());
            (!values.templates.is_empty())
                .then(|| definitions.check_initial_values(&id, &site, &values).map(|()| values))
        };
        let mut warn = |warning| sites_by_warning.entry(warning).or_default().push(&row.site);
        for pattern in &patterns {
            if let Some(Err(refusal)) = create(pattern.replace("{site}", &row.site).replace('*', "1")) {
                warn(format!("a new device {pattern} would get no values from its templates: {refusal}"));
            }
        }
        let Some((serial, name)) = &row.listed_box else { continue };
        match create(format!("{name}@{site}")) {
            Some(Err(refusal)) if chain.is_new_box(serial, &(row.site.clone(), name.clone())) => {
                problems.push((row.place.clone(), format!("the templates of box {serial}: {refusal}")));
            }
            Some(Ok(values)) => {
                if let Err(why) = twin_agent::check_maps(&super::maps::maps_in(&json!(values.desired))) {
                    warn(format!("a box would reject the maps of its templates: {why}"));
                }
            }
            _ => {}
        }
    }
    let line = |(warning, mut sites): (String, Vec<&str>)| {
        sites.sort_unstable();
        sites.dedup();
        format!("in {}, such as {}, {warning}", counted(sites.len() as u64, "site"), sites[0])
    };
    Ok(sites_by_warning.into_iter().map(line).collect())
}

type Bodies = BTreeMap<(DefinitionKind, String), Value>;

/// The templates and filters that the cluster would have.
fn bodies(client: &Client, listed: &[FolderDefinition], prunes: bool) -> Result<Bodies, CommandError> {
    let mut bodies = Bodies::new();
    for (kind, collection) in [(DefinitionKind::Template, "templates"), (DefinitionKind::Filter, "filters")] {
        let stored: Value = if prunes { Value::Null } else { client.get(ApiPath::new(collection))?.read()? };
        for item in stored["items"].as_array().into_iter().flatten() {
            let mut members = item.as_object().cloned().unwrap_or_default();
            members.retain(|member, _| !["name", "revision", "cells"].contains(&member.as_str()));
            bodies.insert((kind, item["name"].as_str().unwrap_or_default().to_owned()), members.into());
        }
        let own = listed.iter().filter(|one| one.kind.1 == collection);
        bodies.extend(own.map(|one| ((kind, one.name.clone()), one.body.clone())));
    }
    Ok(bodies)
}

fn compile(bodies: Bodies, chain: &Chain) -> Option<Definitions> {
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
