//! The drivers' configuration, which is the `desired` of the box's own twin.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::modbus::{self, Bus};
use crate::mqtt::{self, Rule};
use crate::twins::Object;

/// The Modbus buses, MQTT command topics and broker that the box's local configuration allows maps to use. Maps come
/// from the cluster, and must not reach anything else on the store's LAN.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalPermissions {
    pub(crate) buses: Vec<String>,
    pub(crate) command_topics: Vec<String>,
    pub(crate) has_broker: bool,
}

/// Maps that have been parsed and validated together.
#[derive(Debug, Default)]
pub(crate) struct Maps {
    pub(crate) buses: Vec<Bus>,
    pub(crate) rules: Vec<Rule>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MapsBody {
    #[serde(default)]
    modbus: Object,
    #[serde(default)]
    mqtt: BTreeMap<String, Value>,
}

impl Maps {
    /// Validates maps. The error gives the location of the first mistake.
    pub(crate) fn parse(desired: &Object, site: &str) -> Result<Self, String> {
        let maps = Self::parse_stored(desired, site)?;
        modbus::check_twins(&maps.buses)?;
        maps.rules.iter().try_for_each(Rule::check_patterns)?;
        Ok(maps)
    }

    /// Like [`Self::parse`], but skips the checks that stored maps may fail.
    pub(crate) fn parse_stored(desired: &Object, site: &str) -> Result<Self, String> {
        let body: MapsBody = member("maps", desired.clone().into())?;
        let rules = body
            .mqtt
            .into_iter()
            .map(|(name, map)| mqtt::parse_map(&name, map, site))
            .collect::<Result<Vec<_>, _>>()?;
        let mut rules: Vec<Rule> = rules.into_iter().flatten().collect();
        Rule::share_lists(&mut rules);
        Ok(Self { buses: modbus::parse_maps(body.modbus, site)?, rules })
    }

    /// Refuses maps that the local configuration does not permit. The error names the setting to add to that
    /// configuration.
    pub(crate) fn check_permitted(&self, permissions: &LocalPermissions) -> Result<(), String> {
        if let Some(bus) =
            self.buses.iter().find(|bus| !permissions.buses.iter().any(|allowed| allowed.trim() == bus.link.address))
        {
            return Err(format!(
                "modbus.buses.{} is not allowed on this box: add TWIN_AGENT_BUSES={}",
                bus.name, bus.link.address
            ));
        } else if !self.rules.is_empty() && !permissions.has_broker {
            return Err(
                "mqtt: no broker is configured on this box: add TWIN_AGENT_BROKER=mqtt://127.0.0.1:1883".to_owned()
            );
        }

        let is_allowed = |prefix: &str| {
            permissions
                .command_topics
                .iter()
                .map(|allowed| allowed.trim())
                .any(|allowed| allowed == "#" || !allowed.is_empty() && prefix.starts_with(allowed))
        };

        for rule in &self.rules {
            if let Some(prefix) = rule.command_prefixes().find(|prefix| !is_allowed(prefix)) {
                let prefix = if prefix.is_empty() { "#" } else { prefix };
                return Err(format!(
                    "mqtt.{} sends commands: add TWIN_AGENT_COMMAND_TOPICS={prefix} on this box, or set readOnly",
                    rule.map
                ));
            }
        }
        Ok(())
    }
}

/// Checks the `modbus` and `mqtt` properties of a box's twin, as a box does before it runs them.
///
/// # Errors
/// The first mistake, prefixed with the name of its member.
pub fn check_maps(desired: &serde_json::Map<String, Value>) -> Result<(), String> {
    Maps::parse(desired, "site").map(drop)
}

/// Deserializes a part of the maps. The error is prefixed with `place`, the path of that part.
pub(crate) fn member<T: DeserializeOwned>(place: &str, value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| format!("{place}: {error}"))
}

/// Parses a duration such as `500ms`, `5s`, `1m`, `2h` or `PT5M`, of at most a day.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    twin_mapping::duration_up_to(text, 24)
}
