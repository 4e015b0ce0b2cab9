//! Test-reads the new addresses of a map before the map runs, so that a wrong address stops a rollout at its first box.
//!
//! A value is tested only if the device currently delivers it and the new map reads it from another address. So a
//! device that is already dead or faulty never blocks a map.

use twin_gateway::TwinId;

use super::block::Span;
use super::driver::read_once;
use super::link::Link;
use super::map::{Bus, Unit};
use super::register::Register;
use crate::agent::Agent;

/// A device that answers under the running maps, and not under the new ones.
pub(crate) struct Regression {
    twin: TwinId,
    property: String,
    pub(crate) reason: String,
}

impl Regression {
    /// Returns whether the device still answers under the running maps. If not, the device may have been reconfigured
    /// to the address in the new maps.
    pub(crate) fn persists(&self, agent: &Agent) -> bool {
        is_polled(agent, &self.twin, &self.property)
    }
}

/// Returns whether the device holds a lease and has reported the property. The lease survives a restart, so a rejected
/// map stays rejected.
fn is_polled(agent: &Agent, twin: &TwinId, property: &str) -> bool {
    agent.twins.lock().by_id.get(twin).is_some_and(|twin| twin.lease.is_some() && twin.reported.contains_key(property))
}

/// Returns whether a value is read from a different bus, unit or register than before.
fn has_moved(running: &[Bus], bus: &Bus, unit: &Unit, register: &Register) -> bool {
    let mut units = running.iter().flat_map(|bus| bus.units.iter().map(move |unit| (bus, unit)));
    units.any(|(old_bus, old_unit)| {
        let is_same_unit = old_bus.link.transport == bus.link.transport && old_unit.address == unit.address;
        let mut old = old_unit.registers().filter(|old| old.property == register.property);
        old_unit.twin == unit.twin && old.any(|old| !is_same_unit || Span::of(old) != Span::of(register))
    })
}

/// Reads each value that the device currently delivers and whose address has changed. Returns the first failure. No
/// driver may run meanwhile.
pub(crate) async fn find_regression(agent: &Agent, running: &[Bus], new: &[Bus]) -> Option<Regression> {
    // Select all the values to test before reading any, since leases expire during the trial.
    let mut trials = Vec::new();
    for (bus, unit) in new.iter().flat_map(|bus| bus.units.iter().map(move |unit| (bus, unit))) {
        let moved = unit.registers().filter(|register| has_moved(running, bus, unit, register));
        let properties: Vec<_> =
            moved.map(|one| &one.property).filter(|one| is_polled(agent, &unit.twin, one)).collect();
        trials.extend((!properties.is_empty()).then_some((bus, unit, properties)));
    }

    for of_bus in trials.chunk_by(|(one, ..), (other, ..)| one.name == other.name) {
        let mut link = Link::new(of_bus[0].0.link.clone());
        for (_, unit, properties) in of_bus {
            let readings = read_once(&mut link, unit).await;
            for &property in properties {
                let Err(why) = readings.as_ref().and_then(|all| all[property].as_ref()) else { continue };
                let reason =
                    format!("modbus.units.{}: {property} can be read now, but not by this map: {why}", unit.name);
                return Some(Regression { twin: unit.twin.clone(), property: property.clone(), reason });
            }
        }
    }
    None
}
