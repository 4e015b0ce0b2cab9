//! The `modbus` part of the maps: buses, models of devices, and units.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use serde_json::Value;
use twin_gateway::TwinId;
use twin_mapping::Offsets;

use super::block::{Block, blocks};
use super::register::Register;
use super::settings::LinkSettings;
use crate::limits::MODBUS_EVERY;
use crate::maps::{duration, member};
use crate::twins::Object;

/// Maximum number of registers that Modbus allows in one read request.
const BLOCK_WIDTH_MAX: u16 = 125;

/// A bus with at least one unit (Modbus device).
#[derive(Debug)]
pub(crate) struct Bus {
    pub(crate) name: String,
    pub(crate) link: LinkSettings,
    pub(crate) units: Vec<Unit>,
}

#[derive(Debug)]
pub(crate) struct Unit {
    pub(crate) name: String,
    pub(crate) twin: TwinId,
    pub(crate) address: u8,
    pub(super) blocks: Vec<Block>,
}

impl Unit {
    pub(super) fn registers(&self) -> impl Iterator<Item = &Register> {
        self.blocks.iter().flat_map(|block| &block.registers)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ModbusBody {
    buses: BTreeMap<String, String>,
    models: BTreeMap<String, BTreeMap<String, String>>,
    units: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UnitBody {
    twin: String,
    bus: String,
    unit: u8,
    model: String,
    every: Option<String>,
    #[serde(rename = "maxRegisters")]
    width_max: Option<u16>,
    #[serde(default)]
    offset: Offsets,
}

pub(crate) fn parse_maps(body: Object, site: &str) -> Result<Vec<Bus>, String> {
    let body: ModbusBody = member("modbus", body.into())?;

    let mut buses: Vec<Bus> = Vec::new();
    for (name, url) in body.buses {
        let link = LinkSettings::parse(&url).map_err(|error| format!("modbus.buses.{name}: {error}"))?;
        if let Some(other) = buses.iter().find(|other| other.link.address == link.address) {
            return Err(format!("modbus.buses.{name} has the same address as {}", other.name));
        }
        buses.push(Bus { name, link, units: Vec::new() });
    }

    let mut models = BTreeMap::new();
    for (model, lines) in &body.models {
        let register = |(property, line): (&String, &String)| {
            let checked = crate::mqtt::check_property(property).and_then(|()| Register::parse(property, line));
            checked.map_err(|error| format!("modbus.models.{model}.{property}: {error}"))
        };
        models.insert(model, lines.iter().map(register).collect::<Result<Vec<_>, _>>()?);
    }

    for (name, unit) in body.units {
        let place = format!("modbus.units.{name}");
        let unit: UnitBody = member(&place, unit)?;
        let invalid = |error: String| format!("{place}: {error}");
        let bus = buses
            .iter_mut()
            .find(|bus| bus.name == unit.bus)
            .ok_or_else(|| invalid(format!("there is no bus {:?} in the Modbus map", unit.bus)))?;
        let model = models.get(&unit.model).filter(|model| !model.is_empty());
        let model = model.ok_or_else(|| invalid(format!("model {:?} is undefined or has no registers", unit.model)))?;

        if unit.unit == 0 && bus.link.is_rtu() {
            return Err(invalid("unit 0 is the broadcast address: use the device's own unit id".to_owned()));
        }

        let twin = TwinId::new(&unit.twin.replace("{site}", site).replace("{name}", &name))
            .map_err(|error| invalid(error.to_string()))?;
        let every = unit.every.as_deref().map_or(Ok(MODBUS_EVERY), duration).map_err(invalid)?;
        let width_max = unit.width_max.unwrap_or(BLOCK_WIDTH_MAX);
        let widest = model.iter().map(|register| register.width).max().unwrap_or(1);
        if !(widest..=BLOCK_WIDTH_MAX).contains(&width_max) {
            return Err(invalid(format!("maxRegisters must be from {widest} to {BLOCK_WIDTH_MAX}, not {width_max}")));
        }

        let mut registers = model.clone();
        for (property, offset) in &unit.offset.0 {
            let register = registers.iter_mut().find(|register| register.property == *property);
            let register =
                register.ok_or_else(|| invalid(format!("offset: model {} has no {property}", unit.model)))?;
            register.set_calibration(*offset).map_err(invalid)?;
        }
        bus.units.push(Unit { name, twin, address: unit.unit, blocks: blocks(registers, every, width_max) });
    }

    buses.retain(|bus| !bus.units.is_empty());
    Ok(buses)
}

/// Refuses units that report the same property of one twin, since their values would overwrite each other.
pub(crate) fn check_twins(buses: &[Bus]) -> Result<(), String> {
    let mut sources = HashMap::new();
    for unit in buses.iter().flat_map(|bus| &bus.units) {
        for Register { property, .. } in unit.registers() {
            if let Some(other) = sources.insert((&unit.twin, property), &unit.name) {
                return Err(format!(
                    "modbus.units.{} and {other} both report {property} of the twin {}: give each unit its own twin",
                    unit.name, unit.twin
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::maps::Maps;

    fn maps(second: &Value) -> crate::twins::Object {
        let maps = json!({"modbus": {
            "buses": {"a": "tcp://a", "b": "tcp://b"},
            "models": {"fridge": {"temperature": "input 0 i16"}, "meter": {"power": "input 0 u32"}},
            "units": {"first": {"twin": "first", "bus": "a", "unit": 1, "model": "fridge"}, "second": second},
        }});
        serde_json::from_value(maps).unwrap()
    }

    #[test]
    fn units_share_a_twin_only_with_different_properties() {
        let second = |model| maps(&json!({"twin": "first", "bus": "b", "unit": 2, "model": model}));
        assert!(Maps::parse(&second("meter"), "s").is_ok());
        let error = Maps::parse(&second("fridge"), "s").unwrap_err();
        assert!(error.contains("second and first both report temperature of the twin first"), "{error}");
        assert!(Maps::parse_stored(&second("fridge"), "s").is_ok(), "an upgrade must not stop all drivers");
    }

    #[test]
    fn the_largest_request_holds_the_widest_value() {
        let is_valid = |width_max: u16| {
            let second = json!({"twin": "x", "bus": "b", "unit": 2, "model": "meter", "maxRegisters": width_max});
            Maps::parse(&maps(&second), "s").is_ok()
        };
        assert_eq!([1, 2, 125, 126].map(is_valid), [false, true, true, false]);
    }

    #[test]
    fn an_offset_is_added_after_the_validity_check_and_only_to_a_read_only_register() {
        let parse = |property: &str| {
            let unit = json!({"twin": "a", "bus": "b", "unit": 1, "model": "m", "offset": {property: -0.4}});
            let model = json!({"t": "holding 0 i16 scale=0.1 valid=4..9", "set": "holding 1 i16 write"});
            let map = json!({"buses": {"b": "tcp://127.0.0.1:502"}, "models": {"m": model}, "units": {"a": unit}});
            super::parse_maps(map.as_object().unwrap().clone(), "s")
        };
        let buses = parse("t").unwrap();
        let register = buses[0].units[0].registers().find(|register| register.property == "t").unwrap();
        assert_eq!([41, 92].map(|raw| register.decode(&[raw]).ok()), [Some(json!(3.7)), None]);
        assert!(parse("set").unwrap_err().contains("writable") && parse("typo").unwrap_err().contains("has no typo"));
    }
}
