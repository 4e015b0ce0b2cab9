//! Handles the `editable` column of a table of sites, and checks that store rules write only editable properties.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::{Value, json};
use twin_api::automation::EditPolicy;
use twin_automation::store::PolicyChange;
use twin_automation::{Definitions, Rule, TwinFields};
use twin_client::{ApiPath, Method, Request};
use twin_core::path::Path;

use super::folder::{Folder, Problems};
use super::sites::Chain;
use super::steps::{Action, Plan, Step, differences};
use crate::client::Client;
use crate::commands::change::counted;
use crate::failure::CommandError;

/// Reads a cell such as `/price, /fan` or `price fan`.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    if ["yes", "no", "all", "none", "true", "false"].contains(&text.to_lowercase().as_str()) {
        return Err("editable lists properties, such as /price; leave the cell empty for none".to_owned());
    }

    let names = text.split([',', ';', ' ', '\r', '\n']).filter(|name| !name.is_empty());
    let pointers: Value = names.map(|name| format!("/{}", name.trim_start_matches('/').replace('.', "/"))).collect();

    let body =
        twin_core::value::Value::deserialize(json!({"editable": pointers})).map_err(|error| error.to_string())?;
    PolicyChange::parse(&body).map(|_| pointers).map_err(|refusal| refusal.to_string())
}

/// Adds the steps that set the sites' editable properties. Returns problems for store rules that write properties which
/// are not editable.
pub(super) fn plan(
    client: &Client,
    folder: &Folder,
    chain: &Chain,
    definitions: &Definitions,
    plan: &mut Plan,
) -> Result<Problems, CommandError> {
    let mut lacking: BTreeMap<(&str, String), Vec<&str>> = BTreeMap::new();

    for site in chain.trading_sites(folder) {
        let is_in_site = |rule: &&Rule| rule.runs_in_store && rule.selects(TwinFields::Site(site));
        let rules: Vec<&Rule> = definitions.rules.iter().filter(is_in_site).collect();
        let wanted = chain.editable.get(site);
        if wanted.is_none() && rules.is_empty() {
            continue;
        }

        let path = ApiPath::new("sites").segment(site)?.segment("edit-policy")?;
        let stored =
            if chain.has_site(site) { client.get(path.clone())?.read::<EditPolicy>()?.editable } else { Vec::new() };
        if let Some(wanted) = wanted.filter(|wanted| **wanted != stored) {
            let body = json!({"editable": wanted});
            plan.steps.push(Step {
                action: Action::Update,
                subject: format!("edit policy of site {site}"),
                details: differences(&json!({"editable": stored}), &body),
                discards: None,
                request: Some(Request::new(Method::PATCH, path).json(body)),
            });
        }

        let editable: Vec<Path> =
            wanted.unwrap_or(&stored).iter().filter_map(|one| Path::from_pointer(one).ok()).collect();
        for rule in rules {
            for path in rule.writes().filter(|path| !editable.iter().any(|one| one.covers(path))) {
                lacking.entry((rule.name.as_str(), path.to_string())).or_default().push(site);
            }
        }
    }

    let warning = |((name, path), sites): ((&str, String), Vec<&str>)| {
        let rule = folder.definitions.iter().find(|one| one.kind.0 == "rule" && one.name == name)?;
        let sites = format!("{}, such as {}", counted(sites.len() as u64, "site"), sites[0]);
        let why = format!(
            "rule {name} may not write {path} in {sites}: add it to the column `editable` of the table of sites"
        );
        Some((rule.place("/run"), why))
    };
    Ok(lacking.into_iter().filter_map(warning).collect())
}
