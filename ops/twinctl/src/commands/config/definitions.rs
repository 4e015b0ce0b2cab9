//! Plans the steps that create, update and delete a folder's definitions.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use twin_api::automation::{ConfigTest, TestedItem};
use twin_client::{ApiPath, Method, Request};
use twin_core::duration_text;

use super::folder::{Folder, Place, Problems};
use super::steps::{Action, Plan, Step, differences, test};
use super::toml_file::{FolderDefinition, KINDS, Kind};
use crate::cli::Discard;
use crate::client::Client;
use crate::failure::CommandError;

fn path((_, collection): Kind, name: &str) -> Result<ApiPath, CommandError> {
    Ok(if name.is_empty() { ApiPath::new(collection) } else { ApiPath::new(collection).segment(name)? })
}

/// Adds the steps that create and update definitions to a plan. Returns each definition, paired with its JSON item for
/// the later request that tests the whole folder.
pub(super) fn puts<'a>(
    client: &Client,
    folder: &'a Folder,
    prunes: bool,
    plan: &mut Plan,
    problems: &mut Problems,
) -> Result<Vec<(&'a FolderDefinition, Value)>, CommandError> {
    // Each behaviour is tested in its own request, since its code may reach the request size limit.
    let is_behaviour = |one: &&FolderDefinition| one.kind.0 == "behaviour";
    let (behaviours, others): (Vec<_>, Vec<_>) = folder.definitions.iter().partition(is_behaviour);
    let item = |one: &FolderDefinition, body: &Value| json!({"kind": one.kind.1, "name": one.name, "definition": body});
    let mut items = Vec::new();

    for group in std::iter::once(&others[..]).chain(behaviours.chunks(1)) {
        let definitions: Value = group.iter().map(|one| item(one, &one.body)).collect();
        let tested: ConfigTest = test(client, json!({"definitions": definitions, "prune": prunes}))?;
        if !group.iter().any(is_behaviour) {
            plan.watch_series = tested.watch_series;
        }
        for (definition, tested) in group.iter().zip(tested.definitions) {
            if let Some(problem) = problem_of(definition, &tested) {
                problems.push(problem);
                continue;
            }

            let title = definition.title();
            items.push((
                *definition,
                item(definition, if is_behaviour(definition) { &tested.after } else { &definition.body }),
            ));
            let kept = tested.kept_secrets.iter();
            plan.kept.extend(kept.map(|member| {
                format!("{title} keeps its stored {member}; to remove that, delete {title} and apply again")
            }));
            plan.steps.extend(put(definition, tested, folder)?);
        }
    }
    Ok(items)
}

pub(super) fn problem_of(definition: &FolderDefinition, tested: &TestedItem) -> Option<(Place, String)> {
    let why = tested.problem.as_ref()?;
    Some((definition.place(tested.pointer.as_deref().unwrap_or("")), format!("{}: {why}", definition.title())))
}

fn put(definition: &FolderDefinition, tested: TestedItem, folder: &Folder) -> Result<Option<Step>, CommandError> {
    let TestedItem { mut before, mut after, changes_secrets, .. } = tested;
    for body in [&mut before, &mut after].into_iter().filter_map(Value::as_object_mut) {
        body.remove("previous");
    }
    let mut details = if before.is_null() { Vec::new() } else { differences(&before, &after) };
    details.extend(changes_secrets.then(|| "its URL or a secret changes".to_owned()));
    if !before.is_null() && details.is_empty() {
        return Ok(None);
    }

    let has_new_values =
        !before.is_null() && ["tags", "desired"].iter().any(|section| before[section] != after[section]);
    if definition.kind.0 == "template" && has_new_values && folder.converge.is_none() {
        details.push(format!(
            "existing twins stay as they are; see `twinctl change start ID --template {} --dry-run`",
            definition.name
        ));
    }

    let path = path(definition.kind, &definition.name)?.query("folder", &folder.name);
    Ok(Some(Step {
        action: if before.is_null() { Action::Create } else { Action::Update },
        subject: definition.title(),
        details,
        discards: discarded_by_edit(definition.kind, &before, &after),
        request: Some(Request::new(Method::PUT, path).json(&definition.body)),
    }))
}

/// Returns the kind of data that an edit discards. A changed `where` counts too, since twins that it no longer selects
/// lose their data.
fn discarded_by_edit((noun, _): Kind, before: &Value, after: &Value) -> Option<Discard> {
    let differs = |members: &[&str]| !before.is_null() && members.iter().any(|member| before[member] != after[member]);
    let keep_ms = |series: &Value| series["keep"].as_str().and_then(duration_text::parse);
    match noun {
        "series" if differs(&["path", "step", "where"]) || keep_ms(after) < keep_ms(before) => Some(Discard::Readings),
        "behaviour" if differs(&["where", "run"]) => Some(Discard::State),
        _ => None,
    }
}

/// Returns a problem for each definition that this folder has applied and no longer has. `owners` maps each stored
/// definition to the folder that wrote it last.
pub(super) fn leftovers(folder: &Folder, owners: &BTreeMap<String, String>, watch_series: &[String]) -> Problems {
    let leftover = |(definition, _): (&String, &String)| {
        let (collection, name) = definition.split_once('/')?;
        let (noun, _) = KINDS.into_iter().find(|(_, own)| *own == collection)?;
        let is_listed = |one: &FolderDefinition| one.kind.1 == collection && (one.name == name || noun == "sign-in");
        let is_kept =
            folder.definitions.iter().any(is_listed) || noun == "series" && watch_series.iter().any(|own| own == name);

        let why = format!(
            "{noun} {name} was removed from the folder, and is still in effect: add --prune to delete it, or put it again \
             by hand to keep it"
        );
        (!is_kept).then(|| (Place(folder.name.clone().into(), 0), why))
    };
    owners.iter().filter(|(_, owner)| **owner == folder.name).filter_map(leftover).collect()
}

/// Returns the steps that delete the definitions missing from the folder. A policy is deleted before its roles and
/// sinks. Series that watches use are kept.
pub(super) fn deletions(
    client: &Client,
    all: &[FolderDefinition],
    watch_series: &[String],
) -> Result<Vec<Step>, CommandError> {
    let mut steps = Vec::new();
    for kind in KINDS.into_iter().rev() {
        let list: Value = match client.get(path(kind, "")?) {
            Err(CommandError::Refused(problem)) if problem.is("definition-not-found") => Value::Null,
            Ok(_) if kind.0 == "sign-in" => json!({"items": [{"name": ""}]}),
            response => response?.read()?,
        };
        let is_kept = |name: &str| {
            all.iter().any(|one| one.kind == kind && one.name == name)
                || kind.0 == "series" && watch_series.iter().any(|own| own == name)
        };

        let names = list["items"].as_array().into_iter().flatten().filter_map(|item| item["name"].as_str());
        for name in names.filter(|name| !is_kept(name)) {
            steps.push(Step {
                action: Action::Delete,
                subject: format!("{} {name}", kind.0).trim_end().to_owned(),
                details: Vec::new(),
                discards: match kind.0 {
                    "series" => Some(Discard::Readings),
                    "behaviour" => Some(Discard::State),
                    "sink" => Some(Discard::Queues),
                    _ => None,
                },
                request: Some(Request::new(Method::DELETE, path(kind, name)?)),
            });
        }
    }
    Ok(steps)
}
