//! Checks the Modbus and MQTT maps in a folder's templates, with the agent's own parser.

use serde_json::{Map, Value};

use super::folder::Problems;
use super::toml_file::FolderDefinition;

/// Checks the maps of each template that selects boxes. The maps must be valid alone, or when merged with the other
/// templates' maps.
pub(super) fn check(definitions: &[FolderDefinition], problems: &mut Problems) {
    let is_for_boxes = |one: &&FolderDefinition| {
        one.kind.0 == "template" && one.body["id"].as_str().is_some_and(|id| id.ends_with("@{site}"))
    };
    let mut all = Map::new();
    for template in definitions.iter().filter(is_for_boxes) {
        fill(&mut all, &maps_in(&template.body["desired"]));
    }
    for template in definitions.iter().filter(is_for_boxes) {
        let mut maps = maps_in(&template.body["desired"]);
        if twin_agent::check_maps(&maps).is_ok() {
            continue;
        }
        fill(&mut maps, &all);
        // Maps that reference site tags are checked separately for each box.
        if maps.values().any(|map| map.to_string().contains(twin_automation::SITE_TAG_PREFIX)) {
            continue;
        }
        if let Err(why) = twin_agent::check_maps(&maps) {
            let member = why.split([':', ' ']).next().unwrap_or_default().replace('.', "/");
            problems.push((template.place(&format!("/desired/{member}")), format!("{}: {why}", template.title())));
        }
    }
}

pub(super) fn maps_in(desired: &Value) -> Map<String, Value> {
    let member = |name: &str| Some((name.to_owned(), desired.get(name)?.clone()));
    ["modbus", "mqtt"].into_iter().filter_map(member).collect()
}

/// Recursively copies into `target` the members of `defaults` that it lacks.
fn fill(target: &mut Map<String, Value>, defaults: &Map<String, Value>) {
    for (name, default) in defaults {
        if let (Value::Object(target), Value::Object(defaults)) =
            (target.entry(name).or_insert_with(|| default.clone()), default)
        {
            fill(target, defaults);
        }
    }
}
