//! Parses one map of the `mqtt` part. A map has either its own topic or a preset. A preset expands to a list of maps
//! with topics.

use std::collections::BTreeMap;

use mqtt_proto::TopicFilter;
use serde::Deserialize;
use serde_json::Value;
use twin_gateway::TwinId;
use twin_mapping::{NetworkServer, Offsets, Template, ValueMap, check_pointer, check_property};

use super::bridges::Bridge;
use super::rule::Rule;
use super::topic::TopicPattern;
use crate::maps::member;
use crate::subscriptions::TwinPatterns;
use crate::twins::Object;

/// The members that a preset passes on to each of its maps.
const PRESET_OPTIONS: [&str; 11] =
    ["twin", "only", "readOnly", "expect", "sleeps", "enforce", "invalid", "valid", "time", "shared", "offsets"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "each is a member of the map")]
struct MapBody {
    topic: String,
    twin: String,
    only: Option<TwinPatterns>,
    #[serde(default)]
    identity: BTreeMap<String, String>,
    #[serde(default)]
    shared: bool,
    #[serde(default)]
    tentative: bool,
    #[serde(default)]
    ignore: TwinPatterns,
    #[serde(default)]
    watch: Vec<String>,
    #[serde(default)]
    events: BTreeMap<String, String>,
    #[serde(default)]
    commands: BTreeMap<String, String>,
    #[serde(default)]
    text: bool,
    #[serde(default)]
    read_only: bool,
    restart: Option<Object>,
    bridge: Option<BridgeBody>,
    #[serde(default)]
    renamed: BTreeMap<String, String>,
    sleeps: Option<Selection>,
    enforce: Option<Selection>,
    #[serde(default)]
    offsets: BTreeMap<String, Offsets>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BridgeBody {
    name: String,
    topic: String,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "`sleeps` and `enforce` take true, false or a list of names")]
enum Selection {
    All(bool),
    Listed(TwinPatterns),
}

fn patterns(selection: Option<Selection>) -> TwinPatterns {
    match selection {
        None | Some(Selection::All(false)) => TwinPatterns::default(),
        Some(Selection::All(true)) => TwinPatterns::all(),
        Some(Selection::Listed(patterns)) => patterns,
    }
}

/// Parses a map into its rules.
pub(crate) fn parse_map(name: &str, body: Value, site: &str) -> Result<Vec<Rule>, String> {
    let place = format!("mqtt.{name}");
    let placed = |error: String| format!("{place}: {error}");
    let mut body: Object = member(&place, body)?;
    let mut preset = body.remove("preset");

    // The preset of a LoRaWAN network server is a single map, whose members serve as defaults.
    if let Some(server) = preset.as_ref().and_then(NetworkServer::named) {
        server.fill(&mut body);
        body.entry("topic").or_insert_with(|| server.topic.into());
        body.entry("twin").or_insert_with(|| server.twin_in_site.into());
        preset = None;
    }

    let bodies = match &preset {
        None => vec![body],
        Some(preset) => expand(preset, &body).map_err(placed)?,
    };

    let mut rules = Vec::new();
    let mut writable = Vec::new();
    for (index, mut body) in bodies.into_iter().enumerate() {
        let values = ValueMap::take(&mut body).map_err(placed)?;
        let body: MapBody = member(&place, body.into())?;
        writable.extend(body.commands.keys().cloned());
        rules.push(rule(name, index, (body, values), site).map_err(placed)?);
    }
    check_named_properties(&rules, &writable).map_err(placed)?;

    let roots: Vec<String> = rules.iter().map(|rule| rule.topic.root().to_owned()).collect();
    for rule in &mut rules {
        rule.preset = preset.as_ref().and_then(Value::as_str).map(str::to_owned);
        rule.roots.clone_from(&roots);
    }
    Ok(rules)
}

fn expand(preset: &Value, body: &Object) -> Result<Vec<Object>, String> {
    let mut presets: BTreeMap<String, Vec<Object>> =
        serde_json::from_str(include_str!("presets.json")).map_err(|error| error.to_string())?;
    let names = presets.keys().map(String::as_str).chain(NetworkServer::ALL.map(|server| server.preset));
    let names = names.collect::<Vec<_>>().join(", ");
    let mut maps = preset
        .as_str()
        .and_then(|name| presets.remove(name))
        .ok_or_else(|| format!("unknown preset {preset}: valid presets are {names}"))?;
    if let Some(other) = body.keys().find(|key| !PRESET_OPTIONS.contains(&key.as_str())) {
        return Err(format!("a preset accepts only the options {}, not {other}", PRESET_OPTIONS.join(", ")));
    } else if preset == "rtl_433" && !body.contains_key("only") {
        return Err("preset rtl_433 receives every radio sensor in range, including other people's: list your twin ids in `only`, or set \
            it to [\"*\"] for all".to_owned());
    }
    for map in &mut maps {
        map.entry("twin").or_insert_with(|| "{site}-{name}".into());
        map.extend(body.clone());
    }
    Ok(maps)
}

fn rule(map: &str, index: usize, (body, values): (MapBody, ValueMap), site: &str) -> Result<Rule, String> {
    let topic = TopicPattern::parse(&body.topic, site)?;
    let twin = Template::parse(&body.twin, site)?;

    let is_defined = |name: &str| topic.has(name) || body.identity.contains_key(name);
    let unknown = |name: &str| format!("the topic has no placeholder {{{name}}}");
    if let Some(name) = twin.placeholders().find(|name| !name.starts_with('/') && !is_defined(name)) {
        return Err(unknown(name));
    } else if let Some(name) = body.identity.keys().find(|name| topic.has(name)) {
        return Err(format!("{{{name}}} is defined by both the topic and `identity`"));
    } else if values.reported.is_empty() && body.events.is_empty() && body.restart.is_none() {
        return Err("the MQTT map must define `reported`, `events` or `restart`".to_owned());
    } else if body.restart.is_some() && !(values.reported.is_empty() && body.events.is_empty()) {
        return Err("a map with `restart` takes neither `reported` nor `events`: write a second map".to_owned());
    } else if !body.renamed.is_empty() && (body.restart.is_none() || !body.renamed.keys().all(|name| is_defined(name)))
    {
        return Err("`renamed` is for a map with `restart`, and gives the new values of its placeholders".to_owned());
    } else if body.tentative && !values.reported.keys().eq(["online"]) {
        return Err("`tentative` is for a map that reports only `online`".to_owned());
    } else if let Some(filter) = body.watch.iter().find(|filter| TopicFilter::try_from(filter.as_str()).is_err()) {
        return Err(format!("watch: {filter:?} is not a topic filter"));
    }
    TwinId::new(&twin.render(|_| Some("x".to_owned())).unwrap_or_default()).map_err(|error| error.to_string())?;

    for (name, pointer) in values.reported.iter().chain(&body.events).chain(&body.identity).chain(&body.renamed) {
        if name != "{property}" {
            check_property(name)?;
        } else if !topic.has("property") {
            return Err(unknown("property"));
        }
        check_pointer(name, pointer)?;
    }
    body.restart.iter().flat_map(Object::keys).try_for_each(|pointer| check_pointer("restart", pointer))?;

    let mut commands = BTreeMap::new();
    for (property, text) in body.commands.iter().filter(|_| !body.read_only) {
        let command = Template::parse(text, site)?;
        if let Some(name) = command.placeholders().find(|name| *name != "property" && !topic.has(name)) {
            return Err(unknown(name));
        } else if text.is_empty() || text.contains(['+', '#', '\0']) {
            return Err(format!("command topic {text:?} is empty or has a wildcard"));
        } else if property != "*" && !values.reported.contains_key(property) && !values.reported.contains_key("*") {
            return Err(format!(
                "{property} has a command, but is missing from `reported`: add it there, so that the device can confirm a new value"
            ));
        } else if body.offsets.values().any(|offsets| offsets.0.contains_key(property)) {
            return Err(format!("{property} takes no offset, because it has a command"));
        }
        commands.insert(property.clone(), command);
    }

    let bridge = body.bridge.map(|bridge| Bridge::parse(bridge.name, &bridge.topic, site)).transpose()?;
    if let Some(name) = bridge.iter().flat_map(|bridge| bridge.topic.placeholders()).find(|name| !topic.has(name)) {
        return Err(unknown(name));
    }

    Ok(Rule {
        map: map.to_owned(),
        key: format!("{map}/{index}"),
        preset: None,
        roots: Vec::new(),
        topic,
        twin,
        only: body.only.map(|only| only.in_site(site)),
        identity: body.identity,
        is_shared: body.shared,
        is_tentative: body.tentative,
        ignore: body.ignore.in_site(site),
        watch: body.watch.iter().map(|filter| filter.replace("{site}", site)).collect(),
        events: body.events,
        commands,
        values,
        takes_text: body.text,
        renamed: body.renamed,
        restart: body.restart,
        bridge,
        sleeps: patterns(body.sleeps).in_site(site),
        enforce: patterns(body.enforce),
        offsets: body.offsets,
    })
}

/// Refuses options for properties that the map lacks, so that a typo does not disable a safeguard.
fn check_named_properties(rules: &[Rule], writable: &[String]) -> Result<(), String> {
    // All rules of a map have the same options.
    let Some(first) = rules.first() else { return Ok(()) };
    first.values.check_named(|name| rules.iter().any(|rule| rule.values.reports(name)))?;
    let is_writable =
        |name: &&String| writable.iter().any(|other| other == *name || other == "*" || name.contains('*'));
    match first.enforce.0.iter().find(|name| !is_writable(name)) {
        Some(name) => Err(format!("`enforce` needs a command for {name}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use twin_mqtt_client::Message;

    use super::*;

    #[test]
    fn an_offset_applies_to_its_own_twin() {
        let map =
            json!({"topic": "t/{name}", "twin": "{name}", "reported": {"t": "/t"}, "offsets": {"a": {"t": -0.4}}});
        let rules = parse_map("m", map, "s").unwrap();
        let read = |topic: &str| {
            let message = Message {
                topic: topic.to_owned(),
                payload: Some(r#"{"t": 4.1}"#.into()),
                is_retained: false,
                id: None,
            };
            rules[0].read(&message).unwrap().unwrap().sample.values["t"].clone()
        };
        assert_eq!(["t/a", "t/b"].map(read), [3.7, 4.1]);
    }
}
