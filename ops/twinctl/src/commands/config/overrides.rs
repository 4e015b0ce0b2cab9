//! Finds folder templates that are overridden by a template outside the folder, as after a rename without `--prune`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use twin_automation::{DefinitionKind, Definitions, InitialValues};
use twin_core::ids::{DefinitionName, SiteId, TwinId};

use super::device_table::Field;
use super::folder::{Folder, Problems};
use super::names::each_leaf;
use super::new_twins::{Bodies, example_id};

/// Returns a problem for each overridden template of the folder. `future` holds the cluster's definitions once the
/// folder is applied.
pub(super) fn check(folder: &Folder, future: &Bodies, definitions: &Definitions, sites: &[&str]) -> Problems {
    let own = |name: &str| folder.definitions.iter().find(|one| one.kind.0 == "template" && one.name == name);
    let templates = future.iter().filter(|((kind, _), _)| *kind == DefinitionKind::Template);
    let templates: BTreeMap<&str, &Value> = templates.map(|((_, name), body)| (name.as_str(), body)).collect();
    if templates.keys().all(|name| own(name).is_some()) {
        return Problems::new();
    }

    // Group the templates that select the same twin: a listed device, or an example device for an id pattern.
    let patterns: BTreeSet<&str> = templates.values().map(|body| body["id"].as_str().unwrap_or("{site}-*")).collect();
    let examples = sites.iter().flat_map(|site| patterns.iter().map(move |pattern| (example_id(pattern, site), site)));
    let examples =
        examples.filter_map(|(id, site)| Some((TwinId::new(&id).ok()?, SiteId::new(site).ok()?, <_>::default())));
    let listed = folder.devices.values().map(|row| (row.id.clone(), row.site.clone(), row.members(Field::Tag)));
    let mut groups = BTreeSet::new();
    for (id, site, mut tags) in examples.chain(listed) {
        let initial = definitions.initial_values(&id, &site, &tags).tags;
        InitialValues::fill(&mut tags, &initial);
        groups.insert(definitions.templates_of(&id, &site, &tags));
    }

    let pairs =
        groups.iter().flat_map(|group| group.iter().flat_map(move |one| group.iter().map(move |other| (one, other))));
    let pairs: BTreeSet<_> = pairs.filter(|(first, second)| first < second && own(first.as_str()).is_none()).collect();
    let warning = |(first, second): (&&DefinitionName, &&DefinitionName)| {
        let loser = own(second.as_str())?;
        let member = overridden_member(templates[first.as_str()], &loser.body)?;
        let why = format!(
            "{member} of template {second} has no effect, because template {first} comes first by name; that is not in the \
             folder, and --prune deletes it"
        );
        Some((loser.place(&format!("/{}", member.replace('.', "/"))), why))
    };
    pairs.into_iter().filter_map(warning).collect()
}

/// Returns the first member that both templates set to different values. A `messages` map or a watch is compared as a
/// whole, since these are not merged.
fn overridden_member(first: &Value, second: &Value) -> Option<String> {
    let differs = |member: &str| {
        let [one, other] = [first, second].map(|body| member.split('.').fold(body, |value, key| &value[key]));
        !one.is_null() && !other.is_null() && one != other
    };

    let mut members = vec!["messages".to_owned(), "admit".to_owned()];
    for section in ["tags", "desired", "properties"] {
        each_leaf(section, &second[section], &mut |name, _| {
            members.push(name.find(".watch.").map_or(name, |at| &name[..at + ".watch".len()]).to_owned());
        });
    }
    members.into_iter().find(|member| differs(member))
}
