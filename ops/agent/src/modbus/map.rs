//! The `modbus` part of the maps: buses, models of devices, and units.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use twin_gateway::TwinId;

use super::link::LinkSettings;
use super::register::{Register, Table};
use crate::limits::MODBUS_EVERY;
use crate::maps::{duration, member};
use crate::twins::Object;

/// The most registers that Modbus reads in one request.
const BLOCK_WIDTH_MAX: u32 = 125;

/// A bus that has units.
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
    pub(crate) blocks: Vec<Block>,
}

/// Adjacent registers, which are read in one request. Gaps are never read, since many devices refuse them.
#[derive(Debug)]
pub(crate) struct Block {
    pub(super) table: Table,
    pub(super) first: u16,
    pub(super) width: u16,
    pub(super) every: Duration,
    pub(crate) registers: Vec<Register>,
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
        let (unit, invalid): (UnitBody, _) = (member(&place, unit)?, |error: String| format!("{place}: {error}"));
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
        bus.units.push(Unit { name, twin, address: unit.unit, blocks: blocks(model.clone(), every) });
    }
    buses.retain(|bus| !bus.units.is_empty());
    Ok(buses)
}

fn blocks(mut registers: Vec<Register>, default_every: Duration) -> Vec<Block> {
    let every = |register: &Register| register.every.unwrap_or(default_every);
    registers.sort_by_key(|register| (register.table, every(register), register.address));
    let mut blocks: Vec<Block> = Vec::new();
    for register in registers {
        let width_with = |block: &Block| u32::from(register.address - block.first) + u32::from(register.width);
        let fits = |block: &&mut Block| {
            (block.table, block.every) == (register.table, every(&register))
                && register.address - block.first <= block.width
                && width_with(block) <= BLOCK_WIDTH_MAX
        };
        if let Some(block) = blocks.last_mut().filter(fits) {
            block.width = block.width.max(width_with(block) as u16);
            block.registers.push(register);
        } else {
            blocks.push(Block {
                table: register.table,
                first: register.address,
                width: register.width,
                every: every(&register),
                registers: vec![register],
            });
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_adjacent_registers_of_one_table_and_interval_share_a_request() {
        let lines =
            ["input 0 u32", "input 2 i16", "input 2 bit=1", "input 4 i16", "holding 5 i16", "input 3 i16 every=1m"];
        let many: Vec<_> = (0..126).map(|address| format!("holding {} u16", 1000 + address)).collect();
        let registers =
            lines.into_iter().chain(many.iter().map(String::as_str)).map(|line| Register::parse("x", line).unwrap());
        let blocks: Vec<_> =
            blocks(registers.collect(), MODBUS_EVERY).iter().map(|block| (block.first, block.width)).collect();
        assert_eq!(blocks, [(5, 1), (1000, 125), (1125, 1), (0, 3), (4, 1), (3, 1)]);
    }
}
